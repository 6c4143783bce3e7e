use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use orch_driver::{Driver, Error};
use orch_driver_exec::{CapabilitySet, Config, Exec};
use orch_host::process::Stat;
use orch_supervisor::testing::{EXITS_ON_USR1, eventually, first_line, process_of, shell, stdout};
use serde_json::json;

use crate::node::{new_node, node_with_driver};

#[tokio::test]
async fn signals_have_their_default_actions() {
    let (node, driver) = node_with_driver().await;
    for (signal, number) in [(None, 2), (Some("SIGTERM"), 15), (Some("SIGQUIT"), 3)] {
        let handle = driver.start(node.spec(json!({"command": "sleep", "args": [1000]}))).await.unwrap();
        driver.stop(&handle.id, signal, Duration::from_secs(20)).await.unwrap();
        let status = driver.wait(&handle.id).await.unwrap();
        assert_eq!((status.signal, status.code), (Some(number), Some(128 + number)));
        driver.destroy(&handle.id).await.unwrap();
    }
    node.close().await;
}

#[tokio::test]
async fn home_is_the_home_directory_of_the_tasks_user() {
    let (node, driver) = node_with_driver().await;
    for user in ["nobody", "root"] {
        let mut spec = node.spec(shell("echo $HOME"));
        spec.user = Some(user.to_owned());
        let home = orch_host::users::home(Some(&orch_host::users::find(user).unwrap()));
        assert_eq!(node.output(&driver, spec.clone()).await, format!("{home}\n"));
        spec.id.run += 1;
        spec.env.insert("HOME".to_owned(), "/local".to_owned());
        assert!(node.output(&driver, spec).await.ends_with("\n/local\n"), "the job's own HOME takes precedence");
    }
    node.close().await;
}

#[tokio::test]
async fn a_task_has_the_directory_score_namespaces_and_capabilities_of_its_config() {
    let (node, driver) = node_with_driver().await;
    let hosts_ipc = std::fs::read_link("/proc/self/ns/ipc").unwrap().display().to_string();
    let is_hosts_ipc = format!("test \"$(readlink /proc/self/ns/ipc)\" = '{hosts_ipc}'; echo $?");
    for (key, value, script, expected) in [
        ("work_dir", json!("/local"), "pwd", "/local\n"),
        ("oom_score_adj", json!(321), "cat /proc/self/oom_score_adj", "321\n"),
        ("ipc_mode", json!("private"), is_hosts_ipc.as_str(), "1\n"),
        ("ipc_mode", json!("host"), is_hosts_ipc.as_str(), "0\n"),
        ("cap_drop", json!(["all"]), "grep CapBnd /proc/self/status", "CapBnd:\t0000000000000000\n"),
    ] {
        let mut config = shell(script);
        config[key] = value;
        assert_eq!(node.output(&driver, node.spec(config)).await, expected, "{key}");
    }
    node.close().await;
}

#[tokio::test]
async fn a_task_can_listen_on_a_low_port() {
    let (node, driver) = node_with_driver().await;
    let script = "import errno, socket\nfor port in range(700, 1024):\n  try:\n    socket.create_server(('127.0.0.1', port))\n    \
                  print('bound')\n    \
                  break\n  except OSError as error:\n    assert error.errno == errno.EADDRINUSE, error";
    let config = json!({"command": "/usr/bin/python3", "args": ["-c", script]});
    assert_eq!(node.output(&driver, node.spec(config)).await, "bound\n");
    node.close().await;
}

#[tokio::test]
async fn process_1_reveals_nothing_about_the_host() {
    let (node, driver) = node_with_driver().await;
    let output = node.output(&driver, node.spec(shell("tr '\\0' ' ' < /proc/1/cmdline; cat /proc/1/comm"))).await;
    assert_eq!(output, "orch-init orch-init\n");
    node.close().await;
}

#[tokio::test]
async fn orphans_are_reaped_and_killed_with_the_task() {
    let (node, driver) = node_with_driver().await;
    // The inner shell exits immediately. Its child becomes an orphan and ends soon after.
    let script = "sh -c 'sleep 0.05 & exit'; sleep 0.3; set -- /proc/[0-9]*; echo $#; (setsid sleep 1000 &); exit 7";
    let spec = node.spec(shell(script));
    let file = stdout(&spec);
    let handle = driver.start(spec).await.unwrap();
    let status = driver.wait(&handle.id).await.unwrap();
    assert_eq!((status.code, status.signal), (Some(7), None));
    assert_eq!(first_line(&file).await, "2", "process 1 and the shell, and no zombie");
    assert_eq!(driver.stats(&handle.id).await.unwrap().processes, 0);
    driver.destroy(&handle.id).await.unwrap();
    node.close().await;
}

#[tokio::test]
async fn an_error_names_the_program_that_cannot_be_executed() {
    let (node, driver) = node_with_driver().await;
    for (config, part) in [
        (json!({"command": "no-such-program"}), "no-such-program: No such file"),
        (json!({"command": "/etc/passwd"}), "/etc/passwd: Permission denied"),
        (json!({"command": "sh", "work_dir": "/nowhere"}), "/nowhere: No such file"),
    ] {
        let error = driver.start(node.spec(config)).await.unwrap_err();
        let Error::StartFailed { message, recoverable: false } = &error else { panic!("{error:?}") };
        assert!(message.contains(part), "{part:?} in {message:?}");
    }
    assert_eq!(driver.list().await.unwrap(), []);
    node.close().await;
}

#[tokio::test]
async fn a_task_survives_its_supervisor_and_loses_only_its_exit_code() {
    let (node, driver) = node_with_driver().await;
    let spec = node.spec(shell(EXITS_ON_USR1));
    let file = stdout(&spec);
    let handle = driver.start(spec).await.unwrap();
    first_line(&file).await;
    let process = process_of(&handle);
    let supervisor = Stat::read(process.pid).unwrap().parent;
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(supervisor), nix::sys::signal::Signal::SIGKILL).unwrap();
    eventually("the task to be orphaned", || (Stat::read(process.pid).unwrap().parent != supervisor).then_some(()))
        .await;
    driver.signal(&handle.id, "SIGUSR1").await.unwrap();
    let status = driver.wait(&handle.id).await.unwrap();
    assert_eq!((status.code, status.signal), (None, None));
    driver.destroy(&handle.id).await.unwrap();
    node.close().await;
}

#[tokio::test]
async fn an_upgraded_supervisor_gets_the_exit_status_of_the_task() {
    let node = new_node();
    let supervisor = node.connect().await;
    let driver = Exec::new(Config::default(), supervisor.clone());
    let handle = driver.start(node.spec(json!({"command": "sleep", "args": [1000]}))).await.unwrap();
    supervisor.upgrade().await.unwrap();
    driver.stop(&handle.id, Some("SIGTERM"), Duration::from_secs(20)).await.unwrap();
    let status = driver.wait(&handle.id).await.unwrap();
    assert_eq!((status.signal, status.code), (Some(15), Some(143)));
    driver.destroy(&handle.id).await.unwrap();
    node.close().await;
}

#[tokio::test]
async fn without_pivot_root_the_hosts_files_are_covered() {
    let node = new_node();
    let allow_caps = Config::default().allow_caps - CapabilitySet::of("sys_chroot").unwrap();
    let driver = node.driver(Config { no_pivot_root: true, allow_caps, ..Config::default() }).await;
    for user in ["nobody", "root"] {
        let mut spec = node.spec(shell("pwd; ls -d /local /root /../root; chroot /tmp /bin/true || echo refused"));
        spec.user = Some(user.to_owned());
        assert_eq!(node.output(&driver, spec).await, "/\n/local\nrefused\n");
    }
    node.close().await;
}

#[tokio::test]
async fn process_1_has_unmapped_its_memory() {
    let (node, driver) = node_with_driver().await;
    let handle = driver.start(node.spec(json!({"command": "sleep", "args": [1000]}))).await.unwrap();
    let first = process_of(&handle);
    let name = format!("/proc/{}/comm", first.pid);
    eventually("process 1 to rename itself", || {
        (std::fs::read_to_string(&name).unwrap() == "orch-init\n").then_some(())
    })
    .await;
    let rollup = std::fs::read_to_string(format!("/proc/{}/smaps_rollup", first.pid)).unwrap();
    let private: u64 = rollup
        .lines()
        .filter_map(|line| line.strip_prefix("Private_Dirty:"))
        .filter_map(|rest| rest.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok())
        .sum();
    assert!(private <= 96, "{private} KiB: {rollup}");
    driver.destroy(&handle.id).await.unwrap();
    node.close().await;
}

#[tokio::test]
async fn process_1_has_freed_the_stack_around_its_frame() {
    let (node, driver) = node_with_driver().await;
    let handle = driver.start(node.spec(json!({"command": "sleep", "args": [1000]}))).await.unwrap();
    let file = |name: &str| format!("/proc/{}/{name}", process_of(&handle).pid);
    // The number of the system call comes first, and the stack pointer second to last.
    let stack_pointer = eventually("process 1 to wait for signals", || {
        let call = std::fs::read_to_string(file("syscall")).unwrap();
        let pointer = call.strip_prefix(&format!("{} ", libc::SYS_rt_sigtimedwait))?.rsplit(' ').nth(1)?;
        u64::from_str_radix(pointer.strip_prefix("0x")?, 16).ok()
    })
    .await;
    // Eight bytes for each page. The highest bit is set if the page is in memory.
    let pages = std::fs::File::open(file("pagemap")).unwrap();
    let mut entry = [0; 8];
    let stat = std::fs::read_to_string(file("stat")).unwrap();
    // Field 48.
    let arguments: u64 = stat.rsplit_once(") ").unwrap().1.split(' ').nth(45).unwrap().parse().unwrap();
    let [current, top] = [stack_pointer, arguments].map(|address| address / orch_host::process::page_size());
    for page in (current - 16..top).filter(|page| page.abs_diff(current) > 1) {
        pages.read_exact_at(&mut entry, page * 8).unwrap();
        assert_eq!(u64::from_ne_bytes(entry) >> 63, 0, "page {page:x}; the stack pointer is in {current:x}");
    }
    driver.destroy(&handle.id).await.unwrap();
    node.close().await;
}
