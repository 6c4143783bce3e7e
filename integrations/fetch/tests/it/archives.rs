//! Archives of all formats, downloaded over HTTP.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;

use bzip2::write::BzEncoder;
use flate2::Compression;
use flate2::write::GzEncoder;
use orch_fetch::{Error, Mode, Request};

use crate::mock_server::{MockResponse, MockServer};
use crate::test_alloc::{TestAlloc, as_file, files, options};

const TREE_TAR_XZ: &[u8] = include_bytes!("../data/tree.tar.xz");
const HELLO_XZ: &[u8] = include_bytes!("../data/hello.xz");

/// The same tree as in `tree.tar.xz`.
fn tar() -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, mode, content) in [("readme", 0o644, "hello\n"), ("bin/run", 0o755, "#!/bin/sh\n")] {
        let mut header = tar::Header::new_gnu();
        header.set_mode(mode);
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, name, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn zip() -> Vec<u8> {
    let mut writer = zip::ZipWriter::new(std::io::Cursor::new(Vec::new()));
    let file = zip::write::SimpleFileOptions::default();
    for (name, mode, content) in [("readme", 0o644, "hello\n"), ("bin/run", 0o755, "#!/bin/sh\n")] {
        writer.start_file(name, file.unix_permissions(mode)).unwrap();
        writer.write_all(content.as_bytes()).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

fn gz(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn bz2(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn zst(bytes: &[u8]) -> Vec<u8> {
    zstd::encode_all(bytes, 1).unwrap()
}

/// Serves archives in all formats.
fn server() -> MockServer {
    MockServer::start(|request| match request.path.trim_start_matches('/') {
        "tree.tar" => MockResponse::ok(tar()),
        "tree.tar.gz" | "tree.tgz" | "tree" => MockResponse::ok(gz(&tar())),
        "tree.tar.bz2" | "tree.tbz2" => MockResponse::ok(bz2(&tar())),
        "tree.tar.xz" | "tree.txz" => MockResponse::ok(TREE_TAR_XZ),
        "tree.tar.zst" => MockResponse::ok(zst(&tar())),
        "tree.zip" => MockResponse::ok(zip()),
        "hello.gz" => MockResponse::ok(gz(b"hello\n")),
        "hello.bz2" => MockResponse::ok(bz2(b"hello\n")),
        "hello.xz" => MockResponse::ok(HELLO_XZ),
        "hello.zst" => MockResponse::ok(zst(b"hello\n")),
        _ => MockResponse::status(404),
    })
}

#[tokio::test]
async fn directories_of_the_agent_are_rejected_as_destinations() {
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Symlink);
    header.set_size(0);
    builder.append_link(&mut header, "private/added", "/").unwrap();
    let archive = builder.into_inner().unwrap();
    let server = MockServer::start(move |_| MockResponse::ok(archive.clone()));
    let alloc = TestAlloc::new();
    for destination in [".", "private", "private/deeper", "../db/private", ".."] {
        let request = Request { destination: alloc.at(destination), ..alloc.request(server.url("x.tar")) };
        let error = alloc.fetch(request).await.unwrap_err();
        let reason = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
        assert!(reason.contains("reserved for the agent"), "{destination}: {error}: {reason}");
    }
    assert!(files(&alloc.root()).is_empty());
    // The shared directory may have a directory of that name.
    let shared = Request { destination: alloc.at("../alloc/private"), ..alloc.request(server.url("x.tar")) };
    alloc.fetch(shared).await.unwrap();
}

#[tokio::test]
async fn archives_of_all_formats_are_unpacked_to_the_destination() {
    let server = server();
    for name in [
        "tree.tar",
        "tree.tar.gz",
        "tree.tgz",
        "tree.tar.bz2",
        "tree.tbz2",
        "tree.tar.xz",
        "tree.txz",
        "tree.tar.zst",
        "tree.zip",
    ] {
        let alloc = TestAlloc::new();
        fs::create_dir(alloc.local("bin")).unwrap();
        fs::write(alloc.local("bin/other"), "stays").unwrap();
        fs::write(alloc.local("readme"), "is replaced").unwrap();
        alloc.fetch(alloc.request(server.url(name))).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(files(&alloc.local("")), ["bin/other", "bin/run", "readme"], "{name}");
        assert_eq!(fs::read_to_string(alloc.local("readme")).unwrap(), "hello\n", "{name}");
        assert_eq!(fs::metadata(alloc.local("bin/run")).unwrap().permissions().mode() & 0o7777, 0o755, "{name}");
    }
}

#[tokio::test]
async fn a_single_compressed_file_is_decompressed() {
    let server = server();
    for name in ["hello.gz", "hello.bz2", "hello.xz", "hello.zst"] {
        let alloc = TestAlloc::new();
        alloc.fetch(alloc.request(server.url(name))).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        alloc.fetch(as_file(&alloc, server.url(name), "local/given")).await.unwrap();
        assert_eq!(files(&alloc.local("")), ["given", "hello"], "{name}");
        assert_eq!(fs::read_to_string(alloc.local("hello")).unwrap(), "hello\n", "{name}");
    }
}

#[tokio::test]
async fn the_option_archive_overrides_the_file_name() {
    let alloc = TestAlloc::new();
    let server = server();
    let with = |name: &str, archive: &str| Request {
        options: options(&[("archive", archive)]),
        ..alloc.request(server.url(name))
    };
    alloc.fetch(with("tree", "tar.gz")).await.unwrap();
    alloc.fetch(with("tree.zip", "false")).await.unwrap();
    assert_eq!(files(&alloc.local("")), ["bin/run", "readme", "tree.zip"]);
    let wrong = TestAlloc::new();
    let error = wrong
        .fetch_error(Request { options: options(&[("archive", "zip")]), ..wrong.request(server.url("tree.tar")) })
        .await;
    assert!(matches!(error, Error::Content { .. }), "{error}");
}

#[tokio::test]
async fn only_the_subdirectory_is_placed() {
    let alloc = TestAlloc::new();
    let server = server();
    let dir = |source: &str| Request {
        mode: Mode::Dir,
        destination: alloc.at("local/new/dir"),
        ..alloc.request(server.url(source))
    };
    alloc.fetch(dir("tree.zip//[a-c]i*")).await.unwrap();
    assert_eq!(files(&alloc.local("")), ["new/dir/run"]);
    alloc.fetch(as_file(&alloc, server.url("tree.tgz//bin/run"), "local/run")).await.unwrap();
    alloc.fetch(as_file(&alloc, server.url("tree.tgz//bin"), "local/run2")).await.unwrap();
    assert_eq!(files(&alloc.local("")), ["new/dir/run", "run", "run2"]);

    for (request, expected) in [
        (dir("tree.zip//missing"), "\"missing\" does not exist"),
        (dir("tree.zip//*"), "several"),
        (dir("tree.zip//readme"), "is a file"),
        (as_file(&alloc, server.url("tree.zip"), "local/x"), "exactly one file"),
    ] {
        let error = alloc.fetch(request).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn the_checksum_is_that_of_the_compressed_file() {
    let alloc = TestAlloc::new();
    let server = server();
    let request = |checksum: &str| Request {
        options: options(&[("checksum", checksum)]),
        ..alloc.request(server.url("hello.xz"))
    };
    // The digest of the decompressed file.
    alloc.fetch_error(request("md5:b1946ac92492d2347c6235b4d2611184")).await;
    alloc.fetch(request(include_str!("../data/hello.xz.md5").trim())).await.unwrap();
}

#[tokio::test]
async fn an_archive_that_leads_out_of_the_destination_writes_nothing() {
    let alloc = TestAlloc::new();
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(5);
    header.set_mode(0o644);
    builder.append_data(&mut header.clone(), "first", &b"fine\n"[..]).unwrap();
    header.as_old_mut().name[..12].copy_from_slice(b"../../escape");
    header.set_cksum();
    builder.append(&header, &b"evil\n"[..]).unwrap();
    let server = MockServer::of(builder.into_inner().unwrap());
    let error = alloc.fetch_error(alloc.request(server.url("x.tar"))).await;
    assert!(matches!(error, Error::Content { .. }), "{error}");
    assert!(error.to_string().contains("leads out"), "{error}");
}

#[tokio::test]
async fn links_that_lead_out_through_other_links_are_rejected_unless_inspection_is_disabled() {
    // The text of each link stays inside. But `a/up` is the top directory, so `out` is its parent.
    let mut builder = tar::Builder::new(Vec::new());
    for (name, target) in [("a/up", ".."), ("out", "a/up/..")] {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        builder.append_link(&mut header, name, target).unwrap();
    }
    let server = MockServer::of(builder.into_inner().unwrap());
    let mut alloc = TestAlloc::new();
    let error = alloc.fetch_error(alloc.request(server.url("x.tar"))).await;
    assert!(matches!(error, Error::Content { .. }) && error.to_string().contains("\"out\""), "{error}");

    alloc.config.disable_artifact_inspection = true;
    alloc.fetch(alloc.request(server.url("x.tar"))).await.unwrap();
    assert_eq!(files(&alloc.local("")), ["a/up", "out"]);
}

#[tokio::test]
async fn a_root_file_system_keeps_its_absolute_links() {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, target) in [("bin/sh", "/bin/busybox"), ("etc/release", "/usr/lib/release"), ("lib", "usr/lib")] {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        builder.append_link(&mut header, name, target).unwrap();
    }
    let server = MockServer::of(builder.into_inner().unwrap());
    let alloc = TestAlloc::new();
    alloc.fetch(alloc.request(server.url("rootfs.tar"))).await.unwrap();
    assert_eq!(fs::read_link(alloc.local("etc/release")).unwrap().to_str(), Some("/usr/lib/release"));
    // Later downloads do not follow them.
    let through = Request { destination: alloc.at("local/etc/release/x"), ..alloc.request(server.url("rootfs.tar")) };
    assert!(matches!(alloc.fetch(through).await, Err(Error::Place { .. })));
}

#[tokio::test]
async fn configured_limits_apply_to_unpacking() {
    let server = server();
    let mut alloc = TestAlloc::new();
    alloc.config.decompression_file_count_limit = 1;
    let error = alloc.fetch_error(alloc.request(server.url("tree.zip"))).await;
    assert!(matches!(error, Error::TooLarge { .. }) && error.to_string().contains("count"), "{error}");
    alloc.config.decompression_size_limit = 10;
    alloc.config.decompression_file_count_limit = 0;
    let error = alloc.fetch_error(alloc.request(server.url("tree.tar.xz"))).await;
    assert!(matches!(error, Error::TooLarge { .. }) && error.to_string().contains("size"), "{error}");
}
