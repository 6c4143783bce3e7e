//! File access of templates, restricted to the directories of their task.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, Gid, Mode, OFlags, ResolveFlags, Uid, fchmod, fchown, mkdirat, openat, openat2, renameat, unlinkat,
};
use rustix::io::Errno;

use crate::template::{Source, Template};

/// The directories that the templates of a task can read and write.
///
/// Symbolic links that lead out of them are rejected: the agent often runs as root, and the task may create any link.
#[derive(Debug, Clone)]
pub struct Sandbox {
    /// Path of the task directory on the host.
    task: PathBuf,
    /// Path of the allocation's shared directory on the host.
    shared: PathBuf,
}

/// File metadata that changes whenever the content does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileStamp {
    device: u64,
    inode: u64,
    size: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

/// Why a file was not written.
#[derive(Debug)]
pub(crate) struct WriteError {
    pub(crate) cause: String,
    /// Whether the disk is full or a quota is used up.
    pub(crate) lacks_space: bool,
}

impl From<String> for WriteError {
    fn from(cause: String) -> Self {
        Self { cause, lacks_space: false }
    }
}

/// Mode bits that a template may set: no setuid, setgid or sticky bit.
const PERMISSIONS: u32 = 0o777;

/// A path below one of the two directories.
struct SandboxPath<'a> {
    root: &'a Path,
    relative: PathBuf,
}

impl Sandbox {
    /// Takes the absolute host paths of the task directory and of the allocation's shared directory.
    pub fn new(task: impl Into<PathBuf>, shared: impl Into<PathBuf>) -> Self {
        Self { task: task.into(), shared: shared.into() }
    }

    /// Reads a file of at most `limit` bytes; `None` if it does not exist. Pipes and devices are rejected without
    /// blocking.
    pub(crate) fn read(&self, path: &Path, limit: usize) -> Result<Option<(Vec<u8>, FileStamp)>, String> {
        let Some(mut file) = self.open(path)? else { return Ok(None) };
        let metadata = file.metadata().map_err(|error| io_error_text("read", path, &error))?;
        if !metadata.is_file() {
            return Err(format!("{} is not a regular file", path.display()));
        }
        let stamp = FileStamp::from_metadata(&metadata);
        let bound = u64::try_from(limit).unwrap_or(u64::MAX);
        let mut content = Vec::new();
        (&mut file)
            .take(bound.saturating_add(1))
            .read_to_end(&mut content)
            .map_err(|error| io_error_text("read", path, &error))?;
        if content.len() > limit {
            return Err(format!("{} is larger than {} MiB", path.display(), limit >> 20));
        }
        Ok(Some((content, stamp)))
    }

    /// The current stamp of a file; `None` if it is missing or not accessible.
    pub(crate) fn stamp(&self, path: &Path) -> Option<FileStamp> {
        let file = self.open(path).ok()??;
        file.metadata().ok().map(|metadata| FileStamp::from_metadata(&metadata))
    }

    /// Atomically writes a file that is no template, such as the payload of a dispatched job.
    pub fn write_file(&self, path: &Path, content: &[u8], mode: u32) -> Result<(), String> {
        let mut template = Template::new(Source::Inline(String::new()), path);
        template.perms = mode;
        self.write(&template, content, &|| ()).map(drop).map_err(|error| error.cause)
    }

    /// Atomically writes the rendered file with its mode and owner. Returns whether the content has changed.
    ///
    /// `before_change` is called before other content is written.
    pub(crate) fn write(
        &self,
        template: &Template,
        content: &[u8],
        before_change: &dyn Fn(),
    ) -> Result<bool, WriteError> {
        let path = template.destination.as_path();
        let failed = |errno| WriteError {
            cause: access_error("write", path, errno),
            lacks_space: matches!(errno, Errno::NOSPC | Errno::DQUOT),
        };
        let resolved = self.resolve(path)?;
        let name = resolved.relative.file_name().map(OsStr::to_owned);
        let Some(name) = name else { return Err(format!("destination {} is a directory", path.display()).into()) };
        let parent = resolved.make_parent().map_err(failed)?;
        let same = has_content(&parent, &name, content);
        if same && has_attributes(&parent, &name, template) {
            return Ok(false);
        }
        if !same {
            before_change();
        }
        replace(&parent, &name, template, content).map_err(failed)?;
        Ok(!same)
    }

    fn open(&self, path: &Path) -> Result<Option<File>, String> {
        let resolved = self.resolve(path)?;
        if !self.is_task_path(path) {
            return Err(outside_error(path));
        }
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        match resolved.open(&resolved.relative, flags) {
            Ok(file) => Ok(Some(file.into())),
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(None),
            Err(errno) => Err(access_error("read", path, errno)),
        }
    }

    /// The path `rest` below `root`. `path` is the original one, for errors.
    fn below<'a>(&'a self, root: &'a Path, path: &Path, rest: &Path) -> Result<SandboxPath<'a>, String> {
        let relative = normalize(rest).ok_or_else(|| outside_error(path))?;
        if root == self.task && relative.starts_with("private") {
            return Err(format!("{} is in private/, which is reserved for the agent", path.display()));
        }
        Ok(SandboxPath { root, relative })
    }

    /// Maps a path from a template to one of the two directories.
    ///
    /// Relative paths start at the task directory. Absolute ones are host paths, or paths as an isolated task sees
    /// them, with the task directory as its root.
    fn resolve(&self, path: &Path) -> Result<SandboxPath<'_>, String> {
        if let Ok(rest) = path.strip_prefix(&self.task) {
            return self.below(&self.task, path, rest);
        }
        if let Ok(rest) = path.strip_prefix(&self.shared).or_else(|_| path.strip_prefix("/alloc")) {
            return self.below(&self.shared, path, rest);
        }
        if path.is_relative()
            && let Some(whole) = normalize(&self.task.strip_prefix("/").unwrap_or(&self.task).join(path))
            && let Ok(rest) = Path::new("/").join(whole).strip_prefix(&self.shared)
        {
            // `../alloc/data`: jobs with drivers that do not change the root refer to the shared directory like this.
            return self.below(&self.shared, path, rest);
        }
        self.below(&self.task, path, path.strip_prefix("/").unwrap_or(path))
    }

    /// Rejects a template whose source or destination is outside the sandbox.
    pub(crate) fn check(&self, template: &Template) -> Result<(), String> {
        self.resolve(&template.destination)?;
        if let Source::File(path) = &template.source {
            self.resolve(path)?;
            if !self.is_task_path(path) {
                return Err(outside_error(path));
            }
        }
        Ok(())
    }

    /// Whether a path refers to files of the task. For others, such as `/etc/passwd`, an error helps more than the
    /// empty result of `etc/passwd` in the task directory.
    fn is_task_path(&self, path: &Path) -> bool {
        let seen_by_task = ["/alloc", "/local", "/secrets"];
        path.is_relative()
            || path.starts_with(&self.task)
            || path.starts_with(&self.shared)
            || seen_by_task.iter().any(|prefix| path.starts_with(prefix))
    }
}

impl SandboxPath<'_> {
    fn root(&self) -> Result<OwnedFd, Errno> {
        openat(CWD, self.root, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
    }

    /// Opens a path below the root. Fails with `XDEV` if a link leads out of it.
    fn open(&self, relative: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
        let root = self.root()?;
        if relative.as_os_str().is_empty() {
            return Ok(root);
        }
        let inside = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
        match openat2(&root, relative, flags, Mode::empty(), inside) {
            Err(Errno::NOSYS) => open_without_links(root, relative, flags),
            result => result,
        }
    }

    /// Opens the parent directory and creates missing directories.
    fn make_parent(&self) -> Result<OwnedFd, Errno> {
        let directory = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let parent = self.relative.parent().unwrap_or(Path::new(""));
        let mut existing = PathBuf::new();
        let mut opened = self.root()?;
        for part in parent.components() {
            existing.push(part);
            opened = match self.open(&existing, directory) {
                Err(Errno::NOENT) => {
                    match mkdirat(&opened, part.as_os_str(), Mode::from_raw_mode(0o755)) {
                        Ok(()) | Err(Errno::EXIST) => {}
                        Err(errno) => return Err(errno),
                    }
                    self.open(&existing, directory)?
                }
                result => result?,
            };
        }
        Ok(opened)
    }
}

/// Fallback for kernels without `openat2` (before Linux 5.6): follows no links at all.
fn open_without_links(root: OwnedFd, relative: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    let mut at = root;
    let mut parts = relative.components().peekable();
    while let Some(part) = parts.next() {
        let step = if parts.peek().is_some() { OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC } else { flags };
        at = openat(&at, part.as_os_str(), step | OFlags::NOFOLLOW, Mode::empty())?;
    }
    Ok(at)
}

fn has_content(parent: &OwnedFd, name: &OsStr, content: &[u8]) -> bool {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let Ok(file) = openat(parent, name, flags, Mode::empty()) else { return false };
    let mut file = File::from(file);
    let Ok(metadata) = file.metadata() else { return false };
    if !metadata.is_file() || usize::try_from(metadata.len()) != Ok(content.len()) {
        return false;
    }
    let mut present = Vec::with_capacity(content.len());
    file.read_to_end(&mut present).is_ok_and(|_| present == content)
}

fn has_attributes(parent: &OwnedFd, name: &OsStr, template: &Template) -> bool {
    rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|stat| {
        stat.st_mode & 0o7777 == template.perms & PERMISSIONS
            && template.uid.is_none_or(|uid| uid == stat.st_uid)
            && template.gid.is_none_or(|gid| gid == stat.st_gid)
    })
}

fn replace(parent: &OwnedFd, name: &OsStr, template: &Template, content: &[u8]) -> Result<(), Errno> {
    let mut temporary = OsString::from(".");
    temporary.push(name);
    temporary.push(".orch-new");
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    // Left by an agent that was killed while writing.
    match unlinkat(parent, &temporary, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => {}
        Err(errno) => return Err(errno),
    }
    let mut file = File::from(openat(parent, &temporary, flags, Mode::from_raw_mode(0o600))?);
    let written = write_file(&mut file, template, content).and_then(|()| renameat(parent, &temporary, parent, name));
    if let Err(errno) = written {
        let (Ok(()) | Err(_)) = unlinkat(parent, &temporary, AtFlags::empty());
        return Err(errno);
    }
    Ok(())
}

fn write_file(file: &mut File, template: &Template, content: &[u8]) -> Result<(), Errno> {
    let errno = |error: io::Error| Errno::from_io_error(&error).unwrap_or(Errno::IO);
    file.write_all(content).map_err(errno)?;
    if template.uid.is_some() || template.gid.is_some() {
        fchown(&*file, template.uid.map(Uid::from_raw), template.gid.map(Gid::from_raw))?;
    }
    fchmod(&*file, Mode::from_raw_mode(template.perms & PERMISSIONS))?;
    file.sync_data().map_err(errno)
}

impl FileStamp {
    fn from_metadata(metadata: &fs::Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            size: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

/// Removes `.` and `..` from a path; `None` if it leads above its start.
fn normalize(path: &Path) -> Option<PathBuf> {
    let mut cleaned = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => cleaned.push(name),
            Component::CurDir => {}
            Component::ParentDir if cleaned.pop() => {}
            Component::ParentDir | Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(cleaned)
}

fn outside_error(path: &Path) -> String {
    format!("{} is outside the task and allocation directories", path.display())
}

fn access_error(what: &str, path: &Path, errno: Errno) -> String {
    match errno {
        Errno::XDEV | Errno::LOOP => outside_error(path),
        errno => io_error_text(what, path, &errno.into()),
    }
}

fn io_error_text(what: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot {what} {}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    struct Alloc {
        dir: tempfile::TempDir,
        sandbox: Sandbox,
    }

    impl Alloc {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            for path in ["web/local", "web/secrets", "other/secrets", "alloc/data"] {
                fs::create_dir_all(dir.path().join(path)).unwrap();
            }
            fs::write(dir.path().join("other/secrets/key"), "theirs").unwrap();
            let sandbox = Sandbox::new(dir.path().join("web"), dir.path().join("alloc"));
            Self { dir, sandbox }
        }

        fn read(&self, path: &str) -> Result<Option<String>, String> {
            let read = self.sandbox.read(Path::new(path), 100)?;
            Ok(read.map(|(content, _)| String::from_utf8(content).unwrap()))
        }

        fn write(&self, destination: &str, content: &str) -> Result<bool, String> {
            let template = Template { perms: 0o4640, ..Template::new(Source::Inline(String::new()), destination) };
            self.sandbox.write(&template, content.as_bytes(), &|| ()).map_err(|error| error.cause)
        }
    }

    #[test]
    fn files_of_the_task_are_read_by_all_forms_of_their_path() {
        let alloc = Alloc::new();
        fs::write(alloc.dir.path().join("web/local/a"), "own").unwrap();
        fs::write(alloc.dir.path().join("alloc/data/b"), "shared").unwrap();
        let host = alloc.dir.path().display().to_string();
        for path in ["local/a", "./local/../local/a", "/local/a", &format!("{host}/web/local/a")] {
            assert_eq!(alloc.read(path), Ok(Some("own".into())), "{path}");
        }
        for path in ["/alloc/data/b", "../alloc/data/b", "local/../../alloc/data/b", &format!("{host}/alloc/data/b")] {
            assert_eq!(alloc.read(path), Ok(Some("shared".into())), "{path}");
        }
        assert_eq!(alloc.read("local/none"), Ok(None));
        symlink("a", alloc.dir.path().join("web/local/link")).unwrap();
        assert_eq!(alloc.read("local/link"), Ok(Some("own".into())));
    }

    #[test]
    fn files_outside_the_sandbox_cannot_be_read() {
        let alloc = Alloc::new();
        let root = alloc.dir.path();
        symlink("../../other/secrets/key", root.join("web/local/up")).unwrap();
        symlink("/etc", root.join("web/local/etc")).unwrap();
        symlink(root.join("other"), root.join("alloc/data/other")).unwrap();
        let theirs = root.join("other/secrets/key").display().to_string();
        for path in [
            "../other/secrets/key",
            "/etc/passwd",
            "local/up",
            "local/etc/passwd",
            "/alloc/data/other/secrets/key",
            &theirs,
        ] {
            let error = alloc.read(path).unwrap_err();
            assert!(error.contains("outside the task"), "{path}: {error}");
        }
        assert!(alloc.read("local").unwrap_err().contains("not a regular file"));
        fs::write(root.join("web/local/big"), [b'x'; 101]).unwrap();
        assert!(alloc.read("local/big").unwrap_err().contains("larger than"));
    }

    #[test]
    fn a_pipe_is_rejected_without_blocking() {
        let alloc = Alloc::new();
        let path = alloc.dir.path().join("web/local/pipe");
        rustix::fs::mknodat(CWD, &path, rustix::fs::FileType::Fifo, Mode::from_raw_mode(0o600), 0).unwrap();
        assert!(alloc.read("local/pipe").unwrap_err().contains("not a regular file"));
    }

    #[test]
    fn a_file_is_written_only_if_content_or_mode_differ() {
        let alloc = Alloc::new();
        assert_eq!(alloc.write("local/deep/er/a", "one"), Ok(true));
        assert_eq!(alloc.write("local/deep/er/a", "one"), Ok(false));
        assert_eq!(alloc.write("local/deep/er/a", "two"), Ok(true));
        let path = alloc.dir.path().join("web/local/deep/er/a");
        assert_eq!(fs::read_to_string(&path).unwrap(), "two");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o7777, 0o640);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(alloc.write("local/deep/er/a", "two"), Ok(false), "the content is the same");
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o7777,
            0o640,
            "but the mode is set again, without setuid"
        );
        assert_eq!(alloc.write("/alloc/data/c", "three"), Ok(true));
        assert_eq!(alloc.write("../alloc/data/c", "three"), Ok(false), "it is the same file");
        assert_eq!(fs::read_to_string(alloc.dir.path().join("alloc/data/c")).unwrap(), "three");
        let left: Vec<_> =
            fs::read_dir(path.parent().unwrap()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["a"]);
    }

    /// CVE-2024-1329: a template wrote through a symbolic link.
    #[test]
    fn files_outside_the_sandbox_cannot_be_written() {
        let alloc = Alloc::new();
        let root = alloc.dir.path();
        symlink(root.join("other"), root.join("web/local/dir")).unwrap();
        symlink("../../other/secrets", root.join("web/local/up")).unwrap();
        for path in ["../other/a", "local/../../other/a", "local/dir/a", "local/up/key", "/alloc/../other/a"] {
            let error = alloc.write(path, "x").unwrap_err();
            assert!(error.contains("outside the task"), "{path}: {error}");
        }
        symlink(root.join("other/secrets/key"), root.join("web/local/key")).unwrap();
        assert_eq!(alloc.write("local/key", "mine"), Ok(true), "the link itself is replaced");
        assert_eq!(fs::read_to_string(root.join("other/secrets/key")).unwrap(), "theirs");
        assert!(alloc.write("local", "x").is_err());
        assert!(alloc.write("/", "x").unwrap_err().contains("directory"));
    }
}
