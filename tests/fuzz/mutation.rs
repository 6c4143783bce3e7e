//! Damages valid inputs. A failing list of edits shrinks to the few that matter.

use proptest::prelude::*;
use proptest::sample::{Index, select};

/// Inputs are cut here: the point is that small input never costs much.
const MAX_BYTES: usize = 64 << 10;

/// Words that are dangerous in any syntax.
const COMMON_WORDS: &[&str] = &[
    "0",
    "-1",
    "255",
    "65536",
    "4294967296",
    "9223372036854775807",
    "-9223372036854775808",
    "1e400",
    "0.5",
    "\"",
    "\\",
    "\n",
    "\r\n",
    " ",
    "\0",
    "é",
    "İ",
    "𝒳",
    "\u{feff}",
    "..",
    "/",
    "%",
    "*",
    ",",
    "=",
];

#[derive(Debug, Clone)]
pub(crate) struct Edit {
    at: Index,
    length: usize,
    kind: EditKind,
}

#[derive(Debug, Clone)]
enum EditKind {
    Delete,
    Replace(&'static str),
    /// Keeps the input valid more often, so that the code behind the parser is reached.
    ReplaceToken(&'static str),
    Repeat(usize),
    RepeatLine(usize),
    /// Repeats a word before the part, and its closing brackets after it.
    Nest(&'static str, usize),
    /// Inserts a part of another input.
    Splice(Index, Index),
}

/// Up to six edits; `words` are those of the target's syntax.
pub(crate) fn edits(words: &[&'static str]) -> impl Strategy<Value = Vec<Edit>> + use<> {
    let word = || select([COMMON_WORDS, words].concat());
    let times = || select(&[2, 3, 40, 300, 5000][..]);
    let kind = prop_oneof![
        1 => Just(EditKind::Delete),
        2 => word().prop_map(EditKind::Replace),
        6 => word().prop_map(EditKind::ReplaceToken),
        1 => times().prop_map(EditKind::Repeat),
        1 => times().prop_map(EditKind::RepeatLine),
        1 => (word(), times()).prop_map(|(word, times)| EditKind::Nest(word, times)),
        1 => any::<(Index, Index)>().prop_map(|(input, at)| EditKind::Splice(input, at)),
    ];
    let edit = (any::<Index>(), 0..24_usize, kind).prop_map(|(at, length, kind)| Edit { at, length, kind });
    prop_oneof![prop::collection::vec(edit.clone(), 1..=2), prop::collection::vec(edit, 1..=6)]
}

pub(crate) fn apply(input: &str, edits: &[Edit], corpus: &[String]) -> String {
    let mut text = input.to_owned();
    for Edit { at, length, kind } in edits {
        let start = text.floor_char_boundary(at.index(text.len() + 1));
        let extend = |is_end: fn(char) -> bool| {
            let before = text[..start].char_indices().rev().find(|(_, letter)| is_end(*letter));
            let end = text[start..].find(is_end).map_or(text.len(), |length| start + length);
            before.map_or(0, |(at, letter)| at + letter.len_utf8())..end
        };
        let range = match kind {
            EditKind::ReplaceToken(_) => extend(|letter| !letter.is_alphanumeric() && letter != '_'),
            EditKind::RepeatLine(_) => extend(|letter| letter == '\n'),
            _ => start..text.floor_char_boundary(start + length),
        };
        let part = &text[range.clone()];
        let within_limit = |times: usize, bytes: usize| times.min(MAX_BYTES / 2 / (bytes + 1));
        let new = match kind {
            EditKind::Delete => String::new(),
            EditKind::Replace(word) | EditKind::ReplaceToken(word) => (*word).to_owned(),
            EditKind::Repeat(times) => part.repeat(within_limit(*times, part.len())),
            EditKind::RepeatLine(times) => vec![part; within_limit(*times, part.len())].join("\n"),
            EditKind::Nest(word, times) => {
                let times = within_limit(*times, word.len());
                format!("{}{part}{}", word.repeat(times), closing(word).repeat(times))
            }
            EditKind::Splice(input, at) => {
                let other = input.get(corpus);
                let start = other.floor_char_boundary(at.index(other.len() + 1));
                other[start..other.floor_char_boundary(start + 4 * length)].to_owned()
            }
        };
        text.replace_range(range, &new);
        text.truncate(text.floor_char_boundary(MAX_BYTES));
    }
    text
}

/// The brackets that close those which `word` leaves open.
fn closing(word: &str) -> String {
    let mut open = Vec::new();
    for letter in word.chars() {
        match letter {
            '(' => open.push(')'),
            '[' => open.push(']'),
            '{' => open.push('}'),
            letter if open.last() == Some(&letter) => drop(open.pop()),
            _ => {}
        }
    }
    open.into_iter().rev().collect()
}
