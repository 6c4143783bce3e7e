use std::fs;
use std::io::{Cursor, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::time::Duration;

use tempfile::TempDir;
use zip::write::SimpleFileOptions;

use super::*;
use crate::failure::FailureKind;

const NO_LIMITS: Limits = Limits {
    rate: 0,
    download_bytes: 0,
    unpacked_bytes: 0,
    unpacked_entries: 0,
    http_timeout: Duration::ZERO,
    git_timeout: Duration::ZERO,
    s3_timeout: Duration::ZERO,
    silence: None,
    attempts: 1,
    backoff: Duration::ZERO,
};

/// Builds tar archives, also with entries that the `tar` crate refuses to write.
#[derive(Default)]
struct Tarball(Vec<u8>);

impl Tarball {
    fn entry(mut self, kind: tar::EntryType, name: &str, link: &str, mode: u32, content: &[u8]) -> Self {
        let mut header = tar::Header::new_gnu();
        // The setters reject names such as `../x`.
        let old = header.as_old_mut();
        old.name[..name.len()].copy_from_slice(name.as_bytes());
        old.linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(content.len() as u64);
        header.set_mtime(1_000_000_000);
        header.set_cksum();
        self.0.extend_from_slice(header.as_bytes());
        self.0.extend_from_slice(content);
        self.0.resize(self.0.len().next_multiple_of(512), 0);
        self
    }

    fn file(self, name: &str, content: &str) -> Self {
        self.entry(tar::EntryType::Regular, name, "", 0o644, content.as_bytes())
    }

    fn symlink(self, name: &str, target: &str) -> Self {
        self.entry(tar::EntryType::Symlink, name, target, 0o777, b"")
    }

    fn hard_link(self, name: &str, target: &str) -> Self {
        self.entry(tar::EntryType::Link, name, target, 0o644, b"")
    }

    fn of(self, kind: tar::EntryType, name: &str) -> Self {
        self.entry(kind, name, "", 0o644, b"")
    }

    fn directory(self, name: &str, mode: u32) -> Self {
        self.entry(tar::EntryType::Directory, name, "", mode, b"")
    }

    fn end(mut self) -> Vec<u8> {
        self.0.extend_from_slice(&[0; 1024]);
        self.0
    }
}

/// A directory to unpack to, next to a file that must not change.
struct UnpackDir(TempDir);

impl UnpackDir {
    fn new() -> Self {
        let dir = Self(TempDir::new().unwrap());
        fs::create_dir(dir.0.path().join("in")).unwrap();
        fs::write(dir.0.path().join("outside"), "untouched").unwrap();
        dir
    }

    fn unpack(&self, archive: Archive, bytes: &[u8], limits: Limits) -> Result<(), Failure> {
        let packed = self.0.path().join("packed");
        fs::write(&packed, bytes).unwrap();
        let result = unpack(archive, File::open(&packed).unwrap(), &Dir::open(&self.path("")).unwrap(), "one", &limits);
        fs::remove_file(packed).unwrap();
        result
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.0.path().join("in").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn assert_outside_unchanged(&self, case: &str) {
        let mut names: Vec<_> = fs::read_dir(self.0.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, ["in", "outside"], "{case}");
        assert_eq!(fs::read_to_string(self.0.path().join("outside")).unwrap(), "untouched", "{case}");
    }
}

fn zipped(fill: impl FnOnce(&mut zip::ZipWriter<Cursor<Vec<u8>>>)) -> Vec<u8> {
    let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
    fill(&mut writer);
    writer.finish().unwrap().into_inner()
}

#[test]
fn tar_keeps_contents_modes_times_and_inner_links() {
    let dir = UnpackDir::new();
    let packed = Tarball::default()
        .directory("./", 0o755)
        .directory("d/", 0o500)
        .entry(tar::EntryType::Regular, "d/run", "", 0o6755, b"#!/bin/sh\n")
        .symlink("link", "d/run")
        .hard_link("d/twin", "d/run")
        .symlink("d/up", "../link")
        .file("deep/er/file", "x")
        .end();
    dir.unpack(Archive::Tar, &packed, NO_LIMITS).unwrap();
    let run = fs::metadata(dir.path("d/run")).unwrap();
    assert_eq!(run.permissions().mode() & 0o7777, 0o755, "setuid is removed");
    assert_eq!(run.mtime(), 1_000_000_000);
    assert_eq!(run.ino(), fs::metadata(dir.path("d/twin")).unwrap().ino());
    assert_eq!(fs::metadata(dir.path("d")).unwrap().permissions().mode() & 0o7777, 0o700);
    assert_eq!(dir.read("d/up"), "#!/bin/sh\n");
    assert_eq!(dir.read("deep/er/file"), "x");
}

#[test]
fn entries_that_lead_out_of_the_directory_are_rejected() {
    let tar = Tarball::default;
    for (case, packed) in [
        ("leads out of the artifact", tar().file("../outside", "evil")),
        ("leads out of the artifact", tar().file("a/../../outside", "evil")),
        ("leads out of the artifact", tar().directory("../new", 0o755)),
        ("absolute path", tar().file("/tmp/orch-evil", "evil")),
        ("leads out of the artifact", tar().symlink("l", "../outside")),
        ("leads out of the artifact", tar().symlink("l", "/../outside")),
        ("leads out of the artifact", tar().symlink("a/b/l", "../../../outside")),
        ("through a link", tar().directory("d", 0o755).symlink("l", "d").file("l/x", "evil")),
        ("through a link", tar().symlink("a/b", ".").hard_link("h", "a/b/x")),
        ("leads out of the artifact", tar().hard_link("h", "../outside")),
        ("absolute path", tar().hard_link("h", "/etc/passwd")),
        ("not one of its files", tar().symlink("l", "x").hard_link("h", "l")),
        ("not one of its files", tar().hard_link("h", "missing")),
        ("device or pipe", tar().of(tar::EntryType::Char, "null")),
        ("device or pipe", tar().of(tar::EntryType::Block, "disk")),
        ("device or pipe", tar().of(tar::EntryType::Fifo, "pipe")),
        ("conflicts with a directory", tar().file("d/x", "1").file("d", "2")),
        ("link or a file", tar().file("f", "1").file("f/x", "2")),
    ] {
        let dir = UnpackDir::new();
        let failure = dir.unpack(Archive::Tar, &packed.end(), NO_LIMITS).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Content, "{case}: {failure:?}");
        assert!(failure.reason.contains(case), "{case}: {failure:?}");
        dir.assert_outside_unchanged(case);
    }
}

#[test]
fn a_root_file_system_keeps_absolute_links_and_loses_device_nodes() {
    let dir = UnpackDir::new();
    let packed = Tarball::default()
        .symlink("./bin/sh", "/bin/busybox")
        .symlink("./etc/mtab", "../proc/self/mounts")
        .of(tar::EntryType::Char, "./dev/null")
        .of(tar::EntryType::Block, "./dev/disk/sda")
        .end();
    dir.unpack(Archive::Tar, &packed, NO_LIMITS).unwrap();
    assert_eq!(fs::read_link(dir.path("bin/sh")).unwrap().to_str(), Some("/bin/busybox"));
    assert!(!dir.path("dev/null").exists());
}

/// A sparse file, which the `tar` crate cannot write: PAX records before the entry.
fn sparse(records: &[(&str, &str)], name: &str, content: &[u8]) -> Tarball {
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_pax_extensions(records.iter().map(|(key, value)| (*key, value.as_bytes()))).unwrap();
    Tarball(builder.get_ref().clone()).entry(tar::EntryType::Regular, name, "", 0o644, content)
}

#[test]
fn sparse_files_of_all_formats_are_expanded() {
    let expected = format!("{}ab{}cd{}", "\0".repeat(3), "\0".repeat(600), "\0".repeat(5));
    let size = expected.len().to_string();
    let mut listed = b"2\n3\n2\n605\n2\n".to_vec();
    listed.resize(512, 0);
    listed.extend_from_slice(b"abcd");
    let numbers = [
        ("GNU.sparse.offset", "3"),
        ("GNU.sparse.numbytes", "2"),
        ("GNU.sparse.offset", "605"),
        ("GNU.sparse.numbytes", "2"),
    ];
    for (version, packed) in [
        ("0.0", sparse(&[&[("GNU.sparse.size", size.as_str())][..], &numbers].concat(), "f", b"abcd")),
        (
            "0.1",
            sparse(
                &[("GNU.sparse.name", "f"), ("GNU.sparse.size", &size), ("GNU.sparse.map", "3,2,605,2")],
                "GNUSparseFile.7/f",
                b"abcd",
            ),
        ),
        (
            "1.0",
            sparse(
                &[
                    ("GNU.sparse.major", "1"),
                    ("GNU.sparse.minor", "0"),
                    ("GNU.sparse.name", "f"),
                    ("GNU.sparse.realsize", &size),
                ],
                "GNUSparseFile.7/f",
                &listed,
            ),
        ),
    ] {
        let dir = UnpackDir::new();
        dir.unpack(Archive::Tar, &packed.file("next", "x").end(), NO_LIMITS).unwrap();
        assert_eq!((dir.read("f"), dir.read("next")), (expected.clone(), "x".to_owned()), "{version}");
    }
    let pack_with_map = |map: &str| sparse(&[("GNU.sparse.size", "9"), ("GNU.sparse.map", map)], "f", b"abcd").end();
    for map in ["3,2,1,2", "8,4", "1,2,3", "x"] {
        let failure = UnpackDir::new().unpack(Archive::Tar, &pack_with_map(map), NO_LIMITS).unwrap_err();
        assert!(failure.reason.contains("sparse"), "{map}: {failure:?}");
    }
}

#[test]
fn a_file_replaces_an_existing_link_instead_of_its_target() {
    let dir = UnpackDir::new();
    std::os::unix::fs::symlink("../outside", dir.path("x")).unwrap();
    fs::hard_link(dir.0.path().join("outside"), dir.path("y")).unwrap();
    let packed = Tarball::default().file("x", "new").file("y", "new").symlink("z", "x").file("z", "new").end();
    dir.unpack(Archive::Tar, &packed, NO_LIMITS).unwrap();
    assert_eq!([dir.read("x"), dir.read("y"), dir.read("z")], ["new", "new", "new"]);
    assert!(fs::symlink_metadata(dir.path("z")).unwrap().is_file());
    dir.assert_outside_unchanged("replaced");
}

#[test]
fn zip_keeps_contents_modes_and_inner_links_and_rejects_outer_ones() {
    let file = SimpleFileOptions::default();
    let dir = UnpackDir::new();
    let packed = zipped(|zip| {
        zip.add_directory("d", file).unwrap();
        zip.start_file("d/run", file.unix_permissions(0o4755)).unwrap();
        zip.write_all(b"#!/bin/sh\n").unwrap();
        zip.add_symlink("link", "d/run", file).unwrap();
    });
    dir.unpack(Archive::Zip, &packed, NO_LIMITS).unwrap();
    assert_eq!(dir.read("link"), "#!/bin/sh\n");
    assert_eq!(fs::metadata(dir.path("d/run")).unwrap().permissions().mode() & 0o7777, 0o755);

    for (name, target) in [("../outside", None), ("/tmp/orch-evil", None), ("l", Some("../outside"))] {
        let dir = UnpackDir::new();
        let packed = zipped(|zip| match target {
            Some(target) => zip.add_symlink(name, target, file).unwrap(),
            None => zip.start_file(name, file).unwrap(),
        });
        let failure = dir.unpack(Archive::Zip, &packed, NO_LIMITS).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Content, "{name} {target:?}");
        dir.assert_outside_unchanged(name);
    }
}

/// CVE-2023-0821: an archive filled the disks of Nomad's clients.
#[test]
fn unpacking_stops_at_the_limits() {
    let zeros = vec![0; 4 << 20];
    let bomb = |bytes: &[u8]| zstd::encode_all(bytes, 1).unwrap();
    let tar = Tarball::default().entry(tar::EntryType::Regular, "zeros", "", 0o644, &zeros).end();
    let many = (0..20).fold(Tarball::default(), |tar, number| tar.file(&format!("f{number}"), "")).end();
    let zip = zipped(|zip| {
        zip.start_file("zeros", SimpleFileOptions::default()).unwrap();
        zip.write_all(&zeros).unwrap();
    });
    let limits = Limits { unpacked_bytes: 1 << 20, unpacked_entries: 10, ..NO_LIMITS };
    for (archive, packed, setting) in [
        (Archive::TarZst, bomb(&tar), "decompression_size_limit"),
        (Archive::Zst, bomb(&zeros), "decompression_size_limit"),
        (Archive::Zip, zip, "decompression_size_limit"),
        (Archive::Tar, many, "decompression_file_count_limit"),
    ] {
        let dir = UnpackDir::new();
        let failure = dir.unpack(archive, &packed, limits).unwrap_err();
        assert_eq!(failure.kind, FailureKind::TooLarge, "{archive:?}");
        assert!(failure.reason.contains(setting), "{failure:?}");
        let written: u64 = fs::read_dir(dir.path("")).unwrap().map(|e| e.unwrap().metadata().unwrap().len()).sum();
        assert!(written <= 1 << 20, "{archive:?} wrote {written} bytes");
        dir.unpack(archive, &packed, NO_LIMITS).unwrap();
    }
}

#[test]
fn a_huge_header_is_rejected() {
    let tar = Tarball::default().entry(tar::EntryType::GNULongName, "long", "", 0o644, &vec![b'a'; 17 << 20]);
    let failure = UnpackDir::new().unpack(Archive::Tar, &tar.file("short", "").end(), NO_LIMITS).unwrap_err();
    assert!(failure.reason.contains("header has more than 16 MiB"), "{failure:?}");
}

#[test]
fn damaged_archives_are_rejected() {
    let whole = Tarball::default().file("f", &"content".repeat(1000)).end();
    let packed = zstd::encode_all(&whole[..], 1).unwrap();
    for (archive, bytes) in [
        (Archive::Tar, b"this is no archive, however long it may be".repeat(20)),
        (Archive::Tar, whole[..2000].to_vec()),
        (Archive::TarZst, packed[..packed.len() - 10].to_vec()),
        (Archive::TarGz, whole.clone()),
        (Archive::TarBz2, whole.clone()),
        (Archive::TarXz, whole.clone()),
        (Archive::Zip, whole.clone()),
        (Archive::Gz, b"text".to_vec()),
        (Archive::Bz2, b"text".to_vec()),
        (Archive::Xz, b"text".to_vec()),
        (Archive::Zst, b"text".to_vec()),
    ] {
        let failure = UnpackDir::new().unpack(archive, &bytes, NO_LIMITS).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Content, "{archive:?}: {failure:?}");
    }
}
