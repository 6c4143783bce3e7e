//! The `config` of `plugin "podman"`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_driver::{ConfigReader, Error};
use orch_model::driver::Permission;
use serde_json::Value;

use crate::config::{self, AllowedModes, Config, Gc, Logging};
use crate::dialect::Dialect;

const KEYS: [&str; 14] = [
    "socket_path",
    "socket",
    "client_http_timeout",
    "auth",
    "volumes",
    "allow_privileged",
    "allow_unconfined",
    "dns_servers",
    "extra_labels",
    "logging",
    "disable_log_collection",
    "gc",
    "recover_stopped",
    "networking",
];
/// Podman's log driver that writes a file.
pub(super) const FILE_LOG_DRIVER: &str = "k8s-file";
const DEFAULT_SOCKET_NAME: &str = "default";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Parses the `config` of `plugin "podman"`.
///
/// # Errors
/// [`Error::InvalidConfig`], which lists all mistakes.
pub fn podman_config(config: &BTreeMap<String, Value>) -> Result<Config, Error> {
    let mut reader = ConfigReader::new(config, &KEYS);
    if reader.boolean("recover_stopped") {
        reader.refuse("recover_stopped", "is not supported: the job's restart policy starts a new container");
    }
    if reader.has("networking") {
        reader.refuse("networking", "is not supported: set default_rootless_network_cmd in Podman's containers.conf");
    }
    let volumes = reader.block("volumes", &["enabled", "selinuxlabel"], |volumes| {
        (
            volumes.has("enabled").then(|| volumes.boolean("enabled")),
            volumes.text("selinuxlabel").filter(|label| !label.is_empty()),
        )
    });
    let (volumes_enabled, selinux_label) = volumes.unwrap_or_default();
    let (socket_name, endpoint) = socket(&mut reader);
    let allow_privileged = reader.boolean("allow_privileged");
    // Up to 0.4.0, both were allowed by default.
    let mut undecided = BTreeSet::new();
    if !reader.has("allow_privileged") {
        undecided.insert(Permission::Privileged);
    }
    if volumes_enabled.is_none() {
        undecided.insert(Permission::Volumes);
    }
    let container = reader.block("gc", &["container"], |gc| gc.boolean_or("container", true)).unwrap_or(true);
    let default = Config::default();
    let read = Config {
        dialect: Dialect::Podman,
        endpoint,
        socket_name,
        engine_timeout: config::positive(&mut reader, "client_http_timeout", DEFAULT_TIMEOUT),
        auth: config::auth(&mut reader),
        volumes_enabled: volumes_enabled.unwrap_or(false),
        selinux_label,
        allow_privileged,
        allow_unconfined: reader.boolean("allow_unconfined"),
        undecided,
        allow_caps: if allow_privileged { vec!["all".to_owned()] } else { default.allow_caps.clone() },
        // Podman has the same default as Docker.
        allowed_modes: AllowedModes { userns: vec!["host".to_owned()], ..AllowedModes::default() },
        dns_servers: reader.texts("dns_servers"),
        extra_labels: config::extra_labels(&mut reader),
        logging: Logging { driver: FILE_LOG_DRIVER.to_owned(), ..Logging::default() },
        disable_log_collection: reader.boolean("disable_log_collection"),
        // Podman gives every image a digest, so an image that was built on the node would look as if it could be pulled
        // again.
        gc: Gc { image: false, container, ..Gc::default() },
        ..default
    };
    let logging = logging(&mut reader).unwrap_or_else(|| read.logging.clone());
    reader.finish(Config { logging, ..read })
}

/// The name and the address of the socket.
fn socket(reader: &mut ConfigReader<'_>) -> (String, String) {
    let named = reader.block("socket", &["name", "socket_path"], |socket| {
        (socket.text("name").filter(|name| !name.is_empty()), socket.required_text("socket_path"))
    });
    let path = reader.text("socket_path").filter(|path| !path.is_empty());
    if named.is_some() && path.is_some() {
        reader.refuse("socket", "and socket_path both name the socket: set only one of them");
    }
    let (name, path) = named.unwrap_or_else(|| (None, path.unwrap_or_else(default_socket)));
    if !["unix://", "tcp://", "http://"].iter().any(|scheme| path.starts_with(scheme)) {
        reader.refuse("socket_path", format_args!("must begin with unix://, tcp:// or http://, not {path:?}"));
    }
    // Nomad's documentation has `unix://run/podman/podman.sock`.
    let absolute = path.strip_prefix("unix://").map(|rest| format!("unix:///{}", rest.trim_start_matches('/')));
    (name.unwrap_or_else(|| DEFAULT_SOCKET_NAME.to_owned()), absolute.unwrap_or(path))
}

/// The socket of the agent's user.
fn default_socket() -> String {
    match rustix::process::geteuid().as_raw() {
        0 => "unix:///run/podman/podman.sock".to_owned(),
        user => format!("unix:///run/user/{user}/podman/podman.sock"),
    }
}

/// The block `logging` of the plugin or of a task. Without a `driver`, it is the one that Nomad calls `nomad`.
pub(super) fn logging(reader: &mut ConfigReader<'_>) -> Option<Logging> {
    reader.block("logging", &["driver", "options"], |logging| {
        let driver = match logging.text("driver").as_deref() {
            None | Some("" | "nomad") => FILE_LOG_DRIVER,
            Some("journald") => "journald",
            Some(other) => {
                logging.refuse("driver", format_args!("must be nomad or journald, not {other:?}"));
                FILE_LOG_DRIVER
            }
        };
        let options = logging.text_map("options");
        // Podman would take `path`, with which a task could write to any file of the node.
        let known = if driver == FILE_LOG_DRIVER { "max-size" } else { "tag" };
        if let Some(name) = options.keys().find(|name| *name != known) {
            logging.refuse("options", format_args!("may only have {known} with this driver, not {name:?}"));
        }
        Logging { driver: driver.to_owned(), options }
    })
}
