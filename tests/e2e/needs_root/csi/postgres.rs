//! The files in `examples/csi`: PostgreSQL under writes, while its volume moves and everything around it is killed.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use orch_tests::api::Alloc;
use orch_tests::lan::shell;
use orch_tests::stop::StopFlag;
use orch_tests::storage::{self, Storage};
use orch_tests::{Cluster, processes, wait_for};
use parking_lot::Mutex;

use super::Site;
use crate::SOON;

/// Pause between two rows.
const PACE: std::time::Duration = std::time::Duration::from_millis(20);

fn query(address: SocketAddr, sql: &str) -> Result<String> {
    let (host, port) = (address.ip(), address.port());
    shell(&format!("PGPASSWORD=secret PGCONNECT_TIMEOUT=5 psql -h {host} -p {port} -U postgres -Atc '{sql}'"))
}

/// Inserts rows into every instance that has ever run, so that a second writer would acknowledge some.
#[derive(Default)]
struct Rows {
    instances: Mutex<Vec<SocketAddr>>,
    acknowledged: Mutex<Vec<(SocketAddr, u64)>>,
    stop: StopFlag,
}

impl Rows {
    fn write(&self) {
        let mut number = 0;
        while !self.stop.is_set() {
            let instances = self.instances.lock().clone();
            std::thread::sleep(PACE);
            for instance in instances {
                number += 1;
                if query(instance, &format!("insert into rows values ({number})")).is_ok() {
                    self.acknowledged.lock().push((instance, number));
                }
            }
        }
    }

    /// Waits until an allocation other than `former` takes writes, and asserts that it has all rows.
    #[track_caller]
    fn follow(&self, site: &Site, former: Option<&Alloc>) -> Alloc {
        let (alloc, address) = wait_for("the database runs", SOON, || {
            let allocs = site.api().allocs("postgres")?;
            let alloc = allocs.iter().find(|it| it.runs() && former.is_none_or(|former| former.node_id != it.node_id));
            let alloc = alloc.ok_or_else(|| anyhow::anyhow!("{allocs:?}"))?;
            let address = site.api().port(&alloc.id, "db")?;
            query(address, "create table if not exists rows (number bigint)")?;
            Ok((alloc.clone(), address))
        });
        if !self.instances.lock().contains(&address) {
            self.instances.lock().push(address);
        }
        let before = self.acknowledged.lock().len();
        let acknowledged = wait_for("it takes further rows", SOON, || {
            let acknowledged = self.acknowledged.lock().clone();
            ensure!(acknowledged[before..].iter().filter(|(instance, _)| *instance == address).count() >= 3, "too few");
            Ok(acknowledged)
        });
        let stored: BTreeSet<u64> =
            query(address, "select * from rows").unwrap().lines().flat_map(str::parse).collect();
        let lost: Vec<_> = acknowledged.iter().filter(|(_, number)| !stored.contains(number)).collect();
        assert!(lost.is_empty(), "{lost:?}");
        alloc
    }
}

#[test]
fn postgres_keeps_each_acknowledged_row_through_a_drain_kills_and_a_silent_node() {
    let server = "heartbeat_grace = \"5s\"\ncsi_force_detach_after = \"1s\"";
    let cluster = Cluster::builder().servers(3).clients(2).server_hcl(server).start();
    let mut site = Site { storage: Storage::new(&cluster, "storage"), cluster };
    let example = |name: &str| storage::repository().join("examples/csi").join(name).display().to_string();
    let variables = [
        format!("-var=repository={}", storage::repository().display()),
        format!("-var=python={}", storage::python()),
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
        let first = rows.follow(&site, None);

        let place = site.place_of(&first);
        site.cluster.clients[place].kill();
        for plugin in site.api().allocs("plugin").unwrap() {
            processes::of_alloc(&plugin.id).iter().for_each(|process| processes::signal(process.pid, Signal::SIGKILL));
        }
        site.cluster.clients[place].start();
        assert_eq!(rows.follow(&site, None), first);

        site.cli().ok(["node", "drain", "-enable", "-detach", "-yes", &first.node_id]);
        let leader = site.cluster.wait_leader();
        site.cluster.servers[leader].kill();
        let second = rows.follow(&site, Some(&first));
        site.cli().ok(["node", "drain", "-disable", "-yes", &first.node_id]);
        Storage::wait_healthy(&site.api(), 2);

        // Its database goes on, until the storage takes the volume away.
        let silent = &site.cluster.clients[site.place_of(&second)];
        silent.signal(Signal::SIGSTOP);
        let third = rows.follow(&site, Some(&second));
        silent.signal(Signal::SIGCONT);
        site.storage.wait_call("NodeUnstageVolume", 2);
        assert_eq!(rows.follow(&site, None).id, third.id);
    });
    site.cli().ok(["job", "stop", "-detach", "postgres"]);
    site.storage.assert_all_released();
}
