//! The calls that the same CSI plugin gets from orch and from Nomad, while the same commands are given.

use std::path::Path;
use std::process::Command;

use orch_tests::nomad::{Nomad, peer};
use orch_tests::storage::{self, Storage};
use orch_tests::{Api, Cluster, cli};

use super::{Answers, assert_recorded, differences};
use crate::SOON;

const VOLUME: &str = r#"
capacity_min = "1MiB"
capacity_max = "1GiB"
mount_options {
  fs_type     = "ext4"
  mount_flags = ["noatime"]
}
secrets { password = "secret" }
parameters { tier = "fast" }
topology_request {
  required {
    topology {
      segments { zone = "a" }
    }
  }
}"#;

const MOUNTS_OF_CONTAINER: &str = "/mounts";

/// Nomad would copy most of this machine for each task.
const ISOLATION: &str = r#"
client {
  chroot_env = { "/usr/bin/busybox" = "/bin/sh" }
  options = {
    "driver.allowlist"     = "raw_exec,exec,docker"
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
  }
}"#;

/// An agent with its own command line.
struct Orchestrator<'a> {
    cluster: &'a Cluster,
    api: Api,
    program: &'a Path,
    /// Where the plugin finds its mounts.
    mounts: &'a Path,
    /// The command that erases a volume.
    delete: &'a str,
}

impl Orchestrator<'_> {
    fn run(&self, words: &str, file: Option<&str>) -> bool {
        let mut command = Command::new(self.program);
        let words = words.replace("volume delete", self.delete);
        command.args(words.split(' ')).args(file.map(|text| self.cluster.write_job(text)));
        cli::output(command.env_clear().env("NOMAD_ADDR", format!("http://{}", self.api.address()))).status == Some(0)
    }

    fn answers(&self, storage: &Storage) -> Answers {
        let job = if self.mounts == Path::new(MOUNTS_OF_CONTAINER) {
            storage.container_job("docker", &["--zone=a"])
        } else {
            // Nomad does not tell a plain task the paths of the host.
            storage.plugin_job(&["--zone=a"], &format!("stage_publish_base_dir = {:?}", self.mounts))
        };
        assert!(self.run("job run -detach", Some(&job.replace("${node.unique.name}", "first"))));
        Storage::wait_healthy(&self.api, 1);
        let user = storage::user("db", "data", "sleep 1000 & trap exit INT; wait", "");
        let volume = storage::volume("data", VOLUME);
        let existing = format!("{volume}external_id = \"vol-data\"");
        let mut answers = Answers::new();
        let mut seen = 0;
        let mut alloc = "none".to_owned();
        for (case, words, file, last_call) in [
            ("1 create", "volume create", Some(volume.clone()), None),
            ("2 register", "volume register", Some(existing), None),
            ("3 use", "job run -detach", Some(user), Some("NodePublishVolume")),
            ("4 expand", "volume create", Some(volume.replace("1MiB", "2MiB")), None),
            ("5 snapshot", "volume snapshot create -secret password=secret data monday", None, None),
            ("6 delete in use", "volume delete -secret password=secret data", None, None),
            ("7 release", "job stop -detach db", None, Some("ControllerUnpublishVolume")),
            ("8 delete snapshot", "volume snapshot delete -secret password=secret strict snap-monday", None, None),
            ("9 delete", "volume delete -secret password=secret data", None, None),
        ] {
            let outcome = if self.run(words, file.as_deref()) { "succeeds" } else { "fails" };
            last_call.map(|method| storage.wait_call(method, 1));
            if case == "3 use" {
                alloc = self.api.wait_running("db", 1, SOON).remove(0).id;
            }
            // Nomad may repeat a call, also after the next command has begun.
            let mut calls = storage.calls();
            calls.dedup_by(|a, b| (&a.method, &a.request) == (&b.method, &b.request));
            let calls = calls.split_off(seen);
            seen += calls.len();
            let lines: String = calls.iter().map(|call| format!("{} {}\n", call.method, call.request)).collect();
            let lines = lines.replace(self.mounts.to_str().unwrap(), "MOUNTS").replace(&alloc, "ALLOC");
            answers.insert(case.to_owned(), format!("? {words}\n{outcome}\n{lines}"));
        }
        answers
    }
}

/// `drivers` is HCL for both agents. A plain task has other `mounts` under each.
fn assert_same_calls(cluster: &Cluster, drivers: &str, mounts: Option<&Path>) {
    if let Some((nomad, program)) = Nomad::dev(cluster, &format!("{ISOLATION}\n{drivers}")).zip(peer("nomad")) {
        let of_host = cluster.dir().join("nomad-c1/client/csi/monolith/strict");
        let mounts = mounts.unwrap_or(&of_host);
        let peer = Orchestrator { cluster, api: nomad.api(), program: &program, mounts, delete: "volume delete" };
        assert_recorded("csi/answers.txt", &peer.answers(&Storage::new(cluster, "of-nomad")));
    }
    let mut agent = cluster.agent("both", orch_tests::address::claim(), orch_tests::Role::Both, "");
    agent.configure(&drivers.replace("allow_caps", "allow_unconfined = true\nallow_caps"));
    agent.start();
    agent.api().wait_nodes(1, SOON);
    let program = cli::binary();
    let of_host = agent.data_dir().join("client/csi/volumes/strict");
    let mounts = mounts.unwrap_or(&of_host);
    let own = Orchestrator { cluster, api: agent.api(), program: &program, mounts, delete: "volume delete -now" };
    differences::assert_only_listed("csi", own.answers(&Storage::new(cluster, "of-orch")));
}

mod needs_root {
    #[test]
    fn a_plugin_gets_the_same_calls_from_orch() {
        super::assert_same_calls(&super::Cluster::empty(), "", None);
    }
}

mod needs_docker {
    use orch_tests::engine::Engine;
    use orch_tests::{Cluster, storage};

    #[test]
    fn a_plugin_in_containers_gets_the_same_calls_from_orch() {
        let cluster = Cluster::empty();
        let engine = Engine::sharing(cluster.dir());
        let drivers = storage::engine_hcl(&engine, "allow_caps = [\"all\"]\ngc { image = false }");
        super::assert_same_calls(&cluster, &drivers, Some(super::MOUNTS_OF_CONTAINER.as_ref()));
    }
}
