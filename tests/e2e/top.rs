//! `orch top` on a terminal.

use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;

use anyhow::ensure;
use orch_tests::cli::binary;
use orch_tests::{Cluster, wait_for};

use super::SOON;

const JOB: &str = r#"
job "web" {
  group "main" {
    task "app" {
      driver = "raw_exec"
      config {
        command = "sh"
        args    = ["-c", "echo hello from web; exec sleep 300"]
      }
    }
  }
}
"#;

#[test]
fn log_shell_and_restart_are_a_key_away() {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    let api = dev.api();
    dev.cli().ok(["job".as_ref(), "run".as_ref(), "-detach".as_ref(), cluster.write_job(JOB).as_os_str()]);
    let alloc = api.wait_running("web", 1, SOON).remove(0);
    let mut top = Command::new("python3")
        .args(["-c", "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))"])
        .arg(binary())
        .args(["top", "-namespace=*", "-address", &format!("http://{}", api.address())])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut keyboard = top.stdin.take().unwrap();
    let mut screen = top.stdout.take().unwrap();
    let (sender, output) = channel();
    std::thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = screen.read(&mut buffer) {
            drop(sender.send(String::from_utf8_lossy(&buffer[..length]).into_owned()));
        }
    });
    let mut type_and_see = |keys: &str, expected: &str| {
        keyboard.write_all(keys.as_bytes()).unwrap();
        let mut seen = String::new();
        wait_for(&format!("{keys:?} shows {expected:?}"), SOON, || {
            seen.extend(output.try_iter());
            ensure!(seen.contains(expected), "{seen}");
            Ok(())
        });
    };

    type_and_see("", "1/1");
    // The memory in use.
    type_and_see("", " MiB");
    type_and_see("l", "hello from web");
    type_and_see("q", "[1 Jobs]");
    type_and_see("\r", &alloc.id[..8]);
    let prompt = if nix::unistd::Uid::effective().is_root() { "# " } else { "$ " };
    type_and_see("e", prompt);
    type_and_see("echo in-$NOMAD_TASK_NAME\r", "in-app");
    type_and_see("exit\r", "[2 Allocations]");
    type_and_see("r", "Restart web.main[0]?");
    type_and_see("y", "Press a key");
    wait_for("the task has restarted", SOON, || {
        ensure!(api.get(&format!("/v1/allocation/{}", alloc.id))?["TaskStates"]["app"]["Restarts"] == 1);
        Ok(())
    });
    type_and_see(" ", "[2 Allocations]");
    type_and_see("3", "ready");
    type_and_see("q", "\u{1b}[?1049l");
    assert!(top.wait().unwrap().success());
}
