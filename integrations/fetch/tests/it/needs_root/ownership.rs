//! Ownership of fetched files, and the privileges of the child.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::PermissionsExt;

use orch_fetch::{Error, Request};

use crate::mock_server::MockServer;
use crate::test_alloc::TestAlloc;

const NOBODY: u32 = 65534;

#[tokio::test]
async fn files_belong_to_nobody_or_with_chown_to_the_task() {
    let alloc = TestAlloc::new();
    let server = MockServer::of("hello\n");
    let request = |relative: &str, chown: bool| Request {
        destination: alloc.at(relative),
        owner: Some((1234, 1235)),
        chown,
        ..alloc.request(server.url("x"))
    };
    alloc.fetch(request("local/plain", false)).await.unwrap();
    alloc.fetch(request("local/given/deep", true)).await.unwrap();
    let owner = |name: &str| {
        let data = fs::metadata(alloc.local(name)).unwrap();
        (data.uid(), data.gid())
    };
    assert_eq!(owner("plain/x"), (NOBODY, NOBODY));
    assert_eq!(owner("plain"), (0, 0));
    assert_eq!([owner("given/deep/x"), owner("given/deep"), owner("given")], [(1234, 1235); 3]);
    assert_eq!(owner(""), (0, 0), "existing directories keep their owner");
}

#[tokio::test]
async fn the_child_does_not_run_as_root() {
    let mut alloc = TestAlloc::new();
    alloc.config.allow_file = true;
    fs::write(alloc.path("private"), "x").unwrap();
    fs::set_permissions(alloc.path("private"), fs::Permissions::from_mode(0o600)).unwrap();
    let error = alloc.fetch_error(alloc.request(format!("file://{}", alloc.path("private").display()))).await;
    assert!(matches!(error, Error::Fetch { .. }) && error.to_string().contains("denied"), "{error}");
}

#[tokio::test]
async fn a_destination_on_another_file_system_gets_a_copy() {
    let alloc = TestAlloc::new();
    let server = MockServer::of("hello\n");
    let shared = tempfile::TempDir::new_in("/dev/shm").unwrap();
    let request = Request {
        root: shared.path().to_owned(),
        destination: shared.path().join("local/deep"),
        owner: Some((1234, 1235)),
        chown: true,
        ..alloc.request(server.url("x"))
    };
    alloc.fetch(request).await.unwrap();
    let data = fs::metadata(shared.path().join("local/deep/x")).unwrap();
    assert_eq!((data.uid(), data.gid(), data.mode() & 0o7777), (1234, 1235, 0o644));
}
