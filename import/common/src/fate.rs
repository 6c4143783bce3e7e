//! What becomes of a key, and the manual's tables of that.

use std::fmt::Write as _;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The translation takes the key out of the tree.
    Translated,
    /// There is nothing to do for it.
    NoEffect,
    /// The program runs as before without it.
    Warned,
    /// Without it, data could be lost, something closed would open, or another program would run.
    Refused,
}

/// A section of Markdown for each fate. A row has keys, separated by spaces; `noun` is the format's word for a key.
pub fn tables(noun: &str, rows: &[(&str, Fate, &str)]) -> String {
    let refused = "Refused\n\nWithout these, data could be lost, something closed would open, or another program would run. If that does not matter in your\n\
                   project, `-ignore KEY` makes the refusal a warning.";
    let mut page = String::new();
    for (fate, heading, column) in [
        (Fate::Translated, "Translated", "becomes"),
        (Fate::NoEffect, "Without effect", "reason"),
        (Fate::Warned, "Warned of\n\nThe program runs as before without these. `-strict` refuses them.", "reason"),
        (Fate::Refused, refused, "reason"),
    ] {
        _ = writeln!(page, "\n## {heading}\n\n| {noun} | {column} |\n| --- | --- |");
        for (keys, _, text) in rows.iter().filter(|(_, own, _)| *own == fate) {
            let sentence =
                if text.starts_with("orch ") { (*text).to_owned() } else { text[..1].to_uppercase() + &text[1..] };
            _ = writeln!(page, "| `{}` | {sentence} |", keys.replace(' ', "`, `"));
        }
    }
    page
}
