//! Carries out the moves of host volumes. The phase is in the state and the target knows its files, so a new leader goes on.
//!
//! The leader pipes rounds of changes from the source node to the target. The target lists its copy before one log
//! entry changes the volume's node, and no node gives up a copy before that entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orch_failure::Backoff;
use orch_model::node::{DrainStatus, NodeStatus};
use orch_model::volume::{MovePhase, VolumeMove};
use orch_model::{HostVolume, HostVolumeId, StateIndex};
use orch_node_api::Kind;
use orch_node_api::calls::NodeTransport;
use orch_node_api::calls::volume::VolumeOnNode;
use orch_node_api::local::CopyRound;
use orch_scheduler::DrainStep;
use orch_state::commands::{MoveStep, MoveVolumes, must_finish};
use orch_state::{Command, Scope, State, Table};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};

use super::LeaderContext;
use crate::clock::wall_clock;

const RETRIES: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// For how long attempts may fail before the move does: while the users run, and while they are stopped.
const RETRY_PERIOD: Duration = Duration::from_secs(600);
const RETRY_PERIOD_WHILE_STOPPED: Duration = Duration::from_secs(30);

/// The users stop after a round that is this quick, or after this many: the last round will take about as long.
const QUICK_ROUND: Duration = Duration::from_secs(1);
const MAX_ROUNDS: usize = 4;

/// Interval of checks for what changes with time alone, as the health of other allocations does.
const RECHECK: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(super) async fn run(context: LeaderContext, nodes: Arc<dyn NodeTransport>, term: u64) {
    let mut running: BTreeMap<StateIndex, AbortOnDropHandle<()>> = BTreeMap::new();
    loop {
        let state = context.store.snapshot();
        let moves: BTreeSet<_> = state.host_volumes().filter_map(|volume| Some(volume.mobility.moving?.id)).collect();
        running.retain(|id, _| moves.contains(id));
        for id in moves {
            let mover = Mover { context: context.clone(), nodes: Arc::clone(&nodes), term, id };
            running.entry(id).or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(mover.run())));
        }
        let seen = state.highest_scope_index();
        drop(state);
        context.store.changed(&[Scope::Table(Table::HostVolumes)], seen).await;
    }
}

/// Why an attempt has ended.
#[derive(Debug)]
pub enum Setback {
    /// Another attempt may succeed.
    Passing(String),
    Lasting(String),
}

struct Mover {
    context: LeaderContext,
    nodes: Arc<dyn NodeTransport>,
    term: u64,
    id: StateIndex,
}

impl Mover {
    /// It is dropped when the move has ended.
    async fn run(self) {
        let mut pauses = RETRIES;
        let mut failing_since = None;
        loop {
            let Some((volumes, moving)) = self.current() else { return };
            let began = Instant::now();
            let result = tokio::select! {
                result = self.attempt(&volumes, moving) => result,
                setback = self.until(|state| interference(state, &volumes, moving)) => Err(setback),
            };
            let retry_period =
                if moving.phase == MovePhase::Copying { RETRY_PERIOD } else { RETRY_PERIOD_WHILE_STOPPED };
            // An attempt that has lasted has copied something.
            failing_since = failing_since.filter(|_| result.is_err() && began.elapsed() < RETRY_PERIOD / 10);
            let message = match result {
                Ok(()) => continue,
                Err(Setback::Passing(error))
                    if failing_since.get_or_insert_with(Instant::now).elapsed() < retry_period =>
                {
                    debug!(move_id = %self.id, error, "cannot go on with the move of a host volume: retrying");
                    tokio::time::sleep(pauses.next_delay()).await;
                    continue;
                }
                Err(Setback::Passing(message) | Setback::Lasting(message)) => message,
            };
            warn!(move_id = %self.id, node_id = %moving.target, error = message, "move of a host volume failed");
            if self.advance(MoveStep::Fail { message }).await.is_err() {
                tokio::time::sleep(pauses.next_delay()).await;
            }
        }
    }

    fn current(&self) -> Option<(Vec<Arc<HostVolume>>, VolumeMove)> {
        let volumes: Vec<_> = self.context.store.snapshot().volumes_of_move(self.id).cloned().collect();
        let moving = volumes.first()?.mobility.moving?;
        Some((volumes, moving))
    }

    /// Takes the next step of the phase.
    async fn attempt(&self, volumes: &[Arc<HostVolume>], moving: VolumeMove) -> Result<(), Setback> {
        let stop = || self.advance(MoveStep::Stop { seed: rand::random() });
        if moving.phase == MovePhase::Copying {
            let mut previous = Duration::MAX;
            for _ in 0..MAX_ROUNDS {
                let began = Instant::now();
                self.copy(volumes, moving).await?;
                // A large file that keeps changing takes as long in each round.
                let took = began.elapsed();
                if took < QUICK_ROUND || took > previous - previous / 3 {
                    break;
                }
                previous = took;
            }
            let may_stop = |state: &State| {
                let now = wall_clock().max(state.now());
                let users = state.users_of_volumes(volumes);
                let is_released = !moving.is_of_drain || DrainStep::releases(state, &users, now);
                (is_released && !users.iter().any(|user| must_finish(user))).then_some(())
            };
            if may_stop(&self.context.store.snapshot()).is_some() {
                return stop().await;
            }
            // The files change meanwhile, so they are copied again first.
            self.until(may_stop).await;
            return Ok(());
        }
        let have_ended = |state: &State| {
            let users = state.users_of_volumes(volumes);
            (users.is_empty() || users.iter().any(|user| !user.desired.is_stop())).then_some(users.is_empty())
        };
        if !self.until(have_ended).await {
            return stop().await;
        }
        let paths = self.copy(volumes, moving).await?;
        info!(move_id = %self.id, node_id = %moving.target, "host volume copied: switching to its new node");
        self.advance(MoveStep::Switch { paths }).await
    }

    async fn copy(
        &self,
        volumes: &[Arc<HostVolume>],
        moving: VolumeMove,
    ) -> Result<BTreeMap<HostVolumeId, String>, Setback> {
        let round = CopyRound { move_id: self.id, is_last: moving.phase == MovePhase::Switching };
        let mut paths = BTreeMap::new();
        for volume in volumes {
            let target = VolumeOnNode { nodes: &*self.nodes, node: moving.target, volume: volume.id };
            let path = target.copy(volume, round).await.map_err(|error| match error.kind() {
                Kind::Unavailable => Setback::Passing(error.to_string()),
                _ => Setback::Lasting(error.to_string()),
            })?;
            paths.insert(volume.id, path);
        }
        Ok(paths)
    }

    async fn advance(&self, step: MoveStep) -> Result<(), Setback> {
        let command = Command::MoveVolumes(MoveVolumes::Advance { id: self.id, step });
        let proposed = self.context.consensus.propose_in_term(self.term, command).await;
        proposed.map(drop).map_err(|error| Setback::Passing(error.to_string()))
    }

    /// Waits until `check` finds something in the state.
    async fn until<T>(&self, check: impl Fn(&State) -> Option<T>) -> T {
        let store = &self.context.store;
        loop {
            let state = store.snapshot();
            if let Some(found) = check(&state) {
                return found;
            }
            let source = state.volumes_of_move(self.id).next().map(|volume| Scope::Node(Table::Allocs, volume.node_id));
            let scopes = Vec::from_iter(source);
            let seen = state.highest_scope_index();
            drop(state);
            let _either = tokio::time::timeout(RECHECK, store.changed(&scopes, seen)).await.is_ok();
        }
    }
}

/// What keeps a move from going on, whatever its calls do. A call to a frozen node would wait for ever.
pub fn interference(state: &State, volumes: &[Arc<HostVolume>], moving: VolumeMove) -> Option<Setback> {
    let mut both = Vec::new();
    for id in [volumes.first()?.node_id, moving.target] {
        let Some(node) = state.node(&id) else { return Some(Setback::Lasting(format!("node {id} was removed"))) };
        if node.status != NodeStatus::Ready {
            return Some(Setback::Passing(format!("node {:?} does not respond", node.described.name)));
        }
        both.push(node);
    }
    let [source, target] = both[..] else { return None };
    if !target.is_ready() {
        return Some(Setback::Lasting(format!("node {:?} no longer takes allocations", target.described.name)));
    }
    let is_cancelled = source.last_drain.as_ref().is_some_and(|drain| drain.status == DrainStatus::Canceled);
    (moving.is_of_drain && moving.phase == MovePhase::Copying && is_cancelled)
        .then(|| Setback::Lasting("the drain was cancelled".into()))
}
