//! Maps that have a key twice. In HCL the last entry wins, but the parser refuses them.

use std::ops::Range;

use hcl_edit::expr::Expression;
use hcl_edit::parser;
use hcl_edit::structure::Body;

/// Each costs another pass over the document.
const MAX_REPEATED_KEYS: usize = 16;

/// Parses a document. Entries of maps that a later entry overrides are left out, if they have a line of their own.
pub(crate) fn parse_body(text: &str) -> Result<Body, parser::Error> {
    let mut parsed = parser::parse_body(text);
    let mut blanked = String::new();
    for _ in 0..MAX_REPEATED_KEYS {
        let Some(error) = parsed.as_ref().err().filter(|error| is_repeated_key(error.message())) else { break };
        if blanked.is_empty() {
            text.clone_into(&mut blanked);
        }
        let Some(line) = overridden_line(&blanked, error.location().offset()) else { break };
        // Spaces keep all positions as they are.
        blanked.replace_range(line.clone(), &" ".repeat(line.len()));
        parsed = parser::parse_body(&blanked);
    }
    parsed
}

pub(crate) fn is_repeated_key(message: &str) -> bool {
    message.contains("redefined object key")
}

/// The earlier line of the same map that holds nothing but an entry with the key at `at`.
fn overridden_line(text: &str, at: usize) -> Option<Range<usize>> {
    let (before, rest) = text.split_at_checked(at)?;
    let key = match rest.strip_prefix('"') {
        Some(quoted) => &rest[..quoted.find('"')? + 2],
        None => &rest[..rest.find(['=', ':', ' ', '\t'])?],
    };
    let mut end = before.rfind('\n')?;
    let mut depth = 0_usize;
    loop {
        let start = before[..end].rfind('\n')? + 1;
        let line = &before[start..end];
        let has_key = line.trim_start().strip_prefix(key).is_some_and(|rest| rest.trim_start().starts_with(['=', ':']));
        if depth == 0 && has_key {
            let alone = parser::parse_expr(&format!("{{\n{line}\n}}"));
            return matches!(alone, Ok(Expression::Object(map)) if map.len() == 1).then_some(start..end);
        }
        depth = (depth + line.matches('}').count()).checked_sub(line.matches('{').count())?;
        end = start - 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compact(text: &str) -> Option<String> {
        parse_body(text).ok().map(|body| body.to_string().split_whitespace().collect())
    }

    #[test]
    fn the_last_entry_with_a_key_wins() {
        let text = "m = {\n \"a.b\" = 1\n c = 2, \n n = {\n  c = 3\n }\n \"a.b\" = 4\n c = 5\n c = 6\n}\n";
        assert_eq!(compact(text).as_deref(), Some("m={n={c=3}\"a.b\"=4c=6}"));
        assert_eq!(compact(&text.replace('\n', "\r\n")), compact(text));
    }

    #[test]
    fn an_entry_that_shares_its_line_is_never_dropped() {
        assert_eq!(compact("m = {\n a = 1, b = 2\n a = 3\n}\n"), None);
        assert_eq!(compact("a = 0\nm = { a = 1\n a = 3\n}\n"), None);
    }
}
