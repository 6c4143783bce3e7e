//! Files and privileges of programs.

use orch_driver::{TaskMount, TaskSpec};
use serde_json::json;

use crate::guests;
use crate::node::Node;

#[tokio::test]
async fn a_program_can_only_access_its_directories_and_volumes() {
    let node = Node::new();
    let driver = node.driver().await;
    for module in [guests::program(), guests::component()] {
        let args = [
            "files",
            "read",
            "/local/own",
            "write",
            "/alloc/new",
            "write",
            "/secrets/new",
            "write",
            "/tmp/new",
            "read",
            "/data/volume",
            "write",
            "/data/new",
            "read",
            "/extra/file",
            "write",
            "/extra/new",
            "read",
            "/etc/passwd",
            "read",
            "/local/../../secret",
            "read",
            "/local/link",
            "read",
            "/local/absolute",
            "read",
            "/alloc/../web/local/own",
            "read",
            "/proc/self/environ",
        ];
        let mut spec = node.spec(json!({"module": module, "args": args, "dirs": ["more:/extra:ro"]}));
        let volume = tempfile::tempdir().unwrap();
        prepare(&mut spec, volume.path());
        let shared = spec.dirs.shared.clone();
        let secrets = spec.dirs.secrets.clone();
        let task = node.run(&driver, spec).await;
        assert!(task.status.success(), "{:?} {}", task.status, task.stderr);
        let lines: Vec<&str> = task.stdout.lines().collect();
        let accessible = [
            "/local/own: mine",
            "/alloc/new: ok",
            "/secrets/new: ok",
            "/tmp/new: ok",
            "/data/volume: kept",
            "/extra/file: more",
        ];
        for line in accessible {
            assert!(lines.contains(&line), "{line:?} in {lines:?}");
        }
        for inaccessible in [
            "/data/new",
            "/extra/new",
            "/etc/passwd",
            "/local/../../secret",
            "/local/link",
            "/local/absolute",
            "/proc/self/environ",
        ] {
            let line = lines.iter().find(|line| line.starts_with(&format!("{inaccessible}: "))).unwrap();
            assert!(!line.ends_with(": ok") && !line.contains("forbidden") && !line.contains("root"), "{line}");
        }
        assert!(shared.join("new").exists() && secrets.join("new").exists());
        assert!(!volume.path().join("new").exists());
    }
    node.close().await;
}

fn prepare(spec: &mut TaskSpec, volume: &std::path::Path) {
    let dirs = &spec.dirs;
    let more = dirs.task.join("more");
    std::fs::create_dir(&more).unwrap();
    for (file, text) in [
        (dirs.local.join("own"), "mine"),
        (more.join("file"), "more"),
        (volume.join("volume"), "kept"),
        (dirs.task.parent().unwrap().join("secret"), "forbidden"),
    ] {
        std::fs::write(file, text).unwrap();
    }
    std::os::unix::fs::symlink("../../secret", dirs.local.join("link")).unwrap();
    std::os::unix::fs::symlink("/etc/passwd", dirs.local.join("absolute")).unwrap();
    spec.mounts.push(TaskMount {
        host_path: volume.to_owned(),
        task_path: "/data".into(),
        read_only: true,
        propagation: orch_driver::Propagation::Private,
        copies_image: false,
        sub_path: Default::default(),
    });
}

#[tokio::test]
async fn the_process_runs_as_nobody_or_without_capabilities_as_the_tasks_user() {
    use orch_driver::Driver as _;
    let node = Node::new();
    let driver = node.driver().await;
    const DAC_OVERRIDE: u64 = 2;
    for (user, uid, capabilities) in [(None, "65534", DAC_OVERRIDE), (Some("root"), "0", 0), (Some("70:70"), "70", 0)] {
        let mut spec = node.spec(json!({"module": guests::program(), "args": ["forever"]}));
        spec.user = user.map(str::to_owned);
        let handle = driver.start(spec).await.unwrap();
        assert_eq!(handle.warnings, [""; 0]);
        let note: serde_json::Value = serde_json::from_slice(&handle.state).unwrap();
        let pid = note["process"]["pid"].as_i64().unwrap();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let field = |name: &str| {
            let line = status.lines().find(|line| line.starts_with(name)).unwrap();
            line.split_whitespace().nth(1).unwrap().to_owned()
        };
        assert_eq!(field("Uid:"), uid);
        assert_eq!(
            (field("CapEff:"), field("CapPrm:"), field("NoNewPrivs:")),
            (format!("{capabilities:016x}"), format!("{capabilities:016x}"), "1".to_owned())
        );
        assert_eq!(std::fs::read(format!("/proc/{pid}/environ")).unwrap(), b"");
        driver.destroy(&handle.id).await.unwrap();
    }
    node.close().await;
}

#[tokio::test]
async fn a_task_with_another_user_can_access_its_directories_with_that_users_permissions() {
    let node = Node::new();
    let driver = node.driver().await;
    let mut spec =
        node.spec(json!({"module": guests::program(), "args": ["files", "read", "/local/own", "write", "/local/new"]}));
    spec.user = Some("65534:65534".to_owned());
    std::fs::write(spec.dirs.local.join("own"), "mine").unwrap();
    let task = node.run(&driver, spec).await;
    assert!(task.status.success(), "{:?} {}", task.status, task.stderr);
    assert_eq!(task.stdout, "/local/own: mine\n/local/new: Permission denied\n");
    node.close().await;
}
