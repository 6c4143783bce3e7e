//! Files, the table of fields, and limits.

use std::path::Path;

use super::*;
use crate::{fates, quantity};

#[test]
fn the_example_has_no_warning() {
    let example = include_str!("../../../../examples/kube/visits.yaml");
    let translation =
        translate_with(example, Settings::default(), &Options { is_strict: true, may_wait: false }).unwrap();
    assert_eq!(jobs_of(&translation).len(), 2);
    let for_podman = Settings { engine: orch_import::Engine::Podman, ..Settings::default() };
    assert_eq!(jobs_of(&translate_with(example, for_podman, &Options::default()).unwrap()).len(), 2);
}

#[test]
fn a_stored_object_gives_the_same_job() {
    let text = web(
        "replicas: 0x3",
        "",
        "resources: {limits: {cpu: .5, memory: 1e8}}, stdin: yes, args: ['010', \"\\u0085\\t\"]",
    );
    let stored = Object::from_json(&read_with(&text, Settings::default()).unwrap()[0].to_json(), Settings::default());
    let again = crate::translate(&[stored.unwrap()], "default", &Options::default()).unwrap();
    assert_eq!(again.jobs[0].file, translate(&text).unwrap().jobs[0].file);
    assert_eq!(group(&text).count, 3);
}

/// concepts/overview/working-with-objects
#[test]
fn lists_are_unwrapped_and_what_the_server_adds_is_skipped() {
    let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, uid: x, namespace: shop}, status: {b: c}}";
    let objects =
        read_with(&format!("---\n# empty\n---\n{{apiVersion: v1, kind: List, items: [{map}]}}"), Settings::default())
            .unwrap();
    assert_eq!(objects[0].to_json(), r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"}}"#);
    assert_eq!(objects[0].namespace.as_deref(), Some("shop"));
}

/// reference/kubernetes-api/common-definitions/quantity
#[test]
fn quantities_are_exact_and_round_up() {
    for (text, millis) in [
        ("100m", 100),
        ("0.5", 500),
        ("1.5Ki", 1_536_000),
        ("129e6", 129_000_000_000),
        ("1n", 1),
        ("1E", 10_i128.pow(21)),
    ] {
        assert_eq!(quantity::millis(text), Some(millis), "{text}");
    }
    for text in ["", "-1", "1.2.3", "1K", "1e99", "Mi"] {
        assert_eq!(quantity::millis(text), None, "{text}");
    }
}

#[test]
fn no_field_is_dropped_in_silence() {
    assert_fails(
        translate(&web("", "", "imagePullPolcy: Always")),
        &["app.yaml:3:", "`Container.imagePullPolcy`", "misspelt"],
    );
    assert_fails(
        translate(&web("", "", "lifecycle: {postStart: {sleep: {seconds: 1}}}")),
        &["-ignore Container.lifecycle.postStart"],
    );
    assert_fails(translate(&web("", "", "env: [{name: A, value: yes}]")), &["`Container.env.value`", "quotes"]);
    assert_fails(translate(&web("", "securityContext: {privileged: true}", "")), &["cannot be used here"]);
    assert_fails(translate("{apiVersion: example.com/v1, kind: Service, metadata: {name: a}}"), &["custom resources"]);
    assert!(warnings(&web("", "tolerations: [{key: a}]", "")).contains("`Pod.tolerations`"));
}

#[test]
fn a_refusal_can_be_ignored_and_a_warning_made_strict() {
    let ignoring = Settings { ignored: vec!["Pod".into()], ..Settings::default() };
    let translation = translate_with(&web("", "shareProcessNamespace: true", ""), ignoring, &Options::default());
    assert_eq!(translation.unwrap().warnings.len(), 1);
    let strict = Options { is_strict: true, may_wait: false };
    assert_fails(
        translate_with(&web("", "priorityClassName: a", ""), Settings::default(), &strict),
        &["error: `Pod.priority"],
    );
}

#[test]
fn no_message_quotes_a_secret() {
    for fields in [
        "data: {a: hunter2!}",
        "stringData: {a: hunter2, a: 1}",
        "stringData: {a: [hunter2]}",
        "dat: {a: hunter2}",
        "data: {a: \"hunter2}",
    ] {
        let error = translate(&object("Secret", "a", fields)).unwrap_err();
        assert!(error.contains("app.yaml:") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn what_objects_have_and_copy_is_limited() {
    let map = |bytes: usize| object("ConfigMap", "a", &format!("data: {{a: {}}}", "x".repeat(bytes)));
    assert_fails(translate(&map(64 << 10)), &["63 KiB"]);
    assert_fails(translate(&" ".repeat((16 << 20) + 1)), &["16 MiB"]);
    assert_fails(
        translate(&(0..5001).map(|at| object("ConfigMap", &format!("a{at}"), "")).collect::<String>()),
        &["5000 objects"],
    );
    let user = |at| workload("Deployment", &format!("w{at}"), ["", "", "envFrom: [{configMapRef: {name: a}}]"]);
    assert_fails(translate(&(map(60 << 10) + &(0..1200).map(user).collect::<String>())), &["64 MiB"]);
    let doubling: String = (0..40).map(|at| format!(", {{name: V{}, value: $(V{at})$(V{at})}}", at + 1)).collect();
    assert_fails(translate(&web("", "", &format!("env: [{{name: V0, value: text}}{doubling}]"))), &["64 MiB"]);
    let volumes = "replicas: 4000000000, volumeClaimTemplates: [{metadata: {name: data}}]";
    assert_fails(translate(&workload("StatefulSet", "db", [volumes, "", ""])), &["5000 volumes"]);
}

const INTRODUCTION: &str = "\
# Fields of Kubernetes

<!-- Generated from import/kube/src/fates.rs: UPDATE_GOLDEN=1 cargo nextest run -p orch-kube page -->

[`orch kube`](kube.md) translates each kind and field, warns of it, or refuses it. To see what a file becomes, run `orch kube convert -f FILE`.

A key is written without `spec`. `Pod`, `Container`, `Volume`, `Probe`, `SecurityContext`, `Selector` and `Metadata` stand for those parts of any workload, and a key that begins with a dot
continues the one before it. Kinds and fields that are not listed are refused.
";

/// `UPDATE_GOLDEN=1` writes the page instead.
#[test]
fn the_page_is_that_of_the_table() {
    let page = format!("{INTRODUCTION}{}", orch_import::tables("kind or field", fates::ROWS));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/kube-fields.md");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == page,
        "the page is out of date: run this test with UPDATE_GOLDEN=1"
    );
}
