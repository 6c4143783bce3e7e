//! Reading files of allocations.
//!
//! Paths are resolved by `openat2`, which follows no symbolic link out of the allocation directory. The real path of
//! the opened file is then checked against the private directories of tasks.

use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::try_unfold;
use futures::{StreamExt, TryStreamExt};
use orch_api::job_logs::NodeLogQuery;
use orch_api::{Blob, FileInfo, StreamFrame, Time};
use orch_model::{AllocId, Timestamp};
use orch_node_api::Error;
use orch_node_api::job_logs::{LineFilter, LogLineStream};
use orch_node_api::local::{ByteStream, FileAccess, FrameStream, LogRequest, Origin, Position};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};

use super::error::RequestError;
use super::{Handle, logs};
use crate::alloc::dir::AllocDir;

/// Maximum size of a chunk, in bytes.
pub(super) const CHUNK: u64 = 64 * 1024;
/// Polling interval of followed files.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Number of bytes from which the media type is detected.
const SNIFF_BYTES: usize = 512;

#[async_trait]
impl FileAccess for Handle {
    async fn list(&self, alloc: AllocId, path: &str) -> Result<Vec<FileInfo>, Error> {
        Ok(self.files(alloc)?.list(path).await?)
    }

    async fn stat(&self, alloc: AllocId, path: &str) -> Result<FileInfo, Error> {
        Ok(self.files(alloc)?.stat(path).await?)
    }

    async fn read(&self, alloc: AllocId, path: &str, offset: u64, limit: Option<u64>) -> Result<ByteStream, Error> {
        Ok(self.files(alloc)?.read(path, offset, limit).await?)
    }

    async fn stream(&self, alloc: AllocId, path: &str, from: Position, follow: bool) -> Result<FrameStream, Error> {
        Ok(self.files(alloc)?.stream(path, from, follow).await?)
    }

    async fn logs(&self, alloc: AllocId, request: LogRequest) -> Result<FrameStream, Error> {
        let (view, dir) = self.view_with_dir(alloc)?;
        Ok(logs::open(self.registry.clone(), &self.dir_watches, &dir, &view, request).await?)
    }

    fn job_logs(&self, query: NodeLogQuery, filter: LineFilter) -> LogLineStream {
        self.job_logs.stream(query, filter)
    }
}

impl Handle {
    fn files(&self, alloc: AllocId) -> Result<AllocFiles, RequestError> {
        let (_, dir) = self.view_with_dir(alloc)?;
        Ok(AllocFiles::new(&dir))
    }
}

/// The directory of an allocation, for reading.
#[derive(Debug, Clone)]
pub(super) struct AllocFiles {
    root: PathBuf,
}

impl AllocFiles {
    pub(super) fn new(dir: &AllocDir) -> Self {
        Self { root: dir.root().to_owned() }
    }

    /// Lists a directory, sorted by name.
    pub(super) async fn list(self, path: &str) -> Result<Vec<FileInfo>, RequestError> {
        let path = path.to_owned();
        blocking(move || {
            let (dir, real) = self.open(&path)?;
            if !metadata(&dir, &path)?.is_dir() {
                return Err(RequestError::NotADirectory(path));
            }
            let mut found = Vec::new();
            let failed = |error: io::Error| RequestError::file(&path, error);
            for entry in std::fs::read_dir(format!("/proc/self/fd/{}", dir.as_raw_fd())).map_err(failed)? {
                let name = entry.map_err(failed)?.file_name();
                let name = name.to_string_lossy();
                // Skip links that leave the directory, and entries that have just been deleted.
                if let Ok((file, real)) = self.open_real(&real.join(&*name).to_string_lossy())
                    && let Ok(meta) = file.metadata()
                {
                    let readable = (!is_secret(&real)).then_some(&file);
                    found.push(file_info(&name, &meta, readable));
                }
            }
            found.sort_by(|one: &FileInfo, other| one.name.cmp(&other.name));
            Ok(found)
        })
        .await
    }

    /// Describes a file or directory.
    pub(super) async fn stat(self, path: &str) -> Result<FileInfo, RequestError> {
        let path = path.to_owned();
        blocking(move || {
            let (file, real) = self.open(&path)?;
            let name = real.file_name().map_or_else(|| "/".into(), |name| name.to_string_lossy().into_owned());
            Ok(file_info(&name, &metadata(&file, &path)?, Some(&file)))
        })
        .await
    }

    /// Reads at most `limit` bytes of a file, starting at `offset`.
    pub(super) async fn read(self, path: &str, offset: u64, limit: Option<u64>) -> Result<ByteStream, RequestError> {
        let (file, _, path) = self.open_file(path).await?;
        let left = limit.unwrap_or(u64::MAX);
        let chunks = try_unfold((file, offset, left, path), |(file, offset, left, path)| async move {
            let (file, bytes) = read_at(file, offset, left.min(CHUNK), &path).await?;
            let length = bytes.len() as u64;
            let next = (file, offset.saturating_add(length), left.saturating_sub(length), path);
            Ok::<_, RequestError>((!bytes.is_empty()).then_some((bytes, next)))
        });
        Ok(chunks.map_err(Error::from).boxed())
    }

    /// Streams a file as frames. With `follow`, the stream continues when the file grows.
    pub(super) async fn stream(self, path: &str, from: Position, follow: bool) -> Result<FrameStream, RequestError> {
        let (file, size, path) = self.open_file(path).await?;
        let offset = match from.origin {
            Origin::Start => from.offset,
            Origin::End => size.saturating_sub(from.offset),
        };
        let reader = FileReader { file: Some(file), offset, path, follow };
        Ok(try_unfold(reader, |reader| async move { reader.next().await }).map_err(Error::from).boxed())
    }

    /// Opens a regular file. Returns it with its size and the requested path.
    async fn open_file(self, path: &str) -> Result<(File, u64, String), RequestError> {
        let path = path.to_owned();
        blocking(move || {
            let (file, _) = self.open(&path)?;
            let meta = metadata(&file, &path)?;
            if !meta.is_file() {
                return Err(RequestError::NotAFile(path));
            }
            Ok((file, meta.len(), path))
        })
        .await
    }

    /// Opens a file or directory, unless it is secret. Returns it with its real path, relative to the root.
    fn open(&self, path: &str) -> Result<(File, PathBuf), RequestError> {
        let (file, real) = self.open_real(path)?;
        if is_secret(&real) {
            return Err(RequestError::SecretFile(path.to_owned()));
        }
        Ok((file, real))
    }

    fn open_real(&self, path: &str) -> Result<(File, PathBuf), RequestError> {
        let relative = relative(path)?;
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY;
        let root = openat2(CWD, &self.root, flags | OFlags::DIRECTORY, Mode::empty(), ResolveFlags::empty());
        let root: OwnedFd = root.map_err(|errno| RequestError::file(path, errno.into()))?;
        let inside = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
        let opened = openat2(&root, &relative, flags, Mode::empty(), inside);
        let file = File::from(opened.map_err(|errno| RequestError::file(path, errno.into()))?);
        let path_of = |fd: i32| {
            std::fs::read_link(format!("/proc/self/fd/{fd}")).map_err(|error| RequestError::file(path, error))
        };
        let root = path_of(root.as_raw_fd())?;
        let opened = path_of(file.as_raw_fd())?;
        let real = opened.strip_prefix(&root).map_err(|_| RequestError::PathEscapes(path.to_owned()))?.to_owned();
        Ok((file, real))
    }
}

/// Reads a file in frames.
struct FileReader {
    /// `None` after the final frame.
    file: Option<File>,
    offset: u64,
    path: String,
    follow: bool,
}

impl FileReader {
    /// Reads the next frame; `None` at the end of the stream.
    async fn next(mut self) -> Result<Option<(StreamFrame, Self)>, RequestError> {
        loop {
            let Some(file) = self.file.take() else { return Ok(None) };
            let meta = metadata(&file, &self.path)?;
            if meta.len() < self.offset && self.follow {
                self.offset = 0;
                self.file = Some(file);
                let frame = event_frame(&self.path, StreamFrame::TRUNCATED);
                return Ok(Some((frame, self)));
            }
            let (file, bytes) = read_at(file, self.offset, CHUNK, &self.path).await?;
            if !bytes.is_empty() {
                self.offset += bytes.len() as u64;
                let frame = data_frame(&self.path, self.offset, bytes);
                self.file = Some(file);
                return Ok(Some((frame, self)));
            }
            if !self.follow {
                return Ok(None);
            }
            if meta.nlink() == 0 {
                let frame = event_frame(&self.path, StreamFrame::DELETED);
                return Ok(Some((frame, self)));
            }
            self.file = Some(file);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// A frame with data; `offset` is the position after it.
pub(super) fn data_frame(path: &str, offset: u64, bytes: Bytes) -> StreamFrame {
    let offset = i64::try_from(offset).unwrap_or(i64::MAX);
    StreamFrame { offset, data: Blob(bytes), file: path.to_owned(), file_event: String::new() }
}

fn event_frame(path: &str, event: &str) -> StreamFrame {
    StreamFrame { file: path.to_owned(), file_event: event.to_owned(), ..StreamFrame::default() }
}

/// Reads at most `length` bytes; at the end of the file, none.
pub(super) async fn read_at(file: File, offset: u64, length: u64, path: &str) -> Result<(File, Bytes), RequestError> {
    let path = path.to_owned();
    blocking(move || {
        let mut buffer = vec![0; usize::try_from(length).unwrap_or(0)];
        let read = file.read_at(&mut buffer, offset).map_err(|error| RequestError::file(&path, error))?;
        buffer.truncate(read);
        Ok((file, Bytes::from(buffer)))
    })
    .await
}

/// Runs a function that accesses the disk.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RequestError> + Send + 'static,
) -> Result<T, RequestError> {
    tokio::task::spawn_blocking(work).await?
}

/// The path relative to the root, or `.` for the root itself. `..` is left for the kernel to resolve.
fn relative(path: &str) -> Result<PathBuf, RequestError> {
    if path.contains('\0') {
        return Err(RequestError::ZeroInPath);
    }
    let trimmed = path.trim_start_matches('/');
    Ok(PathBuf::from(if trimmed.is_empty() { "." } else { trimmed }))
}

/// Whether a path below the root is in a task's `secrets` or `private` directory.
fn is_secret(real: &Path) -> bool {
    let mut parts = real.components().map(Component::as_os_str);
    let task = parts.next();
    let below = parts.next();
    task.is_some_and(|task| task != "alloc") && below.is_some_and(|below| below == "secrets" || below == "private")
}

fn metadata(file: &File, path: &str) -> Result<Metadata, RequestError> {
    file.metadata().map_err(|error| RequestError::file(path, error))
}

/// `file` is `None` if its contents are secret.
fn file_info(name: &str, meta: &Metadata, file: Option<&File>) -> FileInfo {
    let modified = meta.mtime().saturating_mul(1_000_000_000).saturating_add(meta.mtime_nsec());
    FileInfo {
        name: name.to_owned(),
        is_dir: meta.is_dir(),
        size: i64::try_from(meta.len()).unwrap_or(i64::MAX),
        file_mode: mode_text(meta),
        mod_time: Time(Timestamp(modified)),
        content_type: file.filter(|_| meta.is_file()).map_or_else(String::new, content_type),
    }
}

/// Formats type and permissions like Go's `FileMode`.
fn mode_text(meta: &Metadata) -> String {
    let kind = meta.file_type();
    let first = if kind.is_dir() {
        'd'
    } else if kind.is_fifo() {
        'p'
    } else if kind.is_socket() {
        'S'
    } else if kind.is_char_device() || kind.is_block_device() {
        'D'
    } else {
        '-'
    };
    let bits = (0..9).rev().zip("rwxrwxrwx".chars());
    let bits: String = bits.map(|(bit, letter)| if meta.mode() >> bit & 1 == 1 { letter } else { '-' }).collect();
    // Sticky directories: `dtrwxrwxrwx`.
    let sticky = if meta.is_dir() && meta.mode() & 0o1000 != 0 { "t" } else { "" };
    format!("{first}{sticky}{bits}")
}

/// Detects the media type from the first bytes.
fn content_type(file: &File) -> String {
    let mut buffer = [0; SNIFF_BYTES];
    let read = file.read_at(&mut buffer, 0).unwrap_or(0);
    let start = buffer.get(..read).unwrap_or_default();
    let lower = String::from_utf8_lossy(start).trim_start().to_ascii_lowercase();
    let known: &[(&[u8], &str)] = &[
        (b"\x89PNG\r\n\x1a\n", "image/png"),
        (b"\xff\xd8\xff", "image/jpeg"),
        (b"GIF8", "image/gif"),
        (b"%PDF-", "application/pdf"),
        (b"\x1f\x8b\x08", "application/x-gzip"),
        (b"PK\x03\x04", "application/zip"),
    ];
    if let Some((_, name)) = known.iter().find(|(magic, _)| start.starts_with(magic)) {
        return (*name).to_owned();
    }
    let text = !start.iter().any(|byte| matches!(byte, 0..=8 | 11 | 14..=26 | 28..=31));
    let kind = if lower.starts_with("<!doctype html") || lower.starts_with("<html") {
        "text/html; charset=utf-8"
    } else if lower.starts_with("<?xml") {
        "text/xml; charset=utf-8"
    } else if text {
        "text/plain; charset=utf-8"
    } else {
        "application/octet-stream"
    };
    kind.to_owned()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use orch_node_api::Kind;

    use super::*;

    fn alloc() -> (tempfile::TempDir, AllocFiles) {
        let top = tempfile::tempdir().unwrap();
        let root = top.path().join("a");
        for dir in ["alloc/logs", "web/secrets", "web/local"] {
            std::fs::create_dir_all(root.join(dir)).unwrap();
        }
        std::fs::write(top.path().join("outside"), "no").unwrap();
        std::fs::write(root.join("web/secrets/token"), "no").unwrap();
        std::fs::write(root.join("web/local/page"), "<html>hello").unwrap();
        symlink(top.path().join("outside"), root.join("web/local/absolute")).unwrap();
        symlink("../../../outside", root.join("web/local/climbing")).unwrap();
        symlink("../secrets/token", root.join("web/local/sneaky")).unwrap();
        symlink("page", root.join("web/local/inside")).unwrap();
        let files = AllocFiles { root };
        (top, files)
    }

    async fn text(files: &AllocFiles, path: &str) -> Result<String, Error> {
        let pieces: Vec<_> = files.clone().read(path, 0, None).await?.collect().await;
        let bytes: Result<Vec<Bytes>, Error> = pieces.into_iter().collect();
        Ok(String::from_utf8(bytes?.concat()).unwrap())
    }

    /// CVE-2022-24683: the file API followed symbolic links to files of the host.
    #[tokio::test]
    async fn paths_outside_of_the_allocation_and_secrets_are_rejected() {
        let (_top, files) = alloc();
        assert_eq!(text(&files, "/web/local/inside").await.unwrap(), "<html>hello");
        for (path, kind) in [
            ("../outside", Kind::Invalid),
            ("web/local/../../../outside", Kind::Invalid),
            ("web/local/absolute", Kind::Invalid),
            ("web/local/climbing", Kind::Invalid),
            ("web/local/sneaky", Kind::Forbidden),
            ("web/secrets/token", Kind::Forbidden),
            ("web/local/../secrets/token", Kind::Forbidden),
            ("web/local/none", Kind::NotFound),
            ("web/local", Kind::Invalid),
        ] {
            assert_eq!(text(&files, path).await.unwrap_err().kind(), kind, "{path}");
        }
        assert!(matches!(files.clone().list("web/secrets").await, Err(RequestError::SecretFile(_))));
        assert!(matches!(files.list("..").await, Err(RequestError::PathEscapes(_))));
    }

    #[tokio::test]
    async fn listings_have_names_types_and_sizes() {
        let (_top, files) = alloc();
        let found = files.clone().list("web/local").await.unwrap();
        let names: Vec<_> = found.iter().map(|info| info.name.as_str()).collect();
        assert_eq!(names, ["inside", "page", "sneaky"], "links that leave the directory are not listed");
        let sneaky = found.iter().find(|info| info.name == "sneaky").unwrap();
        assert_eq!(sneaky.content_type, "", "the contents of secrets are not read");
        let page = files.clone().stat("web/local/page").await.unwrap();
        assert_eq!((page.size, page.is_dir), (11, false));
        assert_eq!(page.content_type, "text/html; charset=utf-8");
        assert!(page.file_mode.starts_with("-rw"), "{}", page.file_mode);
        assert_eq!(files.stat("/").await.unwrap().name, "/");
    }

    #[tokio::test(start_paused = true)]
    async fn following_a_file_reports_growth_truncation_and_deletion() {
        let (top, files) = alloc();
        let path = top.path().join("a/web/local/page");
        let position = Position { origin: Origin::End, offset: 5 };
        let mut frames = files.stream("web/local/page", position, true).await.unwrap();
        let frame = frames.next().await.unwrap().unwrap();
        assert_eq!((frame.data.0.as_ref(), frame.offset), (b"hello".as_slice(), 11));
        std::fs::write(&path, "new").unwrap();
        assert_eq!(frames.next().await.unwrap().unwrap().file_event, StreamFrame::TRUNCATED);
        assert_eq!(frames.next().await.unwrap().unwrap().data.0.as_ref(), b"new");
        std::fs::remove_file(&path).unwrap();
        assert_eq!(frames.next().await.unwrap().unwrap().file_event, StreamFrame::DELETED);
        assert!(frames.next().await.is_none());
    }
}
