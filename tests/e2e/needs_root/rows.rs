//! Writes to the job `postgres` while it moves, and checks that it loses no row.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use orch_tests::api::Alloc;
use orch_tests::lan::shell;
use orch_tests::stop::StopFlag;
use orch_tests::{Cluster, wait_for};
use parking_lot::Mutex;

use crate::SOON;

/// Pause between two rows.
const PACE: std::time::Duration = std::time::Duration::from_millis(20);

fn query(address: SocketAddr, sql: &str) -> Result<String> {
    let host = address.ip();
    let port = address.port();
    shell(&format!("PGPASSWORD=secret PGCONNECT_TIMEOUT=5 psql -h {host} -p {port} -U postgres -Atc '{sql}'"))
}

/// Inserts rows into every instance that has ever run, so that a second writer would acknowledge some.
#[derive(Default)]
pub(super) struct Rows {
    instances: Mutex<Vec<SocketAddr>>,
    acknowledged: Mutex<Vec<(SocketAddr, u64)>>,
    pub(super) stop: StopFlag,
}

impl Rows {
    pub(super) fn write(&self) {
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
    pub(super) fn follow(&self, cluster: &Cluster, former: Option<&Alloc>) -> Alloc {
        let (alloc, address) = wait_for("the database runs", SOON, || {
            let allocs = cluster.api().allocs("postgres")?;
            let alloc =
                allocs.iter().find(|alloc| alloc.runs() && former.is_none_or(|former| former.node_id != alloc.node_id));
            let alloc = alloc.ok_or_else(|| anyhow::anyhow!("{allocs:?}"))?;
            let address = cluster.api().port(&alloc.id, "db")?;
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
