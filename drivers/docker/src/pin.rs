//! Keeps the other tasks of a group from redirecting a container's mounts. Blocking.
//!
//! The engine resolves the source of a mount when the container starts, and follows symbolic links. Below `alloc/`, a
//! running task could put a link to any file of the node there after the check. So the source is opened without following
//! links and mounted in the task's `private/`, and the engine gets that path. The same holds for a `sub_path` of a volume.
//!
//! Beneath these mounts lie links to the sources, for an engine that does not see the agent's mounts, and for `docker cp`.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Component, Path, PathBuf};

use bollard::models::HostConfig;
use orch_driver::{TaskDirs, TaskMount};
use orch_host::mounts::unmount_below;
use rustix::fs::{FileType, Mode, OFlags, fstat, mkdirat, open, openat};
use rustix::io::Errno;
use rustix::mount::{MountFlags, mount, mount_bind_recursive};
use tracing::warn;

use crate::prepare::{self, Confined};

/// Mounts in a task's `private/`. Unless they are released, the next start or the removal of the allocation ends them.
#[derive(Debug)]
pub(crate) struct PinnedSources(PathBuf);

impl PinnedSources {
    /// Unmounts the sources, once the container has its own mounts.
    pub(crate) fn release(self) {
        if let Err(error) = unmount_below(&self.0) {
            warn!(path = %self.0.display(), %error, "cannot unmount the sources of a container's mounts");
        }
    }
}

/// Replaces `sources` and the parts of `volumes` in the mounts of `container` by paths that no running task can change.
pub(crate) fn pin_sources(
    container: &mut HostConfig,
    sources: &[PathBuf],
    volumes: &[TaskMount],
    dirs: &TaskDirs,
) -> Result<Option<PinnedSources>, String> {
    let dir = dirs.task.join("private/mounts");
    let mut pins = Vec::new();
    for source in sources {
        let text = source.display().to_string();
        let is_source = |bind: &String| bind.split(':').next() == Some(&text);
        let stable = match prepare::confine(source, dirs)? {
            Confined::Own(path) => path,
            Confined::Shared(below) if below.as_os_str().is_empty() => dirs.shared.clone(),
            Confined::Shared(below) => {
                // The engine creates missing sources of `volumes`, but not sources of `mount` blocks.
                let creates = container.binds.iter().flatten().any(is_source);
                let opened = match open_below(&dirs.shared, &below, creates) {
                    Ok(opened) => opened,
                    // This happens to an agent that is not root.
                    Err(error) if error.raw_os_error() == Some(Errno::ACCESS.raw_os_error()) => continue,
                    Err(error) => return Err(format!("cannot mount {text}: {error}")),
                };
                let target = dir.join(pins.len().to_string());
                pins.push(Pin { opened, source: dirs.shared.join(below), target: target.clone() });
                target
            }
        };
        let stable = stable.display().to_string();
        // A link's target could add fields to `source:target:mode`, or to a mount of Podman.
        let adds = |separator: char| stable.matches(separator).count() > text.matches(separator).count();
        if adds(':') || adds(',') {
            return Err(format!("cannot mount {text}: it leads to a path with a colon or a comma"));
        }
        for bind in container.binds.iter_mut().flatten().filter(|bind| is_source(bind)) {
            bind.replace_range(..text.len(), &stable);
        }
        for mount in container.mounts.iter_mut().flatten().filter(|mount| mount.source.as_ref() == Some(&text)) {
            mount.source = Some(stable.clone());
        }
    }
    for volume in volumes.iter().filter(|volume| !volume.sub_path.as_os_str().is_empty()) {
        let part = volume.sub_path.display();
        let opened = open_part(volume).map_err(|error| format!("cannot mount {part} of a volume: {error}"))?;
        let target = dir.join(pins.len().to_string());
        let mounts = container.mounts.iter_mut().flatten();
        for mount in mounts.filter(|mount| mount.target.as_deref().map(Path::new) == Some(&volume.task_path)) {
            mount.source = Some(target.display().to_string());
        }
        pins.push(Pin { opened, source: volume.host_path.join(&volume.sub_path), target });
    }
    if pins.is_empty() {
        return Ok(None);
    }
    mount_all(&dir, &pins).map_err(|error| format!("cannot prepare the mounts in {}: {error}", dir.display()))?;
    Ok(Some(PinnedSources(dir)))
}

/// Opens the `sub_path` of a volume. A new directory gets the owner and the mode of the volume, so that the same users can write.
fn open_part(volume: &TaskMount) -> io::Result<OwnedFd> {
    // Admission has seen the path before its variables were replaced.
    if !volume.sub_path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
        return Err(io::Error::other("it must be a relative path without `..`"));
    }
    match open_below(&volume.host_path, &volume.sub_path, false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !volume.read_only => {}
        opened => return opened,
    }
    let root = fs::metadata(&volume.host_path)?;
    let opened = open_below(&volume.host_path, &volume.sub_path, true)?;
    // Another task may have put a hard link to a file there meanwhile.
    if file_type(&opened)? == FileType::Directory {
        let path = format!("/proc/self/fd/{}", opened.as_raw_fd());
        fs::set_permissions(&path, root.permissions())?;
        // A file server may not allow it.
        if let Err(error) = chown(&path, Some(root.uid()), Some(root.gid())) {
            warn!(%error, "cannot give a new directory the owner of its volume");
        }
    }
    Ok(opened)
}

/// Makes a directory at `source`, unless something is there. Below the shared directory, every user may write to it.
pub(crate) fn create_source(source: &Path, dirs: &TaskDirs) -> Result<(), String> {
    let create = || match (source.strip_prefix(&dirs.shared), source.strip_prefix(&dirs.task)) {
        _ if source.exists() => Ok(()),
        (Ok(below), _) => {
            let opened = open_below(&dirs.shared, below, true)?;
            // Another task may have put a hard link to a file there since the check.
            if file_type(&opened)? != FileType::Directory {
                return Ok(());
            }
            fs::set_permissions(format!("/proc/self/fd/{}", opened.as_raw_fd()), fs::Permissions::from_mode(0o777))
        }
        (_, Ok(below)) => open_below(&dirs.task, below, true).map(drop),
        (Err(_), Err(_)) => fs::create_dir_all(source),
    };
    create().map_err(|error| format!("mount: cannot create {}: {error}", source.display()))
}

/// A source below a directory that tasks write to.
struct Pin {
    opened: OwnedFd,
    source: PathBuf,
    /// The path that the engine gets.
    target: PathBuf,
}

fn mount_all(dir: &Path, pins: &[Pin]) -> io::Result<()> {
    if dir.exists() {
        orch_host::mounts::remove_tree(dir)?;
    }
    fs::create_dir_all(dir)?;
    pins.iter().try_for_each(|pin| symlink(&pin.source, &pin.target))?;
    match mount("orch-mounts", dir, "tmpfs", MountFlags::empty(), c"mode=700") {
        // The agent may not mount.
        Err(Errno::PERM | Errno::ACCESS) => return Ok(()),
        mounted => mounted?,
    }
    for Pin { opened, target, source: _ } in pins {
        match file_type(opened)? {
            FileType::Directory => fs::create_dir(target)?,
            _ => drop(File::create(target)?),
        }
        mount_bind_recursive(format!("/proc/self/fd/{}", opened.as_raw_fd()), target)?;
    }
    Ok(())
}

/// Opens `path` below `root` without following links. `creates` makes missing parts as directories.
fn open_below(root: &Path, path: &Path, creates: bool) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let mut opened = open(root, flags, Mode::empty())?;
    for part in path {
        if creates {
            match mkdirat(&opened, part, Mode::from_raw_mode(0o755)) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        opened = openat(&opened, part, flags | OFlags::NOFOLLOW, Mode::empty())?;
        if file_type(&opened)? == FileType::Symlink {
            return Err(io::Error::other("it leads through a symbolic link"));
        }
    }
    Ok(opened)
}

fn file_type(file: &OwnedFd) -> io::Result<FileType> {
    Ok(FileType::from_raw_mode(fstat(file)?.st_mode))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_that_appears_after_the_check_is_not_followed() {
        let root = tempfile::tempdir().unwrap();
        symlink("/etc", root.path().join("swapped")).unwrap();
        for path in ["swapped", "swapped/passwd"] {
            let error = open_below(root.path(), Path::new(path), true).unwrap_err();
            assert!(error.to_string().contains("symbolic link"), "{error}");
        }
        assert!(open_below(root.path(), Path::new("new/deep"), false).is_err());
        open_below(root.path(), Path::new("new/deep"), true).unwrap();
        assert!(root.path().join("new/deep").is_dir());
    }

    #[test]
    fn a_part_of_a_volume_is_created_like_the_volume_and_stays_within_it() {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(&root, fs::Permissions::from_mode(0o777)).unwrap();
        symlink("/etc", root.path().join("link")).unwrap();
        let part = |sub_path: &str, read_only: bool| {
            open_part(&TaskMount {
                host_path: root.path().into(),
                task_path: "/data".into(),
                read_only,
                propagation: orch_driver::Propagation::Private,
                copies_image: false,
                sub_path: sub_path.into(),
            })
        };
        for (sub_path, read_only) in [("link", false), ("a/../..", false), ("/etc", false), ("missing", true)] {
            assert!(part(sub_path, read_only).is_err(), "{sub_path}");
        }
        part("a/b", false).unwrap();
        assert_eq!(fs::metadata(root.path().join("a/b")).unwrap().mode() & 0o777, 0o777);
    }

    mod needs_root {
        use super::*;

        #[test]
        fn a_pinned_source_stays_when_its_path_becomes_a_link() {
            let root = tempfile::tempdir().unwrap();
            let dirs =
                TaskDirs { task: root.path().join("web"), shared: root.path().join("alloc"), ..TaskDirs::default() };
            let source = dirs.shared.join("data");
            [&dirs.task, &source].into_iter().try_for_each(fs::create_dir_all).unwrap();
            fs::write(source.join("passwd"), "own").unwrap();
            let mut container =
                HostConfig { binds: Some(vec![format!("{}:/data:ro", source.display())]), ..HostConfig::default() };
            let pinned = pin_sources(&mut container, std::slice::from_ref(&source), &[], &dirs).unwrap().unwrap();
            fs::rename(&source, dirs.shared.join("moved")).unwrap();
            symlink("/etc", &source).unwrap();
            let given = container.binds.unwrap().remove(0);
            let read = fs::read_to_string(Path::new(given.strip_suffix(":/data:ro").unwrap()).join("passwd"));
            pinned.release();
            assert_eq!(read.unwrap(), "own");
            assert_eq!(unmount_below(root.path()).unwrap(), 0);
        }
    }
}
