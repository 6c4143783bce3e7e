//! Keeps users' text from being read as a variable or a template.

use orch_model::job::Template;

/// The text as a job must have it for a task to get it unchanged: the node would replace `${NAME}`.
pub fn literal(text: &str) -> String {
    text.replace("${", "$${")
}

/// A template that renders as `text`: it has delimiters that the text lacks.
pub fn verbatim(text: String) -> Template {
    if text.is_empty() {
        // An empty template would be taken for a missing one.
        return Template { embedded_tmpl: r#"{{ "" }}"#.to_owned(), ..Template::default() };
    } else if !text.contains("{{") && !text.ends_with('{') {
        return Template { embedded_tmpl: text, ..Template::default() };
    }
    let longest_run = text.split(|letter| letter != '%').map(str::len).max().unwrap_or(0);
    // A text must not end within a delimiter either.
    let first = if text.trim_end_matches('%').ends_with('<') { '[' } else { '<' };
    let left_delim = format!("{first}{}", "%".repeat(longest_run + 1));
    Template { embedded_tmpl: text, left_delim, right_delim: "%>".to_owned(), ..Template::default() }
}
