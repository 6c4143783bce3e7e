//! Files that are placed in a task's directory before it starts: templates and artifacts.

use std::collections::BTreeMap;

use orch_go_json::GoJson;

use super::{ChangeMode, Job};
use crate::ids::{Namespace, StateIndex};
use crate::time::Nanos;

/// A file that is rendered from a template.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Template {
    /// Path of the template; an alternative to `EmbeddedTmpl`.
    pub source_path: String,
    /// Path of the rendered file.
    pub dest_path: String,
    /// Text of the template.
    pub embedded_tmpl: String,
    /// What to do when the rendered text changes: `restart` (default), `signal`, `script` or `noop`.
    pub change_mode: String,
    /// Signal for change mode `signal`; default: `SIGHUP`.
    pub change_signal: String,
    /// Script for change mode `script`.
    pub change_script: Option<ChangeScript>,
    /// Whether to render the template only once.
    pub once: bool,
    /// Upper bound of a random delay before the change mode is applied.
    #[json(default = Nanos::from_secs(5))]
    pub splay: Nanos,
    /// Octal permissions of the file; default: `0644`.
    pub perms: String,
    /// User ID of the file's owner.
    pub uid: Option<i64>,
    /// Group ID of the file's owner.
    pub gid: Option<i64>,
    /// Left delimiter; default: `{{`.
    pub left_delim: String,
    /// Right delimiter; default: `}}`.
    pub right_delim: String,
    /// Whether to read the file as `KEY=value` lines and set them as environment variables of the task.
    pub envvars: bool,
    /// Deprecated, has no effect.
    pub vault_grace: Nanos,
    /// How long to wait for further changes before rendering.
    pub wait: Option<WaitConfig>,
    /// Whether a missing key is an error.
    pub err_missing_key: bool,
    /// For change mode `rollout`: the variables by `path@namespace`, with the index of the items that are rendered. Set by
    /// the servers.
    pub variable_indexes: BTreeMap<String, u64>,
}

/// A script that runs in the task when a template changes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ChangeScript {
    /// Command.
    pub command: String,
    /// Arguments of the command.
    pub args: Vec<String>,
    /// Time after which the script is killed.
    #[json(default = Nanos::from_secs(5))]
    pub timeout: Nanos,
    /// Whether the task fails if the script fails.
    pub fail_on_error: bool,
    /// Whether to run the script after the first rendering too.
    pub run_on_first_render: bool,
}

/// How long rendering waits for further changes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct WaitConfig {
    /// Time without a change before rendering.
    pub min: Option<Nanos>,
    /// Time after which to render even if changes continue.
    pub max: Option<Nanos>,
}

/// A file or archive that is downloaded into the task's directory.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskArtifact {
    /// URL or path of the source.
    pub getter_source: String,
    /// Options of the download, such as `checksum`.
    pub getter_options: BTreeMap<String, String>,
    /// HTTP headers.
    pub getter_headers: BTreeMap<String, String>,
    /// `any` (default), `file` or `dir`.
    pub getter_mode: String,
    /// Whether to skip the verification of TLS certificates.
    pub getter_insecure: bool,
    /// Destination, relative to the task's directory; default: `local/`.
    pub relative_dest: String,
    /// Whether to make the task's user the owner.
    pub chown: bool,
}

/// A variable as a version of a job renders it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinnedVariable {
    pub namespace: Namespace,
    pub path: String,
    /// The index at which the variable had got its items; 0 if it did not exist.
    pub index: StateIndex,
}

impl Job {
    /// The variables whose changes are rolled out.
    pub fn pinned_variables(&self) -> impl Iterator<Item = PinnedVariable> {
        let tasks = self.task_groups.iter().flat_map(|group| &group.tasks);
        let named = tasks.flat_map(|task| &task.templates).flat_map(|template| &template.variable_indexes);
        named.filter_map(|(name, index)| {
            let (path, namespace) = name.split_once('@')?;
            Some(PinnedVariable { namespace: namespace.into(), path: path.to_owned(), index: StateIndex(*index) })
        })
    }

    /// Makes the templates render the items that their variables got at the index that `current` returns.
    pub fn pin_variables(&mut self, current: impl Fn(&Namespace, &str) -> StateIndex) {
        let tasks = self.task_groups.iter_mut().flat_map(|group| &mut group.tasks);
        for (name, index) in
            tasks.flat_map(|task| &mut task.templates).flat_map(|template| &mut template.variable_indexes)
        {
            if let Some((path, namespace)) = name.split_once('@') {
                *index = current(&namespace.into(), path).0;
            }
        }
    }
}

impl Template {
    /// The change mode, `restart` by default; `None` if it is unknown.
    pub fn change_mode(&self) -> Option<ChangeMode> {
        if self.change_mode.is_empty() { Some(ChangeMode::Restart) } else { ChangeMode::parse(&self.change_mode) }
    }
}
