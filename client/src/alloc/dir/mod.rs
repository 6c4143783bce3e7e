//! Allocation directories: layout, permissions and mounts.

pub(crate) mod set_aside;
pub(crate) mod snapshot;

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::mount::MsFlags;
use nix::unistd::Uid;
use orch_driver::TaskDirs;
use orch_host::users::UserIds;
use orch_model::AllocId;
use orch_model::job::check_task_name;
use tracing::debug;

use crate::error::Error;

/// Size of the directory for what the agent keeps of Vault for a task.
const VAULT_MIB: u64 = 4;

/// Who reads the secrets directory of a task.
#[derive(Debug, Clone)]
pub(crate) enum SecretsReader {
    /// A user of the host; `None` is the agent's own user, or one that the driver decides on.
    HostUser(Option<UserIds>),
    /// A user defined by the task's image, whose ID is unknown. So everyone may read the secrets, and their parent
    /// directory is private.
    ImageUser,
}

/// The directory of an allocation.
#[derive(Debug, Clone)]
pub(crate) struct AllocDir {
    root: PathBuf,
}

impl AllocDir {
    /// Returns the directory's path below `alloc_dir` without creating it.
    pub(crate) fn new(alloc_dir: &Path, alloc_id: AllocId) -> Self {
        Self { root: alloc_dir.join(alloc_id.to_string()) }
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The directory shared by all tasks.
    pub(crate) fn shared(&self) -> PathBuf {
        self.root.join("alloc")
    }

    /// The directory of the tasks' log files.
    pub(crate) fn logs(&self) -> PathBuf {
        self.root.join("alloc/logs")
    }

    /// The directories of one task.
    pub(crate) fn task(&self, task: &str) -> TaskDirs {
        let root = self.root.join(task);
        TaskDirs { local: root.join("local"), secrets: root.join("secrets"), shared: self.shared(), task: root }
    }

    /// Whether a task that began here could write nothing. Blocks.
    pub(crate) fn is_disk_full(&self) -> bool {
        let room = self.root.parent().and_then(orch_host::disk::DiskRoom::of);
        room.and_then(|room| room.shortage(None)).is_some_and(orch_host::disk::Shortage::is_full)
    }

    /// Creates the shared directories. `searchable` lets users other than root access the directories of their tasks.
    pub(crate) fn create_shared(&self, searchable: bool) -> Result<(), Error> {
        create(&self.root, if searchable { 0o711 } else { 0o710 })?;
        create(&self.shared(), 0o777)?;
        for name in ["data", "logs", "tmp"] {
            create(&self.shared().join(name), 0o777)?;
        }
        Ok(())
    }

    /// Creates the directories of a task. Its secrets are in a tmpfs of `secrets_mib`, unless the agent may not mount.
    pub(crate) fn create_task(&self, task: &str, reader: &SecretsReader, secrets_mib: u64) -> Result<(), Error> {
        let dirs = self.task(task);
        let (outer, secrets) = match reader {
            SecretsReader::HostUser(_) => (0o755, 0o700),
            SecretsReader::ImageUser => (0o700, 0o777),
        };
        create(&dirs.task, outer)?;
        create(&dirs.local, 0o777)?;
        create(&dirs.task.join("tmp"), 0o1777)?;
        create(&dirs.task.join("private"), 0o700)?;
        create(&dirs.secrets, secrets)?;
        mount_tmpfs(&dirs.secrets, secrets, secrets_mib);
        if let SecretsReader::HostUser(Some(user)) = reader
            && Uid::effective().is_root()
        {
            open_dir(&dirs.secrets)
                .and_then(|secrets| fchown(secrets, Some(user.uid), Some(user.gid)))
                .map_err(Error::io("change the owner of", dirs.secrets))?;
        }
        Ok(())
    }

    /// Creates the directory for what the agent keeps of Vault for a task. It is in memory, if the agent may mount.
    pub(crate) fn create_vault(&self, task: &str) -> Result<(), Error> {
        let path = self.root.join(task).join("private/vault");
        create(&path, 0o700)?;
        mount_tmpfs(&path, 0o700, VAULT_MIB);
        Ok(())
    }

    /// Mounts the secrets of a running task anew if their tmpfs is hidden, and returns whether it was.
    ///
    /// An agent that restarts in another mount namespace finds only the empty directories below, which are on disk.
    pub(crate) fn remount_secrets(&self, task: &str, secrets_mib: u64) -> bool {
        let remount = |(path, mib): (PathBuf, u64)| {
            // A task may have put a link in its place.
            let is_bare = !path.is_symlink()
                && !is_mount(&path)
                && fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_none());
            if is_bare {
                mount_tmpfs(&path, 0o700, mib);
            }
            is_bare && is_mount(&path)
        };
        let vault = self.root.join(task).join("private/vault");
        [(self.task(task).secrets, secrets_mib), (vault, VAULT_MIB)].map(remount).contains(&true)
    }

    /// Whether there is a file that the next allocation would take over.
    pub(crate) fn has_data(&self, tasks: &[String]) -> bool {
        data_paths(tasks).any(|path| fs::read_dir(self.root.join(path)).is_ok_and(|mut files| files.next().is_some()))
    }

    /// Moves the data of a previous allocation here. Idempotent.
    pub(crate) fn take_data(&self, previous: &Self, tasks: &[String]) -> Result<(), Error> {
        self.create_shared(false)?;
        data_paths(tasks).try_for_each(|path| self.replace(&path, &previous.root.join(&path)))
    }

    /// Replaces the directory at `path`, relative to the root, by the directory `from`. Does nothing if `from` doesn't
    /// exist.
    fn replace(&self, path: &str, from: &Path) -> Result<(), Error> {
        if !fs::symlink_metadata(from).is_ok_and(|found| found.is_dir()) {
            return Ok(());
        }
        let to = self.root.join(path);
        if let Some(parent) = to.parent().filter(|parent| !parent.exists()) {
            create(parent, 0o755)?;
        }
        remove_dir(&to)?;
        fs::rename(from, &to).map_err(Error::io("move the previous allocation's data to", to))
    }

    /// Unmounts what holds a task's secrets in memory, which deletes them.
    pub(crate) fn unmount_task(&self, task: &str) -> Result<(), Error> {
        ["private/vault", "secrets"].into_iter().try_for_each(|name| {
            let secrets = self.root.join(task).join(name);
            match nix::mount::umount2(&secrets, nix::mount::MntFlags::MNT_DETACH) {
                // EINVAL: not mounted. EPERM: the agent may not mount, so it never did.
                Ok(()) | Err(Errno::EINVAL | Errno::ENOENT | Errno::EPERM) => Ok(()),
                Err(errno) => Err(Error::io("unmount", secrets)(errno.into())),
            }
        })
    }

    /// Removes the directory with everything in it. Idempotent.
    pub(crate) fn remove(&self) -> Result<(), Error> {
        orch_host::mounts::unmount_below(&self.root).map_err(Error::io("unmount everything below", &self.root))?;
        remove_dir(&self.root)
    }
}

/// Lists the allocations that have a directory below `alloc_dir`.
pub(crate) fn list(alloc_dir: &Path) -> io::Result<Vec<AllocId>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(alloc_dir)? {
        found.extend(entry?.file_name().to_str().and_then(|name| name.parse::<AllocId>().ok()));
    }
    Ok(found)
}

/// Paths of the directories that the next allocation takes over, relative to the root: the shared data, and `local` of
/// each task.
fn data_paths(tasks: &[String]) -> impl Iterator<Item = String> {
    let tasks = tasks.iter().filter(|task| check_task_name(task).is_ok());
    std::iter::once("alloc/data".to_owned()).chain(tasks.map(|task| format!("{task}/local")))
}

fn remove_dir(path: &Path) -> Result<(), Error> {
    orch_host::tree::remove(path).map_err(Error::io("remove", path))
}

/// Creates a directory, or sets the mode of an existing one. Symbolic links are rejected: tasks could put them in its
/// place.
fn create(path: &Path, mode: u32) -> Result<(), Error> {
    match DirBuilder::new().mode(mode).create(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            return Err(Error::io("create the directory", path)(error));
        }
        Ok(()) | Err(_) => {}
    }
    // The umask has removed bits from the mode.
    open_dir(path)
        .and_then(|directory| directory.set_permissions(Permissions::from_mode(mode)))
        .map_err(Error::io("set the mode of", path))
}

fn open_dir(path: &Path) -> io::Result<File> {
    let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
    OpenOptions::new().read(true).custom_flags(flags.bits()).open(path).map_err(|error| {
        match error.raw_os_error().map(Errno::from_raw) {
            Some(Errno::ELOOP | Errno::ENOTDIR) => io::Error::other("a symbolic link or a file is in its place"),
            _ => error,
        }
    })
}

/// Mounts a tmpfs, so that secrets are not written to disk. Without the permission to mount, they are.
fn mount_tmpfs(path: &Path, mode: u32, mib: u64) {
    if !Uid::effective().is_root() || is_mount(path) {
        return;
    }
    let flags = MsFlags::MS_NOEXEC | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let options = format!("size={}m,mode={mode:o}", mib.max(1));
    if let Err(error) = nix::mount::mount(Some("orch-secrets"), path, Some("tmpfs"), flags, Some(options.as_str())) {
        debug!(path = %path.display(), %error, "cannot mount a tmpfs: secrets are stored on disk");
    }
}

fn is_mount(path: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
    path.parent().is_some_and(|parent| device(path) != device(parent))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn directories_have_the_expected_modes_and_are_removed_completely() {
        let parent = tempfile::tempdir().unwrap();
        let dir = AllocDir::new(parent.path(), AllocId::default());
        for _ in 0..2 {
            dir.create_shared(false).unwrap();
            dir.create_task("web", &SecretsReader::HostUser(None), 1).unwrap();
            dir.create_task("boxed", &SecretsReader::ImageUser, 1).unwrap();
        }
        let expected = [
            ("", 0o710),
            ("alloc", 0o777),
            ("alloc/data", 0o777),
            ("alloc/logs", 0o777),
            ("alloc/tmp", 0o777),
            ("web/local", 0o777),
            ("web/tmp", 0o1777),
            ("web/secrets", 0o700),
            ("web/private", 0o700),
            ("boxed", 0o700),
            ("boxed/secrets", 0o777),
        ];
        for (path, wanted) in expected {
            assert_eq!(mode(&dir.root().join(path)), wanted, "{path}");
        }
        assert_eq!(list(parent.path()).unwrap(), [AllocId::default()]);
        dir.remove().unwrap();
        dir.remove().unwrap();
        assert!(list(parent.path()).unwrap().is_empty());
    }

    #[test]
    fn a_symbolic_link_in_place_of_a_directory_is_rejected_and_its_target_unchanged() {
        let parent = tempfile::tempdir().unwrap();
        let victim = parent.path().join("victim");
        fs::create_dir(&victim).unwrap();
        fs::set_permissions(&victim, Permissions::from_mode(0o700)).unwrap();
        let dir = AllocDir::new(parent.path(), AllocId::default());
        dir.create_shared(false).unwrap();
        fs::remove_dir(dir.shared().join("data")).unwrap();
        std::os::unix::fs::symlink(&victim, dir.shared().join("data")).unwrap();
        let error = dir.create_shared(false).unwrap_err();
        assert!(
            orch_failure::ErrorChain(&error).to_string().contains("a symbolic link or a file is in its place"),
            "{error}"
        );
        assert_eq!(mode(&victim), 0o700);
    }

    mod needs_root {
        use super::*;

        #[test]
        fn only_a_tmpfs_that_is_gone_is_mounted_anew() {
            let parent = tempfile::tempdir().unwrap();
            let dir = AllocDir::new(parent.path(), AllocId::default());
            dir.create_shared(false).unwrap();
            dir.create_task("web", &SecretsReader::ImageUser, 1).unwrap();
            assert!(!dir.remount_secrets("web", 1));
            nix::mount::umount(&dir.task("web").secrets).unwrap();
            assert!(dir.remount_secrets("web", 1));
            nix::mount::umount(&dir.task("web").secrets).unwrap();
        }
    }
}
