//! Finds the functions that a template calls, without a full parser.

use std::collections::BTreeSet;

use crate::job::Template;
use crate::kv::{self, KeyQuery};

/// Template functions that read Consul's mesh, its other clusters, or the services of a node.
pub const CONSUL_FUNCTIONS: &[&str] =
    &["connect", "caRoots", "caLeaf", "node", "datacenters", "partitions", "peerings", "exportedServices"];

/// Template functions that read from Vault.
pub const VAULT_FUNCTIONS: &[&str] = &["secret", "secrets", "pkiCert"];

/// Functions and keywords in the actions (`{{ … }}`) of a template; strings, comments, fields and variables are
/// skipped.
pub(super) fn called_functions(template: &Template) -> impl Iterator<Item = &str> {
    calls(template).map(|(function, _)| function)
}

/// Whether a template may read data from beyond its node: variables, keys, nodes, services or secrets.
pub fn reads_remote_data(template: &Template) -> bool {
    const STARTS: [&str; 8] = ["key", "ls", "nodes", "nomad", "safeLs", "safeTree", "service", "tree"];
    let is_remote = |function: &str| {
        VAULT_FUNCTIONS.contains(&function) || STARTS.iter().any(|prefix| function.starts_with(prefix))
    };
    !template.source_path.is_empty() || called_functions(template).any(is_remote)
}

/// The variables that a template reads; `None` if they cannot be known from its text.
pub(super) fn read_variables(template: &Template) -> Option<BTreeSet<&str>> {
    let reading = calls(template).filter(|(function, _)| function.starts_with("nomadVar"));
    let path = |(function, after)| ["nomadVar", "nomadVarExists"].contains(&function).then(|| literal(after))?;
    reading.map(path).collect()
}

/// The paths of the variables that hold the keys of a template; `None` if they cannot be known from its text.
pub(super) fn read_keys(template: &Template) -> Option<BTreeSet<String>> {
    let path = |(function, after)| match function {
        "key" | "keyExists" | "keyOrDefault" => Some(literal(after).map(|name| kv::path_of(&KeyQuery::key(name).name))),
        "ls" | "safeLs" | "tree" | "safeTree" => Some(None),
        _ => None,
    };
    calls(template).filter_map(path).collect()
}

/// The string at the start of `text`, if it has no escapes.
pub(super) fn literal(text: &str) -> Option<&str> {
    let text = text.trim_start();
    let quote = text.chars().next().filter(|quote| ['"', '`'].contains(quote))?;
    let (content, _) = text[1..].split_once(quote)?;
    (!content.contains('\\')).then_some(content)
}

/// The called functions, each with the text behind its name.
pub(super) fn calls(template: &Template) -> impl Iterator<Item = (&str, &str)> {
    let left = delimiter(&template.left_delim, "{{");
    let right = delimiter(&template.right_delim, "}}");
    let mut rest = template.embedded_tmpl.as_str();
    let mut inside = false;
    std::iter::from_fn(move || {
        loop {
            if !inside {
                rest = rest.split_once(left)?.1;
                inside = true;
            }
            if let Some(after) = rest.strip_prefix(right) {
                (rest, inside) = (after, false);
                continue;
            }
            let length = match rest.chars().next()? {
                quote @ ('"' | '\'' | '`') => literal_length(rest, quote),
                '/' if rest.starts_with("/*") => rest.find("*/").map_or(rest.len(), |end| end + 2),
                '.' | '$' => 1 + identifier_length(&rest[1..]),
                c if c.is_alphabetic() || c == '_' => {
                    let (found, after) = rest.split_at(identifier_length(rest));
                    rest = after;
                    return Some((found, after));
                }
                c => c.len_utf8(),
            };
            rest = &rest[length..];
        }
    })
}

fn delimiter<'t>(given: &'t str, usual: &'static str) -> &'t str {
    if given.is_empty() { usual } else { given }
}

/// Length of the identifier at the start of `text`.
fn identifier_length(text: &str) -> usize {
    text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len())
}

/// Length of the string literal at the start of `text`, quotes included.
fn literal_length(text: &str, quote: char) -> usize {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        match c {
            _ if escaped => escaped = false,
            '\\' if quote != '`' => escaped = true,
            c if c == quote => return at + 1,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_fields_variables_and_comments_are_not_calls() {
        let calls = |text: &str, left: &str, right: &str| {
            let template = Template {
                embedded_tmpl: text.into(),
                left_delim: left.into(),
                right_delim: right.into(),
                ..Template::default()
            };
            called_functions(&template).collect::<Vec<_>>().join(" ")
        };
        for (text, expected) in [
            ("nomadVar {{ env \"nomadVar }}\" }} nomadVar", "env"),
            ("{{- /* nomadVar */ -}}{{ $nomadVar := .nomadVar.x | toUpper }}", "toUpper"),
            ("{{ with nomadVar `a\\` }}{{ .b }}{{ end }}", "with nomadVar end"),
            ("{{(printf \"\\\"%s\" (key \"é\"))}}", "printf key"),
            ("{{ open", "open"),
        ] {
            assert_eq!(calls(text, "", ""), expected, "{text}");
        }
        assert_eq!(calls("{{ a }} [[ b ]]", "[[", "]]"), "b");
    }
}
