//! The database of `examples`: PostgreSQL under writes, while its volume moves and everything around it is killed.

use anyhow::ensure;
use nix::sys::signal::Signal;
use orch_tests::{Cluster, storage, wait_for};

use super::Site;
use crate::SOON;
use crate::needs_root::rows::Rows;

#[test]
fn postgres_keeps_each_acknowledged_row_through_moves_kills_and_a_silent_node() {
    let cluster = Cluster::builder().servers(3).clients(2).server_hcl("heartbeat_grace = \"5s\"").start();
    let mut site = Site { cluster };
    let example = |name: &str| storage::repository().join("examples").join(name).display().to_string();
    site.cli().ok(["volume", "create", &example("volumes/pgdata.hcl")]);
    site.cli().ok(["var", "put", "nomad/jobs/postgres", "password=secret"]);
    site.cli().ok(["job", "run", "-detach", &example("postgres.hcl")]);

    let rows = Rows::default();
    std::thread::scope(|scope| {
        let _stop = rows.stop.set_on_drop();
        scope.spawn(|| rows.write());
        let first = rows.follow(&site.cluster, None);
        let source = site
            .cluster
            .clients
            .iter()
            .position(|client| client.node_id(&site.cluster.api()) == first.node_id)
            .unwrap();
        let target = 1 - source;

        // The frozen target holds the move in its first round, in which all three are killed.
        site.cluster.clients[target].signal(Signal::SIGSTOP);
        site.cli().ok(["volume", "move", "-detach", "pgdata"]);
        site.cli().ok(["node", "drain", "-enable", "-detach", "-yes", &first.node_id]);
        let leader = site.cluster.wait_leader();
        site.cluster.servers[leader].kill();
        for place in [source, target] {
            site.cluster.clients[place].kill();
            site.cluster.clients[place].start();
        }
        let second = rows.follow(&site.cluster, Some(&first));
        site.cli().ok(["node", "drain", "-disable", "-yes", &first.node_id]);

        // Its database goes on, and no other starts on the copy that the first node keeps.
        site.cluster.clients[target].signal(Signal::SIGSTOP);
        site.cli().wait_shown(&["volume", "status", "pgdata"], &["unavailable"]);
        site.cli().assert_refused(&["volume", "move", "pgdata"], "cannot be copied");
        site.cluster.clients[target].signal(Signal::SIGCONT);
        assert_eq!(rows.follow(&site.cluster, Some(&first)).id, second.id);

        site.cli().ok(["node", "drain", "-enable", "-detach", "-yes", &second.node_id]);
        wait_for("the database has been told to stop", SOON, || {
            let volume = site.volume("pgdata");
            ensure!(volume["Moving"]["Phase"] == "switching" || volume["NodeID"] == first.node_id, "{volume}");
            Ok(())
        });
        for place in [source, target] {
            site.cluster.clients[place].kill();
            site.cluster.clients[place].start();
        }
        rows.follow(&site.cluster, Some(&second));
    });
}
