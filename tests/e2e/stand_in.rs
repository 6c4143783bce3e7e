//! The binary under the name `nomad`, as test suites start it.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};

use anyhow::Context as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use orch_tests::{Api, Cluster, address, cli, wait_for};
use serde_json::json;

use crate::SOON;

fn nomad() -> Command {
    let mut command = Command::new(cli::binary());
    command.arg0("/usr/bin/nomad");
    command
}

/// An agent whose file has zeros for most keys. It is interrupted when it is dropped.
struct StandIn(Child, Api);

impl StandIn {
    fn start(cluster: &Cluster, flags: &[&str]) -> Self {
        let ip = address::claim();
        let file = cluster.dir().join("config");
        let config = json!({
            "name": "", "bind_addr": ip, "data_dir": cluster.dir().join("data"), "ports": {"http": 0, "rpc": 0},
            "server": {"enabled": false, "bootstrap_expect": 0, "heartbeat_grace": "", "job_max_priority": 0},
            "client": {"enabled": false, "servers": null, "cpu_total_compute": 0, "options": {"driver.allowlist": "raw_exec"}},
        });
        fs::write(&file, config.to_string()).unwrap();
        let agent = Self(nomad().args(["agent", "-config"]).arg(file).args(flags).spawn().unwrap(), Api::new(ip));
        wait_for("it has metrics", SOON, || agent.1.get("/v1/metrics"));
        agent
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGINT).unwrap();
        assert!(self.0.wait().unwrap().success() || std::thread::panicking());
    }
}

#[test]
fn the_version_is_that_of_the_dialect() {
    for flag in ["version", "-version"] {
        assert!(cli::output(nomad().arg(flag)).stdout.starts_with("Nomad v2.0.6\norch v"));
    }
}

#[test]
fn zeros_in_a_file_leave_a_development_agent_whole() {
    let cluster = Cluster::empty();
    let agent = StandIn::start(&cluster, &["-dev"]);
    agent.1.wait_nodes(1, SOON);
    wait_for("it has a key", SOON, || agent.1.get("/.well-known/jwks.json")?["keys"].get(0).cloned().context("none"));
}

#[test]
fn an_agent_may_be_neither_server_nor_client() {
    let cluster = Cluster::empty();
    let agent = StandIn::start(&cluster, &["-acl-enabled=false"]);
    let config = &agent.1.get("/v1/agent/self").unwrap()["config"];
    assert_eq!([&config["Server"]["Enabled"], &config["Client"]["Enabled"]], [false, false]);
    assert_eq!((&config["ACL"]["Enabled"], &config["Ports"]["HTTP"]), (&json!(false), &json!(4646)));
}
