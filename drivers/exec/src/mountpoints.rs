//! Creating mount points in directories where tasks may have put symbolic links.

use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::{Mode, fchmod, mkdirat};
use nix::unistd::{Gid, Uid, fchown, symlinkat};

use crate::sandbox::Mountpoint;
use crate::upper::UpperLayer;

/// Flags for directories above a mount point.
const DIRECTORY: OFlag = OFlag::O_PATH.union(OFlag::O_DIRECTORY).union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);

/// The reason why a mount point or link cannot be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MountpointError {
    #[error("{} cannot be created in {}", inside.display(), base.display())]
    Make { base: PathBuf, inside: PathBuf, source: io::Error },
    #[error("{} cannot be mounted: the mount point does not exist on the host", .0.display())]
    Missing(PathBuf),
}

/// Makes sure that the mount point exists. Created mount points stay as long as the allocation.
///
/// Directories that an overlay needs above it get owner and mode of their counterparts in the lower layer.
pub(crate) fn prepare(mountpoint: &Mountpoint, uppers: &[UpperLayer]) -> Result<(), MountpointError> {
    match mountpoint {
        Mountpoint::Made { base, inside, is_dir } => {
            let upper = uppers.iter().find(|upper| upper.dir == *base);
            let followed = upper.map_or(Ok(None), |upper| upper.follow(inside));
            let made = followed.and_then(|followed| {
                let lower = upper.map(|upper| upper.lower.as_path());
                LastComponent::of(base, lower, followed.as_deref().unwrap_or(inside))?.make(*is_dir)
            });
            made.map_err(|errno| failed(base, inside, errno))
        }
        // This may be a link: it is resolved inside the task, not here.
        Mountpoint::Found { on_host, target } => {
            let found = on_host.symlink_metadata();
            found.map(drop).map_err(|_| MountpointError::Missing(target.clone()))
        }
    }
}

/// Creates a symbolic link in an overlay unless something exists at `inside`. The directories above it must not be
/// links.
pub(crate) fn link(upper: &UpperLayer, inside: &Path, content: &Path) -> Result<(), MountpointError> {
    let linked = LastComponent::of(&upper.dir, Some(&upper.lower), inside).and_then(|last| {
        let Some(name) = last.name else { return Ok(()) };
        match symlinkat(content, &last.directory, name.as_os_str()) {
            Err(Errno::EEXIST) => Ok(()),
            linked => linked,
        }
    });
    linked.map_err(|errno| failed(&upper.dir, inside, errno))
}

fn failed(base: &Path, inside: &Path, errno: Errno) -> MountpointError {
    let source = match errno {
        Errno::ELOOP | Errno::ENOTDIR => io::Error::other("a symbolic link or file is in the way"),
        errno => errno.into(),
    };
    MountpointError::Make { base: base.to_owned(), inside: inside.to_owned(), source }
}

/// The last component of a path, with its open parent directory.
struct LastComponent {
    directory: OwnedFd,
    name: Option<OsString>,
    /// The directory of the same name in the lower layer, if there is one.
    lower: Option<Metadata>,
}

impl LastComponent {
    /// Opens the path below `base` without following links, and creates missing directories.
    ///
    /// In an upper layer they get owner and mode of the lower layer's: otherwise they would change who may enter.
    fn of(base: &Path, lower: Option<&Path>, inside: &Path) -> Result<Self, Errno> {
        let mut directory = open(base, DIRECTORY, Mode::empty())?;
        let mut names = inside.components().filter_map(name).peekable();
        let mut lower = lower.map(Path::to_owned);
        while let Some(name) = names.next() {
            lower.iter_mut().for_each(|lower| lower.push(name));
            let alike = lower.as_ref().and_then(|lower| lower.symlink_metadata().ok()).filter(Metadata::is_dir);
            if names.peek().is_none() {
                return Ok(Self { directory, name: Some(name.to_owned()), lower: alike });
            }
            directory = enter(&directory, name, alike.as_ref())?;
        }
        Ok(Self { directory, name: None, lower: None })
    }

    fn make(&self, is_dir: bool) -> Result<(), Errno> {
        let Some(name) = &self.name else { return Ok(()) };
        if is_dir {
            return enter(&self.directory, name, self.lower.as_ref()).map(drop);
        }
        let file = OFlag::O_CREAT | OFlag::O_WRONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        openat(&self.directory, name.as_os_str(), file, Mode::from_bits_truncate(0o644)).map(drop)
    }
}

/// Opens a directory, and creates it if it is missing: with owner and mode of `alike`, or with mode 0755.
fn enter(at: &OwnedFd, name: &OsStr, alike: Option<&Metadata>) -> Result<OwnedFd, Errno> {
    match openat(at, name, DIRECTORY, Mode::empty()) {
        Err(Errno::ENOENT) => {}
        opened => return opened,
    }
    let mode = Mode::from_bits_truncate(alike.map_or(0o755, Metadata::mode));
    match mkdirat(at, name, mode) {
        Ok(()) => {
            // Opened without following links, because another task may have replaced the directory.
            let made = openat(at, name, OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty())?;
            if let Some(alike) = alike {
                fchown(&made, Some(Uid::from_raw(alike.uid())), Some(Gid::from_raw(alike.gid())))?;
            }
            // The umask removed some bits of the mode.
            fchmod(&made, mode)?;
            return Ok(made);
        }
        Err(Errno::EEXIST) => {}
        Err(errno) => return Err(errno),
    }
    openat(at, name, DIRECTORY, Mode::empty())
}

fn name(component: Component<'_>) -> Option<&OsStr> {
    match component {
        Component::Normal(name) => Some(name),
        Component::Prefix(_) | Component::RootDir | Component::CurDir | Component::ParentDir => None,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn missing_mount_points_are_created_and_existing_ones_kept() {
        let base = tempfile::tempdir().unwrap();
        let made = |inside: &str, is_dir| {
            prepare(&Mountpoint::Made { base: base.path().into(), inside: inside.into(), is_dir }, &[])
        };
        for _ in 0..2 {
            made("run/systemd/resolve", true).unwrap();
            made("etc/app.conf", false).unwrap();
        }
        assert!(base.path().join("run/systemd/resolve").is_dir() && base.path().join("etc/app.conf").is_file());
        let blocked = made("etc/app.conf/deeper", true).unwrap_err();
        assert!(matches!(blocked, MountpointError::Make { .. }));
    }

    #[test]
    fn symbolic_links_are_not_followed() {
        let base = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(elsewhere.path(), base.path().join("dev")).unwrap();
        std::os::unix::fs::symlink(elsewhere.path().join("file"), base.path().join("file")).unwrap();
        for (inside, is_dir) in [("dev", true), ("dev/shm", true), ("file", false)] {
            let base = base.path().into();
            prepare(&Mountpoint::Made { base, inside: inside.into(), is_dir }, &[]).unwrap_err();
        }
        assert_eq!(std::fs::read_dir(elsewhere.path()).unwrap().count(), 0);
    }

    #[test]
    fn mount_points_in_an_image_keep_the_permissions_of_the_directories_above() {
        let root = tempfile::tempdir().unwrap();
        let [image, changes] = ["image", "changes"].map(|name| root.path().join(name));
        for directory in [image.join("usr/lib"), image.join("home/app"), changes.clone()] {
            std::fs::create_dir_all(directory).unwrap();
        }
        std::os::unix::fs::symlink("usr/lib", image.join("lib")).unwrap();
        std::os::unix::fs::symlink("/../home/app", image.join("usr/app")).unwrap();
        std::os::unix::fs::symlink("around", image.join("around")).unwrap();
        std::fs::set_permissions(image.join("home/app"), PermissionsExt::from_mode(0o700)).unwrap();
        let upper = UpperLayer { target: "/".into(), dir: changes.clone(), lower: image.clone(), root: image };
        let prepare = |inside: &str| {
            let mountpoint = Mountpoint::Made { base: changes.clone(), inside: inside.into(), is_dir: true };
            super::prepare(&mountpoint, std::slice::from_ref(&upper))
        };
        prepare("lib/data").unwrap();
        assert!(changes.join("usr/lib/data").is_dir() && !changes.join("lib").exists());
        prepare("usr/app/data").unwrap();
        assert_eq!(changes.join("home/app").metadata().unwrap().mode() & 0o777, 0o700);
        assert_eq!(changes.join("home/app/data").metadata().unwrap().mode() & 0o777, 0o755);
        prepare("around/data").unwrap_err();

        for content in ["/private/first", "/private/second"] {
            link(&upper, Path::new("usr/lib/app.conf"), Path::new(content)).unwrap();
        }
        assert_eq!(changes.join("usr/lib/app.conf").read_link().unwrap(), Path::new("/private/first"));
    }
}
