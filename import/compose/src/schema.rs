//! The keys of Compose files, in the order in which `config` prints them.
//!
//! Reading, merging and printing all follow these tables.

/// The values that a key takes, with their short forms.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Shape {
    Text,
    OneOf(&'static [&'static str]),
    /// Relative to the directory of the project.
    Path,
    /// A path, a URL, or `service:NAME`.
    BuildContext,
    Flag,
    Int,
    Float,
    /// `512m`
    Bytes,
    Duration,
    /// Permissions, in octal.
    FileMode,
    /// A number, or `all`, which becomes -1.
    DeviceCount,
    /// A list of words, or a text that is split into words.
    Command,
    /// A list that begins with its kind, or a text for a shell.
    HealthTest,
    /// A map, or a list of `NAME=value`. A name alone has the value null.
    Variables,
    /// The same, where a name alone has the empty text.
    Labels,
    /// Becomes a list of `host=address`.
    Hosts,
    /// A single value is a list of one. A later element replaces an earlier one with the same identity.
    List(&'static Shape, Identity),
    /// A map by names that the user chooses. A list is a map of names to null, or of `name=value`.
    Named(&'static Shape),
    Record(Form, &'static [Key]),
    /// The value of an extension.
    Any,
}

/// When two elements of a list are the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Identity {
    Never,
    /// With equal texts.
    Text,
    /// With equal values for the first of these keys that they have.
    Key(&'static [&'static str]),
    Port,
}

/// The short form of a record, and its other peculiarities.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Plain,
    /// A scalar is the value of this key.
    Scalar(&'static str),
    Dependency,
    Device,
    Logging,
    Mount,
    Port,
    /// A network, volume, secret or config of the project.
    Resource,
    Ulimit,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Key {
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    pub(crate) shown: Shown,
}

/// When `config` prints a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shown {
    /// Not with false, 0, or an empty text or collection. An empty record is printed.
    UnlessZero,
    IfSet,
    UnlessTrue,
    /// JSON has it also if it is missing: a command as null, a record as an empty one.
    AlwaysInJson,
    /// Only YAML has it with 0.
    AlwaysInYaml,
}

const fn key(name: &'static str, shape: Shape) -> Key {
    Key { name, shape, shown: Shown::UnlessZero }
}

const fn shown(shown: Shown, name: &'static str, shape: Shape) -> Key {
    Key { name, shape, shown }
}

const fn record(keys: &'static [Key]) -> Shape {
    Record(Form::Plain, keys)
}

use Shape::{
    Any, BuildContext, Bytes, Command, DeviceCount, Duration, FileMode, Flag, Float, HealthTest, Hosts, Int, Labels,
    List, Named, OneOf, Path, Record, Text, Variables,
};
use Shown::{AlwaysInJson, AlwaysInYaml, IfSet, UnlessTrue};

const TEXTS: Shape = List(&Text, Identity::Never);
const SET: Shape = List(&Text, Identity::Text);
const PATHS: Shape = List(&Path, Identity::Never);

pub(crate) const PROJECT: Shape = record(&[
    key("version", Text),
    key("include", List(&INCLUDE, Identity::Never)),
    key("name", Text),
    shown(IfSet, "services", Named(&SERVICE)),
    key("networks", Named(&NETWORK)),
    key("volumes", Named(&VOLUME)),
    key("secrets", Named(&FILE_OBJECT)),
    key("configs", Named(&FILE_OBJECT)),
    key("models", Named(&MODEL)),
]);

const INCLUDE: Shape =
    Record(Form::Scalar("path"), &[key("path", PATHS), key("project_directory", Path), key("env_file", PATHS)]);

pub(crate) const SERVICE: Shape = record(&[
    key("profiles", SET),
    key("annotations", Labels),
    shown(IfSet, "attach", Flag),
    key("build", BUILD),
    key("develop", record(&[key("watch", List(&WATCH, Identity::Never))])),
    key("blkio_config", BLOCK_IO),
    key("cap_add", SET),
    key("cap_drop", SET),
    key("cgroup_parent", Text),
    key("cgroup", OneOf(&["host", "private"])),
    key("cpu_count", Int),
    key("cpu_percent", Float),
    key("cpu_period", Int),
    key("cpu_quota", Int),
    key("cpu_rt_period", Int),
    key("cpu_rt_runtime", Int),
    key("cpus", Float),
    key("cpuset", Text),
    key("cpu_shares", Int),
    shown(AlwaysInJson, "command", Command),
    key("configs", FILE_MOUNTS),
    key("container_name", Text),
    key("credential_spec", record(&[key("config", Text), key("file", Text), key("registry", Text)])),
    key("depends_on", Named(&DEPENDENCY)),
    key("deploy", DEPLOY),
    key("device_cgroup_rules", TEXTS),
    key("devices", List(&DEVICE, Identity::Key(&["target", "source"]))),
    key("dns", SET),
    key("dns_opt", SET),
    key("dns_search", SET),
    key("domainname", Text),
    shown(AlwaysInJson, "entrypoint", Command),
    key("provider", record(&[key("type", Text), key("options", Named(&TEXTS))])),
    key("environment", Variables),
    key("env_file", List(&ENV_FILE, Identity::Key(&["path"]))),
    key("expose", SET),
    key("extends", Record(Form::Scalar("service"), &[key("file", Path), key("service", Text)])),
    key("external_links", SET),
    key("extra_hosts", Hosts),
    key("group_add", SET),
    key("gpus", DEVICE_REQUESTS),
    key("hostname", Text),
    key("healthcheck", HEALTHCHECK),
    key("image", Text),
    shown(IfSet, "init", Flag),
    key("ipc", Text),
    key("isolation", Text),
    key("labels", Labels),
    key("label_file", PATHS),
    key("links", SET),
    key("logging", Record(Form::Logging, &[key("driver", Text), key("options", Labels)])),
    key("mem_limit", Bytes),
    key("mem_reservation", Bytes),
    key("memswap_limit", Bytes),
    key("mem_swappiness", Bytes),
    key("mac_address", Text),
    key("models", Named(&record(&[key("endpoint_var", Text), key("model_var", Text)]))),
    key("network_mode", Text),
    key("networks", Named(&ATTACHMENT)),
    key("oom_kill_disable", Flag),
    key("oom_score_adj", Int),
    key("pid", Text),
    key("pids_limit", Int),
    key("platform", Text),
    key("ports", List(&PORT, Identity::Port)),
    key("privileged", Flag),
    key("pull_policy", Text),
    key("pull_refresh_after", Text),
    key("read_only", Flag),
    key("restart", Text),
    key("runtime", Text),
    shown(IfSet, "scale", Int),
    key("secrets", FILE_MOUNTS),
    key("security_opt", SET),
    key("shm_size", Bytes),
    key("stdin_open", Flag),
    shown(IfSet, "stop_grace_period", Duration),
    key("stop_signal", Text),
    key("storage_opt", Labels),
    key("sysctls", Labels),
    key("tmpfs", SET),
    key("tty", Flag),
    key("ulimits", ULIMITS),
    key("use_api_socket", Flag),
    key("user", Text),
    key("userns_mode", Text),
    key("uts", Text),
    key("volumes", List(&MOUNT, Identity::Key(&["target"]))),
    key("volumes_from", SET),
    key("working_dir", Text),
    key("pre_start", List(&HOOK, Identity::Never)),
    key("post_start", List(&HOOK, Identity::Never)),
    key("pre_stop", List(&HOOK, Identity::Never)),
]);

const BUILD: Shape = Record(
    Form::Scalar("context"),
    &[
        key("context", BuildContext),
        key("dockerfile", Text),
        key("dockerfile_inline", Text),
        key("entitlements", TEXTS),
        key("args", Variables),
        key("provenance", Text),
        key("sbom", Text),
        key("ssh", SET),
        key("labels", Labels),
        key("cache_from", TEXTS),
        key("cache_to", TEXTS),
        key("no_cache", Flag),
        key("no_cache_filter", TEXTS),
        key("additional_contexts", Named(&BuildContext)),
        key("pull", Flag),
        key("extra_hosts", Hosts),
        key("isolation", Text),
        key("network", Text),
        key("target", Text),
        key("secrets", FILE_MOUNTS),
        key("shm_size", Bytes),
        key("tags", SET),
        key("ulimits", ULIMITS),
        key("platforms", TEXTS),
        key("privileged", Flag),
    ],
);

const WATCH: Shape = record(&[
    key("path", Path),
    key("action", OneOf(&["rebuild", "sync", "restart", "sync+restart", "sync+exec"])),
    key("target", Text),
    shown(AlwaysInJson, "exec", HOOK),
    key("include", TEXTS),
    key("ignore", TEXTS),
    key("initial_sync", Flag),
]);

const HOOK: Shape = record(&[
    shown(AlwaysInJson, "command", Command),
    key("image", Text),
    key("user", Text),
    key("privileged", Flag),
    key("working_dir", Text),
    key("environment", Variables),
    key("per_replica", Flag),
]);

const THROTTLES: Shape = List(&record(&[key("path", Text), key("rate", Bytes)]), Identity::Never);

const BLOCK_IO: Shape = record(&[
    key("weight", Int),
    key("weight_device", List(&record(&[key("path", Text), key("weight", Int)]), Identity::Never)),
    key("device_read_bps", THROTTLES),
    key("device_read_iops", THROTTLES),
    key("device_write_bps", THROTTLES),
    key("device_write_iops", THROTTLES),
]);

const FILE_MOUNT: Shape = Record(
    Form::Scalar("source"),
    &[key("source", Text), key("target", Text), key("uid", Text), key("gid", Text), shown(IfSet, "mode", FileMode)],
);

const FILE_MOUNTS: Shape = List(&FILE_MOUNT, Identity::Key(&["target", "source"]));

const DEPENDENCY: Shape = Record(
    Form::Dependency,
    &[
        key("condition", OneOf(&["service_started", "service_healthy", "service_completed_successfully"])),
        key("restart", Flag),
        shown(IfSet, "required", Flag),
    ],
);

const DEPLOY: Shape = record(&[
    key("mode", Text),
    shown(IfSet, "replicas", Int),
    key("labels", Labels),
    key("update_config", UPDATE),
    key("rollback_config", UPDATE),
    shown(AlwaysInJson, "resources", record(&[key("limits", AMOUNTS), key("reservations", AMOUNTS)])),
    key("restart_policy", RESTART_POLICY),
    shown(AlwaysInJson, "placement", PLACEMENT),
    key("endpoint_mode", Text),
]);

const UPDATE: Shape = record(&[
    shown(IfSet, "parallelism", Int),
    key("delay", Duration),
    key("failure_action", Text),
    key("monitor", Duration),
    key("max_failure_ratio", Float),
    key("order", OneOf(&["start-first", "stop-first"])),
]);

const GENERIC_RESOURCE: Shape =
    record(&[key("discrete_resource_spec", record(&[key("kind", Text), key("value", Int)]))]);

const AMOUNTS: Shape = record(&[
    key("cpus", Float),
    key("memory", Bytes),
    key("pids", Int),
    key("devices", DEVICE_REQUESTS),
    key("generic_resources", List(&GENERIC_RESOURCE, Identity::Never)),
]);

const DEVICE_REQUEST: Shape = Record(
    Form::Scalar("count"),
    &[
        key("capabilities", SET),
        key("driver", Text),
        key("count", DeviceCount),
        key("device_ids", SET),
        key("options", Labels),
    ],
);

const DEVICE_REQUESTS: Shape = List(&DEVICE_REQUEST, Identity::Never);

const RESTART_POLICY: Shape = record(&[
    key("condition", Text),
    shown(IfSet, "delay", Duration),
    shown(IfSet, "max_attempts", Int),
    shown(IfSet, "window", Duration),
]);

const PLACEMENT: Shape = record(&[
    key("constraints", TEXTS),
    key("preferences", List(&record(&[key("spread", Text)]), Identity::Never)),
    key("max_replicas_per_node", Int),
]);

const DEVICE: Shape = Record(Form::Device, &[key("source", Text), key("target", Text), key("permissions", Text)]);

const ENV_FILE: Shape =
    Record(Form::Scalar("path"), &[key("path", Path), key("required", Flag), key("format", OneOf(&["raw"]))]);

const HEALTHCHECK: Shape = record(&[
    key("test", HealthTest),
    shown(IfSet, "timeout", Duration),
    shown(IfSet, "interval", Duration),
    shown(IfSet, "retries", Int),
    shown(IfSet, "start_period", Duration),
    shown(IfSet, "start_interval", Duration),
    key("disable", Flag),
]);

/// A network of a service.
const ATTACHMENT: Shape = record(&[
    key("aliases", SET),
    key("driver_opts", Labels),
    key("gw_priority", Int),
    key("interface_name", Text),
    key("ipv4_address", Text),
    key("ipv6_address", Text),
    key("link_local_ips", SET),
    key("mac_address", Text),
    key("priority", Int),
]);

const PORT: Shape = Record(
    Form::Port,
    &[
        key("name", Text),
        key("mode", Text),
        key("host_ip", Text),
        key("target", Int),
        key("published", Text),
        key("protocol", Text),
        key("app_protocol", Text),
    ],
);

const ULIMITS: Shape =
    Named(&Record(Form::Ulimit, &[shown(AlwaysInYaml, "soft", Int), shown(AlwaysInYaml, "hard", Int)]));

const BIND_OPTIONS: Shape = record(&[
    key("selinux", OneOf(&["z", "Z"])),
    key("propagation", Text),
    shown(UnlessTrue, "create_host_path", Flag),
    key("recursive", OneOf(&["enabled", "disabled", "writable", "readonly"])),
]);

const MOUNT: Shape = Record(
    Form::Mount,
    &[
        key("type", OneOf(&["bind", "volume", "tmpfs", "cluster", "npipe", "image"])),
        key("source", Text),
        key("target", Text),
        key("read_only", Flag),
        key("consistency", Text),
        key("bind", BIND_OPTIONS),
        key("volume", record(&[key("labels", Labels), key("nocopy", Flag), key("subpath", Text)])),
        key("tmpfs", record(&[key("size", Bytes), key("mode", Int)])),
        key("image", record(&[key("subpath", Text)])),
    ],
);

const ADDRESS_POOL: Shape =
    record(&[key("subnet", Text), key("gateway", Text), key("ip_range", Text), key("aux_addresses", Labels)]);

const ADDRESSING: Shape = record(&[
    key("driver", Text),
    key("config", List(&ADDRESS_POOL, Identity::Key(&["subnet"]))),
    key("options", Labels),
]);

const NETWORK: Shape = Record(
    Form::Resource,
    &[
        key("name", Text),
        key("driver", Text),
        key("driver_opts", Labels),
        shown(AlwaysInJson, "ipam", ADDRESSING),
        key("external", Flag),
        key("internal", Flag),
        key("attachable", Flag),
        key("labels", Labels),
        shown(IfSet, "enable_ipv4", Flag),
        shown(IfSet, "enable_ipv6", Flag),
    ],
);

const VOLUME: Shape = Record(
    Form::Resource,
    &[key("name", Text), key("driver", Text), key("driver_opts", Labels), key("external", Flag), key("labels", Labels)],
);

/// A secret or a config.
const FILE_OBJECT: Shape = Record(
    Form::Resource,
    &[
        key("name", Text),
        key("file", Path),
        key("environment", Text),
        key("content", Text),
        key("external", Flag),
        key("labels", Labels),
        key("driver", Text),
        key("driver_opts", Labels),
        key("template_driver", Text),
    ],
);

const MODEL: Shape =
    record(&[key("name", Text), key("model", Text), key("context_size", Int), key("runtime_flags", TEXTS)]);

/// Whether a key of a record is the user's own, which Compose passes on unread.
pub(crate) fn is_extension(key: &str) -> bool {
    key.starts_with("x-")
}

impl Shape {
    /// The shape of the value that a map of this shape has for `name`; `None` for an unknown key of a record.
    pub(crate) fn of_entry(self, name: &str) -> Option<Self> {
        match self {
            Record(..) if is_extension(name) => Some(Any),
            Record(_, keys) => keys.iter().find(|key| key.name == name).map(|key| key.shape),
            Named(shape) => Some(*shape),
            Variables | Labels => Some(Text),
            _ => Some(Any),
        }
    }
}
