//! Splits a `command` that is one text, as Compose does. No shell is involved.

/// The words of a command.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Words {
    pub(super) words: Vec<String>,
    /// The operator of a shell at which Compose stops reading, such as the first `&` of `&&`.
    pub(super) cut_at: Option<char>,
}

/// The words of a command that a user has given as one text.
///
/// # Errors
/// The reason why the text cannot be split.
pub fn split_command(command: &str) -> Result<Vec<String>, &'static str> {
    split(command).map(|split| split.words)
}

pub(super) fn split(command: &str) -> Result<Words, &'static str> {
    let mut result = Words::default();
    let mut word: Option<String> = None;
    let mut quote = None;
    // Substitutions stay in their word, with their spaces and delimiters.
    let mut is_in_backticks = false;
    let mut is_in_parentheses = false;
    let mut letters = command.chars();
    while let Some(letter) = letters.next() {
        let is_bare = quote.is_none() && !is_in_backticks && !is_in_parentheses;
        match letter {
            '\\' if quote != Some('\'') => {
                let escaped = match letters.next().ok_or("it ends with a backslash")? {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                };
                word.get_or_insert_default().push(escaped);
                continue;
            }
            ' ' | '\t' | '\r' | '\n' if is_bare => {
                result.words.extend(word.take());
                continue;
            }
            '"' | '\'' if !is_in_parentheses && quote.is_none_or(|open| open == letter) => {
                quote = quote.xor(Some(letter));
                word.get_or_insert_default();
                continue;
            }
            ';' | '&' | '|' | '<' | '>' if is_bare => {
                // The number in `2>` belongs to the operator.
                word.take_if(|word| letter == '>' && word.starts_with(|first: char| first.is_ascii_digit()));
                result.cut_at = Some(letter);
                break;
            }
            '`' if quote.is_none() && !is_in_parentheses => is_in_backticks = !is_in_backticks,
            '(' if is_bare && word.as_ref().is_some_and(|word| word.ends_with('$')) => is_in_parentheses = true,
            ')' if quote.is_none() && is_in_parentheses => is_in_parentheses = false,
            '(' | ')' if quote.is_none() && !is_in_backticks => return Err("a parenthesis needs quotes"),
            _ => {}
        }
        word.get_or_insert_default().push(letter);
    }
    if quote.is_some() || is_in_backticks || is_in_parentheses {
        return Err("a quote or a substitution is not closed");
    }
    result.words.extend(word);
    Ok(result)
}
