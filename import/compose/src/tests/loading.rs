//! The expected values are those of Docker Compose 5.5.1.

use serde_json::json;

use super::*;

fn variable(value: &str, env_file: &str) -> Json {
    let compose = format!("services:\n  web:\n    image: nginx\n    environment:\n      V: {value}\n");
    Folder::new(compose).with(".env", env_file).config()["services"]["web"]["environment"]["V"].clone()
}

#[test]
fn variables_are_replaced_in_values() {
    for (written, expected) in [
        ("${EMPTY:-d}", "d"),
        ("${EMPTY-d}", ""),
        ("${EMPTY+y}", "y"),
        ("${NONE:-${SET}z}", "xz"),
        (r#"'${NONE:-{"a":1}}'"#, r#"{"a":1}"#),
        ("$$SET", "$$SET"),
        ("$SET.1", "x.1"),
        ("5$ $1", "5$$ $$1"),
    ] {
        assert_eq!(variable(written, ""), expected, "{written}");
    }
}

#[test]
fn the_env_file_has_quotes_and_comments_and_yields_to_the_shell() {
    let file = "Q='a $SET'\nD=\"a $SET\\n\"\nU=a #b\nH=a#b\nexport E=1\nSET=other\n";
    for (name, expected) in [("Q", "a $$SET"), ("D", "a x\n"), ("U", "a"), ("H", "a#b"), ("E", "1"), ("SET", "x")] {
        assert_eq!(variable(&format!("${name}"), file), expected, "{name}");
    }
}

#[test]
fn a_number_changes_its_text_as_in_compose_with_a_warning() {
    for (written, expected) in
        [("010", "8"), ("1.10", "1.1"), ("0x1F", "31"), ("1_000", "1000"), ("yes", "yes"), ("12:30", "12:30")]
    {
        assert_eq!(variable(written, ""), expected);
        let project = Folder::of_service(&format!("environment: {{V: {written} }}")).load().unwrap();
        assert_eq!(project.warnings().len(), usize::from(written != expected), "{written}");
    }
}

#[test]
fn short_forms_become_long_ones() {
    let keys = r#"command: sh -c 'echo "a b"' x\ y, ports: [22:22, "8000-8001:80-81/udp"], volumes: [./a:/a:ro]"#;
    let config = Folder::of_service(keys).config();
    let web = &config["services"]["web"];
    assert_eq!(config["name"], "myapp_1");
    assert_eq!(web["command"], json!(["sh", "-c", "echo \"a b\"", "x y"]));
    let port = |published, target, protocol| json!({"mode": "ingress", "published": published, "target": target, "protocol": protocol});
    assert_eq!(web["ports"], json!([port("22", 22, "tcp"), port("8000", 80, "udp"), port("8001", 81, "udp")]));
    assert_eq!(web["volumes"][0]["source"], "/srv/My.App_1/a");
    assert_eq!(web["volumes"][0]["read_only"], true);
}

#[test]
fn the_first_anchor_wins_and_the_own_key_replaces_it_whole() {
    let compose = "
x-a: &a {image: a, environment: {A: a}}
x-b: &b {image: b, user: b}
services:
  web:
    <<: [*a, *b]
    environment: {OWN: own}
";
    let web = &Folder::new(compose).config()["services"]["web"];
    assert_eq!(json!([web["image"], web["user"], web["environment"]]), json!(["a", "b", {"OWN": "own"}]));
}

#[test]
fn an_override_merges_maps_replaces_commands_and_follows_its_tags() {
    let base = "command: [a, b], environment: [A=1, B=1], volumes: [/a:/data], dns: [1.1.1.1], ports: [80], user: me";
    let changes = "
services:
  web:
    command: [c]
    environment: {B: 2}
    volumes: [/b:/data]
    dns: [1.1.1.1, 8.8.8.8]
    ports: !override [81]
    user: !reset null
";
    let web = &Folder::of_service(base).with("compose.override.yaml", changes).config()["services"]["web"];
    assert_eq!(web["command"], json!(["c"]));
    assert_eq!(web["environment"], json!({"A": "1", "B": "2"}));
    assert_eq!(json!([web["volumes"][0]["source"], web["volumes"][1]]), json!(["/b", null]));
    assert_eq!(web["dns"], json!(["1.1.1.1", "8.8.8.8"]));
    assert_eq!(json!([web["ports"][0]["target"], web["ports"][1], web["user"]]), json!([81, null, null]));
}

#[test]
fn paths_of_other_files_begin_in_their_directories() {
    let compose = "include: [db/compose.yaml]\nservices:\n  web: {extends: {file: base/common.yaml, service: app}}\n";
    let folder = Folder::new(compose)
        .with("base/common.yaml", "services:\n  app: {image: app, volumes: [./static:/static]}\n")
        .with("db/compose.yaml", "services:\n  db: {image: 'postgres:$TAG', volumes: [./init:/init]}\n")
        .with("db/.env", "TAG=17");
    let services = &folder.config()["services"];
    assert_eq!(services["web"]["volumes"][0]["source"], "/srv/My.App_1/base/static");
    assert_eq!(services["db"]["volumes"][0]["source"], "/srv/My.App_1/db/init");
    assert_eq!(services["db"]["image"], "postgres:17");
}

#[test]
fn profiles_and_names_select_services() {
    let folder = Folder::new(
        "services: {db: {image: a}, web: {image: a, depends_on: [db]}, mail: {image: a}, tool: {image: a, profiles: [dev]}}",
    );
    let selected = |change: fn(&mut LoadOptions)| folder.load_with(change).unwrap().services().join(" ");
    assert_eq!(selected(|_| {}), "db mail web");
    assert_eq!(selected(|options| options.profiles.push("dev".into())), "db mail tool web");
    assert_eq!(selected(|options| options.services.push("web".into())), "db web");
    assert_eq!(selected(|options| options.services.push("tool".into())), "tool");
}

#[test]
fn a_mistake_is_shown_with_its_line() {
    for (line, cause) in [
        ("image: b", "image"),
        ("imagee: b", "imagee"),
        ("user: ${B", "${B"),
        ("user: ${NONE:?why}", "why"),
        ("volumes: [data:/data]", "data"),
        ("depends_on: [web]", "web -> web"),
        ("ports: ['80:70000']", "70000"),
    ] {
        let folder = Folder::new(format!("services:\n  web:\n    image: a\n    {line}\n"));
        assert_fails(folder.load(), &["compose.yaml:4:", line, cause]);
    }
}

#[test]
fn files_give_the_same_project_however_they_are_saved() {
    let compose = "services:\n  web:\n    image: $IMAGE\n    command: |\n      echo é\n      b\n";
    let saved = |encode: fn(&str) -> Vec<u8>| Folder::new(encode(compose)).with(".env", encode("IMAGE=a\n")).config();
    let expected = saved(|text| text.into());
    assert_eq!(saved(|text| text.replace('\n', "\r\n").into()), expected);
    assert_eq!(saved(|text| format!("\u{feff}{text}").into()), expected);
    assert_eq!(saved(|text| text.trim_end().into()), expected);
    assert_eq!(saved(|text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()), expected);
}

#[test]
fn the_printed_project_loads_as_itself() {
    let folder = Folder::new(include_str!("../../../../examples/compose/compose.yaml"));
    let printed = folder.load().unwrap().print(Format::Yaml);
    assert_eq!(Folder::new(&printed).load().unwrap().print(Format::Yaml), printed);
}

#[test]
fn writable_mounts_have_absolute_paths_and_the_names_of_the_engine() {
    use crate::MountSource;
    let compose = "name: shop\nvolumes: {db: {}, seed: {}}\nservices:\n  web:\n    image: a\n    \
                   volumes: ['./data:/a', './conf:/b:ro', 'db:/c', 'seed:/d:ro', /unnamed]\n";
    assert_eq!(
        Folder::new(compose).load().unwrap().writable_mounts("web"),
        [MountSource::Path("/srv/My.App_1/data".into()), MountSource::Volume("shop_db".into())]
    );
}
