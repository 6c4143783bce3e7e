//! The file system of a task.

use std::path::Path;

use nix::mount::MsFlags;
use orch_driver::{Driver, Propagation, TaskDevice, TaskMount};
use orch_driver_exec::Config;
use orch_model::job::DnsConfig;
use orch_supervisor::testing::{DEADLINE, eventually, first_line, process_of, shell, stdout};
use serde_json::json;

use crate::node::{new_node, node_with_driver};

fn mount(host_path: &Path, task_path: &str, read_only: bool) -> TaskMount {
    let propagation = Propagation::Private;
    TaskMount {
        host_path: host_path.into(),
        task_path: task_path.into(),
        read_only,
        propagation,
        copies_image: false,
        sub_path: Default::default(),
    }
}

#[tokio::test]
async fn a_task_has_its_directories_and_the_usual_devices() {
    let (node, driver) = node_with_driver().await;
    let spec = node.spec(shell(
        "id -un; pwd; echo own > /local/a; echo secret > /secrets/b; echo shared > /alloc/data/c; echo tmp > /tmp/d; \
         cat /local/a /secrets/b /alloc/data/c /tmp/d; echo x > /dev/null; head -c 4 /dev/zero | wc -c; \
         (echo no > /alloc/logs/e) 2>/dev/null || echo logs are read-only; test -c /dev/pts/ptmx && echo terminals; \
         echo shm > /dev/shm/f && cat /dev/shm/f",
    ));
    let dirs = spec.dirs.clone();
    let output = node.output(&driver, spec).await;
    let expected = "nobody\n/\nown\nsecret\nshared\ntmp\n4\nlogs are read-only\nterminals\nshm\n";
    assert_eq!(output, expected);
    for (directory, name) in [(dirs.local, "a"), (dirs.secrets, "b"), (dirs.shared.join("data"), "c")] {
        assert!(directory.join(name).exists(), "{name} is on the host");
    }
    node.close().await;
}

#[tokio::test]
async fn a_task_can_use_the_devices_that_it_was_given() {
    let (node, driver) = node_with_driver().await;
    let mut spec = node.spec(shell("ls /dev/boards; (echo x | cat > /dev/boards/7) 2>&1 | grep -o 'No space'"));
    spec.devices = vec![TaskDevice { host_path: "/dev/full".into(), task_path: "/dev/boards/7".into() }];
    assert_eq!(node.output(&driver, spec).await, "7\nNo space\n");

    let mut spec = node.spec(shell("true"));
    spec.devices = vec![TaskDevice { host_path: "/etc/passwd".into(), task_path: "/dev/passwd".into() }];
    let error = driver.start(spec).await.unwrap_err();
    assert!(error.to_string().contains("/dev/passwd is not a character device"), "{error}");
    node.close().await;
}

#[tokio::test]
async fn volumes_are_mounted_at_their_paths_with_their_mode() {
    let (node, driver) = node_with_driver().await;
    let data = tempfile::tempdir().unwrap();
    let fixed = tempfile::tempdir().unwrap();
    std::fs::write(fixed.path().join("note"), "given\n").unwrap();
    let mut config =
        shell("cat /fixed/note; (echo x > /fixed/new) 2>/dev/null || echo fixed; echo kept > /deep/data/file");
    config["cap_drop"] = json!([]);
    let mut spec = node.spec(config);
    spec.user = Some("root".to_owned());
    spec.mounts = vec![mount(data.path(), "/deep/data", false), mount(fixed.path(), "/fixed", true)];
    assert_eq!(node.output(&driver, spec).await, "given\nfixed\n");
    assert_eq!(std::fs::read_to_string(data.path().join("file")).unwrap(), "kept\n");

    let mut spec = node.spec(shell("true"));
    spec.mounts = vec![mount(fixed.path(), "/fixed", true), mount(data.path(), "/fixed/no-such-place", false)];
    let error = driver.start(spec).await.unwrap_err();
    assert!(error.to_string().contains("/fixed/no-such-place cannot be mounted"), "{error}");
    node.close().await;
}

#[tokio::test]
async fn files_of_the_task_are_merged_into_directories_of_the_host() {
    let (node, driver) = node_with_driver().await;
    let certificates = tempfile::tempdir().unwrap();
    std::fs::write(certificates.path().join("ca.pem"), "mounted\n").unwrap();
    let mut spec = node.spec(shell(
        "cat /etc/certs/ca.pem /etc/app/certs/ca.pem /etc/app/app.conf /etc/hosts; grep -c ^root: /etc/passwd; ls -A /private/private; \
         (echo x > /etc/passwd || echo x > /etc/app/new) 2>/dev/null || echo read-only; \
         until grep -q again /etc/app/app.conf; do sleep 0.05; done; cat /etc/app/app.conf",
    ));
    std::fs::create_dir_all(spec.dirs.task.join("etc/app")).unwrap();
    std::fs::write(spec.dirs.task.join("etc/app/app.conf"), "rendered\n").unwrap();
    std::fs::write(spec.dirs.task.join("etc/hosts"), "127.0.0.1 own\n").unwrap();
    spec.mounts = ["/etc/certs", "/etc/app/certs"].map(|path| mount(certificates.path(), path, true)).into();
    let conf = spec.dirs.task.join("etc/app/app.conf");
    let file = stdout(&spec);
    let later = async {
        let is_read = || std::fs::read_to_string(&file).is_ok_and(|text| text.contains("read-only"));
        eventually("the first output", || is_read().then_some(())).await;
        std::fs::write(conf.with_extension("new"), "rendered again\n").unwrap();
        std::fs::rename(conf.with_extension("new"), &conf).unwrap();
    };
    let (output, ()) = tokio::join!(node.output(&driver, spec), later);
    assert_eq!(output, "mounted\nmounted\nrendered\n127.0.0.1 own\n1\nread-only\nrendered again\n");
    assert!(Path::new("/etc/passwd").metadata().unwrap().len() > 2);
    node.close().await;
}

/// Replaces a file as template updates do.
fn render(file: &Path, text: &str) {
    std::fs::write(file.with_extension("new"), text).unwrap();
    std::fs::rename(file.with_extension("new"), file).unwrap();
}

#[tokio::test]
async fn a_volume_can_be_mounted_where_the_host_has_no_directory() {
    let (node, driver) = node_with_driver().await;
    let volume = tempfile::tempdir().unwrap();
    std::fs::write(volume.path().join("note"), "kept\n").unwrap();
    for place in ["/etc/orch-test", "/usr/local/orch-test", "/etc/orch-test/deeper/still"] {
        let mut spec = node.spec(shell(&format!("cat {place}/note; grep -c ^root: /etc/passwd")));
        spec.mounts = vec![mount(volume.path(), place, true)];
        assert_eq!(node.output(&driver, spec).await, "kept\n1\n", "{place}");
        assert!(!Path::new(place).exists());
    }
    node.close().await;
}

#[tokio::test]
async fn a_changed_template_is_visible_even_in_a_merged_directory() {
    let (node, driver) = node_with_driver().await;
    let files = ["etc/hosts", "etc/own.conf", "usr/lib/own.conf"];
    let read = "cat /etc/hosts /etc/own.conf /usr/lib/own.conf";
    let spec = node.spec(shell(&format!("{read}; until grep -q two /usr/lib/own.conf; do sleep 0.05; done; {read}")));
    let task = spec.dirs.task.clone();
    for file in files {
        std::fs::create_dir_all(task.join(file).parent().unwrap()).unwrap();
        std::fs::write(task.join(file), "one\n").unwrap();
    }
    let stdout = stdout(&spec);
    let later = async {
        let is_read = || std::fs::read_to_string(&stdout).is_ok_and(|text| text.lines().count() == 3);
        eventually("the first output", || is_read().then_some(())).await;
        files.iter().for_each(|file| render(&task.join(file), "two\n"));
    };
    let (output, ()) = tokio::join!(node.output(&driver, spec), later);
    assert_eq!(output, "one\none\none\ntwo\ntwo\ntwo\n");
    node.close().await;
}

/// A mount that is removed when the test ends.
struct Mounted(std::path::PathBuf);

impl Mounted {
    fn new(directory: &Path, flags: MsFlags) -> Self {
        nix::mount::mount(Some("none"), directory, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
        nix::mount::mount(None::<&str>, directory, None::<&str>, flags, None::<&str>).unwrap();
        Self(directory.to_owned())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        orch_host::mounts::unmount_below(&self.0).unwrap();
    }
}

#[tokio::test]
async fn later_mounts_of_the_host_are_visible_only_with_propagation() {
    let (node, driver) = node_with_driver().await;
    let volume = tempfile::tempdir().unwrap();
    let shared = Mounted::new(volume.path(), MsFlags::MS_SHARED);
    let inner = volume.path().join("inner");
    std::fs::create_dir(&inner).unwrap();
    let mut spec = node.spec(shell(
        "echo ready; until test -e /shared/inner/file; do sleep 0.01; done; ls /private-one/inner; echo seen",
    ));
    let file = stdout(&spec);
    spec.mounts = vec![mount(volume.path(), "/shared", true), mount(volume.path(), "/private-one", true)];
    spec.mounts[0].propagation = Propagation::HostToTask;
    let handle = driver.start(spec).await.unwrap();
    first_line(&file).await;
    let _inner = Mounted::new(&inner, MsFlags::MS_PRIVATE);
    std::fs::write(inner.join("file"), "").unwrap();
    let ended = tokio::time::timeout(DEADLINE, driver.wait(&handle.id)).await;
    assert!(ended.unwrap().unwrap().success());
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "ready\nseen\n");
    driver.destroy(&handle.id).await.unwrap();
    drop(shared);
    node.close().await;
}

#[tokio::test]
async fn name_servers_of_the_job_replace_the_hosts() {
    let (node, driver) = node_with_driver().await;
    let mut spec = node.spec(shell("cat /etc/resolv.conf; ls /private | wc -l"));
    spec.dns = Some(DnsConfig { servers: vec!["10.1.2.3".to_owned()], ..DnsConfig::default() });
    let output = node.output(&driver, spec).await;
    assert!(output.starts_with("nameserver 10.1.2.3\n") && output.ends_with("\n0\n"), "{output}");
    assert_eq!(output.matches("nameserver").count(), 1, "{output}");
    node.close().await;
}

#[tokio::test]
async fn name_servers_are_replaced_even_if_the_hosts_file_is_a_link() {
    let node = new_node();
    // As with systemd-resolved.
    let etc = node.root.path().join("etc");
    std::fs::create_dir(&etc).unwrap();
    std::fs::copy("/etc/passwd", etc.join("passwd")).unwrap();
    std::os::unix::fs::symlink("../run/systemd/resolve/stub-resolv.conf", etc.join("resolv.conf")).unwrap();
    let mut config = Config::default();
    config.chroot_env.remove(Path::new("/etc"));
    config.chroot_env.insert(etc, "/etc".into());
    let driver = node.driver(config).await;
    let mut spec = node.spec(shell("cat /etc/resolv.conf; grep -c ^root: /etc/passwd"));
    spec.dns = Some(DnsConfig {
        servers: vec!["10.1.2.3".to_owned()],
        searches: vec!["a.example".to_owned()],
        options: vec!["ndots:1".to_owned()],
    });
    assert_eq!(node.output(&driver, spec).await, "nameserver 10.1.2.3\nsearch a.example\noptions ndots:1\n1\n");
    node.close().await;
}

#[tokio::test]
async fn mounts_and_control_groups_disappear_with_the_task() {
    let (node, driver) = node_with_driver().await;
    let before = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    let spec = node.spec(shell("setsid sleep 1000 & echo started; exec sleep 1000"));
    let id = spec.id.clone();
    let file = stdout(&spec);
    let task = spec.dirs.task.clone();
    let handle = driver.start(spec).await.unwrap();
    first_line(&file).await;
    let below = |text: &str| text.lines().filter(|line| line.contains(&task.display().to_string())).count();
    assert_eq!(below(&std::fs::read_to_string("/proc/self/mountinfo").unwrap()), below(&before), "while it runs");
    let process = process_of(&handle);
    driver.stop(&id, Some("SIGTERM"), std::time::Duration::from_secs(10)).await.unwrap();
    driver.destroy(&id).await.unwrap();
    assert!(!process.is_running());
    std::fs::remove_dir_all(&task).unwrap();
    node.close().await;
    let hierarchies = orch_host::cgroup::Hierarchies::detect().unwrap();
    for root in hierarchies.v1.values().chain(&hierarchies.v2) {
        assert!(!root.join("orch-test").join(&node.mark).exists(), "{}", root.display());
    }
}
