//! Reads and checks host files that a task's `config` refers to, before the engine uses them. Blocking.

use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Component, Path, PathBuf};

use orch_driver::{TaskDirs, TaskSpec};

use crate::config::Config;
use crate::plan::ENABLE_VOLUMES;
use crate::task_config::TaskConfig;

/// Maximum size of a seccomp profile in bytes.
const MAX_PROFILE_BYTES: u64 = 1 << 20;

/// Replaces paths of seccomp profiles by their content, which the engine's API expects.
///
/// # Errors
/// A profile cannot be read, is not JSON, or is outside the allocation's directories.
pub(crate) fn inline_seccomp_profiles(task: &mut TaskConfig, spec: &TaskSpec, node: &Config) -> Result<(), String> {
    for option in &mut task.privileges.security_opt {
        let path = ["seccomp=", "seccomp:"].iter().find_map(|prefix| option.strip_prefix(prefix));
        let Some(path) = path.filter(|path| !["unconfined", "builtin"].contains(path)) else { continue };
        let failed = |error: io::Error| format!("security_opt: the seccomp profile {path:?} cannot be read: {error}");
        let file = spec.dirs.task.join(path);
        if !node.volumes_enabled && locate(&file, &spec.dirs).map_err(failed)?.is_none() {
            return Err(format!("security_opt: the seccomp profile {path:?} is outside the allocation's directories"));
        }
        if std::fs::metadata(&file).map_err(failed)?.len() > MAX_PROFILE_BYTES {
            return Err(format!("security_opt: the seccomp profile {path:?} is larger than {MAX_PROFILE_BYTES} bytes"));
        }
        let text = std::fs::read(&file).map_err(failed)?;
        let profile: serde_json::Value = serde_json::from_slice(&text)
            .map_err(|error| format!("security_opt: the seccomp profile {path:?} is not JSON: {error}"))?;
        *option = format!("seccomp={profile}");
    }
    Ok(())
}

/// Maximum number of files that are searched for disks in the `devices` of a task.
const MAX_DEVICE_FILES: usize = 10_000;

/// Refuses disks among the `devices` of a task, unless the node allows privileged tasks: they hold the data of all tasks.
pub(crate) fn check_devices(task: &TaskConfig, node: &Config) -> Result<(), String> {
    let paths = task.privileges.devices.iter().filter_map(|device| device.path_on_host.as_deref());
    // Elsewhere, a task could replace the path by a link after this check.
    let is_in_dev =
        |path: &Path| path.starts_with("/dev") && !path.components().any(|part| part == Component::ParentDir);
    let mut budget = MAX_DEVICE_FILES;
    for path in paths.filter(|_| !node.allow_privileged) {
        let leads_out = Path::new(path).canonicalize().is_ok_and(|resolved| !is_in_dev(&resolved));
        let problem = if !is_in_dev(Path::new(path)) || leads_out {
            "is outside /dev".to_owned()
        } else {
            match has_block_device(Path::new(path), &mut budget) {
                Some(false) => continue,
                Some(true) => "is or contains a disk".to_owned(),
                None => format!("brings the task's devices to more than {MAX_DEVICE_FILES} files"),
            }
        };
        return Err(format!("devices: {path} {problem}: set allow_privileged in plugin {:?}", node.dialect.name()));
    }
    Ok(())
}

/// For a directory, the engine adds all devices below it, without following further links.
///
/// Each file takes one from `budget`, and `None` means that it was not enough: any user can fill `/dev/shm`.
fn has_block_device(path: &Path, budget: &mut usize) -> Option<bool> {
    *budget = budget.checked_sub(1)?;
    let mut unseen = vec![path.to_owned()];
    while let Some(path) = unseen.pop() {
        if path.metadata().is_ok_and(|found| found.file_type().is_block_device()) {
            return Some(true);
        }
        for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
            *budget = budget.checked_sub(1)?;
            unseen.extend(Some(entry.path()).filter(|path| !path.is_symlink()));
        }
    }
    Some(false)
}

/// Checks that no mount source leads out of the allocation's directories through a symbolic link, which the engine
/// would follow.
pub(crate) fn check_confined(sources: &[PathBuf], dirs: &TaskDirs) -> Result<(), String> {
    sources.iter().try_for_each(|source| confine(source, dirs).map(drop))
}

/// Where a path inside the allocation leads.
#[derive(Debug)]
pub(crate) enum Confined {
    /// To this path without links in the task's own directory, which other tasks cannot write to.
    Own(PathBuf),
    /// To this path below the shared directory.
    Shared(PathBuf),
}

/// Resolves a mount source. An error if it leads out of the allocation's directories.
pub(crate) fn confine(source: &Path, dirs: &TaskDirs) -> Result<Confined, String> {
    let located = locate(source, dirs).map_err(|error| format!("cannot resolve {}: {error}", source.display()))?;
    located.ok_or_else(|| format!("{} leads out of the allocation's directories: {ENABLE_VOLUMES}", source.display()))
}

/// `None` unless `path` is in the task's or the shared directory after links are resolved, and not among the agent's files.
fn locate(path: &Path, dirs: &TaskDirs) -> io::Result<Option<Confined>> {
    let Some(resolved) = resolve(path)? else { return Ok(None) };
    // Joining an empty rest leaves a slash at the end, which a file must not have.
    let below =
        |directory: PathBuf| resolved.strip_prefix(directory).ok().map(|below| below.components().collect::<PathBuf>());
    Ok(match resolve(&dirs.task)?.and_then(below) {
        // Only where the whole directory is named is `private` covered in the container.
        Some(below) if below.as_os_str().is_empty() => (path == dirs.task).then(|| Confined::Own(dirs.task.clone())),
        Some(below) => (!below.starts_with("private")).then(|| Confined::Own(dirs.task.join(below))),
        None => resolve(&dirs.shared)?.and_then(below).map(Confined::Shared),
    })
}

/// Resolves links in the part of `path` that exists; `None` for a dangling link, whose target the engine would create.
fn resolve(path: &Path) -> io::Result<Option<PathBuf>> {
    for existing in path.ancestors() {
        match existing.canonicalize() {
            Ok(resolved) => return Ok(path.strip_prefix(existing).ok().map(|missing| resolved.join(missing))),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Err(_) if existing.symlink_metadata().is_ok() => break,
            Err(_) => {}
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use serde_json::json;

    use super::*;

    fn task_dirs(root: &Path) -> TaskDirs {
        let dirs = TaskDirs {
            task: root.join("web"),
            local: root.join("web/local"),
            secrets: root.join("web/secrets"),
            shared: root.join("alloc"),
        };
        for directory in [&dirs.local, &dirs.secrets, &dirs.shared] {
            std::fs::create_dir_all(directory).unwrap();
        }
        dirs
    }

    #[test]
    fn links_out_of_the_allocation_are_rejected() {
        let root = tempfile::tempdir().unwrap();
        let dirs = task_dirs(root.path());
        symlink("/etc", dirs.local.join("etc")).unwrap();
        symlink("/no/such/thing", dirs.local.join("nowhere")).unwrap();
        symlink(&dirs.shared, dirs.local.join("shared")).unwrap();
        symlink("..", dirs.local.join("task")).unwrap();
        symlink(dirs.task.join("../../new"), dirs.local.join("out-again")).unwrap();
        assert_eq!(check_confined(&[dirs.task.clone(), dirs.task.join("new")], &dirs), Ok(()));
        for (path, is_allowed) in [
            ("task", false),
            ("task/private/hosts", false),
            ("out-again", false),
            ("new/deep", true),
            ("shared/x", true),
            ("etc", false),
            ("etc/new", false),
            ("nowhere", false),
            ("nowhere/x", false),
        ] {
            let checked = check_confined(&[dirs.local.join(path)], &dirs);
            assert_eq!(checked.is_ok(), is_allowed, "{path}: {checked:?}");
        }
    }

    #[test]
    fn the_search_for_disks_ends_with_its_budget() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("a/b/c")).unwrap();
        symlink(root.path(), root.path().join("a/loop")).unwrap();
        assert_eq!([5, 4].map(|mut budget| has_block_device(root.path(), &mut budget)), [Some(false), None]);
    }

    #[test]
    fn a_device_that_is_a_link_out_of_dev_is_refused() {
        let check = |path: &str| {
            let config = json!({"image": "i", "devices": [{"host_path": path}]});
            check_devices(&TaskConfig::read(&serde_json::from_value(config).unwrap()).unwrap(), &Config::default())
        };
        assert_eq!(check("/dev/null"), Ok(()));
        assert!(check("/dev/fd").unwrap_err().contains("is outside /dev"));
    }

    #[test]
    fn seccomp_profiles_are_read_only_from_the_allocation() {
        let root = tempfile::tempdir().unwrap();
        let spec = TaskSpec { dirs: task_dirs(root.path()), ..TaskSpec::default() };
        std::fs::write(spec.dirs.local.join("profile.json"), "{\n \"defaultAction\": \"SCMP_ACT_ALLOW\" }").unwrap();
        std::fs::write(spec.dirs.local.join("wrong.json"), "no").unwrap();
        let load = |options: serde_json::Value| {
            let config = json!({"image": "i", "security_opt": options});
            let mut task = TaskConfig::read(&serde_json::from_value(config).unwrap()).unwrap();
            inline_seccomp_profiles(&mut task, &spec, &Config::default()).map(|()| task.privileges.security_opt)
        };
        let loaded = load(json!(["no-new-privileges", "seccomp=local/profile.json", "seccomp=unconfined"])).unwrap();
        let expected = ["no-new-privileges", "seccomp={\"defaultAction\":\"SCMP_ACT_ALLOW\"}", "seccomp=unconfined"];
        assert_eq!(loaded, expected);
        for (path, part) in
            [("/etc/passwd", "outside"), ("local/wrong.json", "not JSON"), ("local/absent.json", "cannot be read")]
        {
            let message = load(json!([format!("seccomp={path}")])).unwrap_err();
            assert!(message.contains(part), "{message}");
        }
    }
}
