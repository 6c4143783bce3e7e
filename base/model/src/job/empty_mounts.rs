//! Entries of a container's `volumes` that look like those of Docker, but mount an empty directory of the allocation.

use serde_json::Value;

use super::Task;

/// Directories that every task has. A source below them is meant to be part of the allocation.
const TASK_DIRS: [&str; 5] = ["local", "secrets", "alloc", "tmp", "."];

/// An entry of `volumes` whose source is relative, and is filled by no template or artifact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EmptyMount<'a> {
    /// The whole entry, `SOURCE:TARGET[:OPTIONS]`.
    pub entry: &'a str,
    pub source: &'a str,
    target: &'a str,
    options: &'a str,
}

impl<'a> EmptyMount<'a> {
    fn parse(entry: &'a str) -> Option<Self> {
        let (source, rest) = entry.split_once(':')?;
        let (target, options) = rest.split_once(':').unwrap_or((rest, ""));
        let is_relative = !source.is_empty() && !source.starts_with('/') && !may_become_absolute(source);
        is_relative.then_some(Self { entry, source, target, options })
    }

    /// The source below the task's directory.
    fn path(&self) -> &'a str {
        self.source.strip_prefix("./").filter(|path| !path.is_empty()).unwrap_or(self.source).trim_end_matches('/')
    }

    /// Whether Docker would take the source for the name of a volume.
    fn is_named(&self) -> bool {
        !self.source.contains('/')
    }

    /// Whether its author expects data to outlast the allocation. A path that is only read lacks files, and loses none.
    pub fn loses_data(&self) -> bool {
        self.is_named() || !self.options.split(',').any(|option| option == "ro")
    }

    /// What is wrong, and the lines to write.
    pub fn advice(&self) -> String {
        let Self { entry, target, options, .. } = self;
        let path = self.path().trim_start_matches("../");
        let fill = format!("write the files to `local/{path}` with a `template` or an `artifact`, and mount that");
        if !self.loses_data() {
            return format!(
                "{entry:?} in `volumes` mounts an empty directory, because no file is sent with a job: {fill}"
            );
        }
        let name = path.rsplit('/').next().unwrap_or(path);
        let separator = if options.is_empty() { "" } else { ":" };
        let temporary = format!("local/{path}:{target}{separator}{options}");
        let of_files = if self.is_named() { String::new() } else { format!(". No file is sent with a job: {fill}") };
        format!(
            "{entry:?} in `volumes` is a directory that is deleted with the allocation: to keep the data, write \
             `volume {name:?} {{ … }}` in the group, with `type = \"host\"` and `source = {name:?}`, and \
             `volume_mount {{ … }}` in the task, with `volume = {name:?}` and `destination = {target:?}`; for temporary \
             data, write `{temporary:?}`{of_files}"
        )
    }
}

/// Whether `source` begins with a variable that can be a path. Those of `NOMAD_` are names, except directories and `meta`.
fn may_become_absolute(source: &str) -> bool {
    let Some((variable, _)) = source.strip_prefix("${").and_then(|rest| rest.split_once('}')) else { return false };
    !variable.starts_with("NOMAD_") || variable.starts_with("NOMAD_META_") || variable.ends_with("_DIR")
}

impl Task {
    /// The entries of its `volumes` that mount an empty directory.
    pub fn empty_mounts(&self) -> Vec<EmptyMount<'_>> {
        // With a volume driver, a source is the name of a volume.
        if !self.is_container() || self.config.get("volume_driver").is_some_and(|driver| driver != "") {
            return Vec::new();
        }
        let entries = self.config.get("volumes").and_then(Value::as_array).into_iter().flatten();
        entries
            .filter_map(Value::as_str)
            .filter_map(EmptyMount::parse)
            .filter(|mount| !self.fills(mount.path()))
            .collect()
    }

    /// Whether `path` is below a directory that every task has, or that one of its templates or artifacts writes to.
    fn fills(&self, path: &str) -> bool {
        let first = path.split('/').next().unwrap_or_default();
        if first == ".." {
            // The allocation's directory, the node above it, and the directories of other tasks are named on purpose.
            let mut below = path.split('/').skip(1).take(2).peekable();
            return below.peek().is_none() || below.any(|part| part == ".." || TASK_DIRS.contains(&part));
        }
        let of_templates = self.templates.iter().map(|template| &template.dest_path);
        let files = of_templates.chain(self.artifacts.iter().map(|artifact| &artifact.relative_dest));
        let mut filled = files.map(|file| file.trim_start_matches("./").split('/').next().unwrap_or_default());
        // `./` is the task's directory, like `.`.
        TASK_DIRS.contains(&first) || filled.any(|filled| [first, ".", ""].contains(&filled))
    }
}
