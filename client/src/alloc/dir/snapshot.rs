//! The data that an allocation leaves to its successor on another node, as a tar archive.
//!
//! Hard links and extended attributes are PAX records of our own, which older agents skip. So each name of a file has
//! the file's content.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs;
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use rustix::fs::XattrFlags;
use rustix::io::Errno;
use tar::{Archive, Builder, Entry, EntryType};
use tokio::io::DuplexStream;
use tokio_util::io::{ReaderStream, SyncIoBridge};
use tokio_util::task::TaskTracker;
use tracing::warn;

use super::{AllocDir, data_paths, remove_dir};
use crate::error::Error;

/// Size of the archive's chunks, and of the buffer that a slow reader can fill.
const CHUNK: usize = 64 * 1024;
/// Directory in which an archive is unpacked before it replaces existing data.
const INCOMING: &str = ".incoming";
/// Key of the record with an earlier path of the same file. Paths, names and values are hexadecimal.
const LINK_KEY: &str = "ORCH.link";
/// Beginning of the key of an extended attribute.
const XATTR_KEY: &str = "ORCH.xattr.";
/// The extended attributes that are copied. The others give privileges, or belong to the node.
const COPIED_XATTRS: [&[u8]; 2] = [b"user.", b"system.posix_acl_"];
/// The kernel's limit on a list of names of extended attributes, and on a value.
const MAX_XATTR_BYTES: usize = 64 << 10;

/// The first path of each file that has several, by device and inode.
type FirstPaths = HashMap<(u64, u64), PathBuf>;

/// Streams the archive, written by a blocking task of `tracker`. A failure ends the stream with an error.
///
/// Symbolic links are archived as links. Devices, pipes and sockets are skipped.
pub(crate) fn pack(
    dir: AllocDir,
    tasks: Vec<String>,
    tracker: &TaskTracker,
) -> impl Stream<Item = io::Result<Bytes>> + use<> {
    let (reader, writer) = tokio::io::duplex(CHUNK);
    let packing = tracker.spawn_blocking(move || write_archive(&dir, &tasks, writer));
    let failure = async {
        match packing.await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(Err(error)),
            Err(panic) => Some(Err(io::Error::other(panic))),
        }
    };
    ReaderStream::with_capacity(reader, CHUNK).chain(stream::once(failure).filter_map(std::future::ready))
}

/// Replaces the allocation's data by that in `archive`. Blocks.
///
/// Archives with anything outside of the data directories are rejected.
pub(crate) fn unpack(dir: &AllocDir, tasks: &[String], archive: impl Read) -> Result<(), Error> {
    let incoming = dir.root().join(INCOMING);
    dir.create_shared(false)?;
    remove_dir(&incoming)?;
    fs::create_dir(&incoming).map_err(Error::io("create the directory", &incoming))?;
    let unpacked = extract(archive, &incoming);
    let replaced = unpacked
        .map_err(Error::io("unpack the previous allocation's data to", &incoming))
        .and_then(|()| data_paths(tasks).try_for_each(|path| dir.replace(&path, &incoming.join(&path))));
    remove_dir(&incoming)?;
    replaced
}

fn write_archive(dir: &AllocDir, tasks: &[String], writer: DuplexStream) -> io::Result<()> {
    let mut archive = Builder::new(BufWriter::with_capacity(CHUNK, SyncIoBridge::new(writer)));
    archive.follow_symlinks(false);
    let added = add_trees(&mut archive, dir.root(), data_paths(tasks).map(PathBuf::from).collect());
    if added.is_err() {
        // Dropping the builder writes the end of the archive, and the reader would take it for complete.
        archive.get_mut().get_mut().shutdown()?;
    }
    added?;
    archive.into_inner()?.flush()
}

/// Walks without recursion, because a task chooses the depth.
fn add_trees(archive: &mut Builder<impl Write>, root: &Path, tops: Vec<PathBuf>) -> io::Result<()> {
    let mut linked = FirstPaths::new();
    for mut path in tops {
        let mut open = Vec::from_iter(add(archive, &mut linked, root, &path)?);
        while let Some(directory) = open.last_mut() {
            let Some(entry) = directory.next() else {
                open.pop();
                path.pop();
                continue;
            };
            path.push(entry?.file_name());
            match add(archive, &mut linked, root, &path)? {
                Some(entries) => open.push(entries),
                None => drop(path.pop()),
            }
        }
    }
    Ok(())
}

/// Adds one file. Returns its entries if it is a directory.
fn add(
    archive: &mut Builder<impl Write>,
    linked: &mut FirstPaths,
    root: &Path,
    path: &Path,
) -> io::Result<Option<fs::ReadDir>> {
    let full = root.join(path);
    let metadata = match fs::symlink_metadata(&full) {
        Ok(metadata) => metadata,
        // Files can disappear while the directory is read.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == ErrorKind::InvalidFilename => {
            warn!(path = %full.display(), "path is too long: leaving it out of the migrating disk");
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    let kind = metadata.file_type();
    if !(kind.is_dir() || kind.is_file() || kind.is_symlink()) {
        return Ok(None);
    }
    let mut records = if kind.is_symlink() { Vec::new() } else { xattr_records(&full)? };
    if kind.is_file() && metadata.nlink() > 1 {
        let first = linked.entry((metadata.dev(), metadata.ino())).or_insert_with(|| path.to_owned());
        records.extend((*first != path).then(|| (LINK_KEY.to_owned(), hex::encode(first.as_os_str().as_bytes()))));
    }
    archive.append_pax_extensions(records.iter().map(|(key, value)| (key.as_str(), value.as_bytes())))?;
    archive.append_path_with_name(&full, path)?;
    kind.is_dir().then(|| fs::read_dir(&full)).transpose()
}

fn xattr_records(path: &Path) -> io::Result<Vec<(String, String)>> {
    // Most files have none, and the kernel allocates what it is offered.
    match rustix::fs::llistxattr(path, [0; 1].as_mut_slice()) {
        Ok(_) | Err(Errno::NOTSUP) => return Ok(Vec::new()),
        Err(Errno::RANGE) => {}
        Err(error) => return Err(error.into()),
    }
    let mut names = vec![0; MAX_XATTR_BYTES];
    let length = rustix::fs::llistxattr(path, names.as_mut_slice())?;
    names.truncate(length);
    let record = |name: &[u8]| -> io::Result<(String, String)> {
        let mut value = vec![0; MAX_XATTR_BYTES];
        let length = rustix::fs::lgetxattr(path, name, value.as_mut_slice())?;
        value.truncate(length);
        Ok((format!("{XATTR_KEY}{}", hex::encode(name)), hex::encode(value)))
    };
    names.split(|byte| *byte == 0).filter(|name| is_copied(name)).map(record).collect()
}

fn is_copied(xattr: &[u8]) -> bool {
    COPIED_XATTRS.iter().any(|prefix| xattr.starts_with(prefix))
}

/// Unpacks an entry with its PAX records. `unpack_in` creates missing parents, and follows no link out of `incoming`.
fn unpack_entry(entry: &mut Entry<'_, impl Read>, incoming: &Path) -> io::Result<()> {
    entry.unpack_in(incoming)?;
    let path = incoming.join(entry.path()?);
    let decode = |text: &[u8]| hex::decode(text).map_err(|error| io::Error::new(ErrorKind::InvalidData, error));
    for record in entry.pax_extensions()?.into_iter().flatten() {
        let record = record?;
        if record.key_bytes() == LINK_KEY.as_bytes() {
            link(incoming, Path::new(&OsString::from_vec(decode(record.value_bytes())?)), &path)?;
        } else if let Some(name) = record.key_bytes().strip_prefix(XATTR_KEY.as_bytes()) {
            let name = decode(name)?;
            let value = decode(record.value_bytes())?;
            // The files matter more, and this node's file system may have no such attributes.
            if is_copied(&name)
                && let Err(error) = rustix::fs::lsetxattr(&path, name.as_slice(), &value, XattrFlags::empty())
            {
                warn!(path = %path.display(), %error, "cannot copy an extended attribute");
            }
        }
    }
    Ok(())
}

/// Replaces the file at `path` by a hard link to `first`, which is relative to `incoming`.
fn link(incoming: &Path, first: &Path, path: &Path) -> io::Result<()> {
    let first = incoming.join(first).canonicalize()?;
    if !first.starts_with(incoming.canonicalize()?) {
        return Err(io::Error::new(ErrorKind::InvalidData, "a hard link leads out of the archive"));
    }
    fs::remove_file(path)?;
    fs::hard_link(first, path)
}

fn extract(archive: impl Read, incoming: &Path) -> io::Result<()> {
    let mut archive = Archive::new(archive);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(nix::unistd::Uid::effective().is_root());
    archive.set_overwrite(true);
    // Directories come last: their modes may forbid creating the files in them.
    let mut directories = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
        // Of any task: the update may have removed one, to whose files the others can have hard links.
        let is_data = path.starts_with("alloc/data") || path.iter().nth(1).is_some_and(|name| name == "local");
        if !is_plain || !is_data {
            let message = format!("unexpected path in the archive: {}", path.display());
            return Err(io::Error::new(ErrorKind::InvalidData, message));
        }
        match entry.header().entry_type() {
            EntryType::Directory => directories.push(entry),
            EntryType::Regular | EntryType::Symlink | EntryType::GNUSparse | EntryType::Continuous => {
                unpack_entry(&mut entry, incoming)?;
            }
            // `pack` writes no other types.
            _ => {}
        }
    }
    for mut directory in directories.into_iter().rev() {
        unpack_entry(&mut directory, incoming)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use orch_model::AllocId;
    use tokio::task::spawn_blocking;
    use tokio_util::io::StreamReader;
    use uuid::Uuid;

    use super::*;
    use crate::alloc::dir::SecretsReader;

    fn dir(parent: &Path, number: u128) -> AllocDir {
        let dir = AllocDir::new(parent, AllocId::from_uuid(Uuid::from_u128(number)));
        dir.create_shared(false).unwrap();
        dir.create_task("app", &SecretsReader::HostUser(None), 1).unwrap();
        dir
    }

    #[tokio::test]
    async fn a_snapshot_has_data_with_modes_links_and_attributes_and_nothing_else() {
        let parent = tempfile::tempdir().unwrap();
        let from = dir(parent.path(), 1);
        let to = dir(parent.path(), 2);
        let root = from.root();
        fs::write(root.join("alloc/data/rows"), vec![7; 3 * CHUNK + 5]).unwrap();
        fs::create_dir(root.join("app/local/sealed")).unwrap();
        fs::write(root.join("app/local/sealed/key"), "1").unwrap();
        fs::set_permissions(root.join("app/local/sealed"), fs::Permissions::from_mode(0o500)).unwrap();
        symlink("/nowhere", root.join("app/local/link")).unwrap();
        fs::hard_link(root.join("alloc/data/rows"), root.join("app/local/same")).unwrap();
        for path in ["alloc/data/rows", "app/local"] {
            rustix::fs::setxattr(root.join(path), "user.sum", b"a\n\0", XattrFlags::empty()).unwrap();
        }
        fs::write(root.join("app/tmp/scrap"), "1").unwrap();
        fs::write(root.join("app/secrets/key"), "1").unwrap();
        fs::write(to.root().join("app/local/old"), "1").unwrap();
        let tasks = vec!["app".to_owned()];
        let archive = StreamReader::new(Box::pin(pack(from.clone(), tasks.clone(), &TaskTracker::new())));
        let target = to.clone();
        spawn_blocking(move || unpack(&target, &tasks, SyncIoBridge::new(archive))).await.unwrap().unwrap();
        let got = |path: &str| to.root().join(path);
        assert_eq!(fs::read(got("alloc/data/rows")).unwrap().len(), 3 * CHUNK + 5);
        assert_eq!(fs::read_to_string(got("app/local/sealed/key")).unwrap(), "1");
        assert_eq!(fs::metadata(got("app/local/sealed")).unwrap().permissions().mode() & 0o777, 0o500);
        assert_eq!(fs::read_link(got("app/local/link")).unwrap(), Path::new("/nowhere"));
        assert_eq!(fs::metadata(got("app/local")).unwrap().permissions().mode() & 0o777, 0o777);
        let [first, second] = ["alloc/data/rows", "app/local/same"].map(|path| got(path).metadata().unwrap().ino());
        assert_eq!(first, second);
        for path in ["alloc/data/rows", "app/local"] {
            let mut value = [0; 3];
            rustix::fs::getxattr(got(path), "user.sum", value.as_mut_slice()).unwrap();
            assert_eq!(&value, b"a\n\0", "{path}");
        }
        for absent in ["app/local/old", "app/tmp/scrap", "app/secrets/key", INCOMING] {
            assert!(!got(absent).exists(), "{absent}");
        }
        from.remove().unwrap();
        to.remove().unwrap();
    }

    #[tokio::test]
    async fn a_failure_ends_the_archive_with_an_error() {
        let parent = tempfile::tempdir().unwrap();
        let dir = AllocDir::new(parent.path(), AllocId::default());
        fs::write(dir.root(), "not a directory").unwrap();
        let chunks: Vec<_> = pack(dir, Vec::new(), &TaskTracker::new()).collect().await;
        assert!(matches!(chunks.as_slice(), [Err(_)]), "{chunks:?}");
    }

    /// An archive with a file at `path`, and before it a symbolic link.
    fn archive(path: &str, link: Option<(&str, &str)>) -> Vec<u8> {
        let mut archive = Builder::new(Vec::new());
        if let Some((at, target)) = link {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(EntryType::Symlink);
            header.set_size(0);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mode(0o777);
            archive.append_link(&mut header, at, target).unwrap();
        }
        let mut header = tar::Header::new_gnu();
        // The setter rejects the paths that these tests need.
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_size(1);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_cksum();
        archive.append(&header, &b"x"[..]).unwrap();
        archive.into_inner().unwrap()
    }

    /// CVE-2024-7625: the archive of a moved allocation wrote outside of its directory.
    #[test]
    fn archives_with_other_paths_or_truncated_ones_change_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let to = dir(parent.path(), 1);
        fs::write(to.root().join("alloc/data/kept"), "1").unwrap();
        let out = parent.path().display().to_string();
        let complete = archive("alloc/data/new", None);
        fs::write(parent.path().join("victim"), "1").unwrap();
        let mut linking = Builder::new(Vec::new());
        linking.append_pax_extensions([(LINK_KEY, hex::encode("../../victim").as_bytes())]).unwrap();
        let linking = [linking.get_ref().clone(), complete.clone()].concat();
        for bad in [
            linking,
            archive("alloc/data/../../../escaped", None),
            archive("/escaped", None),
            archive("app/secrets/key", None),
            archive("alloc/data/out/escaped", Some(("alloc/data/out", out.as_str()))),
            complete[..600].to_vec(),
        ] {
            unpack(&to, &["app".to_owned()], bad.as_slice()).unwrap_err();
            assert!(to.root().join("alloc/data/kept").exists());
        }
        assert!(!parent.path().join("escaped").exists() && !to.root().join("app/secrets/key").exists());
        to.remove().unwrap();
    }

    #[test]
    fn a_deep_tree_is_packed_with_a_small_stack() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().to_owned();
        fs::create_dir_all(root.join("d/".repeat(500))).unwrap();
        let pack = move || {
            let mut archive = Builder::new(Vec::new());
            add_trees(&mut archive, &root, vec!["d".into()]).unwrap();
            archive.into_inner().unwrap()
        };
        let packed = std::thread::Builder::new().stack_size(128 << 10).spawn(pack).unwrap().join().unwrap();
        assert_eq!(Archive::new(packed.as_slice()).entries().unwrap().count(), 500);
    }

    #[test]
    fn the_files_of_a_task_that_the_update_has_removed_are_dropped() {
        let parent = tempfile::tempdir().unwrap();
        let to = dir(parent.path(), 1);
        let both = [&archive("side/local/rows", None)[..1024], &archive("app/local/rows", None)].concat();
        unpack(&to, &["app".to_owned()], both.as_slice()).unwrap();
        assert!(to.root().join("app/local/rows").exists() && !to.root().join("side").exists());
        to.remove().unwrap();
    }
}
