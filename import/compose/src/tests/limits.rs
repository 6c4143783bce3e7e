//! Each input just within its limit, or past it.

use super::*;

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).map(line).collect::<Vec<_>>().join("\n") + "\n"
}

#[test]
fn files_and_what_they_expand_to_are_limited() {
    let large = Folder::of_service("").with(".env", "#".repeat(16 << 20));
    assert_fails(large.load(), &["16 MiB"]);
    let anchors = lines(40, |level| format!("x-{0}: &a{0} [*a{level}, *a{level}]", level + 1));
    assert_fails(Folder::new(format!("x-0: &a0 text\n{anchors}")).load(), &["compose.yaml:", "64 MiB"]);
    let variables = lines(40, |level| format!("V{}=$V{level}$V{level}", level + 1));
    assert_fails(Folder::of_service("").with(".env", format!("V0=text\n{variables}")).load(), &[".env:", "64 MiB"]);
}

#[test]
fn nesting_is_limited() {
    assert_fails(Folder::new(format!("x-deep: {}", "[".repeat(100_000))).load(), &["compose.yaml:1:"]);
    assert_fails(Folder::of_service(&format!("user: '{}'", "${A:-".repeat(100_000))).load(), &["compose.yaml:2:"]);
    let chain = |length: usize| {
        let start = Folder::new("include: [0.yaml]").with(&format!("{length}.yaml"), "services: {web: {image: a}}");
        (0..length).fold(start, |folder, at| folder.with(&format!("{at}.yaml"), format!("include: [{}.yaml]", at + 1)))
    };
    chain(14).load().unwrap();
    assert_fails(chain(17).load(), &["16"]);
    assert_fails(Folder::new("include: [compose.yaml]").load(), &["compose.yaml:1:"]);
}

#[test]
fn files_services_and_ports_are_counted() {
    let included = |count| {
        let start = Folder::new(format!("include:\n{}", lines(count, |at| format!("- {at}.yaml"))));
        (0..count)
            .fold(start, |folder, at| folder.with(&format!("{at}.yaml"), format!("services: {{s{at}: {{image: a}}}}")))
    };
    included(100).load().unwrap();
    assert_fails(included(101).load(), &["100"]);
    let services = |count| Folder::new(format!("services:\n{}", lines(count, |at| format!("  s{at}: {{image: a}}"))));
    services(500).convert(&ConvertOptions::default()).unwrap();
    assert_fails(services(501).load(), &["500"]);
    Folder::of_service("ports: [1-1000]").load().unwrap();
    assert_fails(Folder::of_service("ports: [1-600, 1001-1401]").load(), &["ports"]);
}

#[test]
fn what_each_service_would_copy_is_limited() {
    let options = ConvertOptions::default();
    let named =
        Folder::new(format!("services: {{web: {{image: a}}}}\nnetworks: {{default: {{name: {}}}}}", "n".repeat(129)));
    assert_fails(named.convert(&options), &["`networks`", "128 bytes"]);
    let aliases = lines(101, |at| format!("a{at},")).replace('\n', " ");
    let aliased = Folder::of_service(&format!("networks: {{default: {{aliases: [{aliases}]}}}}"));
    assert_fails(aliased.convert(&options), &["`networks.aliases`", "100"]);
}

#[test]
fn what_each_volume_would_copy_is_limited() {
    let options = ConvertOptions::default();
    let placed = |rules: String| Folder::of_service(&format!("deploy: {{placement: {{constraints: [{rules}]}}}}"));
    let many = lines(33, |at| format!("node.labels.a{at}==b,")).replace('\n', " ");
    assert_fails(placed(many).convert(&options), &["`deploy.placement.constraints`", "32"]);
    assert_fails(placed(format!("node.labels.a=={}", "b".repeat(512))).convert(&options), &["512 bytes"]);
    let mounts = lines(1001, |at| format!("    - v{at}:/{at}"));
    let declared = lines(1001, |at| format!("  v{at}:"));
    let folder = Folder::new(format!("services:\n  web:\n    image: a\n    volumes:\n{mounts}volumes:\n{declared}"));
    assert_fails(folder.convert(&options), &["`volumes`", "1000"]);
}

#[test]
fn what_all_services_have_together_is_limited() {
    let mounts = lines(150, |at| format!("v{at}:/{at},")).replace('\n', " ");
    let services = lines(500, |at| format!("  s{at}: *all"));
    let declared = lines(150, |at| format!("  v{at}:"));
    let compose = format!("x-all: &all {{image: a, volumes: [{mounts}]}}\nservices:\n{services}volumes:\n{declared}");
    assert_fails(Folder::new(compose).convert(&ConvertOptions::default()), &["`services`", "4 MiB"]);
}
