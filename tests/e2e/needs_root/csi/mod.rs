//! CSI volumes, with the strict plugin as a plain task.

mod access;
mod failures;
mod life;
mod postgres;

use orch_tests::api::Alloc;
use orch_tests::storage::{self, Storage};
use orch_tests::{Agent, Api, Cli, Cluster, wait_for};

use crate::SOON;

/// Adds the name of its allocation to the file `log` of the volume, and stays.
const WRITE: &str = "echo $NOMAD_ALLOC_ID >> /data/log; exec sleep 1000";

/// A cluster with the plugin on each client.
struct Site {
    storage: Storage,
    cluster: Cluster,
}

impl Site {
    /// `plugin` is HCL for the `csi_plugin` block.
    fn start(clients: usize, server: &str, flags: &[&str], plugin: &str) -> Self {
        let cluster = Cluster::builder().servers(1).clients(clients).server_hcl(server).start();
        let storage = Storage::new(&cluster, "storage");
        cluster.run_job(&storage.plugin_job(flags, plugin));
        Storage::wait_healthy(&cluster.api(), clients);
        Self { storage, cluster }
    }

    fn api(&self) -> Api {
        self.cluster.api()
    }

    fn cli(&self) -> Cli {
        self.cluster.cli()
    }

    fn file(&self, text: &str) -> String {
        self.cluster.write_job(text).display().to_string()
    }

    #[track_caller]
    fn create(&self, id: &str, extra: &str) -> String {
        self.cli().ok(["volume", "create", &self.file(&storage::volume(id, extra))])
    }

    /// Submits the job `db`, which writes to the volume `data`.
    #[track_caller]
    fn submit(&self, group: &str) {
        self.cluster.run_job(&storage::user("db", "data", WRITE, group));
    }

    /// Waits until `db` runs in an allocation that has written last.
    #[track_caller]
    fn writer(&self) -> Alloc {
        wait_for("the allocation of db has written", SOON, || {
            let allocs = self.api().allocs("db")?;
            let log = std::fs::read_to_string(self.storage.files("data").join("log"))?;
            let writer = allocs.iter().find(|alloc| alloc.runs() && log.lines().last() == Some(&alloc.id));
            writer.cloned().ok_or_else(|| anyhow::anyhow!("{allocs:?}: {log}"))
        })
    }

    /// The position of an allocation's node among the clients.
    fn place_of(&self, alloc: &Alloc) -> usize {
        self.cluster.clients.iter().position(|client: &Agent| client.node_id(&self.api()) == alloc.node_id).unwrap()
    }

    /// Purges `db`, and asserts that nothing of its volume is left.
    #[track_caller]
    fn finish(&self) {
        self.cli().ok(["job", "stop", "-detach", "-purge", "db"]);
        self.storage.assert_all_released();
        self.cli().ok(["volume", "deregister", "data"]);
    }
}
