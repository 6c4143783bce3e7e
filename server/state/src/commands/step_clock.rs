//! Steps of the cluster's time. This is the one place that says what a step means for the times that are stored.
//!
//! Each stored time is of one of three kinds:
//!
//! - A *timer* is the start or the end of a timeout that runs. It moves with the step, and so keeps its remaining time.
//! - An *event* says when something has happened. It stays, unless it would be in the future: then it happened just now.
//! - An *expiry* ends a token. A step back moves it if the wrong clock has set it, so that the token lives no longer than it should.

use std::sync::Arc;

use orch_model::clock_steps::ClockStep;
use orch_model::node::NodeStatus;
use orch_model::queue::NodeFailures;
use orch_model::{Allocation, Deployment, Nanos, Node, Timestamp};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::region_rollout::RegionRollout;
use crate::state::State;
use crate::tx::Tx;

/// A step back of up to this size is an ordinary correction of a clock that has drifted.
const MAX_DRIFT: Nanos = Nanos::from_secs(600);

/// For this long after a step forward, a step back counts as its correction.
const CORRECTION_PERIOD: Nanos = Nanos::from_secs(24 * 3600);

/// Move the cluster's time, because the servers' clocks were set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepClock {
    /// The time that it would be without the step.
    pub from: Timestamp,
    pub to: Timestamp,
}

impl StepClock {
    /// Whether the leader may take the step by itself.
    ///
    /// Clocks that are far behind the stored time are more likely to be wrong than that time, as on boards without a battery.
    pub fn is_credible(&self, state: &State) -> bool {
        self.from.since(self.to) <= MAX_DRIFT || self.corrected(state).is_some()
    }

    /// The recent step forward that this one takes back.
    fn corrected(&self, state: &State) -> Option<ClockStep> {
        let back = self.from.since(self.to);
        let gain = state.clock_steps().gain(self.from, CORRECTION_PERIOD)?;
        (back > MAX_DRIFT && back.0 <= gain.by.0.saturating_add(MAX_DRIFT.0)).then_some(gain)
    }

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        // On a step forward, this entry and others may already have the new time as their stamp.
        let from = if self.to < self.from { self.from.max(tx.now) } else { self.from };
        let step = Self { from, to: self.to };
        let times = StoredTimes { step, corrected: step.corrected(tx.state) };
        tx.now = if self.to < from { self.to } else { self.to.max(tx.now) };
        let meta = Arc::make_mut(&mut tx.state.meta);
        meta.now = tx.now;
        meta.clock_steps.record(from, self.to);
        tx.state.proposals.restart_generation(tx.now);
        times.update(tx);
        Reply::Done
    }
}

/// Corrects the times of a restored backup that was made at `made`, by a clock that was ahead.
pub(super) fn correct_backup(tx: &mut Tx<'_>, made: Timestamp) {
    StoredTimes { step: StepClock { from: made, to: tx.now }, corrected: None }.update(tx);
}

/// What becomes of each kind of time.
#[derive(Debug, Clone, Copy)]
struct StoredTimes {
    step: StepClock,
    corrected: Option<ClockStep>,
}

impl StoredTimes {
    fn timer(self, time: &mut Timestamp) {
        *time = time.moved(self.step.to.since(self.step.from));
    }

    fn event(self, time: &mut Timestamp) {
        *time = self.step.to.min(*time);
    }

    /// `issued` is `None` for tokens that do not record it.
    fn expiry(self, issued: Option<Timestamp>, expires: &mut Timestamp) {
        let StepClock { from, to } = self.step;
        if to >= from || *expires <= to {
            return;
        }
        match self.corrected {
            Some(jump) if issued.unwrap_or(*expires) >= jump.at => {
                // If the servers were off meanwhile, the step back is smaller than the error was.
                *expires = expires.plus(Nanos(-jump.by.max(from.since(to)).0));
            }
            // It is from before the error, and has only seemed to expire.
            Some(_) => {}
            None if issued.is_some_and(|issued| issued <= to) && *expires > from => {}
            None => self.timer(expires),
        }
    }

    fn update(self, tx: &mut Tx<'_>) {
        // Cloning is cheap, and lets the loops write to the tables that they read.
        let state = tx.state.clone();
        tx.changes.wakes_queue = true;
        self.update_nodes(tx, &state);
        self.update_jobs(tx, &state);
        self.update_allocs(tx, &state);
        self.update_evals_and_deployments(tx, &state);
        self.update_region_rollouts(tx, &state);
        self.update_volumes(tx, &state);
        self.update_tokens(tx, &state);
        self.update_secrets(tx, &state);
        self.update_apps_and_notifiers(tx, &state);
        for name in state.mesh.services.keys() {
            let idle_since = tx.state.mesh.services.get_mut(name).and_then(|address| address.idle_since.as_mut());
            idle_since.into_iter().for_each(|since| self.timer(since));
        }
        if let Some(restore) = &mut tx.state.restore {
            self.timer(&mut Arc::make_mut(restore).touched);
        }
    }

    fn update_nodes(self, tx: &mut Tx<'_>, state: &State) {
        for old in state.nodes() {
            let mut node = Node::clone(old);
            match node.status {
                // `lost_after`, `stop_on_client_after` and the return after a restore count from here.
                NodeStatus::Disconnected | NodeStatus::Initializing => self.timer(&mut node.status_updated_at),
                NodeStatus::Ready | NodeStatus::Down => self.event(&mut node.status_updated_at),
            }
            if let Some(drain) = &mut node.drain {
                self.timer(&mut drain.started_at);
                drain.force_at.iter_mut().for_each(|at| self.timer(at));
            }
            if let Some(record) = &mut node.last_drain {
                self.event(&mut record.started_at);
                self.event(&mut record.updated_at);
            }
            node.events.iter_mut().for_each(|event| self.event(&mut event.timestamp));
            if node != **old {
                tx.put_node(node);
            }
        }
    }

    fn update_jobs(self, tx: &mut Tx<'_>, state: &State) {
        let to = self.step.to;
        for row in state.jobs() {
            let key = row.job.key();
            for job in state.job_versions(&key).filter(|job| job.submit_time > to) {
                tx.change_version(&job.version_key(), to.0.cast_unsigned(), |job| self.event(&mut job.submit_time));
            }
            // A plan in flight has computed its timers by the clock before the step.
            if row.live_evals > 0 {
                tx.invalidate_plans(&key);
            }
            if row.last_launch > to {
                tx.set_last_launch(&key, to);
            }
            if row.node_failures.is_some() {
                tx.update_row(&key, |row, _| {
                    let failures = row.node_failures.iter_mut().map(Arc::make_mut);
                    failures.flat_map(NodeFailures::timers).for_each(|since| self.timer(since));
                    false
                });
            }
            if row.progress.is_waiting() {
                tx.update_progress(&key, |progress| self.timer(&mut progress.since));
            }
            if row.scaling.values().flatten().any(|event| event.time > to) {
                tx.update_row(&key, |row, index| {
                    let events = Arc::make_mut(&mut row.scaling).values_mut().flatten();
                    events.for_each(|event| self.event(&mut event.time));
                    row.scaling_index = index;
                    true
                });
            }
            for (position, old) in state.recommendations.get(&key).iter().flat_map(|rows| rows.iter()).enumerate() {
                if old.recommendation.submit_time <= to {
                    continue;
                }
                let rows = tx.state.recommendations.get_mut(&key);
                if let Some(row) = rows.and_then(|rows| Arc::make_mut(rows).get_mut(position)) {
                    self.event(&mut row.recommendation.submit_time);
                }
            }
        }
    }

    /// The stamps of orders stay: they are their IDs in all regions.
    fn update_region_rollouts(self, tx: &mut Tx<'_>, state: &State) {
        for old in state.region_rollouts() {
            let mut rollout = RegionRollout::clone(old);
            self.timer(rollout.kept_since.get_or_insert(old.order.id.stamp));
            if let Some(overridden_at) = &mut rollout.overridden_at {
                self.event(overridden_at);
            }
            tx.put_region_rollout(rollout);
        }
    }

    fn update_allocs(self, tx: &mut Tx<'_>, state: &State) {
        // No other time that the servers have written in an allocation is later than this one.
        for old in state.allocs().filter(|alloc| alloc.modify_time > self.step.to) {
            let mut alloc = Allocation::clone(old);
            self.event(&mut alloc.create_time);
            alloc.health.iter_mut().for_each(|health| self.event(&mut health.at));
            Arc::make_mut(&mut alloc.reschedules).iter_mut().for_each(|event| self.event(&mut event.at));
            // `put_alloc` takes the time of creation from the stored record.
            tx.state.allocs.insert(alloc.id, Arc::new(alloc.clone()));
            tx.put_alloc(alloc);
        }
    }

    fn update_evals_and_deployments(self, tx: &mut Tx<'_>, state: &State) {
        for old in state.evals.values() {
            let is_delayed = !old.status.is_terminal() && !old.wait_until.is_none();
            if !is_delayed && old.reservation().is_none() && old.modify_time <= self.step.to {
                continue;
            }
            let Some(eval) = tx.state.evals.get_mut(&old.id).map(Arc::make_mut) else { continue };
            self.timer(&mut eval.wait_until);
            self.event(&mut eval.create_time);
            self.event(&mut eval.modify_time);
            if let Some(waits_for) = eval.waits_for.as_mut().filter(|waits_for| waits_for.reservation.is_some()) {
                for reservation in Arc::make_mut(waits_for).reservation.iter_mut().map(Arc::make_mut) {
                    self.timer(&mut reservation.gained_at);
                    reservation.starts_by.iter_mut().for_each(|time| self.timer(time));
                }
            }
        }
        for old in state.deployments().filter(|old| old.is_active() || old.modify_time > self.step.to) {
            if let Some(deployment) = tx.state.deployments.get_mut(&old.id).map(Arc::make_mut) {
                self.event(&mut deployment.create_time);
                self.event(&mut deployment.modify_time);
            }
            tx.update_deployment(old.id, |deployment| self.move_deadlines(deployment));
        }
    }

    fn move_deadlines(self, deployment: &mut Deployment) {
        for group in deployment.groups.values_mut() {
            self.timer(&mut group.require_progress_by);
            group.analysis.iter_mut().for_each(|analysis| self.timer(&mut analysis.since));
        }
    }

    fn update_volumes(self, tx: &mut Tx<'_>, state: &State) {
        for old in state.attachments.values() {
            let mut attachment = Arc::unwrap_or_clone(Arc::clone(old));
            self.timer(&mut attachment.since);
            attachment.away_since.iter_mut().for_each(|since| self.timer(since));
            tx.put_attachment(attachment);
        }
        for old in state.host_volumes() {
            let mut volume = Arc::unwrap_or_clone(Arc::clone(old));
            self.event(&mut volume.create_time);
            // A pending volume becomes a problem by the age of this time.
            self.event(&mut volume.modify_time);
            volume.mobility.moving.iter_mut().for_each(|moving| self.timer(&mut moving.since));
            // It is compared with the start of a drain.
            volume.mobility.failure.iter_mut().for_each(|failure| self.timer(&mut failure.time));
            if volume != **old {
                tx.state.usage.put_volume(&Arc::new(volume.clone()));
                tx.state.host_volumes.insert(volume.id, Arc::new(volume));
            }
        }
    }

    fn update_tokens(self, tx: &mut Tx<'_>, state: &State) {
        for old in state.acl_tokens() {
            let mut token = Arc::unwrap_or_clone(Arc::clone(old));
            token.expires.iter_mut().for_each(|expires| self.expiry(Some(old.created), expires));
            self.event(&mut token.created);
            if (token.expires, token.created) != (old.expires, old.created) {
                tx.put_acl_token(token);
            }
        }
        for secret in state.join_tokens.keys() {
            let token = tx.state.join_tokens.get_mut(secret).map(Arc::make_mut);
            token.into_iter().for_each(|token| self.expiry(None, &mut token.expires_at));
        }
        for secret in state.one_time_tokens.keys() {
            let token = tx.state.one_time_tokens.get_mut(secret).map(Arc::make_mut);
            token.into_iter().for_each(|token| self.expiry(None, &mut token.expires));
        }
        for secret in state.region_tokens.keys() {
            let token = tx.state.region_tokens.get_mut(secret);
            token.into_iter().for_each(|token| self.expiry(None, &mut token.expires_at));
        }
    }

    fn update_secrets(self, tx: &mut Tx<'_>, state: &State) {
        for old in state.variables().filter(|variable| variable.lock.is_some()) {
            let mut variable = Arc::unwrap_or_clone(Arc::clone(old));
            variable.lock.iter_mut().for_each(|lock| self.timer(&mut lock.renewed));
            tx.replace_variable(variable);
        }
        // Rotation counts from these times.
        for old in state.root_keys().filter(|key| key.created > self.step.to) {
            let mut key = Arc::unwrap_or_clone(Arc::clone(old));
            self.event(&mut key.created);
            key.publish_at.iter_mut().for_each(|at| self.timer(at));
            tx.put_root_key(key);
        }
        for id in state.signing_keys.keys() {
            let key = tx.state.signing_keys.get_mut(id).map(Arc::make_mut);
            key.into_iter().for_each(|key| self.event(&mut key.created));
        }
    }

    fn update_apps_and_notifiers(self, tx: &mut Tx<'_>, state: &State) {
        for old in state.managed_jobs.values().filter(|job| job.departure.is_some() || !job.heals.is_empty()) {
            let mut managed = Arc::unwrap_or_clone(Arc::clone(old));
            managed.departure.iter_mut().for_each(|departure| self.timer(&mut departure.time));
            managed.heals.iter_mut().for_each(|time| self.timer(time));
            tx.put_managed_job(managed);
        }
        for old in state.revisions.values() {
            let mut revision = Arc::unwrap_or_clone(Arc::clone(old));
            self.event(&mut revision.time);
            tx.add_revision(revision);
        }
        for old in state.notifiers() {
            let mut notifier = Arc::unwrap_or_clone(Arc::clone(old));
            self.timer(&mut notifier.muted_until);
            self.event(&mut notifier.delivered_at);
            notifier.failure.iter_mut().for_each(|failure| self.event(&mut failure.since));
            for alert in notifier.alerts.values_mut() {
                self.event(&mut alert.since);
                self.event(&mut alert.ended);
            }
            if notifier != **old {
                tx.put_notifier(notifier);
            }
        }
        for key in state.faults.keys() {
            tx.state.faults.get_mut(key).into_iter().for_each(|fault| self.event(&mut fault.since));
        }
    }
}
