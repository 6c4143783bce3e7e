use std::collections::HashMap;
use std::path::{Component, Path, PathBuf};

use bollard::models::{
    HostConfig, Mount, MountBindOptions, MountBindOptionsPropagationEnum, MountTmpfsOptions, MountType,
    MountVolumeOptions, MountVolumeOptionsDriverConfig,
};
use orch_driver::{Propagation, TaskMount, TaskSpec};

use super::{some_map, some_of};
use crate::config::Config;
use crate::task_config::Storage;
use crate::task_config::mounts::{MountKind, TaskMountConfig};

/// Advice in errors about mounts that the node does not allow.
pub(crate) const ENABLE_VOLUMES: &str = "set volumes { enabled = true } in the node's plugin";

/// [`ENABLE_VOLUMES`] with the name of the plugin.
pub(crate) fn enable_volumes(node: &Config) -> String {
    format!("{ENABLE_VOLUMES} {:?}", node.dialect.name())
}

/// What keeps the mounts of a task inside its own directories, on a node without `volumes { enabled = true }`.
#[derive(Default)]
struct Confinement {
    /// To be checked once their links are resolved.
    sources: Vec<PathBuf>,
    /// Empty directories over `private/`, where the task's whole directory is mounted. The agent writes there as root.
    covers: Vec<Mount>,
}

/// Sets the mounts of a container and returns the sources that must be inside the allocation's directories.
pub(super) fn apply(
    container: &mut HostConfig,
    spec: &TaskSpec,
    task: &Storage,
    node: &Config,
) -> Result<Vec<PathBuf>, String> {
    let mut confined = Confinement::default();
    let mut binds = if task.hides_task_dirs { Vec::new() } else { task_dirs(spec, node)? };
    for volume in &task.volumes {
        binds.push(bind(volume, spec, task, node, &mut confined)?);
    }
    let mut mounts: Vec<Mount> = spec.mounts.iter().map(volume_mount).collect::<Result<_, _>>()?;
    for mount in &task.mounts {
        mounts.push(config_mount(mount, spec, node, &mut confined)?);
    }
    if task.volume_driver.is_some() && !node.volumes_enabled {
        return Err(format!("volume_driver is not allowed on this node: {}", enable_volumes(node)));
    }
    container.binds = some_of(binds);
    mounts.extend(confined.covers);
    container.mounts = some_of(mounts);
    container.tmpfs = some_map(&task.tmpfs);
    container.volume_driver = task.volume_driver.clone();
    container.readonly_rootfs = Some(task.readonly_rootfs);
    container.storage_opt = some_map(&task.storage_opt);
    Ok(confined.sources)
}

/// Binds for the directories that every task has. Log files are read-only: only the agent writes them.
fn task_dirs(spec: &TaskSpec, node: &Config) -> Result<Vec<String>, String> {
    let dirs = &spec.dirs;
    let mut binds = vec![(&dirs.shared, "/alloc", ""), (&dirs.local, "/local", ""), (&dirs.secrets, "/secrets", "")];
    if spec.logs.dir.starts_with(&dirs.shared) {
        binds.push((&spec.logs.dir, "/alloc/logs", "ro"));
    }
    binds
        .into_iter()
        .map(|(source, target, mode)| {
            let modes: Vec<&str> =
                [mode].into_iter().filter(|mode| !mode.is_empty()).chain(node.selinux_label.as_deref()).collect();
            let suffix = if modes.is_empty() { String::new() } else { format!(":{}", modes.join(",")) };
            Ok(format!("{}:{target}{suffix}", text(source)?))
        })
        .collect()
}

/// One entry of `volumes`: `source:target[:mode]`.
fn bind(
    volume: &str,
    spec: &TaskSpec,
    task: &Storage,
    node: &Config,
    confined: &mut Confinement,
) -> Result<String, String> {
    let parts: Vec<&str> = volume.splitn(3, ':').collect();
    let (source, target, mode) = match parts[..] {
        [source, target] => (source, target, None),
        [source, target, mode] => (source, target, Some(mode)),
        _ => ("", "", None),
    };
    if source.is_empty() || !target.starts_with('/') {
        return Err(format!("volumes: {volume:?} must be source:/target or source:/target:mode"));
    }
    // With a volume driver, the source is the name of a volume.
    let source = if task.volume_driver.is_some() {
        source.to_owned()
    } else {
        text(&resolve("volumes", (source, target), spec, node, confined)?)?.to_owned()
    };
    let modes: Vec<&str> = mode.into_iter().chain(node.selinux_label.as_deref()).collect();
    let suffix = if modes.is_empty() { String::new() } else { format!(":{}", modes.join(",")) };
    Ok(format!("{source}:{target}{suffix}"))
}

/// The host path of a mount source, relative to the task's directory. An error if it is outside the allocation and
/// volumes are not enabled.
fn resolve(
    key: &str,
    (source, target): (&str, &str),
    spec: &TaskSpec,
    node: &Config,
    confined: &mut Confinement,
) -> Result<PathBuf, String> {
    let path = normalize(&spec.dirs.task.join(source));
    if node.volumes_enabled {
        return Ok(path);
    }
    if !path.starts_with(&spec.dirs.task) && !path.starts_with(&spec.dirs.shared) {
        return Err(format!("{key}: {source:?} is outside the allocation's directories: {}", enable_volumes(node)));
    }
    if path == spec.dirs.task {
        let target = Some(format!("{}/private", target.trim_end_matches('/')));
        confined.covers.push(Mount { typ: Some(MountType::TMPFS), target, read_only: Some(true), ..Mount::default() });
    }
    confined.sources.push(path.clone());
    Ok(path)
}

/// The sources of the `mount` blocks of type `bind`, each with whether it is created if it is missing.
pub(crate) fn bind_sources<'a>(spec: &'a TaskSpec, task: &'a Storage) -> impl Iterator<Item = (PathBuf, bool)> + 'a {
    task.mounts.iter().filter_map(|mount| match mount.kind {
        MountKind::Bind { create, .. } => Some((normalize(&spec.dirs.task.join(&mount.source)), create)),
        MountKind::Volume { .. } | MountKind::Tmpfs { .. } => None,
    })
}

/// Removes `.` and `..` from `path`, without resolving links.
fn normalize(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => drop(normalized.pop()),
            Component::CurDir => {}
            Component::Prefix(_) | Component::RootDir | Component::Normal(_) => normalized.push(component),
        }
    }
    normalized
}

/// Mount for a `volume_mount` block of the job.
fn volume_mount(mount: &TaskMount) -> Result<Mount, String> {
    let propagation = match mount.propagation {
        // The engine's default. It refuses to be told so for a path in its own directory, such as a volume taken over.
        Propagation::Private => None,
        Propagation::HostToTask => Some(MountBindOptionsPropagationEnum::RSLAVE),
        Propagation::Bidirectional => Some(MountBindOptionsPropagationEnum::RSHARED),
    };
    Ok(Mount {
        typ: Some(MountType::BIND),
        source: Some(text(&mount.host_path)?.to_owned()),
        target: Some(text(&mount.task_path)?.to_owned()),
        read_only: Some(mount.read_only),
        bind_options: Some(MountBindOptions { propagation, ..MountBindOptions::default() }),
        ..Mount::default()
    })
}

/// Mount for a `mount` block in the task's `config`.
fn config_mount(
    mount: &TaskMountConfig,
    spec: &TaskSpec,
    node: &Config,
    confined: &mut Confinement,
) -> Result<Mount, String> {
    let body = Mount { target: Some(mount.target.clone()), read_only: Some(mount.read_only), ..Mount::default() };
    Ok(match &mount.kind {
        MountKind::Volume { no_copy, labels, driver } => {
            if driver.is_some() && !node.volumes_enabled {
                return Err(format!(
                    "mount: a volume with a driver_config is not allowed on this node: {}",
                    enable_volumes(node)
                ));
            }
            let driver_config = driver.as_ref().map(|(name, options)| MountVolumeOptionsDriverConfig {
                name: Some(name.clone()),
                options: some_map(options),
            });
            let labels: Option<HashMap<String, String>> = some_map(labels);
            Mount {
                typ: Some(MountType::VOLUME),
                source: (!mount.source.is_empty()).then(|| mount.source.clone()),
                volume_options: Some(MountVolumeOptions {
                    no_copy: Some(*no_copy),
                    labels,
                    driver_config,
                    ..MountVolumeOptions::default()
                }),
                ..body
            }
        }
        MountKind::Bind { propagation, create: _ } => Mount {
            typ: Some(MountType::BIND),
            source: Some(text(&resolve("mount", (&mount.source, &mount.target), spec, node, confined)?)?.to_owned()),
            bind_options: propagation
                .map(|propagation| MountBindOptions { propagation: Some(propagation), ..MountBindOptions::default() }),
            ..body
        },
        MountKind::Tmpfs { size, mode } => Mount {
            typ: Some(MountType::TMPFS),
            tmpfs_options: Some(MountTmpfsOptions { size_bytes: *size, mode: *mode, ..MountTmpfsOptions::default() }),
            ..body
        },
    })
}

fn text(path: &Path) -> Result<&str, String> {
    path.to_str().ok_or_else(|| format!("cannot mount {}: its path is not UTF-8", path.display()))
}
