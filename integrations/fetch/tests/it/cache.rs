//! The artifacts that a node keeps. Each fetch has a new `Fetcher`, as after a restart of the agent.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use orch_fetch::{Error, Fetcher, JobVersion, Request, Tenant};

use crate::mock_server::{BodyEnd, MockResponse, MockServer};
use crate::test_alloc::{TestAlloc, files, options};

/// Answers with the path, or with the status in the second result.
fn server() -> (MockServer, Arc<AtomicU16>) {
    let status = Arc::new(AtomicU16::new(200));
    let shared = Arc::clone(&status);
    let server = MockServer::start(move |request| match shared.load(Ordering::Relaxed) {
        200 => MockResponse::ok(request.path.trim_start_matches('/')),
        status => MockResponse::status(status),
    });
    (server, status)
}

fn request(alloc: &TestAlloc, url: String, namespace: &str, version: u64) -> Request {
    let job = JobVersion { id: "web".into(), create_index: 7, version };
    Request { tenant: Some(Tenant { namespace: namespace.into(), job: Some(job) }), ..alloc.request(url) }
}

fn with_checksum(request: Request, content: &str) -> Request {
    let sha256 = orch_host::checksum::sha256(&mut content.as_bytes()).unwrap();
    Request { options: options(&[("checksum", &sha256)]), ..request }
}

/// Fetches a single file. Returns its content, and damages the task's copy.
async fn fetch(alloc: &TestAlloc, request: Request) -> Result<String, Error> {
    let path = alloc.local(request.source.rsplit('/').next().unwrap());
    Fetcher::new(alloc.config.clone()).fetch(request).await?;
    let content = fs::read_to_string(&path).unwrap();
    fs::write(path, "changed by the task").unwrap();
    Ok(content)
}

#[tokio::test]
async fn an_artifact_with_a_checksum_is_downloaded_once_for_each_namespace() {
    let alloc = TestAlloc::new();
    let (server, _) = server();
    for (namespace, version, downloads) in [("a", 0, 1), ("a", 0, 1), ("a", 1, 1), ("b", 0, 2)] {
        let request = with_checksum(request(&alloc, server.url("app"), namespace, version), "app");
        assert_eq!((fetch(&alloc, request).await.unwrap().as_str(), server.requests().len()), ("app", downloads));
    }
}

#[tokio::test]
async fn the_copy_of_an_artifact_without_a_checksum_serves_only_its_version_while_the_source_is_away() {
    let alloc = TestAlloc::new();
    let (server, status) = server();
    let of = |namespace, version| request(&alloc, server.url("app"), namespace, version);
    for downloads in [1, 2] {
        fetch(&alloc, of("a", 3)).await.unwrap();
        assert_eq!(server.requests().len(), downloads);
    }
    status.store(503, Ordering::Relaxed);
    assert_eq!(fetch(&alloc, of("a", 3)).await.unwrap(), "app");
    assert!(fetch(&alloc, of("a", 4)).await.is_err());
    assert!(fetch(&alloc, of("b", 3)).await.is_err());
    for withdrawn in [403, 404] {
        status.store(200, Ordering::Relaxed);
        fetch(&alloc, of("a", 3)).await.unwrap();
        for answer in [withdrawn, 503] {
            status.store(answer, Ordering::Relaxed);
            assert!(fetch(&alloc, of("a", 3)).await.is_err(), "{answer} after {withdrawn}");
        }
    }
}

#[tokio::test]
async fn the_copy_serves_while_the_source_hangs() {
    let alloc = TestAlloc::new();
    let has_answered = AtomicBool::new(false);
    let server = MockServer::start(move |_| {
        let end = if has_answered.swap(true, Ordering::Relaxed) { BodyEnd::Stalled } else { BodyEnd::Complete };
        MockResponse { end, ..MockResponse::ok("app") }
    });
    for _ in 0..2 {
        assert_eq!(fetch(&alloc, request(&alloc, server.url("app"), "a", 0)).await.unwrap(), "app");
    }
}

#[tokio::test]
async fn a_copy_that_a_power_cut_has_damaged_is_downloaded_again() {
    let alloc = TestAlloc::new();
    let (server, _) = server();
    let request = with_checksum(request(&alloc, server.url("app"), "a", 0), "app");
    fetch(&alloc, request.clone()).await.unwrap();
    let scratch = alloc.path("scratch");
    let kept = files(&scratch).into_iter().find(|path| path.ends_with("/app")).unwrap();
    fs::write(scratch.join(kept), "\0\0\0").unwrap();
    assert_eq!((fetch(&alloc, request).await.unwrap().as_str(), server.requests().len()), ("app", 2));
}

#[tokio::test]
async fn a_kept_archive_has_the_same_files() {
    let alloc = TestAlloc::new();
    let archive = include_bytes!("../data/tree.tar.xz");
    let server = MockServer::of(archive.to_vec());
    let sha256 = orch_host::checksum::sha256(&mut &archive[..]).unwrap();
    for destination in ["local/first", "local/second"] {
        let request = request(&alloc, server.url("tree.tar.xz"), "a", 0);
        let request =
            Request { options: options(&[("checksum", &sha256)]), destination: alloc.at(destination), ..request };
        Fetcher::new(alloc.config.clone()).fetch(request).await.unwrap();
    }
    assert_eq!((files(&alloc.local("second")), server.requests().len()), (files(&alloc.local("first")), 1));
    assert!(!files(&alloc.local("second")).is_empty());
}

#[tokio::test]
async fn a_namespace_that_fills_the_cache_displaces_its_own_artifacts() {
    let mut alloc = TestAlloc::new();
    // Three small files.
    alloc.config.cache_size = 3 * 4096;
    let (server, _) = server();
    for (namespace, name) in [("modest", "a"), ("greedy", "b"), ("greedy", "c"), ("greedy", "d"), ("modest", "a")] {
        fetch(&alloc, with_checksum(request(&alloc, server.url(name), namespace, 0), name)).await.unwrap();
    }
    assert_eq!(server.requests().len(), 4);
}

#[tokio::test]
async fn the_least_recently_used_artifact_leaves_a_full_cache() {
    let mut alloc = TestAlloc::new();
    // Two small files.
    alloc.config.cache_size = 8192;
    let (server, _) = server();
    for (name, downloads) in [("a", 1), ("b", 2), ("a", 2), ("c", 3), ("a", 3), ("b", 4)] {
        fetch(&alloc, with_checksum(request(&alloc, server.url(name), "a", 0), name)).await.unwrap();
        assert_eq!(server.requests().len(), downloads, "{name}");
    }
    alloc.config.cache_size = 0;
    Fetcher::new(alloc.config.clone()).relieve_disk();
    assert_eq!(files(&alloc.path("scratch")), [""; 0]);
}
