//! File access of the child process.

use std::fs;
use std::process::Command;

use orch_fetch::Error;

use crate::test_alloc::{TestAlloc, files};

fn git(dir: &std::path::Path, arguments: &[&str]) {
    let identity = ["-c", "user.name=t", "-c", "user.email=t@x.example"];
    let mut command = Command::new("git");
    command.args(identity).args(arguments).current_dir(dir).env("GIT_CONFIG_GLOBAL", "/dev/null");
    assert!(command.status().unwrap().success(), "git {arguments:?}");
}

/// A repository that borrows its objects from another directory, so that cloning it needs access to both.
fn borrowed(alloc: &TestAlloc) -> String {
    let secret = alloc.path("secret");
    fs::create_dir(&secret).unwrap();
    git(&secret, &["init", "--quiet"]);
    fs::write(secret.join("s"), "secret").unwrap();
    git(&secret, &["add", "-A"]);
    git(&secret, &["commit", "--quiet", "-m", "x"]);
    git(&alloc.path(""), &["clone", "--quiet", "--bare", "--shared", "secret", "open"]);
    format!("git::file://{}", alloc.path("open").display())
}

#[tokio::test]
async fn the_child_can_read_only_its_source_and_configured_paths() {
    let mut alloc = TestAlloc::new();
    alloc.config.allow_file = true;
    let source = borrowed(&alloc);
    let error = alloc.fetch_error(alloc.request(&source)).await;
    assert!(matches!(error, Error::Fetch { .. }), "{error}");

    alloc.config.filesystem_isolation_extra_paths =
        vec![format!("d:r:{}", alloc.path("secret").display()).parse().unwrap()];
    alloc.fetch(alloc.request(&source)).await.unwrap();
    fs::remove_dir_all(alloc.local("")).unwrap();

    alloc.config.filesystem_isolation_extra_paths = Vec::new();
    alloc.config.disable_filesystem_isolation = true;
    alloc.fetch(alloc.request(&source)).await.unwrap();
    assert_eq!(fs::read_to_string(alloc.local("s")).unwrap(), "secret");
}

#[tokio::test]
async fn files_of_the_node_are_fetched_only_if_allowed() {
    let mut alloc = TestAlloc::new();
    fs::create_dir(alloc.path("dir")).unwrap();
    fs::write(alloc.path("dir/f"), "f").unwrap();
    std::os::unix::fs::symlink("f", alloc.path("dir/l")).unwrap();
    let (dir, file) = (alloc.path("dir").display().to_string(), format!("file://{}", alloc.path("dir/f").display()));
    let error = alloc.fetch_error(alloc.request(&file)).await;
    assert!(matches!(error, Error::Malformed { .. }), "{error}");

    alloc.config.allow_file = true;
    alloc.fetch(alloc.request(&file)).await.unwrap();
    alloc.fetch(orch_fetch::Request { destination: alloc.at("local/d"), ..alloc.request(&dir) }).await.unwrap();
    assert_eq!(files(&alloc.local("")), ["d/f", "d/l", "f"]);
}
