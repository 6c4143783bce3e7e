//! Translates regular expressions from Go's syntax, which users of Nomad write, to the syntax of the crate `regex`.
//!
//! Both syntaxes descend from RE2 and differ in a few points. In Go, a `{` that begins no repetition is a literal, and
//! so is a `[` within a class; `\w`, `\d`, `\s` and `\b` match ASCII only; `\Q..\E` quotes literal text.

use std::convert::Infallible;
use std::iter::Peekable;
use std::str::Chars;

use regex_syntax::ast::{self, Ast, ClassSetItem};
use regex_syntax::hir::{self, Class, Hir, HirKind};

/// Maximum length of a pattern that [`check`] accepts, in bytes.
pub const MAX_BYTES: usize = 8 << 10;
/// Maximum [`Checked::size`].
pub const MAX_SIZE: usize = 100_000;

/// A pattern that is valid and within the limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checked {
    /// For the crate `regex`.
    pub translated: String,
    /// Roughly the states of its automaton. Time and memory for compiling it grow with them.
    pub size: usize,
}

/// Why a pattern cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("is not a regular expression: {0}")]
    Invalid(String),
    #[error("is longer than {MAX_BYTES} bytes")]
    TooLong,
    #[error("has more than {MAX_SIZE} states once its repetitions are written out")]
    TooLarge,
}

/// Checks a pattern without compiling it, which a few bytes such as `(.{999}){99}` make expensive.
///
/// # Errors
/// The rest of a sentence that begins with the pattern.
pub fn check(pattern: &str) -> Result<Checked, PatternError> {
    if pattern.len() > MAX_BYTES {
        return Err(PatternError::TooLong);
    }
    let translated = translate(pattern);
    let invalid = |reason: &dyn std::fmt::Display| PatternError::Invalid(reason.to_string());
    let syntax = ast::parse::Parser::new().parse(&translated).map_err(|error| invalid(error.kind()))?;
    // Before the next step, which does the folding.
    let Ok(folding) = ast::visit(&syntax, CaseFolding::default());
    if folding > MAX_SIZE {
        return Err(PatternError::TooLarge);
    }
    let parsed =
        hir::translate::Translator::new().translate(&translated, &syntax).map_err(|error| invalid(error.kind()))?;
    let size = size(&parsed).saturating_add(folding);
    if size > MAX_SIZE { Err(PatternError::TooLarge) } else { Ok(Checked { translated, size }) }
}

/// Counts the work of `(?i)` as states. It looks at each character of a class, and `\p{Any}` has a million.
#[derive(Default)]
struct CaseFolding {
    ignores_case: bool,
    characters: usize,
}

impl CaseFolding {
    const ALL_CHARACTERS: usize = 0x11_0000;
    const CHARACTERS_PER_STATE: usize = 256;
}

impl ast::Visitor for CaseFolding {
    type Output = usize;
    type Err = Infallible;

    fn finish(self) -> Result<usize, Infallible> {
        Ok(if self.ignores_case { self.characters / Self::CHARACTERS_PER_STATE } else { 0 })
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Infallible> {
        let flags = match node {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        self.ignores_case |= flags.is_some_and(|flags| flags.flag_state(ast::Flag::CaseInsensitive) == Some(true));
        self.characters += if matches!(node, Ast::ClassUnicode(_)) { Self::ALL_CHARACTERS } else { 0 };
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        self.characters += match item {
            ClassSetItem::Range(range) => (range.start.c..=range.end.c).size_hint().0,
            ClassSetItem::Unicode(_) | ClassSetItem::Bracketed(_) => Self::ALL_CHARACTERS,
            ClassSetItem::Ascii(class) if class.negated => Self::ALL_CHARACTERS,
            _ => 1,
        };
        Ok(())
    }
}

/// The parser limits the nesting, and so this recursion.
fn size(pattern: &Hir) -> usize {
    match pattern.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        // Each range is a few sequences of UTF-8 bytes.
        HirKind::Class(Class::Unicode(class)) if !class.is_ascii() => 8 + 2 * class.ranges().len(),
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(_) => 1,
        HirKind::Capture(capture) => size(&capture.sub).saturating_add(2),
        HirKind::Repetition(repetition) => {
            let copies = usize::try_from(repetition.max.unwrap_or(repetition.min).max(1)).unwrap_or(usize::MAX);
            size(&repetition.sub).saturating_add(1).saturating_mul(copies)
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => parts.iter().map(size).fold(1, usize::saturating_add),
    }
}

/// Translates `pattern` for the crate `regex`. An invalid pattern stays invalid, so the caller gets the error from
/// `regex`.
///
/// ```
/// assert_eq!(orch_go_syntax::regexp::translate(r"\${(\w+)}"), r"\$\{([0-9A-Za-z_]+)}");
/// ```
pub fn translate(pattern: &str) -> String {
    let mut translator = Translator { rest: pattern.chars().peekable(), out: String::with_capacity(pattern.len()) };
    while let Some(c) = translator.rest.next() {
        match c {
            '\\' => translator.escape(false),
            '[' => translator.class(),
            '{' if !begins_repetition(translator.rest.clone()) => translator.out.push_str(r"\{"),
            c => translator.out.push(c),
        }
    }
    translator.out
}

struct Translator<'p> {
    rest: Peekable<Chars<'p>>,
    out: String,
}

impl Translator<'_> {
    /// Translates an escape whose backslash was read.
    fn escape(&mut self, in_class: bool) {
        let Some(c) = self.rest.next() else { return self.out.push('\\') };
        match c {
            'w' => self.set("0-9A-Za-z_", in_class),
            'd' => self.set("0-9", in_class),
            's' => self.set(r"\t\n\f\r ", in_class),
            'W' => self.out.push_str("[^0-9A-Za-z_]"),
            'D' => self.out.push_str("[^0-9]"),
            'S' => self.out.push_str(r"[^\t\n\f\r ]"),
            'b' if !in_class => self.out.push_str(r"(?-u:\b)"),
            'B' if !in_class => self.out.push_str(r"(?-u:\B)"),
            'Q' if !in_class => self.quoted(),
            // `\x{..}` is a character by its code point, `\p{..}` a Unicode class.
            'x' | 'p' | 'P' if self.rest.peek() == Some(&'{') => {
                self.out.extend(['\\', c]);
                for c in self.rest.by_ref() {
                    self.out.push(c);
                    if c == '}' {
                        break;
                    }
                }
            }
            // To `regex`, `\<` and `\>` are word boundaries. In Go they are literals.
            '<' | '>' | '_' => self.out.push(c),
            c => self.out.extend(['\\', c]),
        }
    }

    fn set(&mut self, members: &str, in_class: bool) {
        if in_class {
            self.out.push_str(members);
        } else {
            self.out.extend(["[", members, "]"]);
        }
    }

    /// Escapes everything up to `\E`.
    fn quoted(&mut self) {
        while let Some(c) = self.rest.next() {
            if c == '\\' && self.rest.next_if_eq(&'E').is_some() {
                return;
            }
            if c.is_ascii_punctuation() && !matches!(c, '<' | '>' | '_') {
                self.out.push('\\');
            }
            self.out.push(c);
        }
    }

    /// Translates a character class whose `[` was read.
    fn class(&mut self) {
        self.out.push('[');
        if self.rest.next_if_eq(&'^').is_some() {
            self.out.push('^');
        }
        // `]` is a literal if it comes first.
        if self.rest.next_if_eq(&']').is_some() {
            self.out.push_str(r"\]");
        }
        while let Some(c) = self.rest.next() {
            match c {
                ']' => return self.out.push(']'),
                '\\' => self.escape(true),
                '[' if self.rest.peek() == Some(&':') => self.named_class(),
                '[' => self.out.push_str(r"\["),
                // In `regex`, `&&`, `~~` and `--` are set operations.
                '&' | '~' => self.out.extend(['\\', c]),
                '-' if self.rest.next_if_eq(&'-').is_some() => self.out.push_str(r"-\-"),
                c => self.out.push(c),
            }
        }
    }

    /// Copies a class such as `[:alpha:]`, whose `[` was read. Without `:]`, the `[` is a literal.
    fn named_class(&mut self) {
        let name: String = self.rest.clone().skip(1).take_while(|c| c.is_ascii_alphabetic() || *c == '^').collect();
        if self.rest.clone().skip(1 + name.len()).take(2).eq([':', ']']) {
            self.out.push('[');
            self.out.extend(self.rest.by_ref().take(name.len() + 3));
        } else {
            self.out.push_str(r"\[");
        }
    }
}

/// Whether the text after a `{` completes a repetition: `2}`, `2,}` or `2,3}`.
fn begins_repetition(rest: Peekable<Chars<'_>>) -> bool {
    let inside: String = rest.take_while(|c| c.is_ascii_digit() || matches!(c, ',' | '}')).collect();
    let Some((range, _)) = inside.split_once('}') else { return false };
    let (least, most) = range.split_once(',').unwrap_or((range, ""));
    !least.is_empty() && !most.contains(',')
}

#[cfg(test)]
mod tests {
    use regex::Regex;

    use super::*;

    /// The first match of a pattern in Go's syntax.
    fn found<'t>(pattern: &str, text: &'t str) -> Option<&'t str> {
        let translated = translate(pattern);
        let regex = Regex::new(&translated).unwrap_or_else(|error| panic!("{pattern} as {translated}: {error}"));
        regex.find(text).map(|found| found.as_str())
    }

    #[test]
    fn patterns_match_as_in_go() {
        for (pattern, text, expected) in [
            (r"\${(\w+)}", "a ${name} b", Some("${name}")),
            (r"{{.*}}", "x {{ y }}", Some("{{ y }}")),
            (r"a{2}b{1,}c{0,1}", "aabbc", Some("aabbc")),
            (r"a{,2}", "a{,2}", Some("a{,2}")),
            (r"x{2,3,4}", "x{2,3,4}", Some("x{2,3,4}")),
            (r"\w+", "é1_a", Some("1_a")),
            (r"^\W$", "é", Some("é")),
            (r"\d", "٣", None),
            (r"\s", "\u{a0}", None),
            (r"\S+", "\u{a0}x", Some("\u{a0}x")),
            (r"\bb", "éb", Some("b")),
            (r"a\B.", "aé ab", Some("ab")),
            (r"[\w.-]+@[^\s]+", "to: a.b-c@d.e!", Some("a.b-c@d.e!")),
            (r"[[]+", "a[[b", Some("[[")),
            (r"[]a]+", "]a]b", Some("]a]")),
            (r"[^]]+", "]ab]", Some("ab")),
            (r"[[:alpha:]_]+", "1ab_2", Some("ab_")),
            (r"[[:x]+", "[:x", Some("[:x")),
            (r"[a&&b]+", "&&", Some("&&")),
            (r"[+--]+", "+,-.", Some("+,-")),
            (r"[\D]+", "1é2", Some("é")),
            (r"\Qa.b{\E.", "a.b{x", Some("a.b{x")),
            (r"\<a\>\_\/", "<a>_/", Some("<a>_/")),
            (r"(?i)ABC|\x{e9}", "abc", Some("abc")),
            (r"(?P<year>\d{4})-\pL+", "in 2024-é", Some("2024-é")),
            (r"[\p{Greek}\x{41}]+", "xAβy", Some("Aβ")),
        ] {
            assert_eq!(found(pattern, text), expected, "{pattern} in {text}");
        }
    }

    #[test]
    fn invalid_patterns_stay_invalid() {
        for pattern in ["(", "[a", "a)", "*a", r"\", r"\y", "a{2,1}", "[b-a]", r"\x{zz}"] {
            assert!(Regex::new(&translate(pattern)).is_err(), "{pattern} as {}", translate(pattern));
        }
    }

    #[test]
    fn ordinary_patterns_are_within_the_limits_and_compile() {
        for pattern in [r"^/\w{1,255}$", ".{1,1000}", r"\pL{1,64}", "(?i)[^/]{1,255}", &"a".repeat(MAX_BYTES)] {
            Regex::new(&check(pattern).unwrap().translated).unwrap();
        }
    }

    #[test]
    fn a_pattern_beyond_a_limit_is_refused_without_compiling_it() {
        assert_eq!(check("(.{999}){99}"), Err(PatternError::TooLarge));
        assert_eq!(check(&format!("(?i){}", r"\p{Any}".repeat(23))), Err(PatternError::TooLarge));
        assert_eq!(check("(((a{4000000000}){4000000000}){4000000000})b"), Err(PatternError::TooLarge));
        assert_eq!(check(&"a".repeat(MAX_BYTES + 1)), Err(PatternError::TooLong));
        assert!(matches!(check(&format!("{}{}", "(".repeat(4_000), ")".repeat(4_000))), Err(PatternError::Invalid(_))));
        assert_eq!(check("(").unwrap_err().to_string(), "is not a regular expression: unclosed group");
    }
}
