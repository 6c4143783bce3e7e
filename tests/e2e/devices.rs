//! Devices that a client's configuration lists.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use anyhow::ensure;
use orch_tests::{Cluster, wait_for};

use super::SOON;

/// Two further names of `/dev/full`, which serve as devices.
struct Boards([PathBuf; 2]);

impl Boards {
    fn new() -> Self {
        let boards = ["a", "b"].map(|name| PathBuf::from(format!("/dev/orch-e2e-{}-{name}", std::process::id())));
        boards.iter().for_each(|path| symlink("/dev/full", path).unwrap());
        Self(boards)
    }
}

impl Drop for Boards {
    fn drop(&mut self) {
        self.0.iter().for_each(|path| drop(fs::remove_file(path)));
    }
}

/// A task that prints the path of its device, the boards that it sees, and the error of writing to its own.
fn task(name: &str, driver: &str, device: &str) -> String {
    let test = std::process::id();
    format!(
        r#"
    task "{name}" {{
      driver       = "{driver}"
      kill_timeout = "1s"
      config {{
        command = "/bin/sh"
        args    = ["-c", "echo $ORCH_DEVICE_BOARD; ls /dev | grep -c orch-e2e-{test}; (echo x | cat > $ORCH_DEVICE_BOARD) 2>&1 | grep -o 'No space'; exec sleep 100000"]
      }}
      resources {{
        cpu    = 20
        memory = 16
        device "{device}" {{
          constraint {{
            attribute = "${{device.attr.speed}}"
            operator  = ">="
            value     = "1 MB/s"
          }}
        }}
      }}
    }}"#
    )
}

fn job(id: &str, tasks: &[String]) -> String {
    format!("job \"{id}\" {{\n  group \"main\" {{{}\n  }}\n}}\n", tasks.concat())
}

#[test]
fn each_task_gets_a_device_of_its_own() {
    let boards = Boards::new();
    let [first, second] = boards.0.each_ref().map(|path| path.display().to_string());
    let device = format!(
        "  device \"acme/board/B1\" {{\n    paths = [\"{first}\", \"{second}\"]\n    attributes {{\n      speed = \"2000 kB/s\"\n    }}\n  }}\n"
    );
    let cluster = Cluster::builder().servers(1).clients(1).client_hcl(&device).start();
    let api = cluster.api();
    let cli = cluster.cli();
    cluster.run_job(&job("boards", &[task("plain", "raw_exec", "board"), task("isolated", "exec", "acme/board")]));
    let alloc = api.wait_running("boards", 1, SOON).remove(0);
    // Only the isolated task sees no other device.
    for (task, expected) in
        [("plain", format!("{first}\n2\nNo space\n")), ("isolated", format!("{second}\n1\nNo space\n"))]
    {
        wait_for(&format!("the {task} task has printed its device"), SOON, || {
            let output = api.stdout(&alloc.id, task)?;
            ensure!(output == expected, "{output}");
            Ok(())
        });
    }
    let node = cli.ok(["node", "status", "-verbose", &alloc.node_id]);
    let row = node.lines().find(|line| line.contains(&second)).unwrap_or_else(|| panic!("{node}"));
    assert!(row.starts_with("acme/board/B1") && row.contains("true") && row.contains(&alloc.id), "{node}");
    let status = cli.ok(["alloc", "status", &alloc.id]);
    assert!(status.contains(&first) && status.contains(&second), "{status}");

    for (id, device, reason) in [
        ("other", "gpu", "Constraint \"missing devices\": 1 node excluded by filter"),
        ("waiting", "board", "Dimension \"devices\" exhausted on 1 node"),
    ] {
        let path = cluster.write_job(&job(id, &[task("plain", "raw_exec", device)]));
        let output = cli.run(["job".as_ref(), "run".as_ref(), path.as_os_str()]);
        assert!(output.status == Some(2) && output.stdout.contains(reason), "{output:?}");
    }
    cli.ok(["job", "stop", "-detach", "boards"]);
    api.wait_running("waiting", 1, SOON);
}
