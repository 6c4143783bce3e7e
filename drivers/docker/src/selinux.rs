//! Has the engine label orch's own directories for SELinux, without which a container may not use them.
//!
//! Other paths of the host keep their labels: a new one could lock out the program that owns them.

use std::path::{Path, PathBuf};

use bollard::models::{HostConfig, Mount, MountType};

/// The label that all containers may use. The tasks of a group share directories, and a successor takes them over.
const SHARED: &str = "z";

pub(crate) fn is_enabled() -> bool {
    Path::new("/sys/fs/selinux/enforce").exists()
}

/// The paths in the container at which something below `own_dirs` is mounted.
pub(crate) fn own_targets(container: &HostConfig, own_dirs: &[PathBuf]) -> Vec<String> {
    let binds = container.binds.iter().flatten().filter_map(|bind| source_and_target(bind));
    let mounts = container.mounts.iter().flatten().filter(|mount| mount.typ == Some(MountType::BIND));
    let mounts = mounts.filter_map(|mount| mount.source.as_deref().zip(mount.target.as_deref()));
    let is_own = |source: &str| own_dirs.iter().any(|dir| dir.is_absolute() && Path::new(source).starts_with(dir));
    binds.chain(mounts).filter(|(source, _)| is_own(source)).map(|(_, target)| target.to_owned()).collect()
}

/// Asks for the label at `targets`. Only the engine's short form of a mount can do that.
pub(crate) fn label(container: &mut HostConfig, targets: &[String]) {
    let binds = container.binds.get_or_insert_default();
    let is_own = |target: &str| targets.iter().any(|own| own == target);
    container.mounts.get_or_insert_default().retain(|mount| {
        if !mount.target.as_deref().is_some_and(is_own) {
            return true;
        }
        let Some(bind) = short_form(mount) else { return true };
        binds.push(bind);
        false
    });
    for bind in binds.iter_mut().filter(|bind| source_and_target(bind).is_some_and(|(_, target)| is_own(target))) {
        match bind.splitn(3, ':').nth(2) {
            Some(options) if options.split(',').any(|option| option.eq_ignore_ascii_case(SHARED)) => {}
            Some(_) => bind.extend([",", SHARED]),
            None => bind.extend([":", SHARED]),
        }
    }
}

fn source_and_target(bind: &str) -> Option<(&str, &str)> {
    let mut parts = bind.split(':');
    parts.next().zip(parts.next())
}

/// `None` if the mount has none.
fn short_form(mount: &Mount) -> Option<String> {
    let (source, target) = mount.source.as_ref().zip(mount.target.as_ref())?;
    if mount.typ != Some(MountType::BIND) || source.contains(':') || target.contains(':') {
        return None;
    }
    let access = if mount.read_only == Some(true) { "ro" } else { "rw" };
    let propagation = mount.bind_options.as_ref().and_then(|options| options.propagation);
    Some(format!("{source}:{target}:{access}{}", propagation.map(|mode| format!(",{mode}")).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_directories_are_labelled_and_those_of_the_host_are_not() {
        let mount = |source: &str, target: &str, read_only| Mount {
            typ: Some(MountType::BIND),
            source: Some(source.to_owned()),
            target: Some(target.to_owned()),
            read_only: Some(read_only),
            ..Mount::default()
        };
        let binds =
            ["/o/alloc/a/local:/local", "/o/alloc/a/logs:/alloc/logs:ro", "/o/alloc/a/x:/x:Z", "/etc/ssl:/ssl:ro"];
        let mounts = [
            mount("/o/volumes/db", "/data", false),
            mount("/o/alloc/a/resolv.conf", "/etc/resolv.conf", true),
            mount("/srv/media", "/media", false),
        ];
        let mut container = HostConfig {
            binds: Some(binds.map(str::to_owned).into()),
            mounts: Some(mounts.into()),
            ..HostConfig::default()
        };
        let targets = own_targets(&container, &["/o/alloc".into(), "/o/volumes".into()]);
        label(&mut container, &targets);
        let expected = [
            "/o/alloc/a/local:/local:z",
            "/o/alloc/a/logs:/alloc/logs:ro,z",
            "/o/alloc/a/x:/x:Z",
            "/etc/ssl:/ssl:ro",
            "/o/volumes/db:/data:rw,z",
            "/o/alloc/a/resolv.conf:/etc/resolv.conf:ro,z",
        ];
        assert_eq!(container.binds.unwrap(), expected);
        assert_eq!(container.mounts.unwrap(), [mount("/srv/media", "/media", false)]);
    }
}
