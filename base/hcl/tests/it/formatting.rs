//! Formatting changes no value.

use orch_hcl::{Diagnostics, Source, Value, parse_hcl1};
use proptest::prelude::*;

use super::{evaluate_in, prelude};

fn format(text: &str) -> String {
    orch_hcl::format(&Source::new("t.hcl", text)).unwrap()
}

/// Expressions with `·` wherever spaces may stand.
fn expression() -> impl Strategy<Value = String> {
    const LEAVES: &[&str] =
        &["1", "2.5", "true", "var·.·n", "var·.·tags·[·0·]", "user", "user·.·name", "\"a  b\"", "\"$${ }\""];
    const FORMS: &[&str] = &[
        "A·+·B",
        "A -·B",
        "-·A",
        "A·==·B",
        "true·?·A·:·B",
        "(·A·)",
        "[·A·,·B·]",
        "[·A·,·# c\n·B·]·[·1·]",
        "{·k·=·A·,·l·:·B·}",
        "items·[·A·]·.·b",
        "(·items\n·.·a·/* c */·[·A·]·)",
        "coalesce(·[·A·,·B·]·...·)",
        "[·for v in·[·A·]·:·v·]",
        "\"${·A·}\"",
        "\" ${~·A·~} ${·B·} \"",
        "\"%{·if true·}${·A·}%{·endif·}\"",
        "(<<-EOT\n  a=${·A·}\n    b\n  EOT\n)",
    ];
    prop::sample::select(LEAVES).prop_map(str::to_owned).prop_recursive(3, 12, 2, |inner| {
        (prop::sample::select(FORMS), inner.clone(), inner)
            .prop_map(|(form, first, second)| form.replace('A', &first).replace('B', &second))
    })
}

/// The value of `x` in a file of an agent, a volume or a variable.
fn value_in_hcl1(text: &str) -> Option<Value> {
    let document = parse_hcl1(Source::new("t.hcl", text)).ok()?;
    document.reader(&prelude(), &Diagnostics::new()).opt_value("x")
}

proptest! {
    #[test]
    fn formatting_changes_no_value(
        expression in expression(),
        spaces in prop::collection::vec(prop::sample::select(&["", " ", "  ", "\t"][..]), 1..20),
    ) {
        let parts = expression.split('·').zip(spaces.iter().cycle());
        let text = format!("  x={}\nlonger=1\n", parts.flat_map(|(part, space)| [part, *space]).collect::<String>());
        prop_assume!(orch_hcl::parse(Source::new("t.hcl", &text)).is_ok());
        let formatted = format(&text);
        prop_assert!(formatted.starts_with("x "), "{}", formatted);
        prop_assert_eq!(evaluate_in(&prelude(), &formatted).ok(), evaluate_in(&prelude(), &text).ok(), "{}", formatted);
        prop_assert_eq!(value_in_hcl1(&formatted), value_in_hcl1(&text), "{}", formatted);
        prop_assert_eq!(format(&formatted), formatted);
    }
}

#[test]
fn text_that_only_agents_read_or_that_has_no_value_is_left_alone() {
    for text in ["meta {\n\"a.b\"=\"c\"\n}\n", "x = 1 .5\n"] {
        assert_eq!(format(text), text);
    }
}

#[test]
fn a_very_long_key_pads_no_other_line() {
    let long = "k".repeat(20_000);
    assert_eq!(format(&format!("{long}=1\na=2\nbb=3\n")), format!("{long} = 1\na  = 2\nbb = 3\n"));
}
