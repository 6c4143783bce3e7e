//! The order of names in which people look for them: `web-2` before `web-10`.

use std::cmp::Ordering;

/// A name whose runs of digits compare as numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Natural<'t>(pub(crate) &'t str);

impl<'t> Natural<'t> {
    /// Runs of digits and of other characters. A number has its count of significant digits, and comes before a text.
    fn runs(self) -> impl Iterator<Item = (usize, &'t [u8])> {
        self.0.as_bytes().chunk_by(|left, right| left.is_ascii_digit() == right.is_ascii_digit()).map(|run| {
            let digits = &run[run.iter().take_while(|byte| **byte == b'0').count()..];
            if run[0].is_ascii_digit() { (digits.len(), digits) } else { (usize::MAX, run) }
        })
    }
}

impl Ord for Natural<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.runs().cmp(other.runs()).then_with(|| self.0.cmp(other.0))
    }
}

impl PartialOrd for Natural<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_names_are_ordered_by_value() {
        let names =
            ["", "9", "a", "web", "web-0", "web-02", "web-2", "web-2a", "web-10", "web-99999999999999999999", "é"];
        for (position, earlier) in names.iter().enumerate() {
            for later in &names[position + 1..] {
                assert!(Natural(earlier) < Natural(later), "{earlier} < {later}");
            }
        }
    }
}
