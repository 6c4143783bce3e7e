//! A client that registers jobs in a loop, to find out whether acknowledged writes are lost.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::api::{Api, text};
use crate::cluster::Cluster;
use crate::jobs;
use crate::stop::{StopFlag, StopOnDrop};

/// Registers one job after the other, and remembers which registrations were acknowledged.
#[derive(Debug, Default)]
pub struct JobWriter {
    acknowledged: Mutex<Vec<String>>,
    sent: AtomicUsize,
    stop: StopFlag,
}

impl JobWriter {
    /// Registers a job every `interval` until [`Self::stop_on_drop`] ends it. Changes to the next server after an
    /// error. Several threads may run it at once.
    pub fn run(&self, servers: &[Api], interval: Duration) {
        let mut server = 0;
        while !self.stop.is_set() {
            let id = format!("written-{}", self.sent.fetch_add(1, Ordering::Relaxed));
            match servers[server].register(&jobs::unplaceable(&id)) {
                Ok(_) => self.acknowledged.lock().push(id),
                Err(_) => server = (server + 1) % servers.len(),
            }
            std::thread::sleep(interval);
        }
    }

    /// Ends [`Self::run`] when the result is dropped, also by a panic.
    pub fn stop_on_drop(&self) -> StopOnDrop<'_> {
        self.stop.set_on_drop()
    }

    /// Number of acknowledged registrations.
    pub fn count(&self) -> usize {
        self.acknowledged.lock().len()
    }

    /// Fails the test if a running server lacks an acknowledged job.
    #[track_caller]
    pub fn assert_nothing_lost(&self, cluster: &Cluster) {
        cluster.wait_all_up_to_date();
        let acknowledged = self.acknowledged.lock();
        for server in cluster.servers.iter().filter(|server| server.is_running()) {
            let jobs = server.api().get("/v1/jobs").expect("the servers respond");
            let stored: BTreeSet<String> = jobs.as_array().into_iter().flatten().map(|job| text(&job["ID"])).collect();
            let lost: Vec<&String> = acknowledged.iter().filter(|id| !stored.contains(*id)).collect();
            let name = &server.name;
            let lost_count = lost.len();
            let count = acknowledged.len();
            assert!(lost.is_empty(), "{name} lacks {lost_count} of {count} acknowledged jobs: {lost:?}");
        }
    }
}
