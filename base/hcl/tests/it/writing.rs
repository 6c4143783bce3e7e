//! Written documents read back unchanged, and are formatted.

use std::collections::BTreeMap;

use orch_hcl::{
    BodyReader, BodyWriter, Diagnostics, Document, FileAccess, Labels, Number, Scope, Source, UnknownRoots, Value,
    format, parse, parse_hcl1, write,
};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

type Parser = fn(Source) -> Result<Document, Diagnostics>;

/// Pieces of text that mean something to HCL, or nearly so.
#[rustfmt::skip]
const PIECES: &[&str] = &[
    "$", "%", "{", "}", "${", "%{", "$${", "${a}", "${attr.x}", "${var.x}", "${local.x}", "${true}", "${ a }", "${a-b}",
    "%{ if true }", "~", "\"", "\\", "\\n", "\n", "\n", "\n", "\r", "\r\n", "\t", " ", "  ", "\0", "\u{1b}", "\u{85}",
    "\u{a0}", "\u{2028}", "\u{feff}", "é", "😀", "EOT", "\nEOT\n", "\n EOF\n", "\nEND_OF_TEXT\n", "<<EOT\n", "#", "/*",
    "a", "b-", ".", "=", ",", "1", "for", "null", "true", "dynamic",
];

fn text() -> impl Strategy<Value = String> {
    let pieces = || vec(proptest::sample::select(PIECES), 0..7).prop_map(|pieces| pieces.concat());
    prop_oneof![3 => pieces(), 2 => pieces().prop_map(|text| text + "\n"), 1 => any::<String>()]
}

fn key() -> impl Strategy<Value = String> {
    let names: &[&str] = &["a", "b", "check", "for", "for-each", "null", "dynamic"];
    prop_oneof![4 => proptest::sample::select(names).prop_map(str::to_owned), 1 => text()]
}

fn value() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        4 => text().prop_map(Value::from),
        1 => Just(Value::Null),
        1 => any::<bool>().prop_map(Value::from),
        1 => any::<i64>().prop_map(Value::from),
        1 => (-1e9..1e9).prop_map(|number| Value::from(Number::from_f64(number).unwrap())),
    ];
    scalar.prop_recursive(4, 24, 3, |inner| {
        let map = btree_map(key(), inner.clone(), 0..3).prop_map(Value::Map).boxed();
        prop_oneof![vec(inner, 0..4).prop_map(Value::List), vec(map.clone(), 1..3).prop_map(Value::List), map]
    })
}

/// Writes the body of a block, checks the layout, and reads the body again.
fn read_back<T>(parser: Parser, fill: impl FnOnce(&mut BodyWriter), read: impl FnOnce(&mut BodyReader<'_>) -> T) -> T {
    let text = write(|top| top.block("outer", fill));
    let source = Source::new("written.hcl", &text);
    assert_eq!(format(&source).unwrap_or_else(|errors| panic!("{text}\n{errors}")), text);
    let document = parser(source).unwrap();
    let scope = Scope::new(UnknownRoots::KeepLiteral, FileAccess::Disabled);
    let scope = scope.with("var", Value::Null).with("local", Value::Null);
    let diagnostics = Diagnostics::new();
    let outer = document.reader(&scope, &diagnostics).with_dynamic_blocks().at_most_one("outer").unwrap();
    let mut body = outer.reader();
    let found = read(&mut body);
    body.finish();
    assert!(diagnostics.is_empty(), "{text}\n{diagnostics}");
    found
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1024, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn strings_read_back_in_both_versions_of_hcl(first in text(), second in text()) {
        for parser in [parse as Parser, parse_hcl1] {
            let fill = |body: &mut BodyWriter| {
                body.attribute("first", &first.as_str().into());
                body.attribute("second", &second.as_str().into());
            };
            let found = read_back(parser, fill, |body| [body.opt_string("first"), body.opt_string("second")]);
            prop_assert_eq!(found, [Some(first.clone()), Some(second.clone())]);
        }
    }

    #[test]
    fn labels_read_back(label in text()) {
        let read = |body: &mut BodyReader<'_>| body.blocks_with("task", Labels::Exactly(&["name"]))[0].label(0).to_owned();
        prop_assert_eq!(&read_back(parse, |body| body.block("task", |task| task.label(&label)), read), &label);
    }

    #[test]
    fn maps_read_back_with_any_keys(entries in btree_map(key(), text().prop_map(Value::from), 0..4)) {
        let fill = |body: &mut BodyWriter| body.map_or_block("env", entries.clone());
        let found = read_back(parse, fill, |body| body.opt_value_map_or_block("env"));
        prop_assert_eq!(found, Some(entries));
    }

    #[test]
    fn free_form_values_read_back(entries in btree_map(key(), value(), 0..4)) {
        let fill = |body: &mut BodyWriter| body.free_form("config", entries.clone(), &["check"]);
        let found = read_back(parse, fill, |body| body.opt_free_form("config"));
        prop_assert_eq!(found, Some(entries));
    }
}

#[test]
fn each_string_gets_its_plainest_form() {
    for (text, literal) in [
        ("${NOMAD_PORT_http} ${attr.kernel.name}", r#""${NOMAD_PORT_http} ${attr.kernel.name}""#),
        ("${var.x} ${HOME:-/} $${HOME} %{if}", r#""$${var.x} $${HOME:-/} $$${HOME} %%{if}""#),
        ("${unclosed", r#""${"$"}{unclosed""#),
        ("no final\nline break", r#""no final\nline break""#),
        ("windows\r\n", r#""windows\r\n""#),
        ("a \"b\"\n\n  \\c\n", "<<-EOT\n  a \"b\"\n\n    \\c\nEOT"),
        ("EOT\n", "<<-EOF\n  EOT\nEOF"),
        ("  indented\n", "<<EOT\n  indented\nEOT"),
    ] {
        assert_eq!(write(|top| top.attribute("a", &text.into())), format!("a = {literal}\n"));
    }
}

#[test]
fn only_keys_that_are_no_identifiers_get_quotes() {
    let entries = BTreeMap::from(["a.b", "for", "plain"].map(|key| (key.to_owned(), Value::from(1))));
    let text = write(|top| top.map_or_block("meta", entries));
    assert_eq!(text, "meta = {\n  \"a.b\" = 1\n  \"for\" = 1\n  plain = 1\n}\n");
}
