//! Runs the autoscaler: passes time and load to it, and carries out its queries and proposals.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use orch_api::scaling::PoolScaling;
use orch_autoscaler::{Action, Autoscaler, Event, ExternalQuery, GroupKey, QueryAnswer};
use orch_model::JobKey;
use orch_model::scaling::AutoscalingStatus;
use orch_model::seed::Seed;
use orch_state::commands::ReleaseAllocs;
use orch_state::{Command, Scope, State, Table};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use uuid::Uuid;

use super::LeaderContext;
use crate::clock::wall_clock;
use crate::metrics;

const TICK: Duration = Duration::from_secs(1);

/// Queries that are sent at a time, to all sources together.
const MAX_QUERIES: usize = 64;

/// The autoscaler, while this server leads.
#[derive(Debug, Default)]
pub struct RunningAutoscaler {
    groups: Mutex<Option<Autoscaler>>,
    pools: Mutex<BTreeMap<String, PoolScaling>>,
}

impl RunningAutoscaler {
    /// The state of a job's policies; `None` unless this server leads.
    pub fn status(&self, state: &State, job: &JobKey) -> Option<Vec<AutoscalingStatus>> {
        let mut autoscaler = self.groups.lock();
        let autoscaler = autoscaler.as_mut()?;
        autoscaler.sync(state, wall_clock());
        Some(autoscaler.status(state, job))
    }

    pub(super) fn problems(&self) -> Vec<(GroupKey, String)> {
        self.groups.lock().as_ref().map(Autoscaler::problems).unwrap_or_default()
    }

    /// The state of a pool's policy; `None` unless this server leads and scales the pool.
    pub fn pool(&self, name: &str) -> Option<PoolScaling> {
        self.pools.lock().get(name).cloned()
    }

    pub(super) fn report_pool(&self, name: &str, status: PoolScaling) {
        self.pools.lock().insert(name.to_owned(), status);
    }

    pub(super) fn forget_pools(&self) {
        self.pools.lock().clear();
    }
}

/// Runs until `ended`.
pub(super) async fn run(context: LeaderContext, term: u64, ended: CancellationToken) {
    if !context.config.autoscaler.is_off {
        let seed = Seed::of(Uuid::new_v4(), term);
        *context.autoscaler.groups.lock() = Some(Autoscaler::new(context.config.autoscaler.job_limit, seed));
        let pending = JoinSet::new();
        let queries = Arc::new(Semaphore::new(MAX_QUERIES));
        ended.run_until_cancelled(AutoscalerService { context: context.clone(), term, pending, queries }.run()).await;
        *context.autoscaler.groups.lock() = None;
        metrics::autoscaler_policies(0);
    }
}

struct AutoscalerService {
    context: LeaderContext,
    term: u64,
    /// Queries and proposals in flight.
    pending: JoinSet<Option<Event<'static>>>,
    queries: Arc<Semaphore>,
}

impl AutoscalerService {
    async fn run(mut self) {
        let store = Arc::clone(&self.context.store);
        let mut load = self.context.load.subscribe();
        let mut next_tick = Instant::now();
        let mut idle_since = None;
        loop {
            let tick = async {
                sleep_until(next_tick).await;
                if let Some(seen) = idle_since {
                    store.changed(&[Scope::Table(Table::Jobs)], seen).await;
                }
            };
            tokio::select! {
                () = tick => {
                    let state = store.snapshot();
                    self.step(&state, [Event::Tick]);
                    next_tick = (next_tick + TICK).max(Instant::now());
                    idle_since = state.metered_jobs().next().is_none().then(|| state.highest_scope_index());
                }
                // Reports that were missed count as lost data.
                Ok(reports) = load.recv() => self.step(&store.snapshot(), reports.iter().map(Event::Load)),
                Some(ended) = self.pending.join_next() => match ended {
                    Ok(event) => self.step(&store.snapshot(), event),
                    Err(error) => warn!(%error, "task of the autoscaler panicked"),
                },
            }
        }
    }

    fn step<'e>(&mut self, state: &State, events: impl IntoIterator<Item = Event<'e>>) {
        let now = wall_clock();
        let mut actions = Vec::new();
        if let Some(autoscaler) = &mut *self.context.autoscaler.groups.lock() {
            actions.extend(events.into_iter().flat_map(|event| autoscaler.step(state, now, event)));
            metrics::autoscaler_policies(autoscaler.policies());
        }
        for action in actions {
            match action {
                Action::Query(key, queries) => {
                    self.pending.spawn(answer(self.context.clone(), Arc::clone(&self.queries), key, queries).map(Some));
                }
                Action::Propose(key, command) => {
                    drop(self.pending.spawn(propose(self.context.clone(), self.term, key, command).map(Some)))
                }
                Action::Release(allocs) => {
                    self.pending.spawn(release(self.context.clone(), self.term, allocs).map(|()| None));
                }
                Action::Report(GroupKey { job, group }, Some(problem)) => {
                    warn!(job_id = %job.job_id, group, problem, "autoscaler lacks data: not scaling in");
                }
                Action::Report(GroupKey { job, group }, None) => {
                    info!(job_id = %job.job_id, group, "autoscaler has data again")
                }
            }
        }
    }
}

async fn answer(
    context: LeaderContext,
    turns: Arc<Semaphore>,
    key: GroupKey,
    queries: Vec<ExternalQuery>,
) -> Event<'static> {
    let ask = async |ExternalQuery { check, source, query, start, end }| {
        let Some(prometheus) = context.config.autoscaler.sources.get(&source) else {
            return (check, QueryAnswer::failed(format!("the leader's configuration has no block apm {source:?}")));
        };
        let _turn = turns.acquire().await;
        match prometheus.query(&query, start, end).await {
            Ok(result) => (check, QueryAnswer { values: result.values, gap: result.gap }),
            Err(error) => (check, QueryAnswer::failed(error.to_string())),
        }
    };
    let mut asked = Vec::new();
    for query in queries {
        asked.push(ask(query));
    }
    Event::Answers(key, join_all(asked).await.into_iter().collect())
}

async fn propose(context: LeaderContext, term: u64, key: GroupKey, command: Command) -> Event<'static> {
    if let Command::Autoscale(change) = &command {
        let from = change.from;
        let to = change.to;
        let reason = &change.message;
        info!(job_id = %key.job.job_id, group = key.group, from, to, reason, "scaling group");
    }
    let failure = context.consensus.propose_in_term(term, command).await.err().map(|error| error.to_string());
    metrics::autoscaled(failure.is_some());
    Event::Proposed(key, failure)
}

async fn release(context: LeaderContext, term: u64, allocs: ReleaseAllocs) {
    if let Err(error) = context.consensus.propose_in_term(term, Command::ReleaseAllocs(allocs)).await {
        debug!(%error, "cannot release allocations that have finished their requests");
    }
}
