//! The leader keeps the cluster's time: the time on which the clocks of most servers agree.
//!
//! Between two comparisons it counts on with a clock that nobody can set, so no entry is stamped by a clock that has just
//! jumped. When the agreed time jumps, the leader stops its services, commits a [`StepClock`], and starts them again.

mod vote;

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use orch_host::clock::{self, Anchor};
use orch_model::notify::FaultKind;
use orch_model::{Nanos, RaftId, StateIndex, Timestamp};
use orch_state::commands::{Reap, StepClock};
use orch_state::{Command, RULES_WITH_CLOCK_STEPS, State, Table, UNSTORED_TIME};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tracing::{debug, warn};

use super::LeaderContext;
use super::tasks::report_faults;
use crate::clock::{agree, counted_time};
use crate::consensus::ConsensusError;

const INTERVAL: Duration = Duration::from_secs(1);

/// A follower reports its clock every second.
const READING_LIFETIME: Duration = Duration::from_secs(5);

/// How long a leader that does not know the time waits for the clocks of the others.
const VOTE_TIMEOUT: Duration = Duration::from_secs(10);

/// A clock that is off by less is not worth a message.
const REPORTED_SKEW: Nanos = Nanos::from_secs(30);

/// The clocks of the followers, and the requests of operators.
#[derive(Debug, Default)]
pub struct Timekeeping {
    readings: Mutex<BTreeMap<RaftId, (Anchor, Instant)>>,
    resets: Mutex<Vec<oneshot::Sender<Nanos>>>,
}

impl Timekeeping {
    /// Records that the clock of `server` shows `time` now.
    pub fn put_reading(&self, server: RaftId, time: Timestamp) {
        self.readings.lock().insert(server, (Anchor::at(time.into()), Instant::now()));
    }

    /// Has the leader take the time of the servers' clocks, however far back that is. Answers with the size of the step.
    pub fn reset(&self) -> oneshot::Receiver<Nanos> {
        let (reply, answer) = oneshot::channel();
        let mut resets = self.resets.lock();
        resets.retain(|waiting| !waiting.is_closed());
        resets.push(reply);
        answer
    }

    fn is_reset_wanted(&self) -> bool {
        self.resets.lock().iter().any(|waiting| !waiting.is_closed())
    }

    fn answer_resets(&self, step: Nanos) {
        for waiting in std::mem::take(&mut *self.resets.lock()) {
            let _requester_gone = waiting.send(step);
        }
    }

    fn readings(&self) -> BTreeMap<RaftId, Timestamp> {
        let mut readings = self.readings.lock();
        readings.retain(|_, (_, received)| received.elapsed() < READING_LIFETIME);
        readings.iter().map(|(server, (anchor, _))| (*server, anchor.now().into())).collect()
    }
}

/// One comparison of the clocks.
struct Comparison {
    /// From the cluster's time so far to the time on which most clocks agree.
    step: StepClock,
    /// Whether the clocks of most voters are known.
    has_quorum: bool,
    /// By the name of the server.
    clocks: BTreeMap<String, Timestamp>,
}

impl Comparison {
    fn new(context: &LeaderContext, state: &State) -> Self {
        let own = Timestamp::from(SystemTime::now());
        let from = counted_time(state);
        let readings = context.timekeeping.readings();
        let members = context.consensus.members();
        let voters = members.iter().filter(|status| status.voter);
        let others: Vec<_> = voters.clone().filter_map(|status| readings.get(&status.id).copied()).collect();
        let clocks = members.iter().filter_map(|status| {
            let time = if status.leader { own } else { *readings.get(&status.id)? };
            Some((status.member.name.clone(), time))
        });
        Self {
            step: StepClock { from, to: vote::elect(from, own, &others) },
            has_quorum: 2 * (others.len() + 1) > voters.count(),
            clocks: clocks.collect(),
        }
    }

    /// Keeps the agreed time if that needs no entry, or else goes on counting. Returns the step if it should be taken.
    fn follow(&self, context: &LeaderContext, state: &State) -> Option<StepClock> {
        let StepClock { from, to } = self.step;
        let knows_steps = state.rules() >= RULES_WITH_CLOCK_STEPS;
        // Older servers report no clock, and the time of their entries never goes back.
        if agree(from, to) || (!knows_steps && to > from && self.has_quorum) {
            clock::keep(to.into());
            if self.has_quorum {
                context.timekeeping.answer_resets(Nanos::ZERO);
            }
            return None;
        }
        clock::keep(from.into());
        let is_accepted = self.step.is_credible(state) || context.timekeeping.is_reset_wanted();
        (knows_steps && self.has_quorum && is_accepted).then_some(self.step)
    }

    /// The servers whose clocks are off, by name; under no name, the cluster's time if it is ahead of the agreed one.
    fn faults(&self) -> BTreeMap<String, String> {
        let StepClock { from, to } = self.step;
        let mut faults = BTreeMap::new();
        for (name, time) in &self.clocks {
            let skew = time.since(to);
            if skew.0.saturating_abs() > REPORTED_SKEW.0 {
                faults.insert(name.clone(), format!("Its clock is {} the other servers", skew.as_skew()));
            }
        }
        if from.since(to) > REPORTED_SKEW {
            let text = format!("The clocks of the servers are {} the time of the cluster", to.since(from).as_skew());
            faults.insert(String::new(), text);
        }
        faults
    }
}

/// Finds the time, and commits a step if one is due. The leader's other services must not run meanwhile.
pub(super) async fn settle(context: &LeaderContext, term: u64) -> Result<(), ConsensusError> {
    let began = Instant::now();
    loop {
        let state = context.store.snapshot();
        let mut comparison = Comparison::new(context, &state);
        let is_unknown = clock::kept().is_none() && !agree(comparison.step.from, comparison.step.to);
        if is_unknown && !comparison.has_quorum && began.elapsed() < VOTE_TIMEOUT {
            tokio::time::sleep(INTERVAL / 10).await;
            continue;
        }
        comparison.has_quorum |= is_unknown;
        return match comparison.follow(context, &state) {
            Some(step) => commit(context, term, step).await,
            None => Ok(()),
        };
    }
}

async fn commit(context: &LeaderContext, term: u64, step: StepClock) -> Result<(), ConsensusError> {
    let by = step.to.since(step.from);
    let target = Anchor::at(step.to.into());
    if by < Nanos::ZERO {
        // An entry that had the old time and came after the step would undo it.
        clock::keep(target.now());
        tokio::time::sleep(INTERVAL).await;
    }
    let to = Timestamp::from(target.now());
    let command = Command::StepClock(StepClock { from: to.plus(Nanos(-by.0)), to });
    context.consensus.propose_in_term(term, command).await?;
    clock::keep(target.now());
    warn!(step = %by, "clock of the cluster stepped: the servers' clocks were set, or the servers were off");
    context.timekeeping.answer_resets(by);
    Ok(())
}

/// Compares the clocks every second, and returns when a step is due.
pub(super) async fn watch(context: &LeaderContext, term: u64) {
    let compare = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let state = context.store.snapshot();
            if Comparison::new(context, &state).follow(context, &state).is_some() {
                return;
            }
        }
    };
    // Apart, so that a proposal that hangs does not keep the time from being confirmed.
    let record = async {
        let mut next_expiry = NextExpiry::default();
        loop {
            tokio::time::sleep(2 * INTERVAL).await;
            if let Err(error) = record(context, term, &mut next_expiry).await {
                debug!(%error, "cannot record the state of the clocks");
            }
        }
    };
    tokio::select! {
        () = compare => {}
        () = record => {}
    }
}

/// Stores the faults of clocks, and the time while a token expires.
async fn record(context: &LeaderContext, term: u64, next_expiry: &mut NextExpiry) -> Result<(), ConsensusError> {
    let state = context.store.snapshot();
    if state.rules() < RULES_WITH_CLOCK_STEPS {
        return Ok(());
    }
    let comparison = Comparison::new(context, &state);
    if next_expiry.of(&state).is_some_and(|expires| expires <= comparison.step.from.plus(UNSTORED_TIME)) {
        // The entry only advances the stored time, behind which no server goes back after a restart.
        context.consensus.propose_in_term(term, Command::Reap(Reap::default())).await?;
    }
    let is_settled = agree(comparison.step.from, comparison.step.to) || !comparison.step.is_credible(&state);
    if comparison.has_quorum && is_settled {
        report_faults(context, FaultKind::Clock, comparison.faults()).await?;
    }
    Ok(())
}

/// The first expiry of a token after the stored time.
#[derive(Default)]
struct NextExpiry {
    /// Of the table of tokens, when it was searched.
    index: StateIndex,
    time: Option<Timestamp>,
}

impl NextExpiry {
    fn of(&mut self, state: &State) -> Option<Timestamp> {
        let index = state.table_index(Table::AclTokens);
        if index != self.index || self.time.is_some_and(|time| time <= state.now()) {
            let expiries = state.acl_tokens().filter_map(|token| token.expires);
            *self = Self { index, time: expiries.filter(|expires| *expires > state.now()).min() };
        }
        self.time
    }
}
