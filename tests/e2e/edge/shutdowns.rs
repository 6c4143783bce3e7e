//! The shutdown of a machine, as systemd announces it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::ensure;
use orch_tests::{Cluster, wait_for};

use super::{SOON, job};

#[test]
fn tasks_stop_in_order_with_their_signal_only_at_a_shutdown_and_start_again_afterwards() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    let dir = cluster.dir().display().to_string();
    let systemctl = cluster.dir().join("systemctl");
    fs::write(&systemctl, format!("#!/bin/sh\ncat {dir}/system\n")).unwrap();
    fs::set_permissions(&systemctl, fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(cluster.dir().join("system"), "running\n").unwrap();
    cluster.clients[0].terminate();
    cluster.clients[0].wrap(&format!("env NOTIFY_SOCKET={dir}/notify PATH={dir}:\"$PATH\""));
    cluster.clients[0].start();

    // Each ends tidily, and so seems to have succeeded. Without the order, the slower `web` would be the last.
    for (name, seconds, group) in
        [("db", 0, ""), ("web", 1, "depends_on {\n job = \"db\"\n condition = \"started\"\n}\n")]
    {
        let stop = format!("sleep {seconds}; echo {name} stops >> {dir}/log; exit 0");
        let script = format!("trap '{stop}' USR1; echo {name} starts >> {dir}/log; while :; do sleep 1 & wait; done");
        cluster.run_job(&job(name, "batch", 1, &script, group, "kill_signal = \"SIGUSR1\""));
    }
    let wait_logged = |text: &str, count: usize| {
        wait_for("the tasks have logged", SOON, || {
            let log = fs::read_to_string(format!("{dir}/log"))?;
            ensure!(log.matches(text).count() == count, "{log}");
            Ok(log)
        })
    };
    wait_logged("starts", 2);
    cluster.clients[0].terminate();
    wait_logged("stops", 0);

    cluster.clients[0].start();
    fs::write(cluster.dir().join("system"), "stopping\n").unwrap();
    cluster.clients[0].terminate();
    assert!(wait_logged("stops", 2).ends_with("web stops\ndb stops\n"));

    cluster.clients[0].start();
    wait_logged("starts", 4);
    for name in ["db", "web"] {
        cluster.api().wait_running(name, 1, SOON);
        assert_eq!(cluster.api().allocs(name).unwrap().len(), 1);
    }
}
