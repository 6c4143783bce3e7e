//! Upgrades of the agent's own binary. The new builds are scripts, most of which start the same program.

use std::fs;
use std::path::PathBuf;

use anyhow::ensure;
use orch_tests::cli::binary;
use orch_tests::file_server::FileServer;
use orch_tests::{Cluster, wait_for};

use super::{SOON, job, pids, wait_deployment, wait_event};

const JOB: &str = "orch-upgrade-all-any";

/// A client that accepts upgrades, and runs a service.
struct Device {
    cluster: Cluster,
    key: PathBuf,
    alloc: String,
    pids: Vec<i32>,
}

impl Device {
    fn start() -> Self {
        let mut cluster = Cluster::builder().servers(1).start();
        let key = cluster.dir().join("upgrade.key");
        let mut client = cluster.next_client("");
        let public = cluster.cli().ok(["node", "upgrade-key", key.to_str().unwrap()]);
        let config = format!("public_keys = [\"{}\"]\n trial_timeout = \"5s\"", public.trim());
        client.configure(&format!("plugin \"agent_upgrade\" {{\n config {{\n {config}\n }}\n}}\n"));
        client.start();
        cluster.clients.push(client);
        cluster.run_job(&job("till", "service", 0, "exec sleep 3600", "", ""));
        let alloc = cluster.api().wait_running("till", 1, SOON).remove(0).id;
        Self { pids: pids(&alloc), cluster, key, alloc }
    }

    /// `version` may be followed by further options. Returns the command.
    fn upgrade(&self, version: &str, script: &str, key: &std::path::Path) -> Vec<String> {
        let build = format!("#!/bin/sh\n{}\n", script.replace("ORCH", &binary().display().to_string()));
        let path = self.cluster.dir().join("build");
        let files = FileServer::start(build.as_bytes()).unwrap();
        fs::write(&path, build).unwrap();
        let url = format!("-url=http://{}/orch", files.address);
        let key = format!("-key={}", key.display());
        let command = ["node", "upgrade", "-detach", &url, &key, "-version"].into_iter();
        let command: Vec<_> = command.chain(version.split(' ')).chain(path.to_str()).map(str::to_owned).collect();
        self.cluster.cli().ok(&command);
        command
    }

    /// Waits until the agent of this version answers through the server, and checks that the service is untouched.
    #[track_caller]
    fn assert_runs(&self, version: &str) {
        let api = self.cluster.api();
        let node = self.cluster.clients[0].node_id(&api);
        wait_for("the agent has the version, and a session", SOON, || {
            let attributes = &api.get(&format!("/v1/node/{node}"))?["Attributes"];
            ensure!(attributes["driver.agent_upgrade.version"] == version, "{attributes}");
            api.get(&format!("/v1/client/stats?node_id={node}"))
        });
        let allocs = api.allocs("till").unwrap();
        assert!(allocs.len() == 1 && allocs[0].runs(), "{allocs:?}");
        assert_eq!(pids(&self.alloc), self.pids);
    }
}

#[test]
fn builds_that_fail_are_rolled_back_and_tasks_are_untouched() {
    let device = Device::start();
    let api = device.cluster.api();
    let other_key = device.cluster.dir().join("other.key");
    device.cluster.cli().ok(["node", "upgrade-key", other_key.to_str().unwrap()]);
    let cases = [
        ("90.0.0", "exec ORCH \"$@\"", &other_key, "from none of this node's public_keys"),
        ("0.0.1", "exec ORCH \"$@\"", &device.key, "needs -allow-downgrade"),
        ("91.0.0", "exit 3", &device.key, "rolled back: it ended with exit status: 3"),
        ("92.0.0", "exec sleep 3600", &device.key, "rolled back: it hung"),
        ("93.0.0", "exec ORCH \"$@\" -region=elsewhere", &device.key, "rolled back: it reached no server"),
    ];
    for (number, (version, script, key, event)) in (0..).zip(cases) {
        device.upgrade(version, script, key);
        wait_deployment(&api, JOB, number, "failed");
        wait_event(&api, JOB, event);
        device.assert_runs(env!("CARGO_PKG_VERSION"));
    }
}

#[test]
fn a_good_build_is_confirmed_although_the_agent_was_killed_during_its_trial() {
    let mut device = Device::start();
    let api = device.cluster.api();
    device.upgrade("0.0.1 -allow-downgrade -min-healthy-time=1s", "exec ORCH \"$@\"", &device.key);
    wait_event(&api, JOB, "is on trial");
    let watchdog = device.cluster.clients[0].pid();
    let agents = orch_tests::processes::of_directory(&device.cluster.clients[0].dir);
    let trial = agents.iter().map(|process| process.pid).find(|pid| {
        orch_tests::processes::parent(*pid) == Some(watchdog) && Some(*pid) != device.cluster.clients[0].supervisor()
    });
    device.cluster.clients[0].kill();
    wait_for("the new agent has ended with its watchdog", SOON, || {
        ensure!(!orch_tests::processes::is_alive(trial.unwrap()));
        Ok(())
    });
    device.cluster.clients[0].start();
    wait_deployment(&api, JOB, 0, "successful");
    device.assert_runs("0.0.1");

    assert!(device.cluster.clients[0].terminate().success());
    fs::write(device.cluster.clients[0].data_dir().join("upgrade/a/orch"), "torn").unwrap();
    device.cluster.clients[0].start();
    device.assert_runs(env!("CARGO_PKG_VERSION"));
    wait_event(&api, JOB, "withdrawn: it cannot run");
}

#[test]
fn a_confirmed_build_that_keeps_crashing_is_withdrawn_and_the_same_command_tries_it_again() {
    let mut device = Device::start();
    let api = device.cluster.api();
    let cli = device.cluster.cli();
    let command = device.upgrade("90.0.0 -min-healthy-time=1h", "exec ORCH \"$@\"", &device.key);
    wait_event(&api, JOB, "is confirmed");
    cli.ok(&command);
    assert_eq!(api.get(&format!("/v1/job/{JOB}")).unwrap()["Version"], 0);
    // Unlike the kills, this does not count.
    assert!(device.cluster.clients[0].terminate().success());
    device.cluster.clients[0].start();
    for _ in 0..3 {
        device.assert_runs("90.0.0");
        device.cluster.clients[0].kill();
        device.cluster.clients[0].start();
    }
    device.assert_runs(env!("CARGO_PKG_VERSION"));
    wait_event(&api, JOB, "rolled back: it ended 3 times soon after its start");
    wait_deployment(&api, JOB, 0, "failed");

    cli.ok(&command);
    wait_deployment(&api, JOB, 1, "running");
    device.assert_runs("90.0.0");
}

#[test]
fn an_upgrade_of_all_pools_stops_that_of_one() {
    let device = Device::start();
    device.upgrade("90.0.0 -pool=default", "exit 1", &device.key);
    device.upgrade("91.0.0", "exit 1", &device.key);
    let is_stopped = |id: &str| device.cluster.api().get(&format!("/v1/job/{id}")).unwrap()["Stop"] == true;
    assert_eq!(["orch-upgrade-default-any", JOB].map(is_stopped), [true, false]);
}
