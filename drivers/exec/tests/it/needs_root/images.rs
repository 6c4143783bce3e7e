//! Tasks with an image.

use std::os::unix::fs::symlink;
use std::path::Path;

use orch_driver::Driver;
use orch_driver_exec::Config;
use orch_supervisor::testing::stdout;
use serde_json::json;

use crate::node::{new_node, node_with_driver};

/// Creates a root file system with busybox only.
fn image(directory: &Path) {
    std::fs::create_dir_all(directory.join("bin")).unwrap();
    std::fs::create_dir_all(directory.join("etc")).unwrap();
    std::fs::copy("/bin/busybox", directory.join("bin/busybox")).expect("busybox-static is installed");
    for name in ["sh", "cat", "ls", "touch", "id"] {
        symlink("busybox", directory.join("bin").join(name)).unwrap();
    }
    std::fs::write(directory.join("etc/motto"), "from the image\n").unwrap();
}

#[tokio::test]
async fn a_task_changes_its_image_for_itself_alone() {
    let node = new_node();
    let store = node.root.path().join("store");
    image(&store.join("small"));
    let driver = node.driver(Config { image_dirs: vec![store.clone()], ..Config::default() }).await;
    let script =
        "cat /etc/motto; ls /usr 2>/dev/null; echo changed > /etc/motto; touch /local/own /new; ls /local /alloc";
    let config = json!({"command": "/bin/sh", "args": ["-c", script], "image": store.join("small")});
    let mut spec = node.spec(config);
    spec.user = Some("root".to_owned());
    std::fs::write(spec.dirs.local.join("given"), "").unwrap();
    let output = node.output(&driver, spec.clone()).await;
    assert_eq!(output, "from the image\n/alloc:\ndata\nlogs\n\n/local:\ngiven\nown\n");
    assert!(!store.join("small/new").exists());
    assert_eq!(std::fs::read_to_string(store.join("small/etc/motto")).unwrap(), "from the image\n");

    spec.id.run += 1;
    spec.config.insert("args".to_owned(), json!(["-c", "cat /etc/motto; ls /new"]));
    let output = node.output(&driver, spec).await;
    assert!(output.ends_with("changed\n/new\n"), "the changes last as long as the allocation: {output}");
    node.close().await;
}

#[tokio::test]
async fn an_image_in_the_tasks_directory_is_accepted_and_one_elsewhere_refused() {
    let (node, driver) = node_with_driver().await;
    let spec = node.spec(json!({"command": "cat", "args": ["/etc/motto"], "image": "rootfs"}));
    image(&spec.dirs.task.join("rootfs"));
    assert_eq!(node.output(&driver, spec.clone()).await, "from the image\n");
    for elsewhere in ["/", "local/rootfs", "../../"] {
        let mut wrong = spec.clone();
        wrong.id.run += 1;
        wrong.config.insert("image".to_owned(), json!(elsewhere));
        let refused = driver.start(wrong).await.unwrap_err();
        assert!(refused.to_string().contains("image_dirs") && !refused.is_recoverable(), "{refused}");
    }
    node.close().await;
}

#[tokio::test]
async fn absolute_links_in_an_image_lead_to_its_own_files() {
    let (node, driver) = node_with_driver().await;
    let spec =
        node.spec(json!({"command": "/bin/sh", "args": ["-c", "cat /etc/release /var/run/note"], "image": "rootfs"}));
    let rootfs = spec.dirs.task.join("rootfs");
    image(&rootfs);
    for directory in ["usr/lib", "run", "var"] {
        std::fs::create_dir_all(rootfs.join(directory)).unwrap();
    }
    std::fs::write(rootfs.join("usr/lib/release"), "trial 1\n").unwrap();
    std::fs::write(rootfs.join("run/note"), "linked\n").unwrap();
    std::fs::remove_file(rootfs.join("bin/sh")).unwrap();
    // Alpine links its programs like this, and Debian many other files.
    for (link, place) in [("bin/sh", "/bin/busybox"), ("etc/release", "/usr/lib/release"), ("var/run", "/run")] {
        symlink(place, rootfs.join(link)).unwrap();
    }
    assert_eq!(node.output(&driver, spec).await, "trial 1\nlinked\n");
    node.close().await;
}

#[tokio::test]
async fn files_of_the_task_are_merged_into_its_image() {
    let (node, driver) = node_with_driver().await;
    let script = "cat /etc/app.conf /etc/hosts /srv/data/given; echo more > /srv/data/new; ls /srv/data; ls /rootfs /private/private";
    let mut spec = node.spec(json!({"command": "/bin/sh", "args": ["-c", script], "image": "rootfs"}));
    spec.user = Some("root".to_owned());
    image(&spec.dirs.task.join("rootfs"));
    for (file, text) in
        [("etc/app.conf", "port = 1\n"), ("etc/hosts", "127.0.0.1 own\n"), ("srv/data/given", "given\n")]
    {
        let file = spec.dirs.task.join(file);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }
    let task = spec.dirs.task.clone();
    let stderr = spec.logs.dir.join("web.stderr.0");
    let mut again = spec.clone();
    let handle = driver.start(spec).await.unwrap();
    driver.wait(&handle.id).await.unwrap();
    driver.destroy(&handle.id).await.unwrap();
    let output = std::fs::read_to_string(stdout(&again)).unwrap();
    assert_eq!(output, "port = 1\n127.0.0.1 own\ngiven\ngiven\nnew\n/private/private:\n");
    assert!(std::fs::read_to_string(stderr).unwrap().contains("/rootfs: No such file"));
    assert!(task.join("srv/data/new").exists(), "a directory that the image lacks is the task's own");
    // The next run gets the present text.
    std::fs::write(task.join("etc/app.conf"), "port = 2\n").unwrap();
    again.id.run += 1;
    again.config.insert("args".to_owned(), json!(["-c", "cat /etc/app.conf"]));
    assert!(node.output(&driver, again).await.ends_with("port = 2\n"));
    node.close().await;
}

/// With `/proc -> /sys/l -> /p`, proc would land on `/p`, and sysfs would hide it from the steps that protect it.
#[tokio::test]
async fn an_image_cannot_move_the_kernels_file_systems_by_links() {
    let (node, driver) = node_with_driver().await;
    let spec = node.spec(json!({"command": "cat", "args": ["/p/self/mounts"], "image": "rootfs"}));
    let rootfs = spec.dirs.task.join("rootfs");
    image(&rootfs);
    for directory in ["sys", "p"] {
        std::fs::create_dir(rootfs.join(directory)).unwrap();
    }
    symlink("/sys/l", rootfs.join("proc")).unwrap();
    symlink("/p", rootfs.join("sys/l")).unwrap();
    let refused = driver.start(spec).await.unwrap_err();
    assert!(refused.to_string().contains("/proc in the image is a symbolic link"), "{refused}");
    node.close().await;
}

#[tokio::test]
async fn a_user_of_the_image_alone_runs_the_task() {
    let (node, driver) = node_with_driver().await;
    let mut spec = node.spec(json!({"command": "/bin/sh", "args": ["-c", "id -u; echo $HOME"], "image": "rootfs"}));
    image(&spec.dirs.task.join("rootfs"));
    std::fs::write(spec.dirs.task.join("rootfs/etc/passwd"), "only-here:x:70:70::/srv:/bin/sh\n").unwrap();
    spec.user = Some("only-here".to_owned());
    assert_eq!(node.output(&driver, spec).await, "70\n/srv\n");
    node.close().await;
}
