use super::*;

#[test]
fn environment_and_files() {
    expect(&[
        ("{{ env \"NOMAD_PORT_http\" }}{{ env \"NONE\" }}{{ mustEnv \"NOMAD_PORT_http\" }}", "80808080"),
        (
            "{{ envOrDefault \"NONE\" \"a\" }}{{ envOrDefault \"EMPTY\" \"b\" }}{{ envOrDefault \"NOMAD_PORT_http\" \"c\" }}",
            "a8080",
        ),
        (
            "{{ with file \"local/app.json\" | parseJSON }}{{ .name }}:{{ .port }} {{ range .tags }}{{ . }}{{ end }}{{ end }}",
            "app:8080 ab",
        ),
        ("{{ file \"local/none\" }}", "missing: [File(\"local/none\")]"),
        ("{{ file \"local/none\" | parseJSON | toJSON | parseInt }}", "missing: [File(\"local/none\")]"),
    ]);
    expect_errors(&[
        ("{{ file \"/etc/passwd\" }}", "file: /etc/passwd is outside the task and allocation directories"),
        ("{{ file \"../../etc/passwd\" }}", "outside the task"),
        ("{{ file \"local\" }}", "local is not a regular file"),
    ]);
}

#[test]
fn a_missing_key_is_an_error_if_configured() {
    let task = TestTask::new();
    let strict = |text: &str| Template { error_on_missing_key: true, ..template(text) };
    let error = task.render(&strict("\n{{ (parseJSON `{\"a\": 1}`).b }}")).unwrap_err();
    assert_eq!(error.to_string(), "template local/out line 2: the map has no key \"b\"");
    assert!(task.render(&strict("{{ .a }}")).is_err());
    assert_eq!(task.render(&strict("{{ (parseJSON `{\"a\": 1}`).a }}")).unwrap().content, b"1");
}

#[test]
fn with_other_delimiters_the_default_ones_are_text() {
    let task = TestTask::new();
    let left_delim = "<%".to_owned();
    let other = Template { left_delim, right_delim: "%>".into(), ..template("<% 1 %> {{ 2 }} <%- 3 -%> .") };
    assert_eq!(task.render(&other).unwrap().content, b"1 {{ 2 }}3.");
}

#[test]
fn errors_name_template_and_line() {
    let task = TestTask::new();
    for (text, message) in [
        ("a\n\n{{ if true }}\n{{ parseInt \"x\" }}{{ end }}", "line 4: parseInt: \"x\" is not an integer"),
        (
            "{{ define \"a\" }}\n{{ mustEnv \"NONE\" }}{{ end }}\n\n{{ template \"a\" }}",
            "line 2: mustEnv: the environment variable NONE is not set",
        ),
        (
            "{{ range loop 2 }}\n{{ index . 1 }}\n{{ end }}",
            "line 2: index: expected a list, a map or a string, got int",
        ),
        ("x\n{{ nope }}", "line 2: function \"nope\" is not defined"),
        (
            "{{ connect \"a\" }}",
            "line 1: function \"connect\" needs Consul's mesh or agents, which orch does not have: use service or nodes",
        ),
        ("\n{{ if }}x{{ end }}", "line 2: empty command"),
    ] {
        assert_eq!(task.render(&template(text)).unwrap_err().to_string(), format!("template local/out {message}"));
    }
    let source = Template::new(Source::File("local/none.tpl".into()), "local/out");
    let error = task.render(&source).unwrap_err();
    assert_eq!(error.to_string(), "template local/out: source local/none.tpl does not exist");
    let source = Template::new(Source::File("../other/x".into()), "local/out");
    assert!(task.render(&source).unwrap_err().cause.contains("outside the task"));
    fs::write(task.dir.path().join("web/local/t.tpl"), "{{ env \"NOMAD_PORT_http\" }}").unwrap();
    let source = Template::new(Source::File("local/t.tpl".into()), "local/out");
    assert_eq!(task.render(&source).unwrap().content, b"8080");
}
