//! Replacing a file atomically: write a temporary file, then rename it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The extension of the temporary file, which a crash may leave beside the file.
pub const TEMPORARY_EXTENSION: &str = "part";

/// The permissions of a file, before the umask is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// 0600, for secrets.
    OwnerOnly,
    /// 0666, as [`fs::write`] creates files.
    Ordinary,
}

/// Whether a file has to survive a power loss. It always survives a crash of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The file and its directory are synced: after a power loss, the file has its old or its new content.
    Synced,
    /// Nothing is synced: after a power loss, the file may be empty or incomplete.
    Unsynced,
}

static SCRATCH_DIR: OnceLock<PathBuf> = OnceLock::new();

/// Names the directory whose files are of no use after this process, so that none of them is synced. A process has one:
/// only the first call counts.
pub fn set_scratch_dir(dir: &Path) {
    SCRATCH_DIR.get_or_init(|| dir.to_owned());
}

/// Whether `path` is in the directory of [`set_scratch_dir`].
pub fn is_scratch(path: &Path) -> bool {
    SCRATCH_DIR.get().is_some_and(|dir| path.starts_with(dir))
}

/// Creates or replaces the file at `path`. Readers see the old or the new content, never a part. Blocks.
///
/// The temporary file is `path` with [`TEMPORARY_EXTENSION`] as its extension, so files whose names differ only in the
/// extension must not be replaced concurrently.
pub fn replace(path: &Path, content: &[u8], mode: Mode, durability: Durability) -> io::Result<()> {
    replace_with(path, &mut |file| file.write_all(content), mode, durability)
}

/// Writes the content of a file.
pub type Content<'a> = &'a mut dyn FnMut(&mut File) -> io::Result<()>;

/// Like [`replace`], for content that should not be in memory as a whole.
pub fn replace_with(path: &Path, content: Content<'_>, mode: Mode, durability: Durability) -> io::Result<()> {
    let durability = if is_scratch(path) { Durability::Unsynced } else { durability };
    let temporary = path.with_extension(TEMPORARY_EXTENSION);
    // The mode applies only to a new file, and an interrupted write may have left one.
    if let Err(error) = fs::remove_file(&temporary)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    if let Err(error) = create(&temporary, content, mode, durability).and_then(|()| fs::rename(&temporary, path)) {
        // On a full disk, other files need the space.
        drop(fs::remove_file(&temporary));
        return Err(error);
    }
    match durability {
        Durability::Synced => File::open(directory_of(path))?.sync_all(),
        Durability::Unsynced => Ok(()),
    }
}

fn create(path: &Path, content: Content<'_>, mode: Mode, durability: Durability) -> io::Result<()> {
    let bits = match mode {
        Mode::OwnerOnly => 0o600,
        Mode::Ordinary => 0o666,
    };
    let mut file = OpenOptions::new().write(true).create_new(true).mode(bits).open(path)?;
    content(&mut file)?;
    match durability {
        Durability::Synced => file.sync_all(),
        Durability::Unsynced => Ok(()),
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn permissions(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn a_reader_of_the_old_file_keeps_the_old_content() {
        for durability in [Durability::Synced, Durability::Unsynced] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("state.json");
            replace(&path, b"the old content", Mode::Ordinary, durability).unwrap();
            let reader = File::open(&path).unwrap();
            replace(&path, b"new", Mode::Ordinary, durability).unwrap();
            assert_eq!(io::read_to_string(reader).unwrap(), "the old content");
            assert_eq!(fs::read_to_string(&path).unwrap(), "new");
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        }
    }

    #[test]
    fn a_secret_does_not_inherit_the_permissions_of_a_leftover() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let leftover = path.with_extension(TEMPORARY_EXTENSION);
        fs::write(&leftover, "interrupted").unwrap();
        fs::set_permissions(&leftover, fs::Permissions::from_mode(0o644)).unwrap();
        replace(&path, b"secret", Mode::OwnerOnly, Durability::Synced).unwrap();
        assert_eq!(permissions(&path), 0o600);
        assert_eq!(fs::read_to_string(&path).unwrap(), "secret");
    }

    #[test]
    fn an_ordinary_file_has_the_permissions_of_any_new_file() {
        let dir = tempfile::tempdir().unwrap();
        let replaced = dir.path().join("replaced");
        let written = dir.path().join("written");
        replace(&replaced, b"", Mode::Ordinary, Durability::Unsynced).unwrap();
        fs::write(&written, "").unwrap();
        assert_eq!(permissions(&replaced), permissions(&written));
    }

    #[test]
    fn a_failure_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("directory");
        fs::create_dir(&path).unwrap();
        replace(&path, b"content", Mode::Ordinary, Durability::Synced).unwrap_err();
        assert!(!path.with_extension(TEMPORARY_EXTENSION).exists());
    }

    #[test]
    fn only_files_in_the_scratch_directory_are_scratch() {
        let paths = ["/tmp/orch-dev-1/server/raft", "/tmp/orch-dev-10/server/raft", "/var/backups/orch"];
        assert_eq!(paths.map(Path::new).map(is_scratch), [false; 3]);
        set_scratch_dir(Path::new("/tmp/orch-dev-1"));
        assert_eq!(paths.map(Path::new).map(is_scratch), [true, false, false]);
    }

    #[test]
    fn a_bare_name_is_in_the_current_directory() {
        assert_eq!(directory_of(Path::new("key")), Path::new("."));
    }
}
