//! Host volumes with a size, from programs, in archives and on the move.

mod archives;
mod moves;
mod plugins;
mod postgres;
mod trash;

use std::path::PathBuf;

use anyhow::ensure;
use orch_tests::api::{Alloc, text};
use orch_tests::{Agent, Cli, Cluster, storage, wait_for};
use serde_json::Value;

use crate::SOON;

/// Adds the ID of its allocation to the file `log` of the volume, again and again.
const WRITE: &str = "while echo $NOMAD_ALLOC_ID >> /data/log; do sleep 0.02; done";

/// A volume file for tasks of `exec`, with `extra` in it.
fn volume_file(name: &str, extra: &str) -> String {
    let capability = "capability {\naccess_mode = \"single-node-writer\"\nattachment_mode = \"file-system\"\n}";
    format!("type = \"host\"\nname = {name:?}\nparameters {{ uid = \"65534\" }}\n{capability}\n{extra}\n")
}

/// The job `db`, whose task runs `script` with the volume `data` at `/data`.
fn user(script: &str, group: &str) -> String {
    storage::user("db", "data", script, group).replace("\"csi\"", "\"host\"")
}

struct Site {
    cluster: Cluster,
}

impl Site {
    fn start(clients: usize) -> Self {
        Self { cluster: Cluster::builder().servers(1).clients(clients).server_hcl("heartbeat_grace = \"3s\"").start() }
    }

    fn cli(&self) -> Cli {
        self.cluster.cli()
    }

    fn file(&self, text: &str) -> String {
        self.cluster.write_job(text).display().to_string()
    }

    /// Creates a volume on the first client, and returns its directory.
    #[track_caller]
    fn create(&self, name: &str, extra: &str) -> PathBuf {
        let node = self.cluster.clients[0].node_id(&self.cluster.api());
        self.cli().ok(["volume", "create", &self.file(&volume_file(name, &format!("node_id = {node:?}\n{extra}")))]);
        self.path(name)
    }

    #[track_caller]
    fn volume(&self, name: &str) -> Value {
        serde_json::from_str(&self.cli().ok(["volume", "status", "-json", name])).unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        text(&self.volume(name)["HostPath"]).into()
    }

    /// Waits until `db` runs on `node`, and has written last to the volume `data`.
    #[track_caller]
    fn writer_on(&self, node: &Agent) -> Alloc {
        let node = node.node_id(&self.cluster.api());
        wait_for("db writes on the node", SOON, || {
            let allocs = self.cluster.api().allocs("db")?;
            let log = std::fs::read_to_string(self.path("data").join("log"))?;
            let writer = allocs
                .iter()
                .find(|alloc| alloc.runs() && alloc.node_id == node && log.lines().last() == Some(&alloc.id));
            writer
                .cloned()
                .ok_or_else(|| anyhow::anyhow!("{allocs:?}\n{}", self.cli().run(["job", "why", "db"]).stdout))
        })
    }

    #[track_caller]
    fn stop_user(&self) {
        self.cli().ok(["job", "stop", "-detach", "db"]);
        wait_for("db has ended", SOON, || {
            ensure!(self.volume("data")["Allocations"].is_null());
            Ok(())
        });
    }
}
