use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use caps::Capability;
use orch_driver::{ConfigReader, Error};
use orch_host::users::IdRanges;
use orch_model::driver::{Permission, USUAL_CAPABILITIES};
use orch_supervisor::{id_ranges_of, oom_score_of};
use serde_json::Value;

use crate::capabilities::CapabilitySet;

/// The default of `chroot_env`: paths of the host that tasks see.
const CHROOT: [&str; 9] =
    ["/bin", "/etc", "/lib", "/lib32", "/lib64", "/run/resolvconf", "/run/systemd/resolve", "/sbin", "/usr"];
/// The default limit of processes and threads per task.
///
/// Far more than a service needs, but far below the number of pids on a host, which is often 32768.
const PIDS_LIMIT: u64 = 4096;

/// The node's configuration of the driver: the block `plugin "exec"`, and `client { chroot_env }`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Paths of the host and where tasks see them, read-only. Paths that do not exist are ignored.
    pub chroot_env: BTreeMap<PathBuf, PathBuf>,
    /// Covers the host's files instead of unmounting them, which hosts need that run from an initial RAM disk. This is
    /// weaker: root in such a task must not have `sys_chroot`.
    pub no_pivot_root: bool,
    pub default_pid_mode: NamespaceMode,
    pub default_ipc_mode: NamespaceMode,
    /// The capabilities that no task exceeds.
    pub allow_caps: CapabilitySet,
    /// Users that no task may run as.
    pub denied_host_uids: IdRanges,
    /// Groups that no task's user may be in.
    pub denied_host_gids: IdRanges,
    /// The limit of processes and threads per task; `None` for no limit.
    pub pids_limit: Option<u64>,
    /// Directories of the host in which images may be, besides the tasks' own directories.
    pub image_dirs: Vec<PathBuf>,
    /// What the block permits in so many words. A default permits nothing.
    pub permissions: BTreeSet<Permission>,
}

/// Whether a task has its own namespace of a kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NamespaceMode {
    /// A namespace of its own.
    #[default]
    Private,
    /// The host's namespace.
    Host,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            chroot_env: default_chroot_env(),
            no_pivot_root: false,
            default_pid_mode: NamespaceMode::Private,
            default_ipc_mode: NamespaceMode::Private,
            allow_caps: CapabilitySet::allowed_by_default(),
            denied_host_uids: IdRanges::default(),
            denied_host_gids: IdRanges::default(),
            pids_limit: Some(PIDS_LIMIT),
            image_dirs: Vec::new(),
            permissions: BTreeSet::new(),
        }
    }
}

/// The default of [`Config::chroot_env`]: each path at its own place.
pub fn default_chroot_env() -> BTreeMap<PathBuf, PathBuf> {
    CHROOT.into_iter().map(|path| (PathBuf::from(path), PathBuf::from(path))).collect()
}

impl Config {
    /// Reads the `config` of the block. `chroot_env` is the agent's; if it is empty, the default is used.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`] with all errors.
    pub fn read(config: &BTreeMap<String, Value>, chroot_env: &BTreeMap<String, String>) -> Result<Self, Error> {
        let keys = [
            "no_pivot_root",
            "default_pid_mode",
            "default_ipc_mode",
            "allow_caps",
            "allowed_modes",
            "denied_host_uids",
            "denied_host_gids",
            "pids_limit",
            "image_dirs",
        ];
        let mut reader = ConfigReader::new(config, &keys);
        let mut read = Self {
            chroot_env: read_chroot_env(&mut reader, chroot_env),
            no_pivot_root: reader.boolean("no_pivot_root"),
            default_pid_mode: mode(&mut reader, "default_pid_mode").unwrap_or_default(),
            default_ipc_mode: mode(&mut reader, "default_ipc_mode").unwrap_or_default(),
            allow_caps: if reader.has("allow_caps") {
                capabilities(&mut reader, "allow_caps")
            } else {
                CapabilitySet::allowed_by_default()
            },
            denied_host_uids: id_ranges_of(&mut reader, "denied_host_uids"),
            denied_host_gids: id_ranges_of(&mut reader, "denied_host_gids"),
            pids_limit: match pids_limit(&mut reader) {
                None => Some(PIDS_LIMIT),
                Some(0) => None,
                limit => limit,
            },
            image_dirs: reader.texts("image_dirs").into_iter().map(PathBuf::from).collect(),
            permissions: BTreeSet::new(),
        };
        read.permissions = permissions(&mut reader, &read);
        if let Some(path) = read.image_dirs.iter().find(|path| !path.is_absolute()) {
            reader.refuse("image_dirs", format_args!("must name absolute paths, not {:?}", path.display()));
        }
        if read.no_pivot_root && read.allow_caps.contains(Capability::CAP_SYS_CHROOT.into()) {
            reader
                .refuse("no_pivot_root", "allows tasks with sys_chroot to leave their root: set allow_caps without it");
        }
        reader.finish(read)
    }
}

/// The keys of a task's `config`.
pub const OPTIONS: &[&str] = orch_model::driver::EXEC.options;

/// A task's `config`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TaskConfig {
    pub(crate) command: String,
    pub(crate) args: Vec<String>,
    /// A directory that replaces the host's files.
    pub(crate) image: Option<String>,
    pub(crate) pid_mode: NamespaceMode,
    pub(crate) ipc_mode: NamespaceMode,
    /// The bounding set of the task.
    pub(crate) capabilities: CapabilitySet,
    /// The capabilities that `cap_add` requests.
    pub(crate) requested: CapabilitySet,
    /// An absolute path inside the task.
    pub(crate) work_dir: PathBuf,
    pub(crate) pids_limit: Option<u64>,
    /// Whether the task may not exceed its CPU share even if the host is idle.
    pub(crate) cpu_hard_limit: bool,
    pub(crate) oom_score_adj: Option<i32>,
}

impl TaskConfig {
    /// The capabilities that the task has as any user.
    pub(crate) fn ambient(&self) -> CapabilitySet {
        self.requested | (CapabilitySet::default_of_users() & self.capabilities)
    }

    pub(crate) fn read(config: &BTreeMap<String, Value>, node: &Config) -> Result<Self, Error> {
        let mut reader = ConfigReader::new(config, OPTIONS);
        let add = capabilities(&mut reader, "cap_add");
        let drop = capabilities(&mut reader, "cap_drop");
        // `all` requests everything that the node allows.
        let requested = if add == CapabilitySet::ALL { node.allow_caps } else { add };
        let denied = requested - node.allow_caps;
        if !denied.is_empty() {
            reader.refuse("cap_add", format_args!("names {denied}, which this node does not allow"));
        }
        let work_dir =
            reader.text("work_dir").filter(|path| !path.is_empty()).map_or_else(|| "/".into(), PathBuf::from);
        if !work_dir.is_absolute() {
            reader.refuse("work_dir", format_args!("must be an absolute path, not {:?}", work_dir.display()));
        }
        let requested_pids = pids_limit(&mut reader).filter(|limit| *limit > 0);
        if let (Some(wanted), Some(most)) = (requested_pids, node.pids_limit)
            && wanted > most
        {
            reader.refuse("pids_limit", format_args!("may be {most} at most on this node, not {wanted}"));
        }
        let read = Self {
            command: reader.required_text("command"),
            args: reader.texts("args"),
            image: reader.text("image").filter(|path| !path.is_empty()),
            pid_mode: mode(&mut reader, "pid_mode").unwrap_or(node.default_pid_mode),
            ipc_mode: mode(&mut reader, "ipc_mode").unwrap_or(node.default_ipc_mode),
            capabilities: ((CapabilitySet::default_of_tasks() & node.allow_caps) - drop) | requested,
            requested,
            work_dir,
            pids_limit: requested_pids.or(node.pids_limit),
            cpu_hard_limit: reader.boolean("cpu_hard_limit"),
            oom_score_adj: oom_score_of(&mut reader),
        };
        reader.finish(read)
    }
}

fn permissions(reader: &mut ConfigReader<'_>, node: &Config) -> BTreeSet<Permission> {
    let mut permissions = BTreeSet::new();
    if reader.has("allow_caps") {
        let is_allowed = |name: &&str| CapabilitySet::of(name).is_ok_and(|one| node.allow_caps.contains(one));
        permissions.extend(USUAL_CAPABILITIES.into_iter().filter(is_allowed).map(Permission::Capability));
        permissions.insert(Permission::ListedCapabilities);
    }
    if reader.has("denied_host_gids") {
        permissions.insert(Permission::SystemGroups);
    }
    let allowed =
        reader.block("allowed_modes", &["pid", "ipc"], |modes| (allows_host(modes, "pid"), allows_host(modes, "ipc")));
    let (allows_pid, allows_ipc) = allowed.unwrap_or_default();
    if allows_pid || node.default_pid_mode == NamespaceMode::Host {
        permissions.insert(Permission::HostPid);
    }
    if allows_ipc || node.default_ipc_mode == NamespaceMode::Host {
        permissions.insert(Permission::HostIpc);
    }
    permissions
}

fn allows_host(reader: &mut ConfigReader<'_>, key: &str) -> bool {
    let modes = reader.texts(key);
    if let Some(other) = modes.iter().find(|mode| !["host", "private"].contains(&mode.as_str())) {
        reader.refuse(key, format_args!("may have \"private\" and \"host\", not {other:?}"));
    }
    modes.iter().any(|mode| mode == "host")
}

fn read_chroot_env(reader: &mut ConfigReader<'_>, env: &BTreeMap<String, String>) -> BTreeMap<PathBuf, PathBuf> {
    if env.is_empty() {
        return default_chroot_env();
    }
    for path in env.iter().flat_map(|(source, target)| [source, target]) {
        if !path.starts_with('/') || path.split('/').any(|part| part == "..") {
            reader.refuse("chroot_env", format_args!("must name absolute paths without \"..\", not {path:?}"));
        }
    }
    env.iter().map(|(source, target)| (source.into(), target.into())).collect()
}

fn mode(reader: &mut ConfigReader<'_>, key: &str) -> Option<NamespaceMode> {
    match reader.text(key)?.as_str() {
        "" => None,
        "private" => Some(NamespaceMode::Private),
        "host" => Some(NamespaceMode::Host),
        other => {
            reader.refuse(key, format_args!("must be \"private\" or \"host\", not {other:?}"));
            None
        }
    }
}

fn capabilities(reader: &mut ConfigReader<'_>, key: &str) -> CapabilitySet {
    let mut set = CapabilitySet::default();
    for name in reader.texts(key) {
        match CapabilitySet::of(&name) {
            Ok(capability) => set = set | capability,
            Err(error) => reader.refuse(key, format_args!("is not valid: {error}")),
        }
    }
    set
}

fn pids_limit(reader: &mut ConfigReader<'_>) -> Option<u64> {
    let limit = reader.integer("pids_limit")?;
    let count = u64::try_from(limit).ok();
    if count.is_none() {
        reader.refuse("pids_limit", format_args!("must not be negative: {limit}"));
    }
    count
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(json: Value) -> Result<Config, Error> {
        Config::read(&serde_json::from_value(json).unwrap(), &BTreeMap::new())
    }

    fn task(json: Value, node: &Config) -> Result<TaskConfig, Error> {
        TaskConfig::read(&serde_json::from_value(json).unwrap(), node)
    }

    fn set(names: &[&str]) -> CapabilitySet {
        names.iter().fold(CapabilitySet::default(), |set, name| set | CapabilitySet::of(name).unwrap())
    }

    #[test]
    fn only_what_the_plugin_block_says_is_a_permission() {
        for (plugin, expected) in [
            (json!({}), ""),
            (json!({"allow_caps": ["CAP_CHOWN", "sys_admin"]}), "chown listed_caps"),
            (json!({"denied_host_gids": ""}), "system_groups"),
            (json!({"allowed_modes": {"pid": ["host"], "ipc": ["private"]}}), "host_pid"),
            (json!({"allowed_modes": {"ipc": ["host"]}, "default_pid_mode": "host"}), "host_pid host_ipc"),
        ] {
            let names: Vec<_> = node(plugin).unwrap().permissions.into_iter().map(Permission::name).collect();
            assert_eq!(names.join(" "), expected);
        }
        node(json!({"allowed_modes": {"pid": ["hots"]}})).unwrap_err();
        assert_eq!(USUAL_CAPABILITIES, orch_host::capabilities::USUAL);
    }

    #[test]
    fn an_empty_plugin_block_gives_the_defaults() {
        assert_eq!(node(json!({})).unwrap(), Config::default());
        let read = node(json!({"default_pid_mode": "host", "allow_caps": ["kill"], "pids_limit": 0})).unwrap();
        assert_eq!(
            (read.default_pid_mode, read.allow_caps, read.pids_limit),
            (NamespaceMode::Host, set(&["kill"]), None)
        );
        let env = BTreeMap::from([("/opt/tools".to_owned(), "/tools".to_owned())]);
        let own = Config::read(&BTreeMap::new(), &env).unwrap();
        assert_eq!(own.chroot_env, BTreeMap::from([("/opt/tools".into(), "/tools".into())]));
    }

    #[test]
    fn all_errors_of_a_plugin_block_are_reported() {
        let env = BTreeMap::from([("/opt/../etc".to_owned(), "tools".to_owned())]);
        let wrong =
            json!({"default_ipc_mode": "shared", "allow_caps": ["fly"], "pids_limit": -1, "no_pivot_root": true});
        let message = Config::read(&serde_json::from_value(wrong).unwrap(), &env).unwrap_err().to_string();
        for part in ["/opt/../etc", "\"tools\"", "default_ipc_mode must be", "\"fly\"", "must not be negative"] {
            assert!(message.contains(part), "{part:?} in {message:?}");
        }
        assert!(node(json!({"no_pivot_root": true})).unwrap_err().to_string().contains("sys_chroot"));
        node(json!({"no_pivot_root": true, "allow_caps": ["kill"]})).unwrap();
    }

    #[test]
    fn capabilities_are_the_default_without_dropped_and_with_added_ones() {
        let default = Config::default();
        let of = |config: Value| task(config, &default).unwrap();
        let plain = of(json!({"command": "x"}));
        assert_eq!(
            (plain.capabilities, plain.requested),
            (CapabilitySet::default_of_tasks(), CapabilitySet::default())
        );
        let one = of(json!({"command": "x", "cap_drop": ["all"], "cap_add": ["NET_BIND_SERVICE"]}));
        assert_eq!((one.capabilities, one.requested), (set(&["net_bind_service"]), set(&["net_bind_service"])));
        assert!(of(json!({"command": "x", "cap_add": ["net_raw"]})).capabilities.contains(set(&["net_raw"])));
        assert_eq!(of(json!({"command": "x", "cap_add": ["all"]})).capabilities, CapabilitySet::allowed_by_default());
        let narrow = Config { allow_caps: set(&["kill"]), ..Config::default() };
        let plain = task(json!({"command": "x"}), &narrow).unwrap();
        assert_eq!((plain.capabilities, plain.ambient()), (set(&["kill"]), CapabilitySet::default()));
    }

    #[test]
    fn a_task_may_use_low_ports_unless_it_drops_the_capability() {
        let of = |config: Value| task(config, &Config::default()).unwrap().ambient();
        assert_eq!(of(json!({"command": "x"})), set(&["net_bind_service"]));
        assert_eq!(of(json!({"command": "x", "cap_add": ["net_raw"]})), set(&["net_bind_service", "net_raw"]));
        assert_eq!(of(json!({"command": "x", "cap_drop": ["net_bind_service"]})), CapabilitySet::default());
    }

    #[test]
    fn all_errors_of_a_task_are_reported() {
        let wrong = json!({"cap_add": ["sys_admin"], "pid_mode": "other", "work_dir": "local", "pids_limit": 100_000});
        let message = task(wrong, &Config::default()).unwrap_err().to_string();
        for part in
            ["command is required", "cap_add names sys_admin", "pid_mode must be", "work_dir must be", "4096 at most"]
        {
            assert!(message.contains(part), "{part:?} in {message:?}");
        }
    }
}
