//! Paths of requests in their normal form. Otherwise `//admin` would miss the route that protects `/admin`, and the instance
//! would serve it all the same.

use std::borrow::Cow;

use ::http::uri::PathAndQuery;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

/// The path that instances get: without empty and dot segments, and without needless escapes. `None` if escaped slashes
/// hide a dot segment, which instances read in different ways.
pub(crate) fn normalize(given: PathAndQuery) -> Option<PathAndQuery> {
    if !given.path().as_bytes().windows(2).any(|pair| matches!(pair, [b'/', b'/' | b'.'] | [_, b'%'])) {
        return Some(given);
    }
    let path = without_dots(&unescape_unreserved(given.path())?);
    if climbs(&path) {
        return None;
    }
    given.query().map_or_else(|| path.parse(), |query| format!("{path}?{query}").parse()).ok()
}

/// Whether the path has the segment `..` once its escapes are decoded.
pub(crate) fn climbs(path: &str) -> bool {
    percent_decode_str(path).decode_utf8_lossy().split('/').any(|segment| segment == "..")
}

/// A normal path as rules see it: with all escapes decoded.
pub(crate) fn decoded(path: &str) -> Cow<'_, str> {
    if path.contains('%') { without_dots(&percent_decode_str(path).decode_utf8_lossy()).into() } else { path.into() }
}

/// What follows `prefix` in a path, which may have any of its bytes as an escape.
pub(crate) fn strip_prefix<'p>(path: &'p str, prefix: &str) -> Option<&'p str> {
    let mut end = 0;
    for wanted in prefix.bytes() {
        let (byte, length) = match *path.as_bytes().get(end)? {
            b'%' => (u8::from_str_radix(path.get(end + 1..end + 3)?, 16).ok()?, 3),
            byte => (byte, 1),
        };
        if byte != wanted {
            // Tags written for earlier versions have the escapes in the prefix.
            return path.strip_prefix(prefix);
        }
        end += length;
    }
    path.get(end..)
}

/// A path from a tag, with escapes for the bytes that a request cannot have. Escapes that it has stay.
pub(crate) fn escaped(path: &str) -> Cow<'_, str> {
    const FORBIDDEN: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>').add(b'?').add(b'`');
    utf8_percent_encode(path, FORBIDDEN).into()
}

/// `None` for a malformed escape.
fn unescape_unreserved(path: &str) -> Option<String> {
    let mut parts = path.split('%');
    let mut plain = parts.next()?.to_owned();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        let byte = u8::from_str_radix(digits, 16).ok()?;
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            plain.push(byte.into());
            plain.push_str(rest);
        } else {
            plain.extend(["%", part]);
        }
    }
    Some(plain)
}

pub(crate) fn without_dots(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(kept.pop()),
            name => kept.push(name),
        }
    }
    if matches!(path.rsplit('/').next(), Some("" | "." | "..")) {
        kept.push("");
    }
    format!("/{}", kept.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_see_the_path_that_the_instance_will_serve() {
        for (given, passed_on, seen) in [
            ("//admin/?a=//..", "/admin/?a=//..", "/admin/"),
            ("/x/../../admin", "/admin", "/admin"),
            ("/x/%2e%2E/%61dmin", "/admin", "/admin"),
            ("/%2Fadmin", "/%2Fadmin", "/admin"),
            ("/projects/a%2Fb/caf%C3%A9", "/projects/a%2Fb/caf%C3%A9", "/projects/a/b/café"),
            ("/%2561dmin", "/%2561dmin", "/%61dmin"),
            ("/.well-known/..", "/", "/"),
        ] {
            let normal = normalize(given.parse().unwrap()).unwrap();
            assert_eq!((normal.as_str(), &*decoded(normal.path())), (passed_on, seen));
        }
        for ambiguous in ["/x%2F..%2Fadmin", "/%%36%31dmin", "/a%"] {
            assert_eq!(normalize(ambiguous.parse().unwrap()), None, "{ambiguous}");
        }
    }
}
