use std::time::Duration;

use super::*;

/// The default limits without that of time, which a busy machine could reach before the one under test.
fn untimed() -> Limits {
    Limits { time: Duration::from_secs(3600), ..Limits::default() }
}

fn failure(text: &str, limits: Limits) -> String {
    render(text, &Value::Nil, limits).unwrap_err().to_string()
}

#[test]
fn endless_templates_are_stopped() {
    let limits = Limits { steps: 100_000, ..untimed() };
    let doubling: String = (1..40)
        .map(|n| {
            format!(
                "{{{{ define \"t{n}\" }}}}{{{{ template \"t{0}\" }}}}{{{{ template \"t{0}\" }}}}{{{{ end }}}}",
                n - 1
            )
        })
        .collect();
    for text in [
        "{{ range 9000000000000000000 }}{{ end }}".to_owned(),
        "{{ range 100000 }}{{ range 100000 }}{{ range 100000 }}x{{ end }}{{ end }}{{ end }}".to_owned(),
        format!("{doubling}{{{{ define \"t0\" }}}}{{{{ end }}}}{{{{ template \"t39\" }}}}"),
    ] {
        assert_eq!(failure(&text, limits), "template test line 1: the template exceeds its limit of 100000 steps");
    }
    let soon = Limits { steps: u64::MAX, time: Duration::from_millis(50), ..untimed() };
    assert_eq!(
        failure("\n{{ range 9000000000000000000 }}{{ end }}", soon),
        "template test line 2: the template exceeds its time limit of 50ms"
    );
    assert!(
        failure("{{ define \"a\" }}{{ template \"a\" }}{{ end }}{{ template \"a\" }}", limits)
            .contains("more than 400 levels deep")
    );
}

#[test]
fn templates_cannot_exhaust_memory() {
    let limits = Limits { output: 1 << 20, values: 8 << 20, ..untimed() };
    for (text, cause) in [
        ("{{ range 1000000 }}0123456789{{ end }}", "the output exceeds 1 MiB"),
        ("{{ $x := \"ab\" }}{{ range 60 }}{{ $x = printf \"%s%s\" $x $x }}{{ end }}", "a string exceeds 1 MiB"),
        ("{{ $x := \"ab\" }}{{ range 60 }}{{ $x = print $x $x }}{{ end }}", "a string exceeds 1 MiB"),
        ("{{ $x := \"ab\" }}{{ range 60 }}{{ $x = replaceAll \"a\" $x $x }}{{ end }}", "a string exceeds 1 MiB"),
        (
            "{{ $x := \"ab\" }}{{ range 60 }}{{ $x = regexReplaceAll \"a\" \"$0$0\" $x }}{{ end }}",
            "a string exceeds 1 MiB",
        ),
        ("{{ sprig_repeat 1000000000000 \"a\" }}", "a string exceeds 1 MiB"),
        ("{{ indent 1000000000 \"a\" }}", "a string exceeds 1 MiB"),
        (
            "{{ printf \"%60000d%60000d%60000d%60000d%60000d%60000d%60000d%60000d%60000d%60000d%60000d%60000d%60000d%60000d%60000d%60000d%60000d%60000d\" 1 }}",
            "a string exceeds 1 MiB",
        ),
        ("{{ loop 1000000000000 }}", "the values of the template exceed 8 MiB"),
        ("{{ sprig_seq 1000000000000 }}", "the values of the template exceed 8 MiB"),
        (
            "{{ $l := sprig_list \"a\" }}{{ range 60 }}{{ $l = sprig_list $l $l }}{{ end }}",
            "a list or map exceeds 64 MiB",
        ),
        (
            "{{ $l := sprig_list \"a\" }}{{ range 15 }}{{ $l = sprig_list $l $l }}{{ end }}{{ $l }}",
            "a string exceeds 1 MiB",
        ),
        (
            "{{ $l := sprig_list }}{{ range 1000000 }}{{ $l = sprig_list $l }}{{ end }}",
            "nested more than 128 levels deep",
        ),
        (
            "{{ $l := sprig_list }}{{ range 1000000 }}{{ $l = sprig_append $l . }}{{ end }}",
            "the values of the template exceed 8 MiB",
        ),
        (
            "{{ range 1000000 }}{{ scratch.MapSet \"m\" (print .) . }}{{ end }}",
            "the values of the template exceed 8 MiB",
        ),
        ("{{ regexMatch \"(((a{100}){100}){100}){100}\" \"a\" }}", "is not a regular expression"),
    ] {
        let error = failure(text, limits);
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn deeply_nested_documents_are_rejected() {
    let deep = "[".repeat(100_000);
    let error = failure(&format!("{{{{ parseJSON `{deep}` }}}}"), untimed());
    assert!(error.contains("recursion limit"), "{error}");
    let aliases = "a: &a [x, x]\\nb: &b [*a, *a, *a, *a, *a, *a, *a, *a]\\nc: &c [*b, *b, *b, *b, *b, *b, *b, *b]\\nd: &d [*c, *c, *c, *c, *c, *c, *c, *c]\\ne: &e [*d, *d, *d, *d, *d, *d, *d, *d]\\nf: &f [*e, *e, *e, *e, *e, *e, *e, *e]\\ng: [*f, *f, *f, *f, *f, *f, *f, *f]";
    let error = failure(&format!("{{{{ parseYAML \"{aliases}\" }}}}"), untimed());
    assert!(error.contains("repetition limit") || error.contains("exceed"), "{error}");
}

#[test]
fn aliases_of_a_long_text_count_before_they_are_expanded() {
    let text = r#"{{ print "a: &a " (sprig_repeat 200000 "x") "\nb: [" (sprig_repeat 30000 "*a,") "]" | parseYAML }}"#;
    let error = failure(text, untimed());
    assert!(error.contains("the document has too many elements"), "{error}");
}

#[test]
fn a_template_with_thousands_of_variables_is_rendered() {
    let text: String = (0..4_000).map(|n| format!("{{{{ $v{n} := {n} }}}}{{{{ $v0 }}}}\n")).collect();
    let rendered = render(&text, &Value::Nil, untimed()).unwrap();
    assert_eq!(rendered.len(), 8_000);
}

/// A pseudo-random sequence that is the same in each run.
struct Random(u64);

impl Random {
    fn below(&mut self, count: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % count
    }
}

#[test]
fn random_templates_never_panic() {
    const PIECES: &[&str] = &[
        "{{",
        "}}",
        "{{-",
        "-}}",
        " ",
        "\n",
        "if",
        "else",
        "end",
        "range",
        "with",
        "define",
        "block",
        "template",
        "break",
        "continue",
        "\"a\"",
        "\"é\"",
        "`r`",
        "'c'",
        "'",
        "\"",
        "(",
        ")",
        "|",
        ".",
        ".a",
        ".b.c",
        "$",
        "$x",
        ":=",
        "=",
        ",",
        "1",
        "-5",
        "2.5",
        "0x",
        "1e999",
        "9223372036854775807",
        "nil",
        "true",
        "printf",
        "\"%*d%[5]v%q\"",
        "index",
        "slice",
        "len",
        "eq",
        "lt",
        "and",
        "or",
        "not",
        "split",
        "join",
        "parseJSON",
        "`{\"a\": [1, null, {\"b\": 2}]}`",
        "toJSON",
        "toYAML",
        "toTOML",
        "scratch.Set",
        "scratch",
        "sprig_list",
        "sprig_dict",
        "sprig_set",
        "sprig_substr",
        "sprig_trunc",
        "sprig_slice",
        "sprig_date",
        "sprig_dateModify",
        "\".000 2006 Jan\"",
        "sprig_seq",
        "sprig_round",
        "sprig_mod",
        "modulo",
        "divide",
        "indent",
        "loop",
        "regexReplaceAll",
        "sprig_camelcase",
        "sprig_dig",
        "explodeMap",
        "base64Decode",
        "/*",
        "*/",
        "\\",
    ];
    let limits = Limits { steps: 2000, output: 1 << 16, values: 1 << 20, ..untimed() };
    let mut random = Random(7);
    let mut fine = 0;
    let mut failed = 0;
    for _ in 0..6000 {
        let balanced = random.below(3) > 0;
        let mut text = String::from(if balanced { "{{ " } else { "" });
        for _ in 0..=random.below(9) {
            text.push_str(PIECES[random.below(PIECES.len())]);
            if random.below(4) > 0 {
                text.push(' ');
            }
        }
        text.push_str(if balanced { " }}" } else { "" });
        match render(&text, &Value::Nil, limits) {
            Ok(_) => fine += 1,
            Err(error) => {
                assert!(!error.cause.contains("panicked"), "{text:?}");
                failed += 1;
            }
        }
    }
    assert!(fine > 100 && failed > 100, "{fine} {failed}");
}
