//! Garbage collection on request, the brake of the failure detector, health and counters.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orch_api::operator::HeldNode;
use orch_api::scaling::PoolScaling;
use orch_api::{BrakeStatus, PartHealth, Time};
use orch_http::control::{Operations, Schedulers, StateAccess as _};
use orch_model::scaling::AutoscalingStatus;
use orch_model::{JobKey, Nanos};
use orch_state::Command;

use super::{HttpResult, ServerControlPlane, to_http_error};
use crate::clock::wall_clock;
use crate::consensus::Consensus as _;
use crate::leader::failure_detection::brake::BrakeRequest;
use crate::leader::failure_detection::detector::BrakeState;
use crate::leader::gc::{self, Collector};

/// Time for the leader to stop its services, and to commit a step of the clock.
const RESET_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// The most passes of `system gc`. Each pass can make further objects collectable.
const MAX_GC_PASSES: usize = 10;

#[async_trait]
impl Operations for ServerControlPlane {
    fn node_contacts(&self) -> Vec<orch_api::fleet::NodeContact> {
        self.sessions.contacts()
    }

    async fn system_gc(&self) -> HttpResult<()> {
        self.node.read_barrier().await.map_err(to_http_error)?;
        for _ in 0..MAX_GC_PASSES {
            let mut collected = 0;
            let mut collector = Collector::begin(true);
            while !collector.is_idle() {
                let reap = collector.step(&self.node.store().snapshot(), &self.config.gc, wall_clock());
                if !gc::is_empty(&reap) {
                    collected += gc::count(&reap);
                    self.propose(Command::Reap(reap)).await?;
                }
            }
            if collected == 0 {
                break;
            }
        }
        Ok(())
    }

    async fn brake_status(&self) -> HttpResult<BrakeStatus> {
        self.request_brake(BrakeRequest::Status).await
    }

    async fn brake_release(&self) -> HttpResult<BrakeStatus> {
        self.request_brake(BrakeRequest::Release).await
    }

    async fn reset_clock(&self) -> HttpResult<orch_model::Nanos> {
        use orch_http::{Error, Kind};
        if self.node.store().snapshot().rules() < orch_state::RULES_WITH_CLOCK_STEPS {
            return Err(to_http_error(orch_state::commands::TooNew.into()));
        }
        if !orch_host::clock::is_plausible(std::time::SystemTime::now()) {
            return Err(Error::new(Kind::Invalid, "the leader's clock shows a year before 2026: set it first"));
        }
        let answer = tokio::time::timeout(RESET_TIMEOUT, self.timekeeping.reset()).await;
        answer.ok().and_then(Result::ok).ok_or_else(Error::no_leader)
    }

    fn autoscaling(&self, job: &JobKey) -> HttpResult<Vec<AutoscalingStatus>> {
        let state = self.node.store().snapshot();
        if self.config.autoscaler.is_off {
            return Ok(Vec::new());
        }
        self.autoscaler.status(&state, job).ok_or_else(orch_http::Error::no_leader)
    }

    fn pool_scaling(&self, pool: &str) -> Option<PoolScaling> {
        self.autoscaler.pool(pool)
    }

    fn schedulers(&self) -> Schedulers {
        Schedulers { count: self.processors.count(), busy: self.processors.busy(), started: self.processors.started }
    }

    async fn set_schedulers(&self, count: usize) {
        self.processors.resize(count).await;
    }

    async fn health(&self) -> PartHealth {
        if self.node.leader_contact().known {
            PartHealth { ok: true, message: "ok".into() }
        } else {
            PartHealth { ok: false, message: "No cluster leader".into() }
        }
    }

    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let leadership = self.node.leadership().borrow().clone();
        let nomad = BTreeMap::from([
            ("server".to_owned(), "true".to_owned()),
            ("leader".to_owned(), leadership.is_self.to_string()),
            ("leader_addr".to_owned(), leadership.leader_addr.unwrap_or_default()),
            ("bootstrap".to_owned(), (self.config.bootstrap_expect == 1).to_string()),
            ("sessions".to_owned(), self.sessions.connected().to_string()),
            ("blocking_queries".to_owned(), self.node.store().waiting().to_string()),
            ("membership_problem".to_owned(), self.discovery.problem().unwrap_or_default()),
        ]);
        let mut stats = self.task_runs.stats();
        stats.extend([("nomad".to_owned(), nomad), ("raft".to_owned(), self.node.stats())]);
        stats.extend(disk_stats(&self.config.data_dir).map(|disk| ("disk".to_owned(), disk)));
        stats
    }
}

impl ServerControlPlane {
    /// Sends a request to the brake, which only the leader has.
    async fn request_brake(&self, request: BrakeRequest) -> HttpResult<BrakeStatus> {
        let state = self.brake.send(request).await.ok_or_else(orch_http::Error::no_leader)?;
        Ok(self.to_brake_status(state))
    }

    fn to_brake_status(&self, brake: BrakeState) -> BrakeStatus {
        let state = self.node.store().snapshot();
        let now = wall_clock();
        let held = brake.held.iter().map(|(id, waited)| HeldNode {
            id: id.to_string(),
            name: state.node(id).map(|node| node.described.name.to_string()).unwrap_or_default(),
            since: Time(now.plus(Nanos(-Nanos::from(*waited).0))),
        });
        BrakeStatus {
            tokens: brake.tokens,
            capacity: brake.capacity,
            refill_period: brake.refill.into(),
            hold: brake.hold.into(),
            held: held.collect(),
        }
    }
}

/// Size and free space of the file system that holds `dir`.
fn disk_stats(dir: &std::path::Path) -> Option<BTreeMap<String, String>> {
    let found = nix::sys::statvfs::statvfs(dir).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size()).to_string();
    Some(BTreeMap::from([
        ("size_bytes".to_owned(), bytes(found.blocks())),
        ("available_bytes".to_owned(), bytes(found.blocks_available())),
    ]))
}
