//! Upgrades: opens data directories and backups of released commits, which `tests/released/make` created.

pub(crate) mod federated;
mod interface;
pub(crate) mod meshed;
pub(crate) mod secured;

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::ensure;
use orch_tests::api::text;
use orch_tests::{Agent, Api, Cluster, Role, address, wait_for};
use serde_json::{Value, json};

use super::SOON;

/// Version 0.1.0.
const FIRST: Release = Release("4e09591");
/// The first release with access control, certificates and variables.
pub(crate) const SECURED: Release = Release("4437104d");
/// Version 0.3.0, with regions, CSI volumes and edge nodes.
pub(crate) const FEDERATED: Release = Release("a712e19a");
/// Version 0.4.0, with the mesh, the trash, importers, sources, notifiers and history.
pub(crate) const MESHED: Release = Release("9ba75275");

/// Keeps the server from acting on the age of the data, and on the absence of its client.
pub(crate) const SERVER: &str = r#"
  heartbeat_grace             = "1h"
  job_gc_threshold            = "876000h"
  eval_gc_threshold           = "876000h"
  batch_eval_gc_threshold     = "876000h"
  deployment_gc_threshold     = "876000h"
  acl_token_gc_threshold      = "876000h"
  root_key_gc_threshold       = "876000h"
  root_key_rotation_threshold = "876000h"
"#;

/// Keeps ended allocations on a disk that is nearly full.
pub(crate) const CLIENT: &str = r#"
  gc_disk_usage_threshold  = 100
  gc_inode_usage_threshold = 100
  options = {
    "driver.allowlist" = "raw_exec,exec"
  }
"#;

/// A directory in `tests/released`, named after its commit.
pub(crate) struct Release(&'static str);

impl Release {
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(self.0).join(name)
    }

    fn facts(&self) -> Value {
        serde_json::from_slice(&fs::read(self.file("known.json")).unwrap()).unwrap()
    }

    /// A secret or an ID of the cluster.
    pub(crate) fn known(&self, name: &str) -> &'static str {
        self.facts()[name].as_str().unwrap().to_owned().leak()
    }

    /// The sorted IDs of the allocations that ran.
    pub(crate) fn known_allocs(&self) -> Vec<String> {
        self.facts()["running"].as_array().unwrap().iter().map(text).collect()
    }

    /// The API with the management token.
    pub(crate) fn manager(&self, server: &Agent) -> Api {
        server.api().with_token(self.known("management"))
    }

    /// Sets the clock of the agent's next start to `pause` after the end of the recording, whatever today's date is.
    pub(crate) fn set_clock(&self, agent: &mut Agent, pause: Duration) {
        let stopped_at = SystemTime::UNIX_EPOCH + Duration::from_secs(self.known("stopped_at").parse().unwrap());
        let behind = (stopped_at + pause).elapsed().unwrap().as_secs();
        agent.wrap(&format!(
            "env FAKETIME=-{behind} FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_DISABLE_SHM=1 NO_FAKE_STAT=1 \
             LD_PRELOAD=\"$(ls /usr/lib/*/faketime/libfaketimeMT.so.1)\""
        ));
    }

    /// Starts an empty server and restores the backup into it. The server lacks the key-encryption key.
    pub(crate) fn restore_backup(&self, server: &mut Agent) {
        server.start();
        wait_for("the new cluster has a root key", SOON, || {
            let keys = server.api().get("/v1/operator/keyring/keys")?;
            ensure!(keys[0]["State"] == "active", "{keys}");
            Ok(())
        });
        server.cli().ok(["operator", "snapshot", "restore", self.file("backup.snap").to_str().unwrap()]);
    }

    pub(crate) fn recover_keys(&self, server: &Agent) {
        let request = json!({ "RecoveryKey": self.known("recovery_key") });
        self.manager(server).put("/v1/orch/keyring/recover", &request).unwrap();
    }

    pub(crate) fn unpack(&self, part: &str, directory: &Path) {
        fs::create_dir_all(directory).unwrap();
        let archive = self.file(&format!("{part}.tar.gz"));
        let unpacked = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(directory).status().unwrap();
        assert!(unpacked.success(), "{}", archive.display());
    }

    /// A server for old data, with an empty data directory. It is not started.
    pub(crate) fn empty_server(cluster: &Cluster, ip: Ipv4Addr) -> Agent {
        cluster.agent("server1", ip, Role::Server { expect: 1, join: Vec::new() }, SERVER)
    }

    /// The server of this release. It is not started.
    pub(crate) fn server(&self, cluster: &Cluster, ip: Ipv4Addr) -> Agent {
        let server = Self::empty_server(cluster, ip);
        self.unpack("server", &server.data_dir());
        server
    }

    /// The client of this release, with `extra` in its `client` block. It is not started.
    pub(crate) fn client(&self, cluster: &Cluster, ip: Ipv4Addr, server: &Agent, extra: &str) -> Agent {
        let role = Role::Client { servers: vec![server.ip] };
        let client = cluster.agent("client1", ip, role, &format!("{CLIENT}{extra}"));
        self.unpack("client", &client.data_dir());
        client
    }
}

/// The sorted values of the field `key` in a list of objects.
pub(crate) fn sorted(list: &Value, key: &str) -> Vec<String> {
    let mut values: Vec<_> = list.as_array().unwrap().iter().map(|item| text(&item[key])).collect();
    values.sort();
    values
}

#[test]
fn data_of_the_first_release_is_complete_after_an_upgrade() {
    let cluster = Cluster::empty();
    let mut server = FIRST.server(&cluster, address::claim());
    server.start();
    let api = server.api();
    wait_for("the server is the leader", SOON, || api.leader());
    let get = |path: &str| api.get(path).unwrap();

    let jobs = get("/v1/jobs?namespace=*");
    let mut expected: Vec<_> = (1..=20).map(|n| format!("later-{n}")).chain(["web".into(), "worker".into()]).collect();
    expected.sort();
    assert_eq!(sorted(&jobs, "ID"), expected);
    let web = get("/v1/job/web");
    assert_eq!((text(&web["NodePool"]), web["Version"].as_u64()), ("edge".into(), Some(1)));
    assert_eq!(text(&get("/v1/job/worker?namespace=apps")["Namespace"]), "apps");
    wait_for("the namespaces and node pools in use exist", SOON, || {
        let found = ["/v1/namespaces", "/v1/node/pools"].map(|path| sorted(&get(path), "Name").join(" "));
        ensure!(found == ["apps default", "all default edge"], "{found:?}");
        Ok(())
    });
    wait_for("there is a keyring", SOON, || {
        let keys = api.get("/v1/operator/keyring/keys")?;
        ensure!(keys[0]["State"] == "active", "{keys}");
        Ok(())
    });
    server.cli().ok(["var", "put", "app/db", "password=hunter2"]);
    assert_eq!(server.cli().ok(["var", "get", "-item", "password", "app/db"]), "hunter2\n");
    let deployments = get("/v1/job/web/deployments");
    assert!(deployments.as_array().unwrap().iter().all(|deployment| deployment["Status"] == "successful"));
    assert_eq!(deployments.as_array().unwrap().len(), 2);
    assert_eq!(sorted(&get("/v1/volumes?type=host"), "Name"), ["data"]);
    assert_eq!(sorted(&get("/v1/nodes"), "Name"), ["client1"]);
    let before = api.allocs("web").unwrap();

    let mut client = FIRST.client(&cluster, address::claim(), &server, "node_pool = \"edge\"");
    client.start();
    api.wait_nodes(1, SOON);
    // The task processes no longer exist, so the same allocations restart them.
    let running = api.wait_running("web", 2, SOON);
    assert!(running.iter().all(|alloc| before.iter().any(|known| known.id == alloc.id)), "{running:?}");
    wait_for("the job in the other namespace runs", SOON, || {
        let allocs = api.get("/v1/job/worker/allocations?namespace=apps")?;
        ensure!(allocs[0]["ClientStatus"] == "running", "{allocs}");
        Ok(())
    });
}

#[test]
fn the_work_of_a_node_that_is_not_upgraded_yet_waits_for_it() {
    let cluster = Cluster::empty();
    let mut server = FIRST.server(&cluster, address::claim());
    server.configure("server {\n  heartbeat_grace = \"1s\"\n}\n");
    server.start();
    let role = Role::Client { servers: vec![server.ip] };
    let mut spare = cluster.agent("spare", address::claim(), role, "node_pool = \"edge\"");
    spare.start();
    let api = server.api();
    let status_of_old_node = || {
        let nodes = api.get("/v1/nodes")?;
        let old: Vec<_> = nodes.as_array().unwrap().iter().filter(|node| node["Name"] == "client1").collect();
        ensure!(old.len() == 1, "{nodes}");
        Ok(text(&old[0]["Status"]))
    };
    let wait_for_status = |expected: &str| {
        wait_for(expected, SOON, || {
            let status = status_of_old_node()?;
            ensure!(status == expected, "{status}");
            Ok(())
        });
    };
    wait_for_status("disconnected");
    let problems = api.get("/v1/orch/overview").unwrap()["Problems"].to_string();
    assert!(problems.contains("Needs an upgrade"), "{problems}");
    let ids = || sorted(&api.get("/v1/job/web/allocations").unwrap(), "ID");
    let before = ids();
    server.cli().ok(["job", "eval", "web"]);

    let mut client = FIRST.client(&cluster, address::claim(), &server, "node_pool = \"edge\"");
    client.start();
    wait_for_status("ready");
    api.wait_running("web", 2, SOON);
    assert_eq!(ids(), before);
    assert_eq!(sorted(&api.get("/v1/job/web/allocations").unwrap(), "NodeName").last().unwrap(), "client1");
}
