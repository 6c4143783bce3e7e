//! Limits, unreachable sources, invalid destinations and cancelled downloads.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use orch_fetch::{Error, Fetcher, Request};

use crate::mock_server::{BodyEnd, MockResponse, MockServer};
use crate::test_alloc::{TestAlloc, as_file, files, options};

#[tokio::test]
async fn errors_name_an_unknown_host_and_a_refused_connection() {
    let alloc = TestAlloc::new();
    let error = alloc.fetch_error(alloc.request("http://orch-no-such-host.invalid/x")).await;
    assert!(matches!(error, Error::Fetch { .. }) && error.is_recoverable(), "{error}");
    assert!(error.to_string().contains("lookup"), "{error}");

    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let error = alloc.fetch_error(alloc.request(format!("http://{closed}/x"))).await;
    assert!(error.to_string().contains("refused") && error.to_string().contains("tried 3 times"), "{error}");
}

#[tokio::test]
async fn a_download_over_the_limit_stops_with_or_without_content_length() {
    let mut alloc = TestAlloc::new();
    alloc.config.http_max_size = 1000;
    let server = MockServer::of(vec![b'x'; 1001]);
    let error = alloc.fetch_error(alloc.request(server.url("x"))).await;
    assert!(matches!(error, Error::TooLarge { .. }), "{error}");

    let chunked = MockServer::start(|_| MockResponse {
        headers: vec![("transfer-encoding".into(), "chunked".into())],
        ..MockResponse::ok([&b"3e9\r\n"[..], &[b'x'; 1001], b"\r\n0\r\n\r\n"].concat())
    });
    let error = alloc.fetch_error(alloc.request(chunked.url("x"))).await;
    assert!(matches!(error, Error::TooLarge { .. }), "{error}");
}

#[tokio::test]
async fn a_stalled_download_times_out() {
    let mut alloc = TestAlloc::new();
    alloc.config.http_read_timeout = Duration::from_millis(300);
    let server = MockServer::start(|_| MockResponse { end: BodyEnd::Stalled, ..MockResponse::ok("he") });
    let error = alloc.fetch_error(alloc.request(server.url("x"))).await;
    assert!(matches!(error, Error::TooSlow { limit, .. } if limit == Duration::from_millis(300)), "{error}");
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn dropping_a_fetch_kills_its_process() {
    let alloc = TestAlloc::new();
    let (requested, received) = tokio::sync::oneshot::channel();
    let requested = parking_lot::Mutex::new(Some(requested));
    let server = MockServer::start(move |_| {
        if let Some(requested) = requested.lock().take() {
            requested.send(()).unwrap();
        }
        MockResponse { end: BodyEnd::Stalled, ..MockResponse::ok("he") }
    });
    let fetcher = Fetcher::new(alloc.config.clone());
    tokio::select! {
        result = fetcher.fetch(alloc.request(server.url("x"))) => panic!("{result:?}"),
        result = received => result.unwrap(),
    }
    // Joins the connection's thread, which returns only after the child closed the connection.
    drop(server);
    assert!(files(&alloc.root()).is_empty());
}

#[tokio::test]
async fn a_destination_behind_a_link_is_rejected() {
    let alloc = TestAlloc::new();
    let server = MockServer::of("hello\n");
    fs::create_dir(alloc.path("outside")).unwrap();
    fs::write(alloc.path("outside/x"), "untouched").unwrap();
    symlink(alloc.path("outside"), alloc.local("link")).unwrap();
    for destination in ["local/link", "local/link/deeper"] {
        let request = Request { destination: alloc.at(destination), ..alloc.request(server.url("x")) };
        let error = alloc.fetch(request).await.unwrap_err();
        assert!(matches!(error, Error::Place { .. }), "{destination}: {error}");
    }
    // A link at the destination is replaced; its target stays unchanged.
    symlink(alloc.path("outside/x"), alloc.local("x")).unwrap();
    alloc.fetch(as_file(&alloc, server.url("x"), "local/x")).await.unwrap();
    assert_eq!(fs::read_to_string(alloc.local("x")).unwrap(), "hello\n");
    assert_eq!(fs::read_to_string(alloc.path("outside/x")).unwrap(), "untouched");
    assert_eq!(files(&alloc.path("outside")), ["x"]);

    let outside = Request { destination: alloc.path("outside"), ..alloc.request(server.url("x")) };
    assert!(matches!(alloc.fetch(outside).await.unwrap_err(), Error::Destination { .. }));
}

#[tokio::test]
async fn an_invalid_request_starts_no_process_and_is_not_recoverable() {
    let mut alloc = TestAlloc::new();
    alloc.config.exe = "/no/such/program".into();
    for source in ["", "hg::https://x.example/r", "file:///etc/passwd"] {
        let error = alloc.fetch_error(alloc.request(source)).await;
        assert!(matches!(error, Error::Malformed { .. }) && !error.is_recoverable(), "{error}");
    }
    let bad = Request { options: options(&[("checksum", "sha256:12")]), ..alloc.request("https://x.example/f") };
    assert!(!alloc.fetch_error(bad).await.is_recoverable());
    let error = alloc.fetch_error(alloc.request("https://x.example/f")).await;
    assert!(matches!(error, Error::Child { .. }) && error.is_recoverable(), "{error}");
}
