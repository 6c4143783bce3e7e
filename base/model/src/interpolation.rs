//! Variables in the texts of jobs: `${name}`.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The most bytes that variables may insert into the settings of a task, or into the services of an allocation.
pub const MAX_INSERTED: usize = 4 << 20;

/// Counts the bytes that variables insert. Without a limit, many references to a long value would take gigabytes.
#[derive(Debug, Default)]
pub struct Inserted(AtomicUsize);

impl Inserted {
    /// Counts a value, and returns it unless the limit is exceeded.
    pub fn count<'v>(&self, value: &'v str) -> Option<&'v str> {
        self.0.fetch_add(value.len().min(MAX_INSERTED + 1), Ordering::Relaxed);
        (!self.is_too_much()).then_some(value)
    }

    /// The bytes so far.
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Whether a value was left out.
    pub fn is_too_much(&self) -> bool {
        self.bytes() > MAX_INSERTED
    }
}

impl Clone for Inserted {
    fn clone(&self) -> Self {
        Self(self.bytes().into())
    }
}

/// Replaces the variables in `text` of which `value_of` knows the value, and keeps the others. `$${` is an escaped `${`.
pub fn replace_variables<'v>(text: &str, mut value_of: impl FnMut(&str) -> Option<&'v str>) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("${") {
        let (before, found) = rest.split_at(at);
        if let Some(before) = before.strip_suffix('$') {
            out.push_str(before);
            out.push_str("${");
            rest = &found[2..];
            continue;
        }
        out.push_str(before);
        // No name has a `$`, and searching on from each of many would take the square of their number.
        let end = found[2..].find(['}', '$']).filter(|end| found[2 + end..].starts_with('}'));
        let name = end.map(|end| &found[2..2 + end]).filter(|name| is_name(name));
        let Some(name) = name else {
            out.push_str("${");
            rest = &found[2..];
            continue;
        };
        match value_of(name) {
            Some(value) => out.push_str(value),
            None => out.push_str(&found[..name.len() + 3]),
        }
        rest = &found[name.len() + 3..];
    }
    out.push_str(rest);
    out
}

fn is_name(text: &str) -> bool {
    let inner = text.strip_prefix("env[\"").and_then(|rest| rest.strip_suffix("\"]")).unwrap_or(text);
    !inner.is_empty() && inner.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'))
}
