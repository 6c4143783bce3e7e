//! Git repositories over `file://`, dumb HTTP and smart HTTP.

use std::fs;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use orch_fetch::{Error, Mode, Request};

use crate::mock_server::{MockResponse, MockServer, RecordedRequest};
use crate::test_alloc::{TestAlloc, as_file, files, options};

/// Runs git with a fixed identity and without the configuration of the machine.
fn git(dir: &Path, arguments: &[&str]) -> String {
    let output = Command::new("git")
        .args(["-c", "user.name=t", "-c", "user.email=t@x.example", "-c", "init.defaultBranch=main"])
        .args(["-c", "protocol.file.allow=always", "-c", "uploadpack.allowAnySHA1InWant=true"])
        .args(arguments)
        .current_dir(dir)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .env("GIT_CONFIG_NOSYSTEM", "1")
        .output()
        .unwrap();
    assert!(output.status.success(), "git {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn commit(dir: &Path, files: &[(&str, &str)]) -> String {
    for (name, content) in files {
        fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
        fs::write(dir.join(name), content).unwrap();
    }
    git(dir, &["add", "-A"]);
    git(dir, &["commit", "--quiet", "-m", "x"]);
    git(dir, &["rev-parse", "HEAD"])
}

/// Creates the bare repository `<alloc>/repos/r`, in which `a` is "one" at tag `v1` and "two" on branch `main`. Returns
/// the first commit.
fn repository(alloc: &TestAlloc) -> String {
    let work = alloc.path("work");
    fs::create_dir_all(alloc.path("repos")).unwrap();
    fs::create_dir(&work).unwrap();
    git(&work, &["init", "--quiet"]);
    let first = commit(&work, &[("a", "one"), ("sub/b", "b")]);
    git(&work, &["tag", "v1"]);
    commit(&work, &[("a", "two")]);
    let bare = alloc.path("repos/r");
    git(&work, &["clone", "--quiet", "--bare", ".", bare.to_str().unwrap()]);
    git(&bare, &["config", "uploadpack.allowAnySHA1InWant", "true"]);
    git(&bare, &["update-server-info"]);
    first
}

/// Serves `<alloc>/repos` over the dumb HTTP protocol: as plain files.
fn dumb(alloc: &TestAlloc) -> MockServer {
    let root = alloc.path("repos");
    MockServer::start(move |request| match fs::read(root.join(request.path.trim_start_matches('/'))) {
        Ok(content) => MockResponse::ok(content),
        Err(_) => MockResponse::status(404),
    })
}

/// Serves `<alloc>/repos` over the smart HTTP protocol. Requests need a login and a header.
fn smart(alloc: &TestAlloc) -> MockServer {
    let root = alloc.path("repos");
    MockServer::start(move |request| {
        if request.header("authorization") != Some("Basic YW5uOnNlY3JldA==") {
            let challenge = ("www-authenticate".to_owned(), "Basic realm=x".to_owned());
            return MockResponse { headers: vec![challenge], ..MockResponse::status(401) };
        }
        if request.header("x-token") != Some("t\"k") { MockResponse::status(403) } else { backend(&root, request) }
    })
}

fn backend(root: &Path, request: &RecordedRequest) -> MockResponse {
    let mut child = Command::new("git")
        .arg("http-backend")
        .env("GIT_PROJECT_ROOT", root)
        .env("GIT_HTTP_EXPORT_ALL", "1")
        .env("GIT_CONFIG_COUNT", "1")
        .env("GIT_CONFIG_KEY_0", "safe.directory")
        .env("GIT_CONFIG_VALUE_0", "*")
        .env("PATH_INFO", &request.path)
        .env("QUERY_STRING", &request.query)
        .env("REQUEST_METHOD", &request.method)
        .env("CONTENT_TYPE", request.header("content-type").unwrap_or_default())
        .env("CONTENT_LENGTH", request.body.len().to_string())
        .env("HTTP_CONTENT_ENCODING", request.header("content-encoding").unwrap_or_default())
        .env("GIT_PROTOCOL", request.header("git-protocol").unwrap_or_default())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(&request.body).unwrap();
    let mut output = Vec::new();
    child.stdout.take().unwrap().read_to_end(&mut output).unwrap();
    child.wait().unwrap();
    let end = output.windows(4).position(|four| four == b"\r\n\r\n").unwrap();
    let head = String::from_utf8(output[..end].to_vec()).unwrap();
    let mut answer = MockResponse::ok(&output[end + 4..]);
    for (name, value) in head.lines().filter_map(|line| line.split_once(": ")) {
        match name {
            "Status" => answer.status = value[..3].parse().unwrap(),
            _ => answer.headers.push((name.to_owned(), value.to_owned())),
        }
    }
    answer
}

fn read(alloc: &TestAlloc, name: &str) -> String {
    fs::read_to_string(alloc.local(name)).unwrap()
}

#[tokio::test]
async fn a_repository_is_checked_out_at_a_branch_a_tag_or_a_commit() {
    let mut alloc = TestAlloc::new();
    let first = repository(&alloc);
    alloc.config.allow_file = true;
    let source = format!("git::file://{}", alloc.path("repos/r").display());
    for (reference, depth, expected) in [
        (None, None, "two"),
        (Some("main"), None, "two"),
        (Some("v1"), None, "one"),
        (Some(&*first), None, "one"),
        (None, Some("1"), "two"),
        (Some("v1"), Some("1"), "one"),
        (Some(&*first), Some("1"), "one"),
    ] {
        let pairs: Vec<_> =
            [("ref", reference), ("depth", depth)].into_iter().filter_map(|(k, v)| Some((k, v?))).collect();
        let request = Request { options: options(&pairs), destination: alloc.at("local/r"), ..alloc.request(&source) };
        alloc.fetch(request).await.unwrap_or_else(|error| panic!("{pairs:?}: {error}"));
        assert_eq!(read(&alloc, "r/a"), expected, "{pairs:?}");
        assert_eq!(read(&alloc, "r/sub/b"), "b");
        let shallow = alloc.local("r/.git/shallow").exists();
        assert_eq!(shallow, depth.is_some(), "{pairs:?}");
        fs::remove_dir_all(alloc.local("r")).unwrap();
    }
}

#[tokio::test]
async fn a_subdirectory_of_a_repository_has_no_git_directory() {
    let mut alloc = TestAlloc::new();
    repository(&alloc);
    alloc.config.allow_file = true;
    let source = |sub: &str| format!("git::file://{}//{sub}?ref=v1", alloc.path("repos/r").display());
    alloc.fetch(Request { mode: Mode::Dir, ..alloc.request(source("sub")) }).await.unwrap();
    alloc.fetch(as_file(&alloc, source("a"), "local/given")).await.unwrap();
    assert_eq!(files(&alloc.local("")), ["b", "given"]);
    assert_eq!(read(&alloc, "given"), "one");
}

#[tokio::test]
async fn logins_and_headers_are_sent_but_not_stored_in_the_repository() {
    let mut alloc = TestAlloc::new();
    repository(&alloc);
    let server = smart(&alloc);
    alloc.config.netrc = Some(alloc.path("netrc"));
    fs::write(alloc.path("netrc"), "machine 127.0.0.1 login ann password secret\n").unwrap();
    let request = || Request {
        headers: options(&[("X-Token", "t\"k")]),
        options: options(&[("depth", "1")]),
        destination: alloc.at("local/r"),
        ..alloc.request(format!("git::{}", server.url("r")))
    };
    alloc.fetch(request()).await.unwrap();
    assert_eq!(read(&alloc, "r/a"), "two");
    let config = read(&alloc, "r/.git/config");
    assert!(config.contains("127.0.0.1") && !config.contains("secret") && !config.contains("Token"), "{config}");

    let with_user = server.url("r").replace("http://", "http://ann:secret@");
    alloc.fetch(Request { source: format!("git::{with_user}"), ..request() }).await.unwrap();
    assert!(!read(&alloc, "r/.git/config").contains("secret"));

    fs::remove_dir_all(alloc.local("r")).unwrap();
    let wrong = server.url("r").replace("http://", "http://ann:wrong@");
    let error = alloc.fetch_error(Request { source: format!("git::{wrong}"), ..request() }).await;
    assert!(matches!(error, Error::Fetch { .. }) && !error.to_string().contains("wrong"), "{error}");
}

#[tokio::test]
async fn a_repository_is_cloned_over_dumb_http() {
    let alloc = TestAlloc::new();
    repository(&alloc);
    let server = dumb(&alloc);
    alloc.fetch(alloc.request(format!("git::{}//sub", server.url("r")))).await.unwrap();
    assert_eq!(files(&alloc.local("")), ["b"]);

    let alloc = TestAlloc::new();
    let error = alloc.fetch_error(alloc.request(format!("git::{}", server.url("missing")))).await;
    assert!(matches!(error, Error::Fetch { .. }) && error.to_string().contains("not found"), "{error}");
    let request = Request { options: options(&[("ref", "v9")]), ..alloc.request(format!("git::{}", server.url("r"))) };
    let error = alloc.fetch_error(request).await;
    assert!(error.to_string().contains("v9"), "{error}");
}

#[tokio::test]
async fn submodules_are_fetched_but_not_from_the_node() {
    let alloc = TestAlloc::new();
    repository(&alloc);
    let outer = alloc.path("outer");
    fs::create_dir(&outer).unwrap();
    git(&outer, &["init", "--quiet"]);
    git(&outer, &["submodule", "--quiet", "add", alloc.path("repos/r").to_str().unwrap(), "inner"]);
    commit(&outer, &[("c", "c")]);
    git(&outer, &["clone", "--quiet", "--bare", ".", alloc.path("repos/outer").to_str().unwrap()]);
    git(&alloc.path("repos/outer"), &["update-server-info"]);
    let server = dumb(&alloc);
    let error = alloc.fetch_error(alloc.request(format!("git::{}", server.url("outer")))).await;
    assert!(matches!(error, Error::Fetch { .. }) && error.to_string().contains("inner"), "{error}");

    // With a URL relative to that of the outer repository.
    git(&outer, &["config", "-f", ".gitmodules", "submodule.inner.url", "../r"]);
    commit(&outer, &[("c", "d")]);
    git(&outer, &["push", "--quiet", alloc.path("repos/outer").to_str().unwrap(), "HEAD:main"]);
    git(&alloc.path("repos/outer"), &["update-server-info"]);
    alloc.fetch(alloc.request(format!("git::{}", server.url("outer")))).await.unwrap();
    assert_eq!((read(&alloc, "c"), read(&alloc, "inner/a")), ("d".into(), "two".into()));
}

#[tokio::test]
async fn links_that_lead_out_of_a_repository_are_rejected() {
    let mut alloc = TestAlloc::new();
    alloc.config.allow_file = true;
    let work = alloc.path("work");
    fs::create_dir_all(work.join("sub")).unwrap();
    std::os::unix::fs::symlink("/etc/passwd", work.join("sub/users")).unwrap();
    std::os::unix::fs::symlink("../a", work.join("near")).unwrap();
    git(&work, &["init", "--quiet"]);
    commit(&work, &[("a", "one")]);
    let source = format!("git::file://{}", work.display());
    for source in [source.clone(), format!("{source}//sub")] {
        let error = alloc.fetch_error(alloc.request(&source)).await;
        assert!(matches!(error, Error::Content { .. }), "{error}");
    }
}

#[tokio::test]
async fn git_is_killed_at_its_timeout() {
    let mut alloc = TestAlloc::new();
    alloc.config.git_timeout = std::time::Duration::from_millis(500);
    let server =
        MockServer::start(|_| MockResponse { end: crate::mock_server::BodyEnd::Stalled, ..MockResponse::ok("") });
    let error = alloc.fetch_error(alloc.request(format!("git::{}", server.url("r")))).await;
    assert!(matches!(error, Error::TooSlow { .. }), "{error}");
}
