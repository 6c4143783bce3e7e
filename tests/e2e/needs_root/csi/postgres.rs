//! The files in `examples/csi`: PostgreSQL under writes, while its volume moves and everything around it is killed.

use nix::sys::signal::Signal;
use orch_tests::storage::{self, Storage};
use orch_tests::{Cluster, processes};

use super::Site;
use crate::needs_root::rows::Rows;

#[test]
fn postgres_keeps_each_acknowledged_row_through_a_drain_kills_and_a_silent_node() {
    let server = "heartbeat_grace = \"5s\"\ncsi_force_detach_after = \"1s\"";
    let cluster = Cluster::builder().servers(3).clients(2).server_hcl(server).start();
    let mut site = Site { storage: Storage::new(&cluster, "storage"), cluster };
    let example = |name: &str| storage::repository().join("examples/csi").join(name).display().to_string();
    let variables = [
        format!("-var=repository={}", storage::repository().display()),
        format!("-var=python={}", orch_tests::tools::python()),
        format!("-var=store={}", site.storage.dir.display()),
    ];
    site.cli().ok(["job", "run", "-detach"]
        .map(str::to_owned)
        .into_iter()
        .chain(variables)
        .chain([example("plugin.hcl")]));
    Storage::wait_healthy(&site.api(), 2);
    site.cli().ok(["volume", "create", &example("volume.hcl")]);
    site.cli().ok(["var", "put", "nomad/jobs/postgres", "password=secret"]);
    site.cli().ok(["job", "run", "-detach", &example("postgres.hcl")]);

    let rows = Rows::default();
    std::thread::scope(|scope| {
        let _stop = rows.stop.set_on_drop();
        scope.spawn(|| rows.write());
        let first = rows.follow(&site.cluster, None);

        let place = site.place_of(&first);
        site.cluster.clients[place].kill();
        for plugin in site.api().allocs("plugin").unwrap() {
            processes::of_alloc(&plugin.id).iter().for_each(|process| processes::signal(process.pid, Signal::SIGKILL));
        }
        site.cluster.clients[place].start();
        assert_eq!(rows.follow(&site.cluster, None), first);

        site.cli().ok(["node", "drain", "-enable", "-detach", "-yes", &first.node_id]);
        let leader = site.cluster.wait_leader();
        site.cluster.servers[leader].kill();
        let second = rows.follow(&site.cluster, Some(&first));
        site.cli().ok(["node", "drain", "-disable", "-yes", &first.node_id]);
        Storage::wait_healthy(&site.api(), 2);

        // Its database goes on, until the storage takes the volume away.
        let silent = &site.cluster.clients[site.place_of(&second)];
        silent.signal(Signal::SIGSTOP);
        let third = rows.follow(&site.cluster, Some(&second));
        silent.signal(Signal::SIGCONT);
        site.storage.wait_call("NodeUnstageVolume", 2);
        assert_eq!(rows.follow(&site.cluster, None).id, third.id);
    });
    site.cli().ok(["job", "stop", "-detach", "postgres"]);
    site.storage.assert_all_released();
}
