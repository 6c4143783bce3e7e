use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use orch_hcl::Source;

use super::*;

/// Files in memory, without an environment or a clock.
struct Folder(BTreeMap<PathBuf, String>);

impl Host for Folder {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.0.get(path).map(|text| text.clone().into_bytes()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(self.0.keys().filter_map(|path| path.strip_prefix(directory).ok()).map(Path::to_owned).collect())
    }

    fn variable(&self, name: &str) -> Result<String, String> {
        Ok(format!("value of {name}"))
    }

    fn now(&self) -> Result<jiff::Timestamp, String> {
        Err("there is no clock".to_owned())
    }

    fn random_uuid(&self) -> Result<String, String> {
        Err("there is no chance".to_owned())
    }
}

const METADATA: &str = "pack {\n name = \"web\"\n version = \"1.2\"\n}\n";
const WITH_CACHE: &str = "pack { name = \"web\" }\ndependency \"redis\" { alias = \"cache\" }";

/// The pack in the folder `p`, by the paths of its results.
fn render(files: &[(&str, &str)], values: &Values) -> Result<BTreeMap<String, String>, String> {
    let files = [("metadata.hcl", METADATA)].into_iter().chain(files.iter().copied());
    let host = Folder(files.map(|(path, text)| (Path::new("p").join(path), text.to_owned())).collect());
    let rendered = Pack::load(&host, Path::new("p")).and_then(|mut pack| {
        pack.set_values(values)?;
        pack.render(&host)
    });
    let rendered = rendered.map_err(|error| error.to_string())?;
    Ok(rendered.into_iter().map(|file| (file.path.display().to_string(), file.text)).collect())
}

fn with_values(variables: &str, template: &str, values: &Values) -> Result<String, String> {
    let files = [("variables.hcl", variables), ("templates/a.nomad.tpl", template), ("motd", "hello")];
    Ok(render(&files, values)?.remove("web/a.nomad").unwrap_or_default())
}

fn text(variables: &str, template: &str) -> Result<String, String> {
    with_values(variables, template, &Values::default())
}

fn pairs(all: &[(&str, &str)]) -> Vec<(String, String)> {
    all.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn values_are_printed_as_go_prints_them() {
    let variables = r#"
        variable "list" { default = ["a", "b"] }
        variable "large" { default = 1000000 }
        variable "half" { default = 0.5 }
        variable "m" { default = { b = 1, a = "x<y" } }
        variable "unset" {}
        variable "set" {
          type    = set(string)
          default = ["b", "a", "b"]
        }
        variable "optional" {
          type    = object({ cpu = optional(number, 100) })
          default = {}
        }
        variable "empty" {
          type    = object({ cpu = number })
          default = {}
        }"#;
    for (template, expected) in [
        (r#"[[ var "list" . ]] [[ var "list" . | toStringList ]]"#, r#"[a b] ["a", "b"]"#),
        (r#"[[ var "large" . ]] [[ kindOf (var "large" .) ]] [[ var "half" . ]]"#, "1000000 int 0.5"),
        (
            r#"[[ var "m" . ]] [[ var "m" . | toJson ]] [[ var "m.a" . ]]"#,
            r#"map[a:x<y b:1] {"a":"x\u003cy","b":1} x<y"#,
        ),
        (r#"[[ var "optional.cpu" . ]][[ define "a" ]][[ .a.b ]][[ end ]][[ template "a" ]]"#, "100"),
        (r#"[[ var "set" . | toJson ]] [[ len (var "empty" .) ]]"#, r#"["a","b"] 0"#),
        (r#"<[[ var "unset" . ]]|[[ var "unset" . | quote ]]|[[ var "other" . | quote ]]>"#, r#"<||"">"#),
        (r#"[[ "abc" | contains "b" ]] [[ "a,b" | split "," ]]"#, "true map[_0:a _1:b]"),
        (r#"{{ env "A" }} ${meta.a} [[ env "A" ]]"#, r#"{{ env "A" }} ${meta.a} value of A"#),
        (r#"[[ meta "pack.name" . ]] [[ (metas .).pack.version ]] [[ packPath ]]"#, "web 1.2 p"),
        (r#"[[ fileRelative "motd" . ]] [[ fileContents "p/motd" ]]"#, "hello hello"),
        (r#"[[ tpl "[[ var \"half\" . ]]" . ]]"#, "0.5"),
        ("[[ .my.half ]] [[ .web.large ]] [[ .nomad_pack.pack.name ]]", "0.5 1000000 web"),
    ] {
        assert_eq!(text(variables, template).unwrap(), expected, "{template}");
    }
}

#[test]
fn flags_win_over_files_and_those_over_the_environment() {
    let variables: String = ["a", "b", "c", "d"].map(|name| format!("variable {name:?} {{ default = 0 }}\n")).concat();
    let values = Values {
        environment: pairs(&[("b", "env"), ("c", "env"), ("d", "env"), ("undeclared", "env")]),
        files: vec![Source::new("1.hcl", "c = \"first\"\nd = \"first\""), Source::new("2.json", r#"{"c": "${2}"}"#)],
        flags: pairs(&[("d", "[flag]")]),
        ignores_undeclared: false,
    };
    assert_eq!(with_values(&variables, "[[ vars . ]]", &values).unwrap(), "map[a:0 b:env c:${2} d:[flag]]");
}

#[test]
fn a_value_of_a_file_stays_as_it_is_written() {
    let variables =
        "variable \"size\" { type = object({ cpu = string, memory = number, disk = optional(number, 2) }) }";
    let values = Values { files: vec![Source::new("prod.hcl", "size = { cpu = 1 }")], ..Values::default() };
    assert_eq!(with_values(variables, "[[ var \"size\" . | toJson ]]", &values).unwrap(), r#"{"cpu":1,"disk":2}"#);
}

#[test]
fn a_flag_for_the_type_any_is_hcl() {
    let values = Values { flags: pairs(&[("size", "{ cpu = 1 }")]), ..Values::default() };
    assert_eq!(with_values("variable \"size\" { type = any }", "[[ var \"size.cpu\" . ]]", &values).unwrap(), "1");
}

#[test]
fn a_pack_may_do_nothing_but_call_the_helper_of_a_dependency() {
    let files = [
        ("metadata.hcl", "pack { name = \"web\" }\ndependency \"redis\" {}"),
        ("templates/a.nomad.tpl", r#"[[ template "port" .redis ]]"#),
        ("deps/redis/metadata.hcl", "pack { name = \"redis\" }"),
        ("deps/redis/variables.hcl", "variable \"port\" { default = 1 }"),
        ("deps/redis/templates/_port.tpl", r#"[[ define "port" ]][[ var "port" . ]][[ end ]]"#),
    ];
    assert_eq!(render(&files, &Values::default()).unwrap()["web/a.nomad"], "1");
}

#[test]
fn a_wrong_value_is_refused_with_its_origin() {
    let variables = r#"variable "count" {
      type = number
      validation {
        condition     = var.count < 5
        error_message = "At most 4."
      }
    }"#;
    let flag = |name, value| Values { flags: pairs(&[(name, value)]), ..Values::default() };
    let file = |text: &str| Values { files: vec![Source::new("prod.hcl", text)], ..Values::default() };
    for (values, expected) in [
        (flag("cuont", "1"), "has no variable `cuont`"),
        (flag("count", "many"), "-var count does not fit its type"),
        (flag("count", "5"), "At most 4."),
        (file("count = 5"), "At most 4."),
        (file("\nweb.other = 1"), "prod.hcl:2:1: error: the pack \"web\" has no variable `web.other`"),
        (file("count = "), "prod.hcl:1"),
    ] {
        let error = with_values(variables, "", &values).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert!(with_values(variables, "", &Values { ignores_undeclared: true, ..flag("cuont", "1") }).is_ok());
}

#[test]
fn dependencies_have_their_own_values_and_share_their_helpers() {
    let name = |name: &str| format!(r#"[[ define "name" ]]{name}[[ end ]]"#);
    let files = [
        ("metadata.hcl", WITH_CACHE),
        ("templates/_helpers.tpl", &name("outer")),
        (
            "templates/a.nomad.tpl",
            r#"[[ template "name" ]] [[ template "port" .cache ]] [[ deps_tree . ]] [[ keys (deps .) ]]"#,
        ),
        ("templates/blank.nomad.tpl", "[[ if false ]]job[[ end ]]\n"),
        ("templates/notes.txt", "no template"),
        ("templates/._a.nomad.tpl", "[[ no template"),
        ("deps/redis/metadata.hcl", "pack { name = \"redis\" }"),
        ("deps/redis/variables.hcl", "variable \"port\" { default = 1 }"),
        ("deps/redis/templates/_name.tpl", &name("inner")),
        ("deps/redis/templates/_port.tpl", r#"[[ define "port" ]][[ var "port" . ]][[ end ]]"#),
        ("deps/redis/templates/b.nomad.tpl", r#"[[ template "name" ]] [[ template "port" . ]]"#),
    ];
    let values = Values { files: vec![Source::new("prod.hcl", "# Redis\ncache.port = 2\n")], ..Values::default() };
    let expected = pairs(&[("web/a.nomad", "outer 2 [.cache] [cache]"), ("web/cache/b.nomad", "inner 2")]);
    assert_eq!(render(&files, &values).unwrap(), expected.into_iter().collect());
}

#[test]
fn an_error_in_a_helper_names_both_files() {
    let files = [
        ("templates/_helpers.tpl", "[[ define \"a\" ]]\n\n[[ fail \"why\" ]][[ end ]]"),
        ("templates/a.nomad.tpl", "\n[[ template \"a\" ]]"),
    ];
    let error = render(&files, &Values::default()).unwrap_err();
    assert!(error.starts_with("p/templates/a.nomad.tpl:2: error: in p/templates/_helpers.tpl:3: fail: why"), "{error}");
}

#[test]
fn what_a_pack_may_not_do_is_refused_by_name() {
    for (template, expected) in [
        ("[[ now ]]", "now: there is no clock"),
        ("[[ ago 0 ]]", "ago: there is no clock"),
        ("[[ uuidv4 ]]", "uuidv4: there is no chance"),
        ("[[ nomadRegions ]]", "does not read the cluster"),
        ("[[ must_var \"b\" . ]]", "there is no \"b\""),
        ("[[ range list 1 ]][[ var \"a\" . ]][[ end ]]", "write `$` in place of `.`"),
        ("[[ .my.b.port ]]", "`b` is not set, so it has no field `port`"),
        ("[[ $d := dict \"a\" (dict) ]][[ $_ := set $d.a \"b\" 1 ]]", "would be lost"),
        ("[[ if true ]]", "[[ if ]] has no [[ end ]]"),
        ("[[ tpl (var \"a\" .) . ]]", "nested more than 8 levels"),
    ] {
        let error = text(r#"variable "a" { default = "[[ tpl (var \"a\" .) . ]]" }"#, template).unwrap_err();
        assert!(error.contains(expected), "{template}: {error}");
    }
}

#[test]
fn no_name_leads_out_of_its_folder() {
    for metadata in [
        "pack { name = \"../a\" }",
        "pack { name = \"a\" }\ndependency \"..\" {}",
        "pack { name = \"a\" }\ndependency \"b\" { alias = \"/etc\" }",
    ] {
        let error = render(&[("metadata.hcl", metadata)], &Values::default()).unwrap_err();
        assert!(error.contains("usable for a folder"), "{error}");
    }
}

#[test]
fn each_limit_is_refused() {
    let refusal = |files: Vec<(String, String)>| {
        let files: Vec<_> = files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
        render(&files, &Values::default()).unwrap_err()
    };
    let templates = |count, text: &str| (0..count).map(|n| (format!("templates/{n}.tpl"), text.to_owned())).collect();
    let nested = (0..10).map(|level| ("deps/redis/".repeat(level) + "metadata.hcl", WITH_CACHE.to_owned()));
    assert!(refusal(templates(MAX_FILES, "")).contains("can have 1000 files"));
    assert!(refusal(templates(2, &"a".repeat(9 << 20))).contains("can have 16 MiB"));
    assert!(refusal(templates(2, "[[ repeat 9000000 \"a\" ]]")).contains("can render 16 MiB"));
    assert!(refusal(nested.collect()).contains("8 levels"));
}
