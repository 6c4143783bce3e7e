//! The `-verbose` option.

use super::{ago, time_nanos};

// The `-verbose` option of commands that print IDs and times.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Verbose {
    /// Show full IDs and more details
    #[arg(id = "verbose", long)]
    pub(crate) on: bool,
}

impl Verbose {
    /// An ID that Nomad always prints in full, and that scripts for it pass to the API.
    pub(crate) fn id_for_scripts(self, id: &str) -> String {
        if crate::env::is_called_nomad() { id.to_owned() } else { self.id(id) }
    }

    /// A UUID: all of it if verbose, else its first eight characters.
    pub(crate) fn id(self, id: &str) -> String {
        if self.on { id.to_owned() } else { short_id(id) }
    }

    /// A time in nanoseconds since 1970: absolute if verbose, else its age.
    pub(crate) fn time(self, nanos: i64) -> String {
        if self.on { time_nanos(nanos) } else { ago(nanos) }
    }
}

/// The first eight characters of an ID.
pub(crate) fn short_id(id: &str) -> String {
    id.chars().take(8).collect()
}

/// As git shortens the ID of a commit.
pub(crate) fn short_commit(commit: &str) -> String {
    if commit.is_empty() { "<none>".to_owned() } else { commit.chars().take(12).collect() }
}
