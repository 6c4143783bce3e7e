//! Single files over HTTP: names, modes, headers, logins, checksums, redirects, retries.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use orch_fetch::{Error, Mode, Request};

use crate::mock_server::{BodyEnd, MockResponse, MockServer};
use crate::test_alloc::{TestAlloc, as_file, files, options};

const HELLO_SHA256: &str = "5891b5b522d5df086d0ff0b110fbd9d21bb4fc7163af34d08286a2e846f6be03";
const HELLO_SHA512: &str = "e7c22b994c59d9cf2b48e549b1e24666636045930d3da7c1acb299d1c3b7f931f94aae41edda2c2b207a36e10f8bcb8d\
                            45223e54878f5b316e7ce3b6bc019629";

#[tokio::test]
async fn a_file_keeps_its_name_in_the_destination_directory() {
    let alloc = TestAlloc::new();
    let server = MockServer::of("hello\n");
    alloc.fetch(alloc.request(server.url("dir/hello%20world?version=1"))).await.unwrap();
    assert_eq!(fs::read_to_string(alloc.local("hello world")).unwrap(), "hello\n");
    assert_eq!(server.requests()[0].query, "version=1");

    let named = Request { options: options(&[("filename", "mine")]), ..alloc.request(server.url("x")) };
    alloc.fetch(named).await.unwrap();
    assert_eq!(files(&alloc.root()), ["web/local/hello world", "web/local/mine"]);
}

#[tokio::test]
async fn with_mode_file_the_destination_is_the_file() {
    let alloc = TestAlloc::new();
    let server = MockServer::of("hello\n");
    fs::create_dir(alloc.local("there")).unwrap();
    fs::write(alloc.local("there/config"), "old").unwrap();
    alloc.fetch(as_file(&alloc, server.url(""), "local/there/config")).await.unwrap();
    assert_eq!(fs::read_to_string(alloc.local("there/config")).unwrap(), "hello\n");

    let error = alloc.fetch(as_file(&alloc, server.url("x"), "local/there")).await.unwrap_err();
    assert!(matches!(error, Error::Place { .. }), "{error}");
}

#[tokio::test]
async fn mode_dir_rejects_a_single_file() {
    let alloc = TestAlloc::new();
    let server = MockServer::of("hello\n");
    let error = alloc.fetch_error(Request { mode: Mode::Dir, ..alloc.request(server.url("x")) }).await;
    assert!(!error.is_recoverable() && error.to_string().contains("archive"), "{error}");
}

#[tokio::test]
async fn checksums_of_all_forms_are_verified() {
    let alloc = TestAlloc::new();
    let server = {
        MockServer::start(|request| match request.path.as_str() {
            "/SHA256SUMS" => {
                MockResponse::ok(format!("{HELLO_SHA256}  hello\n{}  other\n", HELLO_SHA256.replace('5', "6")))
            }
            _ => MockResponse::ok("hello\n"),
        })
    };
    let listed = format!("file:{}", server.url("SHA256SUMS"));
    let sum =
        |checksum: &str| Request { options: options(&[("checksum", checksum)]), ..alloc.request(server.url("hello")) };
    let digests = ["md5:b1946ac92492d2347c6235b4d2611184", "sha1:f572d396fae9206628714fb2ce00f72e94f2258f"];
    let sha256 = format!("sha256:{}", HELLO_SHA256.to_uppercase());
    for good in digests.into_iter().chain([&*sha256, HELLO_SHA256, &format!("sha512:{HELLO_SHA512}"), &listed]) {
        alloc.fetch(sum(good)).await.unwrap_or_else(|error| panic!("{good}: {error}"));
        fs::remove_file(alloc.local("hello")).unwrap();
    }
    let wrong = format!("sha256:{}", HELLO_SHA256.replace('5', "6"));
    let error = alloc.fetch_error(sum(&wrong)).await;
    assert!(matches!(error, Error::Checksum { .. }) && error.is_recoverable(), "{error}");
    assert!(error.to_string().contains(HELLO_SHA256), "{error}");

    let other = Request { source: server.url("other"), ..sum(&listed) };
    assert!(matches!(alloc.fetch_error(other).await, Error::Checksum { .. }));
    let missing = Request { source: server.url("third"), ..sum(&listed) };
    assert!(alloc.fetch_error(missing).await.to_string().contains("does not list \"third\""));
}

#[tokio::test]
async fn content_encoding_is_decoded() {
    let gzip = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut encoder, bytes).unwrap();
        encoder.finish().unwrap()
    };
    let encoded = |body: Vec<u8>| MockResponse {
        headers: vec![("content-encoding".into(), "gzip".into())],
        ..MockResponse::ok(body)
    };
    let (alloc, server) = (TestAlloc::new(), {
        MockServer::start(move |request| match request.path.as_str() {
            "/SUMS" => encoded(gzip(format!("{HELLO_SHA256}  hello\n").as_bytes())),
            "/packed.gz" => encoded(gzip(&gzip(b"hello\n"))),
            // Decoded for `hello`. Kept for `named.gz`, where the header describes the file itself.
            "/named.gz" | "/hello" => encoded(gzip(b"hello\n")),
            _ => encoded(b"no gzip".to_vec()),
        })
    });
    let sum = format!("file:{}", server.url("SUMS"));
    let hello = Request { options: options(&[("checksum", &sum)]), ..alloc.request(server.url("hello")) };
    alloc.fetch(hello).await.unwrap();
    for name in ["packed.gz", "named.gz"] {
        alloc.fetch(alloc.request(server.url(name))).await.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    for name in ["hello", "packed", "named"] {
        assert_eq!(fs::read_to_string(alloc.local(name)).unwrap(), "hello\n", "{name}");
    }
    let other = TestAlloc::new();
    let error = other.fetch_error(other.request(server.url("broken"))).await;
    assert!(error.to_string().contains("Content-Encoding is damaged"), "{error}");
}

#[tokio::test]
async fn headers_and_logins_are_not_sent_to_other_hosts() {
    let mut alloc = TestAlloc::new();
    let other = MockServer::of("hello\n");
    let target = other.url("there");
    let server = MockServer::start(move |request| match request.path.as_str() {
        "/away" => MockResponse::redirect(target.clone()),
        "/near" => MockResponse::redirect("/final"),
        _ => MockResponse::ok("hello\n"),
    });
    alloc.config.netrc = Some(alloc.path("netrc"));
    fs::write(alloc.path("netrc"), "machine 127.0.0.1 login ann password secret\n").unwrap();
    let request = |path: &str| Request { headers: options(&[("X-Token", "t")]), ..alloc.request(server.url(path)) };

    alloc.fetch(request("near")).await.unwrap();
    alloc.fetch(request("away")).await.unwrap();
    let with_user = server.url("user").replace("http://", "http://bob:pw@");
    alloc.fetch(Request { source: with_user, ..request("user") }).await.unwrap();

    let seen: Vec<_> = server
        .requests()
        .into_iter()
        .map(|request| {
            let header = |name: &str| request.header(name).unwrap_or("-").to_owned();
            format!("{} {} {}", request.path, header("x-token"), header("authorization"))
        })
        .collect();
    let ann = "Basic YW5uOnNlY3JldA==";
    assert_eq!(
        seen,
        [
            format!("/near t {ann}"),
            format!("/final t {ann}"),
            format!("/away t {ann}"),
            "/user t Basic Ym9iOnB3".to_owned(),
        ]
    );
    let there = &other.requests()[0];
    assert_eq!((there.header("x-token"), there.header("authorization")), (None, None));
}

#[tokio::test]
async fn only_transient_errors_are_retried() {
    let alloc = TestAlloc::new();
    let flaky = |first: fn() -> MockResponse| {
        let count = Arc::new(AtomicUsize::new(0));
        MockServer::start(
            move |_| if count.fetch_add(1, Ordering::SeqCst) < 2 { first() } else { MockResponse::ok("hello\n") },
        )
    };
    for first in [|| MockResponse::status(503), || MockResponse { end: BodyEnd::Truncated, ..MockResponse::ok("he") }] {
        let server = flaky(first);
        alloc.fetch(alloc.request(server.url("x"))).await.unwrap();
        assert_eq!(fs::read_to_string(alloc.local("x")).unwrap(), "hello\n");
        assert_eq!(server.requests().len(), 3);
        fs::remove_file(alloc.local("x")).unwrap();
    }
    for (status, attempts) in [(503, 3), (404, 1), (403, 1)] {
        let server = MockServer::start(move |_| MockResponse::status(status));
        let error = alloc.fetch_error(alloc.request(server.url("x"))).await;
        assert!(matches!(error, Error::Fetch { .. }) && error.is_recoverable(), "{error}");
        assert!(error.to_string().contains(&status.to_string()), "{error}");
        assert_eq!(server.requests().len(), attempts, "{status}");
    }
}
