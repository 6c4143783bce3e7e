//! The `mount` blocks of a task.

use std::collections::BTreeMap;

use bollard::models::MountBindOptionsPropagationEnum;
use orch_driver::ConfigReader;

use super::{natural, text};

/// One `mount` block.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TaskMountConfig {
    pub(crate) target: String,
    pub(crate) source: String,
    pub(crate) read_only: bool,
    pub(crate) kind: MountKind,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum MountKind {
    Volume {
        no_copy: bool,
        labels: BTreeMap<String, String>,
        driver: Option<(String, BTreeMap<String, String>)>,
    },
    /// With `create`, a missing source becomes a directory.
    Bind {
        propagation: Option<MountBindOptionsPropagationEnum>,
        create: bool,
    },
    Tmpfs {
        size: Option<i64>,
        mode: Option<i64>,
    },
}

const MOUNT_KEYS: [&str; 7] =
    ["type", "target", "source", "readonly", "bind_options", "tmpfs_options", "volume_options"];

/// The blocks with the name `key`.
pub(crate) fn read(reader: &mut ConfigReader<'_>, key: &str) -> Vec<TaskMountConfig> {
    reader.blocks(key, &MOUNT_KEYS, mount)
}

fn mount(reader: &mut ConfigReader<'_>) -> TaskMountConfig {
    let target = reader.required_text("target");
    let source = reader.text("source").unwrap_or_default();
    let read_only = reader.boolean("readonly");
    let kind = text(reader, "type").unwrap_or_else(|| "volume".to_owned());
    let (valid_options, kind) = match kind.as_str() {
        "volume" => ("volume_options", volume(reader)),
        "bind" => ("bind_options", bind(reader)),
        "tmpfs" => ("tmpfs_options", tmpfs(reader)),
        other => {
            reader.refuse("type", format_args!("must be volume, bind or tmpfs, not {other:?}"));
            ("", MountKind::Volume { no_copy: false, labels: BTreeMap::new(), driver: None })
        }
    };
    for options in ["volume_options", "bind_options", "tmpfs_options"] {
        if !valid_options.is_empty() && options != valid_options && reader.has(options) {
            reader.refuse(options, "is not valid for this type of mount");
        }
    }
    match &kind {
        MountKind::Bind { .. } if source.is_empty() => reader.refuse("source", "is required for type bind"),
        MountKind::Tmpfs { .. } if !source.is_empty() => reader.refuse("source", "is not valid for type tmpfs"),
        MountKind::Bind { .. } | MountKind::Tmpfs { .. } | MountKind::Volume { .. } => {}
    }
    TaskMountConfig { target, source, read_only, kind }
}

fn volume(reader: &mut ConfigReader<'_>) -> MountKind {
    let read = reader.block("volume_options", &["no_copy", "labels", "driver_config"], |options| MountKind::Volume {
        no_copy: options.boolean("no_copy"),
        labels: options.text_map("labels"),
        driver: options.block("driver_config", &["name", "options"], |driver| {
            (driver.required_text("name"), driver.text_map("options"))
        }),
    });
    read.unwrap_or(MountKind::Volume { no_copy: false, labels: BTreeMap::new(), driver: None })
}

fn bind(reader: &mut ConfigReader<'_>) -> MountKind {
    let read = reader.block("bind_options", &["create", "propagation"], |options| MountKind::Bind {
        propagation: propagation(options),
        create: options.boolean("create"),
    });
    read.unwrap_or(MountKind::Bind { propagation: None, create: false })
}

fn propagation(options: &mut ConfigReader<'_>) -> Option<MountBindOptionsPropagationEnum> {
    Some(match text(options, "propagation")?.as_str() {
        "private" => MountBindOptionsPropagationEnum::PRIVATE,
        "rprivate" => MountBindOptionsPropagationEnum::RPRIVATE,
        "shared" => MountBindOptionsPropagationEnum::SHARED,
        "rshared" => MountBindOptionsPropagationEnum::RSHARED,
        "slave" => MountBindOptionsPropagationEnum::SLAVE,
        "rslave" => MountBindOptionsPropagationEnum::RSLAVE,
        other => {
            let names = "private, rprivate, shared, rshared, slave or rslave";
            options.refuse("propagation", format_args!("must be {names}, not {other:?}"));
            return None;
        }
    })
}

/// The option `tmpfs`, a list of `PATH[:OPTIONS]`. Unlike a `mount` block, it takes all options of the file system.
pub(crate) fn tmpfs_paths(reader: &mut ConfigReader<'_>) -> BTreeMap<String, String> {
    let split = |entry: String| match entry.split_once(':') {
        Some((path, options)) => (path.to_owned(), options.to_owned()),
        None => (entry, String::new()),
    };
    reader.texts("tmpfs").into_iter().map(split).collect()
}

fn tmpfs(reader: &mut ConfigReader<'_>) -> MountKind {
    let read = reader.block("tmpfs_options", &["size", "mode"], |options| MountKind::Tmpfs {
        size: natural(options, "size"),
        mode: natural(options, "mode"),
    });
    read.unwrap_or(MountKind::Tmpfs { size: None, mode: None })
}
