//! Key-value pairs, one per line, with aligned equals signs.

use super::text::printable;

/// A list of key-value pairs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pairs {
    pairs: Vec<(String, String)>,
}

impl Pairs {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn add(&mut self, key: impl Into<String>, value: impl ToString) -> &mut Self {
        self.pairs.push((printable(key.into()), value.to_string()));
        self
    }

    /// Adds a pair unless the value is empty.
    pub(crate) fn add_some(&mut self, key: impl Into<String>, value: &str) -> &mut Self {
        if !value.is_empty() {
            self.add(key, value);
        }
        self
    }

    /// The pairs, each ending with a newline.
    pub(crate) fn render(&self) -> String {
        let width = self.pairs.iter().map(|(key, _)| key.chars().count()).max().unwrap_or(0);
        let mut text = String::new();
        for (key, value) in &self.pairs {
            // Further lines of a value, such as a certificate, are indented so that none looks like another pair.
            let lines: Vec<_> = value.lines().map(|line| printable(line.to_owned())).collect();
            let value = lines.join(&format!("\n{:width$}   ", ""));
            text.push_str(format!("{key:width$} = {value}").trim_end());
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equals_signs_are_aligned_and_empty_values_left_out() {
        let mut pairs = Pairs::new();
        pairs.add("ID", "web").add("Node Pool", "default").add_some("Empty", "");
        assert_eq!(pairs.render(), "ID        = web\nNode Pool = default\n");
    }

    #[test]
    fn a_value_cannot_look_like_another_pair() {
        let mut pairs = Pairs::new();
        pairs.add("Name", "a\nStatus = dead\u{1b}");
        assert_eq!(pairs.render(), "Name = a\n       Status = dead\\u{1b}\n");
    }
}
