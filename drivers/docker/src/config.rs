use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use orch_driver::{ConfigReader, Error};
use orch_host::capabilities;
use orch_model::driver::Permission;
use serde_json::Value;

use crate::dialect::Dialect;

/// Names that the patterns of `extra_labels` can match.
const LABEL_NAMES: [&str; 8] =
    ["job_name", "job_id", "parent_job_id", "task_group_name", "task_name", "namespace", "node_name", "node_id"];

const KEYS: [&str; 23] = [
    "endpoint",
    "auth",
    "tls",
    "extra_labels",
    "logging",
    "gc",
    "volumes",
    "allow_privileged",
    "allow_unconfined",
    "allow_caps",
    "allow_runtimes",
    "nvidia_runtime",
    "image_pull_timeout",
    "pull_activity_timeout",
    "container_exists_attempts",
    "oom_score_adj",
    "pids_limit",
    "disable_log_collection",
    "allowed_modes",
    "infra_image",
    "infra_image_pull_timeout",
    "windows_allow_insecure_container_admin",
    "engine_timeout",
];

/// The node's settings for this driver: the `config` of `plugin "docker"` or `plugin "podman"`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    pub dialect: Dialect,
    /// The name by which tasks of `podman` select the endpoint.
    pub socket_name: String,
    /// Default name servers of the containers of `podman`.
    pub dns_servers: Vec<String>,
    /// Address of the engine: `unix:///path`, `tcp://host:port`, `http://…` or `https://…`.
    pub endpoint: String,
    /// Certificates for an engine that requires TLS.
    pub tls: Option<Tls>,
    /// Sources of registry credentials.
    pub auth: Auth,
    /// Patterns of the labels that containers get besides the driver's labels; `*` matches any text.
    pub extra_labels: Vec<String>,
    /// Default log driver of containers. Drivers with rotated files keep two files of the size of the task's own log
    /// files by default.
    pub logging: Logging,
    /// Removal of unused containers and images.
    pub gc: Gc,
    /// Whether tasks may mount host directories outside their allocation.
    pub volumes_enabled: bool,
    /// SELinux label for the mounted directories of a task, such as `z`.
    pub selinux_label: Option<String>,
    /// Whether tasks may be privileged.
    pub allow_privileged: bool,
    /// Whether tasks may have other security profiles and unusual devices, without `allow_privileged`.
    pub allow_unconfined: bool,
    /// Permissions that the node neither gives nor denies. Only tasks that were stored with them are admitted to it.
    pub undecided: BTreeSet<Permission>,
    /// Capabilities that tasks may have, in lower case without `cap_`; `all` allows every capability.
    pub allow_caps: Vec<String>,
    /// Runtimes that tasks may select.
    pub allow_runtimes: Vec<String>,
    /// Runtime of tasks with NVIDIA devices.
    pub nvidia_runtime: String,
    /// Default timeout for pulling an image.
    pub image_pull_timeout: Duration,
    /// Timeout for a pull that makes no progress.
    pub pull_activity_timeout: Duration,
    /// Default number of attempts to free the name of a new container.
    pub container_exists_attempts: u32,
    /// Default `oom_score_adj` of tasks.
    pub oom_score_adj: i64,
    /// Maximum number of processes per task; 0 for no limit. Without it, each task has a default that it may raise.
    pub pids_limit: Option<i64>,
    /// Whether to leave output in the engine instead of copying it to the task's log files.
    pub disable_log_collection: bool,
    /// Namespace modes that tasks may use without `allow_privileged`; `*` matches any text.
    pub allowed_modes: AllowedModes,
    /// Timeout for requests to the engine.
    pub engine_timeout: Duration,
}

/// PEM files for a TLS connection to the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// Client certificate.
    pub cert: PathBuf,
    /// Private key of the client certificate.
    pub key: PathBuf,
    /// CA certificates that the engine's certificate is verified with.
    pub ca: PathBuf,
}

/// Sources of registry credentials for tasks without an `auth` block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Auth {
    /// A `config.json` as `docker login` writes it.
    pub config: Option<PathBuf>,
    /// A credential helper: the suffix of a `docker-credential-*` program on the agent's `PATH`, or the path of any
    /// program.
    pub helper: Option<String>,
}

/// The engine's log driver for a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Logging {
    /// Name of the log driver.
    pub driver: String,
    /// Its options.
    pub options: BTreeMap<String, String>,
}

/// Removal of unused containers and images.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gc {
    /// Whether to remove unused images.
    pub image: bool,
    /// Delay between the removal of an image's last container and the removal of the image.
    pub image_delay: Duration,
    /// Whether to remove containers when their task is destroyed.
    pub container: bool,
    /// Whether to remove containers of this node that belong to no task.
    pub dangling: bool,
    /// Interval of the search for such containers.
    pub dangling_period: Duration,
    /// Minimum age of such containers.
    pub dangling_grace: Duration,
    /// Whether to only log such containers.
    pub dangling_dry_run: bool,
}

/// Namespace modes that tasks may use without `allow_privileged`; `*` matches any text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AllowedModes {
    /// Values of `pid_mode`.
    pub pid: Vec<String>,
    /// Values of `ipc_mode`.
    pub ipc: Vec<String>,
    /// Values of `userns_mode`.
    pub userns: Vec<String>,
    /// Values of `uts_mode`.
    pub uts: Vec<String>,
}

impl Default for Gc {
    fn default() -> Self {
        Self {
            image: true,
            image_delay: Duration::from_secs(180),
            container: true,
            dangling: true,
            dangling_period: Duration::from_secs(300),
            dangling_grace: Duration::from_secs(300),
            dangling_dry_run: false,
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            dialect: Dialect::Docker,
            socket_name: String::new(),
            dns_servers: Vec::new(),
            endpoint: "unix:///var/run/docker.sock".to_owned(),
            tls: None,
            auth: Auth::default(),
            extra_labels: Vec::new(),
            logging: Logging { driver: "json-file".to_owned(), options: BTreeMap::new() },
            gc: Gc::default(),
            volumes_enabled: false,
            selinux_label: None,
            allow_privileged: false,
            allow_unconfined: false,
            undecided: BTreeSet::new(),
            allow_caps: capabilities::USUAL.map(str::to_owned).into(),
            allow_runtimes: vec!["runc".to_owned(), "nvidia".to_owned()],
            nvidia_runtime: "nvidia".to_owned(),
            image_pull_timeout: Duration::from_secs(300),
            pull_activity_timeout: Duration::from_secs(120),
            container_exists_attempts: 5,
            oom_score_adj: 0,
            pids_limit: None,
            disable_log_collection: false,
            allowed_modes: AllowedModes::default(),
            engine_timeout: Duration::from_secs(120),
        }
    }
}

impl Config {
    /// Parses the `config` of `plugin "docker"`.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`], which lists all mistakes.
    pub fn read(config: &BTreeMap<String, Value>) -> Result<Self, Error> {
        let mut reader = ConfigReader::new(config, &KEYS);
        let read = read(&mut reader, Self::default());
        for (key, why) in [
            (
                "infra_image",
                "is not supported: the agent makes the image that holds the network of a group, and pulls none",
            ),
            (
                "infra_image_pull_timeout",
                "is not supported: the agent makes the image that holds the network of a group, and pulls none",
            ),
            ("windows_allow_insecure_container_admin", "is only for Windows"),
        ] {
            if reader.has(key) {
                reader.refuse(key, why);
            }
        }
        reader.finish(read)
    }

    pub(crate) fn permissions(&self) -> BTreeSet<Permission> {
        let all = [
            (Permission::Privileged, self.allow_privileged),
            (Permission::Unconfined, self.allow_privileged || self.allow_unconfined),
            (Permission::Volumes, self.volumes_enabled),
        ];
        all.into_iter().filter(|(_, is_given)| *is_given).map(|(permission, _)| permission).collect()
    }

    /// The settings for a task that was admitted with these permissions.
    pub(crate) fn for_task(&self, admitted: &BTreeSet<Permission>) -> Self {
        let is_kept = |permission| admitted.contains(&permission) && self.undecided.contains(&permission);
        let mut config = self.clone();
        if is_kept(Permission::Privileged) {
            config.allow_privileged = true;
            config.allow_caps = vec!["all".to_owned()];
        }
        config.volumes_enabled |= is_kept(Permission::Volumes);
        config
    }
}

fn read(reader: &mut ConfigReader<'_>, default: Config) -> Config {
    let volumes = reader.block("volumes", &["enabled", "selinuxlabel"], |volumes| {
        (volumes.boolean("enabled"), volumes.text("selinuxlabel").filter(|label| !label.is_empty()))
    });
    let (volumes_enabled, selinux_label) = volumes.unwrap_or_default();
    let endpoint = reader.text("endpoint").unwrap_or(default.endpoint);
    if !["unix://", "tcp://", "http://", "https://"].iter().any(|scheme| endpoint.starts_with(scheme)) {
        reader
            .refuse("endpoint", format_args!("must begin with unix://, tcp://, http:// or https://, not {endpoint:?}"));
    }
    Config {
        tls: tls(reader, &endpoint),
        endpoint,
        auth: auth(reader),
        extra_labels: extra_labels(reader),
        logging: logging(reader, default.logging),
        gc: gc(reader),
        volumes_enabled,
        selinux_label,
        allow_privileged: reader.boolean("allow_privileged"),
        allow_unconfined: reader.boolean("allow_unconfined"),
        allow_caps: if reader.has("allow_caps") { caps(reader, "allow_caps") } else { default.allow_caps },
        allow_runtimes: texts_or(reader, "allow_runtimes", default.allow_runtimes),
        nvidia_runtime: reader.text("nvidia_runtime").unwrap_or(default.nvidia_runtime),
        image_pull_timeout: positive(reader, "image_pull_timeout", default.image_pull_timeout),
        pull_activity_timeout: positive(reader, "pull_activity_timeout", default.pull_activity_timeout),
        container_exists_attempts: count(reader, "container_exists_attempts")
            .unwrap_or(default.container_exists_attempts),
        oom_score_adj: oom_score(reader).unwrap_or(default.oom_score_adj),
        pids_limit: reader.integer("pids_limit").map(|limit| limit.max(0)),
        disable_log_collection: reader.boolean("disable_log_collection"),
        allowed_modes: reader
            .block("allowed_modes", &["pid", "ipc", "userns", "uts"], |modes| AllowedModes {
                pid: modes.texts("pid"),
                ipc: modes.texts("ipc"),
                userns: modes.texts("userns"),
                uts: modes.texts("uts"),
            })
            .unwrap_or_default(),
        engine_timeout: positive(reader, "engine_timeout", default.engine_timeout),
        ..default
    }
}

pub(crate) fn auth(reader: &mut ConfigReader<'_>) -> Auth {
    let read = reader.block("auth", &["config", "helper"], |auth| Auth {
        config: path(auth, "config"),
        helper: auth.text("helper").filter(|helper| !helper.is_empty()),
    });
    read.unwrap_or_default()
}

fn tls(reader: &mut ConfigReader<'_>, endpoint: &str) -> Option<Tls> {
    let files = reader.block("tls", &["cert", "key", "ca"], |tls| {
        let present = ["cert", "key", "ca"].map(|key| path(tls, key));
        if let [Some(cert), Some(key), Some(ca)] = present {
            return Some(Tls { cert, key, ca });
        }
        if present.iter().any(Option::is_some) {
            tls.refuse("cert", "key and ca are needed together: set all three or none");
        }
        None
    });
    let files = files.flatten();
    if files.is_some() && endpoint.starts_with("unix://") {
        reader.refuse("tls", format_args!("needs an endpoint tcp:// or https://, not {endpoint:?}"));
    }
    if files.is_none() && endpoint.starts_with("https://") {
        reader.refuse("endpoint", "https:// needs the files of a tls block: cert, key and ca");
    }
    files
}

pub(crate) fn extra_labels(reader: &mut ConfigReader<'_>) -> Vec<String> {
    let globs = reader.texts("extra_labels");
    for glob in &globs {
        if !LABEL_NAMES.iter().any(|name| matches(glob, name)) {
            let names = LABEL_NAMES.join(", ");
            reader.refuse("extra_labels", format_args!("{glob:?} matches none of {names}"));
        }
    }
    globs
}

fn logging(reader: &mut ConfigReader<'_>, default: Logging) -> Logging {
    let read = reader.block("logging", &["type", "config"], |logging| {
        (logging.text("type").filter(|driver| !driver.is_empty()), logging.text_map("config"))
    });
    let Some((driver, options)) = read else { return default };
    Logging { driver: driver.unwrap_or(default.driver), options }
}

fn gc(reader: &mut ConfigReader<'_>) -> Gc {
    let default = Gc::default();
    let read = reader.block("gc", &["image", "image_delay", "container", "dangling_containers"], |gc| {
        let default = Gc::default();
        let image = gc.boolean_or("image", default.image);
        let image_delay = gc.duration("image_delay").unwrap_or(default.image_delay);
        let container = gc.boolean_or("container", default.container);
        let keys = ["enabled", "period", "creation_grace", "dry_run"];
        let dangling = gc.block("dangling_containers", &keys, |dangling| Gc {
            dangling: dangling.boolean_or("enabled", true),
            dangling_period: positive(dangling, "period", default.dangling_period),
            dangling_grace: dangling.duration("creation_grace").unwrap_or(default.dangling_grace),
            dangling_dry_run: dangling.boolean("dry_run"),
            ..Gc::default()
        });
        Gc { image, image_delay, container, ..dangling.unwrap_or_default() }
    });
    read.unwrap_or(default)
}

fn path(reader: &mut ConfigReader<'_>, key: &str) -> Option<PathBuf> {
    reader.text(key).filter(|path| !path.is_empty()).map(PathBuf::from)
}

fn texts_or(reader: &mut ConfigReader<'_>, key: &str, default: Vec<String>) -> Vec<String> {
    if reader.has(key) { reader.texts(key) } else { default }
}

/// Reads capability names, normalised to lower case without `cap_`.
pub(crate) fn caps(reader: &mut ConfigReader<'_>, key: &str) -> Vec<String> {
    let names = reader.texts(key).into_iter().map(|name| name.to_ascii_lowercase());
    names.map(|name| name.strip_prefix("cap_").map_or(name.clone(), str::to_owned)).collect()
}

pub(crate) fn count(reader: &mut ConfigReader<'_>, key: &str) -> Option<u32> {
    let number = reader.integer(key)?;
    match u32::try_from(number) {
        Ok(count) if count > 0 => Some(count),
        _ => {
            reader.refuse(key, format_args!("must be at least 1, not {number}"));
            None
        }
    }
}

pub(crate) fn oom_score(reader: &mut ConfigReader<'_>) -> Option<i64> {
    let score = reader.small_integer("oom_score_adj")?;
    if !orch_host::oom::RANGE.contains(&score) {
        reader.refuse("oom_score_adj", format_args!("must be between -1000 and 1000, not {score}"));
    }
    Some(i64::from(score))
}

pub(crate) fn positive(reader: &mut ConfigReader<'_>, key: &str, default: Duration) -> Duration {
    let duration = reader.duration(key).unwrap_or(default);
    if duration.is_zero() {
        reader.refuse(key, "must be longer than 0");
    }
    duration
}

/// Whether `glob` matches `text`; `*` matches any text, even an empty one.
pub(crate) fn matches(glob: &str, text: &str) -> bool {
    match glob.split_once('*') {
        None => glob == text,
        Some((start, rest)) => text.strip_prefix(start).is_some_and(|left| {
            (0..=left.len()).filter(|at| left.is_char_boundary(*at)).any(|at| matches(rest, &left[at..]))
        }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(value: Value) -> Result<Config, Error> {
        Config::read(&serde_json::from_value(value).unwrap())
    }

    #[test]
    fn missing_and_empty_blocks_mean_the_defaults() {
        assert_eq!(read(json!({})).unwrap(), Config::default());
        assert_eq!(read(json!({"gc": {}, "volumes": [{}], "auth": {}})).unwrap(), Config::default());
    }

    #[test]
    fn both_engines_permit_only_what_their_block_says() {
        for (plugin, expected) in [
            (json!({"volumes": {"selinuxlabel": "z"}}), ""),
            (json!({"allow_unconfined": true}), "unconfined"),
            (json!({"allow_privileged": true}), "unconfined privileged"),
            (json!({"volumes": {"enabled": true}}), "volumes"),
        ] {
            let podman = crate::podman_config(&serde_json::from_value(plugin.clone()).unwrap());
            for config in [read(plugin), podman] {
                let names: Vec<_> = config.unwrap().permissions().into_iter().map(Permission::name).collect();
                assert_eq!(names.join(" "), expected);
            }
        }
    }

    #[test]
    fn every_key_is_read() {
        let config = read(json!({
            "endpoint": "tcp://10.0.0.1:2376", "tls": {"cert": "/c", "key": "/k", "ca": "/a"},
            "auth": {"config": "/root/.docker/config.json", "helper": "pass"}, "extra_labels": ["job_*", "node_id"],
            "logging": {"type": "local"}, "allow_privileged": true, "allow_caps": ["CAP_NET_ADMIN", "Chown"],
            "gc": {"image": false, "image_delay": "1h", "container": false,
                "dangling_containers": {"enabled": true, "period": "1m", "creation_grace": "2m", "dry_run": true}},
            "volumes": {"enabled": true, "selinuxlabel": "z"}, "allow_runtimes": ["crun"], "nvidia_runtime": "nv",
            "image_pull_timeout": "9m", "pull_activity_timeout": "1m", "container_exists_attempts": 3,
            "oom_score_adj": 10, "pids_limit": 100, "disable_log_collection": true,
            "allowed_modes": {"pid": ["host"], "uts": ["*"]}, "engine_timeout": "5s",
        }));
        let config = config.unwrap();
        assert_eq!(config.tls.unwrap().ca, PathBuf::from("/a"));
        assert_eq!(config.auth.helper.as_deref(), Some("pass"));
        assert_eq!(config.logging, Logging { driver: "local".to_owned(), options: BTreeMap::new() });
        assert_eq!(config.allow_caps, ["net_admin", "chown"]);
        assert!(config.volumes_enabled && config.allow_privileged && config.disable_log_collection);
        assert_eq!(config.gc.image_delay, Duration::from_secs(3600));
        assert!(!config.gc.image && !config.gc.container && config.gc.dangling && config.gc.dangling_dry_run);
        assert_eq!(config.gc.dangling_grace, Duration::from_secs(120));
        assert_eq!(config.allowed_modes.pid, ["host"]);
        assert_eq!((config.pids_limit, config.oom_score_adj, config.container_exists_attempts), (Some(100), 10, 3));
    }

    #[test]
    fn the_error_lists_all_mistakes() {
        let wrong = json!({
            "endpoint": "10.0.0.1", "tls": {"cert": "/c"}, "auth": {"helpre": "x"}, "extra_labels": ["zone"],
            "gc": {"dangling_containers": {"period": 0}}, "volumes": {"enabled": "perhaps"},
            "container_exists_attempts": 0, "oom_score_adj": 5000, "infra_image": "pause", "allow_privilegde": true,
        });
        let message = read(wrong).unwrap_err().to_string();
        for part in [
            "endpoint must begin with unix://",
            "tls.cert key and ca are needed together",
            "auth.helpre is not a known key: did you mean helper?",
            "extra_labels \"zone\" matches none of",
            "gc.dangling_containers.period must be longer than 0",
            "volumes.enabled must be true or false",
            "container_exists_attempts must be at least 1",
            "oom_score_adj must be between -1000 and 1000",
            "infra_image is not supported",
            "allow_privilegde is not a known key: did you mean allow_privileged?",
        ] {
            assert!(message.contains(part), "{part:?} in {message:?}");
        }
    }

    #[test]
    fn a_star_matches_any_text() {
        for (glob, text, expected) in [
            ("host", "host", true),
            ("host", "hosts", false),
            ("*", "", true),
            ("job_*", "job_id", true),
            ("*_id", "node_id", true),
            ("container:*x", "container:abcx", true),
            ("container:*x", "container:abc", false),
        ] {
            assert_eq!(matches(glob, text), expected, "{glob} {text}");
        }
    }
}
