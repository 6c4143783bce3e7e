//! Parser for rendered environment files: lines of `KEY=VALUE`.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use orch_go_template::LineError;

/// Parses an environment file. If a key is repeated, the last line wins.
///
/// Empty lines, comments and `export ` before a key are ignored. A comment begins with `#` at the start of a line or
/// after white space. Values in single quotes are literal. In double quotes, `\n`, `\r`, `\t`, `\b`, `\f`, `\"`, `\\`,
/// `\/`, `\$` and `\uXXXX` are escape sequences, as in JSON. A value that begins with a quote can go on after it,
/// as in a shell: `"a":'b'` is `a:b`. In other values, quotes are literal.
///
/// Errors quote nothing of the file, because they become events and the file may hold secrets.
pub(crate) fn parse(content: &[u8]) -> Result<BTreeMap<String, String>, LineError> {
    let text = std::str::from_utf8(content).map_err(|error| {
        let line = content[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        LineError::at(line, "the environment is not UTF-8 text")
    })?;
    let mut env = BTreeMap::new();
    // Editors of Windows begin a file with a byte order mark.
    for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        if let Some((key, value)) = parse_line(line)
            .map_err(|cause| LineError::at(index + 1, format!("in the rendered environment: {cause}")))?
        {
            env.insert(key.to_owned(), value);
        }
    }
    Ok(env)
}

fn parse_line(line: &str) -> Result<Option<(&str, String)>, String> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let line = line.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t'])).unwrap_or(line);
    let (key, value) = line.split_once('=').ok_or("missing \"=\" after the variable name")?;
    let key = key.trim();
    let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-' | '/');
    if key.is_empty() || key.starts_with(|c: char| c.is_ascii_digit()) || !key.chars().all(is_name) {
        return Err("the text before \"=\" is not a valid variable name".to_owned());
    }
    let value = match value.trim_start().chars().next() {
        Some('\'' | '"') => quoted(value.trim())?,
        Some(_) | None => unquoted(value).to_owned(),
    };
    if value.contains('\0') {
        return Err("the value contains a NUL byte".to_owned());
    }
    Ok(Some((key, value)))
}

/// An unquoted value without its comment and surrounding white space.
fn unquoted(value: &str) -> &str {
    let mut after_space = false;
    for (at, c) in value.char_indices() {
        if c == '#' && after_space {
            return value[..at].trim();
        }
        after_space = c.is_whitespace();
    }
    value.trim()
}

/// Joins the quoted and unquoted parts of a value, up to its comment.
fn quoted(value: &str) -> Result<String, String> {
    let mut out = String::new();
    let mut unquoted_part = String::new();
    let mut chars = value.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '#' if unquoted_part.chars().next_back().is_none_or(char::is_whitespace) => break,
            '\'' | '"' => {
                out.extend(unquoted_part.drain(..));
                read_to_closing_quote(&mut chars, c, &mut out)?;
            }
            _ => unquoted_part.push(c),
        }
    }
    Ok(out + unquoted_part.trim_end())
}

fn read_to_closing_quote(chars: &mut Peekable<Chars<'_>>, quote: char, out: &mut String) -> Result<(), String> {
    loop {
        match chars.next() {
            None => return Err(format!("unterminated quote {quote}")),
            Some(c) if c == quote => return Ok(()),
            Some('\\') if quote == '"' => out.push(escape(chars)?),
            Some(c) => out.push(c),
        }
    }
}

fn escape(chars: &mut Peekable<Chars<'_>>) -> Result<char, String> {
    match chars.next() {
        Some('n') => Ok('\n'),
        Some('r') => Ok('\r'),
        Some('t') => Ok('\t'),
        Some('b') => Ok('\u{8}'),
        Some('f') => Ok('\u{c}'),
        Some(c @ ('"' | '\\' | '/' | '$' | '\'')) => Ok(c),
        Some('u') => {
            let high = hex_code(chars)?;
            let is_pair = (0xd800..0xdc00).contains(&high) && chars.next_if_eq(&'\\').is_some();
            let point = if is_pair && chars.next() == Some('u') {
                let low = hex_code(chars)?;
                0x1_0000 + ((high - 0xd800) << 10) + low.wrapping_sub(0xdc00).min(0x3ff)
            } else {
                high
            };
            char::from_u32(point).ok_or_else(|| "an escape sequence \\u is not a character".to_owned())
        }
        Some(_) => Err("invalid escape sequence: write the value with toJSON".into()),
        None => Err("unterminated quote \"".into()),
    }
}

fn hex_code(chars: &mut Peekable<Chars<'_>>) -> Result<u32, String> {
    let digits: String = chars.by_ref().take(4).collect();
    u32::from_str_radix(&digits, 16)
        .ok()
        .filter(|_| digits.len() == 4)
        .ok_or_else(|| "\\u needs four hexadecimal digits".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_parsed_into_variables() {
        for (line, value) in [
            ("A=1", "1"),
            ("  A = 1  ", "1"),
            ("export A=1", "1"),
            ("A=", ""),
            ("A=a b  c", "a b  c"),
            ("A=a # comment", "a"),
            ("A=a#b", "a#b"),
            ("A= # comment", ""),
            ("A=#b", "#b"),
            ("A='a # b' # comment", "a # b"),
            (r"A='\n'", r"\n"),
            (r#"A="a\tb\n\"c\" \\ \/ \u00e9 \ud83d\ude00""#, "a\tb\n\"c\" \\ / \u{e9} \u{1f600}"),
            (r#"A={"a": "b"}"#, r#"{"a": "b"}"#),
            ("A=it's", "it's"),
            (r#"A="ann":'p#w'@db/x # comment"#, "ann:p#w@db/x"),
            (r#"A="-a" "-b " c"#, "-a -b  c"),
            (r#"A='it'"'"'s'#comment"#, "it's"),
            (r"A=C:\new", r"C:\new"),
            ("A=x=y", "x=y"),
            ("A=1\r", "1"),
            ("A=1\rB=2", "1\rB=2"),
            ("\u{feff}A=1", "1"),
        ] {
            let env = parse(line.as_bytes()).unwrap();
            assert_eq!(env.get("A").map(String::as_str), Some(value), "{line:?}");
        }
        let env = parse(b"# first\n\nA=1\nexport B='2'\n  # more\nA=3\n").unwrap();
        assert_eq!(env, BTreeMap::from([("A".into(), "3".into()), ("B".into(), "2".into())]));
    }

    #[test]
    fn an_error_quotes_nothing_of_a_secret() {
        for text in ["A=\"xy\"ZZZZ\"", "A=first\nZZ+ZZ==", r#"A="\uZZZZ""#, r#"A="\Z""#] {
            let cause = parse(text.as_bytes()).unwrap_err().cause;
            assert!(!cause.contains('Z'), "{cause}");
        }
    }

    #[test]
    fn an_error_names_the_line() {
        for (text, line, cause) in [
            ("A=1\nB", 2, "missing \"=\""),
            ("\n=x", 2, "not a valid"),
            ("1A=x", 1, "not a valid"),
            ("A B=x", 1, "not a valid"),
            ("A='x", 1, "unterminated"),
            ("A=1\nB=\"x\\", 2, "unterminated"),
            (r#"A="\x""#, 1, "invalid escape sequence"),
            (r#"A="\u12""#, 1, "four hexadecimal digits"),
            (r#"A="\ud800""#, 1, "not a character"),
            (r#"A="\u0000""#, 1, "NUL byte"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert_eq!(error.line, Some(line), "{text:?}");
            assert!(error.cause.contains(cause), "{text:?}: {}", error.cause);
        }
        let error = parse(b"A=1\nB=\xff").unwrap_err();
        assert_eq!((error.line, error.cause.as_str()), (Some(2), "the environment is not UTF-8 text"));
    }
}
