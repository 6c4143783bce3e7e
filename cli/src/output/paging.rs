//! The flags that select a part of a list.

use orch_api::client::{QueryMeta, QueryOptions};

use super::shell_word;
use crate::terminal;

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Paging {
    /// List only rows that match this filter expression
    #[arg(long, value_name = "expression", default_value = "", hide_default_value = true)]
    filter: String,
    /// Rows per page; 0 for all
    #[arg(long, value_name = "n", default_value_t = 0)]
    per_page: u32,
    /// Start of the page: the token that the previous page printed
    #[arg(long, value_name = "token", default_value = "", hide_default_value = true)]
    page_token: String,
}

impl Paging {
    pub(crate) fn options(&self) -> QueryOptions {
        let Self { filter, per_page, page_token } = self;
        QueryOptions {
            filter: filter.clone(),
            per_page: *per_page,
            next_token: page_token.clone(),
            ..Default::default()
        }
    }
}

/// A note with the command that prints the next page, if there is one.
pub(crate) fn next_page(meta: &QueryMeta) -> Option<String> {
    let args = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    let command = with_page_token(args, meta.next_token.as_ref()?);
    Some(format!("\nResults have been paginated. To get the next page run:\n\n{command}"))
}

/// Prints that note on standard error, where it does not disturb scripts.
pub(crate) fn announce_next_page(meta: &QueryMeta) {
    next_page(meta).into_iter().for_each(terminal::err);
}

/// The same command line for another page, and without a secret.
fn with_page_token(mut args: impl Iterator<Item = String>, token: &str) -> String {
    let mut words = Vec::new();
    while let Some(argument) = args.next() {
        let flag = argument.strip_prefix('-').map(|flag| flag.trim_start_matches('-'));
        match flag.and_then(|flag| flag.split_inclusive('=').next()) {
            Some("page-token" | "token") => drop(args.next()),
            Some("page-token=" | "token=") => {}
            Some(_) | None => words.push(shell_word(&argument)),
        }
    }
    format!("{} -page-token {}", words.join(" "), shell_word(token))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_page_has_the_same_filter_and_no_secret() {
        let args = ["orch", "eval", "list", "-token=s3cret", "--page-token", "a", "-filter", "JobID == \"it's\""];
        let command = with_page_token(args.into_iter().map(str::to_owned), "b");
        assert_eq!(command, r#"orch eval list -filter 'JobID == "it'\''s"' -page-token b"#);
    }
}
