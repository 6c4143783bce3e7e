//! Keeps users' text from being read as a variable or a template.

use orch_model::job::Template;

/// The text as a job must have it for a task to get it unchanged: the node would replace `${NAME}`.
pub fn literal(text: &str) -> String {
    text.replace("${", "$${")
}

/// A template with the defaults of a job file, so that its block has only what differs.
pub fn plain_template() -> Template {
    Template { change_mode: "restart".to_owned(), perms: "0644".to_owned(), ..Template::default() }
}

/// A template that renders as `text`: it has delimiters that the text lacks.
pub fn verbatim(text: String) -> Template {
    if text.is_empty() {
        // An empty template would be taken for a missing one.
        return Template { embedded_tmpl: r#"{{ "" }}"#.to_owned(), ..plain_template() };
    } else if !text.contains("{{") && !text.ends_with('{') {
        return Template { embedded_tmpl: text, ..plain_template() };
    }
    let longest_run = text.split(|letter| letter != '%').map(str::len).max().unwrap_or(0);
    // A text must not end within a delimiter either.
    let first = if text.trim_end_matches('%').ends_with('<') { '[' } else { '<' };
    let left_delim = format!("{first}{}", "%".repeat(longest_run + 1));
    Template { embedded_tmpl: text, left_delim, right_delim: "%>".to_owned(), ..plain_template() }
}

/// A short text that changes with `text`, by FNV-1a. In the `meta` of a task, it makes a change replace the task.
pub fn fingerprint(text: &str) -> String {
    let hash = text
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    format!("{hash:016x}")
}
