//! Polls one region: exchanges descriptions, learns its phases in rollouts, and offers it the rollouts that it lacks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_model::region::{Region, RegionDescription, RegionPhase, RolloutOrder};
use orch_state::commands::{ChangeRegion, ChangeRollout};
use orch_state::region_rollout::RegionRollout;
use orch_state::{Command, Scope, Table};
use tracing::{debug, info, warn};

use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::federation::{Federation, PollReply, RegionError, RegionRequest, check_description};
use crate::metrics;

/// Pause between polls while the region has its turn in a rollout, or has just stopped answering.
const BUSY_PAUSE: Duration = Duration::from_secs(1);

/// Shortest pause after a change of a rollout.
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// A region is away after so many times `heartbeat_grace` without an answer.
const MISSED_POLLS: u32 = 3;

/// Further time for an offer, which may be large and is written to the region's log.
const OFFER_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
enum PollError {
    #[error(transparent)]
    Region(#[from] RegionError),
    /// It says nothing about the other region.
    #[error(transparent)]
    Log(#[from] ConsensusError),
}

pub(super) struct RegionPoller<'a> {
    federation: &'a Federation,
    name: &'a str,
    last_contact: Instant,
    /// Cluster ID and index base of the region when all rollouts were last compared with it.
    compared: Option<(String, u64)>,
    /// When refused rollouts are offered again.
    next_retry: Instant,
}

impl<'a> RegionPoller<'a> {
    pub(super) fn new(federation: &'a Federation, name: &'a str) -> Self {
        Self { federation, name, last_contact: Instant::now(), compared: None, next_retry: Instant::now() }
    }

    fn idle_pause(&self) -> Duration {
        self.federation.config.detection.silence
    }

    /// Runs until the region is removed.
    pub(super) async fn run(mut self) {
        let store = &self.federation.store;
        loop {
            let seen = store.snapshot().highest_scope_index();
            let Some(region) = store.snapshot().region(self.name).cloned() else { return };
            let pause = match self.round(&region).await {
                Ok(pause) => pause,
                Err(error) => {
                    debug!(region = self.name, %error, "cannot record the answer of a region");
                    BUSY_PAUSE
                }
            };
            let changed = async {
                tokio::time::sleep(MIN_PAUSE).await;
                store.changed(&[Scope::Table(Table::RegionRollouts)], seen).await;
            };
            drop(tokio::time::timeout(pause, changed).await);
        }
    }

    /// Polls once, and records whether the region is away. Returns the pause until the next poll.
    async fn round(&mut self, region: &Region) -> Result<Duration, ConsensusError> {
        let (absence, is_busy) = match self.poll(&region.description).await {
            Ok(is_busy) => (None, is_busy),
            Err(PollError::Log(error)) => return Err(error),
            Err(PollError::Region(error)) => {
                let is_away =
                    region.absence.is_some() || self.last_contact.elapsed() >= self.idle_pause() * MISSED_POLLS;
                (is_away.then(|| error.to_string()), !is_away)
            }
        };
        metrics::region_reachable(self.name, absence.is_none());
        if absence != region.absence {
            match &absence {
                Some(error) if region.absence.is_none() => warn!(region = self.name, error, "region is away"),
                Some(_) => {}
                None => info!(region = self.name, "region is back"),
            }
            self.change(ChangeRegion::SetAbsence { name: self.name.to_owned(), absence }).await?;
        }
        Ok(if is_busy { BUSY_PAUSE } else { self.idle_pause() })
    }

    /// Returns whether the next poll is urgent.
    async fn poll(&mut self, known: &RegionDescription) -> Result<bool, PollError> {
        let state = self.federation.store.snapshot();
        let is_complete = self.compared.is_none();
        let is_due = |volume_move: &&Arc<RegionRollout>| {
            volume_move.needs_phase_of(self.name) || (is_complete && volume_move.includes(self.name))
        };
        let rollouts: Vec<_> = state.region_rollouts().filter(is_due).cloned().collect();
        let description = self.federation.describe(&state);
        drop(state);
        let request = RegionRequest::Poll {
            description,
            jobs: rollouts.iter().map(|rollout| rollout.order.job.clone()).collect(),
        };
        let reply: PollReply = self.federation.ask(known, &request, Duration::ZERO).await?;
        self.last_contact = Instant::now();
        let region = &reply.description;
        if region != known && region.name == known.name {
            check_description(region, &self.federation.config.region).map_err(RegionError::Refused)?;
            // It has the region's CA and answers at its addresses, so it is no trial of a backup.
            if region.cluster_id != known.cluster_id {
                info!(region = self.name, cluster_id = region.cluster_id, "region returns as a restored cluster");
            }
            self.change(ChangeRegion::Describe(region.clone())).await?;
        }
        let may_retry = self.next_retry <= self.last_contact;
        let mut is_busy = false;
        for (rollout, theirs) in rollouts.iter().zip(reply.rollouts) {
            let phase = match rollout.phase_from(theirs) {
                Some(phase) => phase,
                None if rollout.needs_offer(self.name, may_retry, wall_clock()) => self.offer(known, rollout).await?,
                None => continue,
            };
            is_busy |= phase.is_unfinished();
            self.report(rollout, phase).await?;
        }
        if may_retry {
            self.next_retry = Instant::now() + self.idle_pause();
        }
        let lineage = Some((region.cluster_id.clone(), reply.index_base));
        self.compared = if is_complete || self.compared == lineage { lineage } else { None };
        Ok(is_busy || self.compared.is_none())
    }

    /// Returns the region's phase after the offer.
    async fn offer(&self, region: &RegionDescription, rollout: &RegionRollout) -> Result<RegionPhase, RegionError> {
        let order = RolloutOrder::clone(&rollout.order);
        let phases = rollout.phases.clone();
        let request = RegionRequest::Offer { order, phases };
        match self.federation.ask::<Option<String>>(region, &request, OFFER_TIME).await {
            Ok(None) => Ok(RegionPhase::Waiting),
            Ok(Some(reason)) | Err(RegionError::Refused(reason)) => Ok(RegionPhase::Refused(reason)),
            Err(error) => Err(error),
        }
    }

    async fn report(&self, rollout: &RegionRollout, phase: RegionPhase) -> Result<(), ConsensusError> {
        if phase == *rollout.phase_of(self.name) {
            return Ok(());
        }
        let job = rollout.order.job.clone();
        let id = rollout.order.id;
        let change = ChangeRollout::Report { job, id, region: self.name.to_owned(), phase };
        self.federation.consensus.propose(Command::ChangeRollout(change)).await.map(drop)
    }

    async fn change(&self, change: ChangeRegion) -> Result<(), ConsensusError> {
        self.federation.consensus.propose(Command::ChangeRegion(Box::new(change))).await.map(drop)
    }
}
