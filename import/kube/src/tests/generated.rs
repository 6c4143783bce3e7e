//! Charts that generate values. A function from a random word to manifests stands for each.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{object, read_with};
use crate::{Object, Settings, keep_generated};

const STORED: &str = "storedvalue";
const FIRST: &str = "firstvalue";

fn read(text: &str) -> Vec<Object> {
    read_with(text, Settings::default()).unwrap()
}

/// Checks what `chart` gives over the objects of `stored`. Returns the kept keys, with `!` if one hides a change.
#[track_caller]
fn assert_applied(stored: &str, chart: impl Fn(&str) -> String, expected: &str) -> Vec<String> {
    let stored = read(stored);
    let mut given = read(&chart(FIRST));
    let kept = keep_generated(&mut given, read(&chart("secondvalue")), &Vec::from_iter(&stored));
    let json = |objects: &[Object]| objects.iter().map(Object::to_json).collect::<Vec<_>>();
    assert_eq!(json(&given), json(&read(expected)));
    kept.into_iter().map(|kept| kept.key + if kept.hides_change { "!" } else { "" }).collect()
}

fn secret(items: &[(&str, &str)]) -> String {
    let items: Vec<_> = items.iter().map(|(key, value)| format!("{key}: '{}'", STANDARD.encode(value))).collect();
    object("Secret", "db", &format!("data: {{{}}}", items.join(", ")))
}

fn annotated(annotations: &str) -> String {
    object("Deployment", "web", &format!("spec: {{template: {{metadata: {{annotations: {{{annotations}}}}}}}}}"))
}

#[test]
fn a_generated_key_keeps_its_stored_value_while_other_keys_change() {
    let chart = |random: &str| secret(&[("user", "new"), ("password", random), ("added", &random[..3])]);
    let stored = secret(&[("user", "old"), ("password", STORED), ("dropped", "x")]);
    let expected = secret(&[("user", "new"), ("password", STORED), ("added", "fir")]);
    assert_eq!(assert_applied(&stored, chart, &expected), ["password"]);
}

#[test]
fn a_value_that_the_user_sets_replaces_the_stored_one() {
    let chosen = secret(&[("password", "chosen")]);
    assert!(assert_applied(&secret(&[("password", STORED)]), |_| chosen.clone(), &chosen).is_empty());
}

#[test]
fn a_key_is_kept_when_the_chart_moves_it_to_string_data() {
    let chart = |random: &str| object("Secret", "db", &format!("stringData: {{password: {random}}}"));
    let expected =
        object("Secret", "db", &format!("stringData: {{}}, data: {{password: {}}}", STANDARD.encode(STORED)));
    assert_eq!(assert_applied(&secret(&[("password", STORED)]), chart, &expected), ["password"]);
}

#[test]
fn copies_of_a_kept_password_follow_it_and_take_other_changes() {
    let chart = |random: &str, host: &str| {
        secret(&[("password", random), ("url", &format!("pg://app:{random}@{host}"))])
            + &object("ConfigMap", "settings", &format!("data: {{file: '{host} {random}'}}"))
    };
    assert_eq!(assert_applied(&chart(STORED, "a"), |random| chart(random, "b"), &chart(STORED, "b")), ["password"]);
}

#[test]
fn a_change_around_a_generated_part_is_reported_as_hidden() {
    let chart = |random: &str, host: &str| secret(&[("url", &format!("pg://app:{random}@{host}"))]);
    let stored = chart(STORED, "a");
    assert_eq!(assert_applied(&stored, |random| chart(random, "a"), &stored), ["url"]);
    assert_eq!(assert_applied(&stored, |random| chart(random, "b"), &stored), ["url!"]);
}

#[test]
fn only_the_checksums_that_differ_at_each_rendering_are_kept() {
    let chart = |random: &str, settings: &str, roll: &str| {
        let annotations = format!(
            "checksum/secret: x{0}, digest: a{0:0>31x}, checksum/settings: {settings}, rollme: x{1}",
            random.bytes().map(u32::from).sum::<u32>(),
            &roll[..3]
        );
        secret(&[("password", random)]) + &annotated(&annotations)
    };
    let stored = chart(STORED, "old", STORED);
    assert_applied(&stored, |random| chart(random, "new", random), &chart(STORED, "new", FIRST));
}
