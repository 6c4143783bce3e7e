//! Declarations in parentheses, such as `if ($port := .port)`, which Go accepts and gotmpl does not.
//!
//! Each is rewritten to `(":=" $port .port)` for the parser. Go refuses that form, so no template means something else by it.

use gotmpl::TemplateError;
use gotmpl::parse::{Expr, PipeNode, SmolStr};

const MARKER: &str = ":=";

/// The text with the declaration rewritten at which the parser has failed; `None` if it has failed at something else.
pub(crate) fn rewrite(text: &str, error: &TemplateError) -> Option<String> {
    let TemplateError::Parse { line, col, .. } = error else { return None };
    let line_start: usize = text.split_inclusive('\n').take(line.checked_sub(1)?).map(str::len).sum();
    let column: usize = text[line_start..].chars().take(col.checked_sub(1)?).map(char::len_utf8).sum();
    let (before, after) = text.split_at(line_start + column);
    let after = after.strip_prefix(MARKER)?;
    let (before, variable) = before.rsplit_once('(')?;
    let is_name = variable.trim().strip_prefix('$')?.chars().all(|letter| letter.is_alphanumeric() || letter == '_');
    is_name.then(|| format!("{before}({MARKER:?} {variable} {after}"))
}

/// The variable that a pipeline in parentheses declares, and the words of each of its commands.
pub(crate) fn split(pipe: &PipeNode) -> (Option<&SmolStr>, impl Iterator<Item = &[Expr]>) {
    let mut commands = pipe.commands.iter().map(|command| &command.args[..]);
    let (declared, first) = match commands.next() {
        Some([Expr::String(_, marker), Expr::Variable(_, name, _), words @ ..]) if &**marker == MARKER => {
            (Some(name), Some(words))
        }
        first => (None, first),
    };
    (declared, first.into_iter().chain(commands))
}
