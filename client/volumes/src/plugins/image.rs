//! The plugin `loop`: ext4 in a fully allocated file, so that a volume has its size, and no more.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use orch_host::programs::DEFAULT_PATH;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::mount::{UnmountFlags, unmount};

use super::command::{self, excerpt};
use super::directory::{self, DirPermissions};
use super::{Created, Use};
use crate::error::{Error, cannot, unless_missing};

const MIN_BYTES: u64 = 8 << 20;
/// Sizes are rounded up to a multiple of this.
const GRAIN: u64 = 1 << 20;
/// The directory that tasks get. PostgreSQL refuses a directory with `lost+found`, and this subdirectory is absent
/// while nothing is mounted.
pub(super) const DATA: &str = "data";
const TOOL_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) fn is_possible() -> bool {
    let has = |tool: &&str| DEFAULT_PATH.split(':').any(|dir| Path::new(dir).join(tool).exists());
    rustix::process::geteuid().is_root()
        && Path::new("/dev/loop-control").exists()
        && ["mkfs.ext4", "mount", "losetup"].iter().all(has)
}

/// The file of a volume, beside the directory where it is mounted.
pub(super) struct Image {
    file: PathBuf,
    home: PathBuf,
}

/// The size of the file for a capacity.
pub(super) fn size_for(bytes: u64) -> Result<u64, Error> {
    let size = bytes.checked_next_multiple_of(GRAIN).filter(|_| bytes >= MIN_BYTES);
    size.ok_or_else(|| Error::Invalid("the plugin \"loop\" needs a capacity_min of at least 8MiB".into()))
}

impl Image {
    pub(super) fn at(home: PathBuf) -> Self {
        Self { file: home.with_added_extension("img"), home }
    }

    pub(super) fn create(&self, bytes: u64, permissions: DirPermissions, usage: Use) -> Result<Created, Error> {
        let size = size_for(bytes)?;
        if !self.file.exists() {
            let created = self.format(size).and_then(|()| self.mount());
            let created = created.and_then(|()| directory::create(&self.home.join(DATA), permissions));
            created.inspect_err(|_| drop(self.delete()))?;
        }
        let present = self.open()?.bytes;
        if size < present {
            return Err(Error::Invalid(format!(
                "the volume has {present} bytes, more than capacity_min: volumes cannot shrink"
            )));
        }
        if size > present {
            self.grow(size, usage)?;
        }
        self.open()
    }

    /// Mounts the file system unless it is mounted.
    pub(super) fn open(&self) -> Result<Created, Error> {
        let path = self.home.join(DATA);
        if self.device()?.is_none() {
            self.mount()?;
        }
        Ok(Created { path, bytes: self.size_of_file_system()? })
    }

    pub(super) fn file(&self) -> &Path {
        &self.file
    }

    /// Unmounts the file system, and leaves only its file.
    pub(super) fn close(&self) -> Result<(), Error> {
        unless_missing(orch_host::mounts::remove_tree(&self.home)).map_err(cannot("remove", &self.home))
    }

    pub(super) fn delete(&self) -> Result<(), Error> {
        self.close()?;
        for file in [&self.file, &self.draft()] {
            unless_missing(fs::remove_file(file)).map_err(cannot("remove", file))?;
        }
        Ok(())
    }

    fn draft(&self) -> PathBuf {
        self.file.with_added_extension("part")
    }

    fn format(&self, size: u64) -> Result<(), Error> {
        let draft = self.draft();
        fs::create_dir_all(&self.home).map_err(cannot("create", &self.home))?;
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&draft);
        let file = file.map_err(cannot("create", &draft))?;
        allocate(&file, &draft, size)?;
        // Lazy initialisation and discards would punch holes into the file.
        let options = "nodiscard,lazy_itable_init=0,lazy_journal_init=0";
        tool("mkfs.ext4", &["-qF", "-m0", "-b4096", "-E", options], &draft)?;
        allocate(&file, &draft, size)?;
        file.sync_all().and_then(|()| fs::rename(&draft, &self.file)).map_err(cannot("write", &self.file))?;
        let dir = self.home.parent().unwrap_or(&self.home);
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(cannot("sync", dir))
    }

    /// `mount` takes the loop device that the file already has, so a file system is never open twice.
    fn mount(&self) -> Result<(), Error> {
        fs::create_dir_all(&self.home).map_err(cannot("create", &self.home))?;
        let options = ["-t", "ext4", "-o", "loop,nosuid,nodev"].map(OsStr::new);
        tool("mount", &[&options[..], &[self.file.as_os_str()]].concat(), &self.home).map(drop)
    }

    /// The loop device, if the file system is mounted.
    fn device(&self) -> Result<Option<PathBuf>, Error> {
        let Ok(home) = self.home.canonicalize() else { return Ok(None) };
        let mounts = orch_host::mounts::list().map_err(cannot("find the mount at", &home))?;
        Ok(mounts.into_iter().rfind(|mount| mount.target == home).map(|mount| mount.source.into()))
    }

    /// The size in the superblock. After an interrupted growth, the file is larger.
    fn size_of_file_system(&self) -> Result<u64, Error> {
        use std::os::unix::fs::FileExt as _;
        let path = self.device()?.unwrap_or_else(|| self.file.clone());
        let file = File::open(&path).map_err(cannot("open", &path))?;
        let field = |offset: u64| {
            let mut bytes = [0; 4];
            file.read_exact_at(&mut bytes, 1024 + offset).map_err(cannot("read", &path))?;
            Ok::<_, Error>(u64::from(u32::from_le_bytes(bytes)))
        };
        let blocks = field(0x150)? << 32 | field(0x4)?;
        let block_size = 1024 << field(0x18)?.min(6);
        Ok(blocks.saturating_mul(block_size))
    }

    fn grow(&self, size: u64, usage: Use) -> Result<(), Error> {
        let file = OpenOptions::new().write(true).open(&self.file).map_err(cannot("open", &self.file))?;
        let before = file.metadata().map_err(cannot("read", &self.file))?.len();
        allocate(&file, &self.file, size).inspect_err(|_| drop(file.set_len(before)))?;
        let device = self.device()?.ok_or_else(|| Error::Failed("the volume is not mounted".into()))?;
        tool("losetup", &["--set-capacity"], &device)?;
        let blocks = format!("{}K", size >> 10);
        let resize = |path: &Path| tool("resize2fs", &[path.as_os_str()], blocks.as_ref()).map(drop);
        match (resize(&device), usage) {
            (Ok(()), _) => {}
            (Err(error), Use::Mounted) => {
                return Err(Error::Invalid(format!(
                    "this node cannot grow a volume in use: stop its users first ({error})"
                )));
            }
            (Err(_), Use::Idle) => {
                unmount(&self.home, UnmountFlags::empty()).map_err(cannot("unmount", &self.home))?;
                let resized = self.check_unmounted().and_then(|()| resize(&self.file));
                self.mount().and(resized)?;
            }
        }
        allocate(&file, &self.file, size)
    }

    fn check_unmounted(&self) -> Result<(), Error> {
        if !tool("losetup", &["--associated"], &self.file)?.is_empty() {
            return Err(Error::Invalid(
                "the volume is still mounted in another mount namespace, so it cannot grow".into(),
            ));
        }
        tool("e2fsck", &["-fp"], &self.file).map(drop)
    }
}

fn allocate(file: &File, path: &Path, size: u64) -> Result<(), Error> {
    // A failing `fallocate` would fill the disk for a moment.
    let disk = rustix::fs::fstatvfs(file).map_err(cannot("measure the disk of", path))?;
    let present = file.metadata().map_err(cannot("read", path))?.len();
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if size.saturating_sub(present) > free {
        return Err(Error::Invalid(format!("the node's disk has only {} MiB free", free >> 20)));
    }
    fallocate(file, FallocateFlags::empty(), 0, size).map_err(cannot("allocate", path))
}

/// Runs a program of the system, and returns its output.
fn tool(name: &str, arguments: &[impl AsRef<OsStr>], last: &Path) -> Result<String, Error> {
    let mut command = Command::new(name);
    command.env_clear().env("PATH", DEFAULT_PATH).args(arguments).arg(last);
    match command::run(&mut command, TOOL_TIMEOUT) {
        // With exit code 1, `e2fsck` has corrected something.
        Ok(output) if output.status.success() || name == "e2fsck" && output.status.code() == Some(1) => {
            Ok(output.stdout)
        }
        Ok(output) => Err(Error::Failed(format!("{name} has failed: {}", excerpt(&output.stderr)))),
        Err(error) => Err(Error::Failed(format!("cannot run {name}: {error}"))),
    }
}
