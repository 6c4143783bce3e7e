//! `$NAME`, `${NAME}` and `${NAME:-default}` in values.

use orch_documents::tree::{Budget, MAX_DEPTH};
use orch_import::quoted;

/// Finds the value of a variable.
pub(super) type Lookup<'a> = &'a dyn Fn(&str) -> Option<&'a str>;

/// A text with its variables replaced.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Interpolated {
    pub(super) text: String,
    /// Variables that had neither a value nor a default, and became empty.
    pub(super) unset: Vec<String>,
}

pub(super) fn interpolate(template: &str, lookup: Lookup<'_>, budget: &mut Budget) -> Result<Interpolated, String> {
    let mut interpolator = Interpolator { lookup, budget, result: Interpolated::default() };
    interpolator.expand(template, 0)?;
    Ok(interpolator.result)
}

struct Interpolator<'a, 'b> {
    lookup: Lookup<'a>,
    budget: &'b mut Budget,
    result: Interpolated,
}

impl Interpolator<'_, '_> {
    fn expand(&mut self, mut rest: &str, depth: usize) -> Result<(), String> {
        if depth > MAX_DEPTH {
            return Err(format!("defaults of variables are nested more than {MAX_DEPTH} levels deep"));
        }
        while let Some((before, after)) = rest.split_once('$') {
            self.result.text.push_str(before);
            let (name, after_name) = split_name(after);
            rest = if let Some(braced) = after.strip_prefix('{') {
                self.expand_braced(braced, depth)?
            } else if name.is_empty() {
                self.result.text.push('$');
                after.strip_prefix('$').unwrap_or(after)
            } else {
                self.push_variable(name)?;
                after_name
            };
        }
        self.result.text.push_str(rest);
        Ok(())
    }

    /// Expands what follows a `${`, and returns the text after its `}`.
    fn expand_braced<'t>(&mut self, braced: &'t str, depth: usize) -> Result<&'t str, String> {
        let invalid =
            || format!("{} is no valid variable; for a literal `$`, write `$$`", quoted(&format!("${{{braced}")));
        let (name, after_name) = split_name(braced);
        if name.is_empty() {
            return Err(invalid());
        }
        if let Some(rest) = after_name.strip_prefix('}') {
            self.push_variable(name)?;
            return Ok(rest);
        }
        let is_empty_unset = after_name.starts_with(':');
        let operation = after_name.strip_prefix(':').unwrap_or(after_name);
        let operator = operation.chars().next().filter(|operator| "-+?".contains(*operator)).ok_or_else(invalid)?;
        let end = closing_brace(&operation[1..], self.budget)?.ok_or_else(invalid)?;
        let operand = &operation[1..=end];
        let value = (self.lookup)(name).filter(|value| !(is_empty_unset && value.is_empty()));
        match (operator, value) {
            ('-', None) | ('+', Some(_)) => self.expand(operand, depth + 1)?,
            ('?', None) => {
                let start = self.result.text.len();
                self.expand(operand, depth + 1)?;
                let reason = &self.result.text[start..];
                let separator = if reason.is_empty() { "" } else { ": " };
                return Err(format!("the variable {name} needs a value{separator}{reason}"));
            }
            (_, value) => self.push_value(value.unwrap_or_default())?,
        }
        Ok(&operation[end + 2..])
    }

    fn push_variable(&mut self, name: &str) -> Result<(), String> {
        let value = (self.lookup)(name);
        if value.is_none() {
            self.budget.spend(size_of::<String>() + name.len())?;
            self.result.unset.push(name.to_owned());
        }
        self.push_value(value.unwrap_or_default())
    }

    fn push_value(&mut self, value: &str) -> Result<(), String> {
        self.budget.spend(value.len())?;
        self.result.text.push_str(value);
        Ok(())
    }
}

fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').unwrap_or(text.len()))
}

/// The offset of the `}` that ends an operand. If its braces are not balanced, that is the last one of the line.
///
/// Nested operands are searched once for each level, so the search is charged to the budget.
fn closing_brace(operand: &str, budget: &mut Budget) -> Result<Option<usize>, String> {
    let mut open = 1_usize;
    let mut last = None;
    let mut searched = 0;
    for (offset, byte) in operand.bytes().take_while(|byte| *byte != b'\n').enumerate() {
        searched = offset;
        if byte == b'{' {
            open += 1;
        } else if byte == b'}' {
            open -= 1;
            last = Some(offset);
            if open == 0 {
                break;
            }
        }
    }
    budget.spend(searched)?;
    Ok(last)
}
