//! Watches the problems of the cluster for each notifier, and delivers its messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_failure::Backoff;
use orch_model::notify::{Notifier, NotifierKey};
use orch_model::{StateIndex, Timestamp};
use orch_notify::{Message, Watch};
use orch_state::commands::{AdvanceNotifier, NotifierStep};
use orch_state::{Command, State, Table};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use super::{IDLE, Task};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;
use crate::receivers;

/// Bounds of the pause between two surveys, which is a twelfth of the shortest delay.
const SURVEY_PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));

/// The pause is at least this many times as long as the survey, so a large cluster spends a bounded share of a core.
const COST_FACTOR: u32 = 100;

/// Unless it would be longer than this: a problem of a minute must be seen several times.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

const RETRIES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(120));

/// Alerts in one log entry.
const BATCH: usize = 100;

#[derive(Default)]
pub(super) struct SendNotifications {
    watched: BTreeMap<NotifierKey, WatchedNotifier>,
    survey_took: Duration,
}

struct WatchedNotifier {
    create_index: StateIndex,
    watch: Watch,
    last_sent: Timestamp,
    /// A running delivery with the settings of this index. Each has a task, so a slow receiver holds up no other.
    delivery: Option<(StateIndex, AbortOnDropHandle<()>)>,
}

#[async_trait]
impl Task for SendNotifications {
    fn name(&self) -> &'static str {
        "send_notifications"
    }

    fn interval(&self, context: &LeaderContext) -> Duration {
        let state = context.store.snapshot();
        let shortest = with_messages(&state).map(|notifier| notifier.settings.delay.to_std()).min();
        shortest.map_or(IDLE, |delay| {
            (delay / 12).clamp(SURVEY_PAUSE.0, SURVEY_PAUSE.1).max((self.survey_took * COST_FACTOR).min(LONGEST_PAUSE))
        })
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        if self.watched.is_empty() { &[Table::Notifiers] } else { &[] }
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        self.watched.retain(|key, watched| {
            state.notifier(key).is_some_and(|found| found.create_index == watched.create_index && !found.is_heartbeat())
        });
        if with_messages(&state).next().is_none() {
            return Ok(());
        }
        let now = wall_clock();
        let surveyed = Arc::clone(&state);
        let survey = tokio::task::spawn_blocking(move || {
            let began = Instant::now();
            (orch_notify::survey(&surveyed, now), began.elapsed())
        });
        let (problems, took) = survey.await.map_err(|error| ConsensusError::Internal(error.to_string()))?;
        // One survey that had to wait for a core must not delay all messages.
        self.survey_took = took.min(self.survey_took * 2 + Duration::from_millis(5));
        for notifier in with_messages(&state) {
            let watched = self.watched.entry(notifier.key.clone()).or_insert_with(|| WatchedNotifier {
                create_index: notifier.create_index,
                watch: Watch::new(now),
                last_sent: Timestamp::NONE,
                delivery: None,
            });
            let mut due = watched.watch.observe(notifier, &problems, now);
            orch_notify::mark_removed(&state, &mut due);
            for batch in due.chunks(BATCH) {
                advance(context, notifier, NotifierStep::Queue(batch.to_vec())).await?;
            }
            watched.start_delivery(context, &notifier.key, now);
        }
        Ok(())
    }
}

fn with_messages(state: &State) -> impl Iterator<Item = &Arc<Notifier>> {
    state.notifiers().filter(|notifier| !notifier.is_heartbeat())
}

impl WatchedNotifier {
    fn start_delivery(&mut self, context: &LeaderContext, key: &NotifierKey, now: Timestamp) {
        // Before the state is read: a delivery that has ended by now has also recorded its outcome.
        self.delivery.take_if(|(_, task)| task.is_finished());
        let state = context.store.snapshot();
        let Some(notifier) = state.notifier(key) else { return };
        // A mended URL need not wait for the retry of the wrong one.
        self.delivery.take_if(|(configured, _)| *configured != notifier.configured);
        let has_news =
            notifier.undelivered().next().is_some() || receivers::needs_renewal(notifier, self.last_sent, now);
        if has_news && self.delivery.is_none() && !notifier.is_muted(now) {
            self.last_sent = now;
            let task = tokio::spawn(deliver_queue(context.clone(), key.clone()));
            self.delivery = Some((notifier.configured, AbortOnDropHandle::new(task)));
        }
    }
}

/// Tries until the receiver has taken the queue, which may grow meanwhile.
async fn deliver_queue(context: LeaderContext, key: NotifierKey) {
    let mut retries = RETRIES;
    loop {
        // A leader that was paused and replaced must not send what its successor has sent.
        if context.consensus.read_barrier().await.is_err() {
            return;
        }
        let state = context.store.snapshot();
        let Some(notifier) = state.notifier(&key).filter(|notifier| !notifier.is_muted(wall_clock())).cloned() else {
            return;
        };
        let guard = receivers::guard(notifier.settings.is_of_operator, &state, &context.consensus.members());
        let sender = receivers::sender(&state, &context.config.region);
        drop(state);
        let message = Message::of_queue(&notifier, sender, wall_clock());
        if message.is_empty() {
            return;
        }
        let Err(error) = receivers::deliver(&notifier, &message, &context.keyring, &guard).await else {
            return record_delivery(&context, &notifier, message.index()).await;
        };
        if notifier.failure.as_ref().is_none_or(|failure| failure.error != error.reason) {
            warn!(notifier = key.name, namespace = %key.namespace, error = error.reason, "cannot deliver a message: retrying");
            // The next attempt reports it again.
            drop(advance(&context, &notifier, NotifierStep::Failed(error.reason)).await);
        }
        if error.is_final {
            // New settings end this task.
            return std::future::pending().await;
        }
        tokio::time::sleep(retries.next_delay().max(error.retry_after)).await;
    }
}

/// Does not give up while this server leads, because the message would be sent again.
async fn record_delivery(context: &LeaderContext, notifier: &Notifier, index: StateIndex) {
    if notifier.failure.is_some() {
        info!(notifier = notifier.key.name, namespace = %notifier.key.namespace, "messages are delivered again");
    } else if notifier.undelivered().next().is_none() {
        // A renewal changes nothing.
        return;
    }
    let mut retries = RETRIES;
    while advance(context, notifier, NotifierStep::Delivered(index)).await.is_err() {
        tokio::time::sleep(retries.next_delay()).await;
    }
}

pub(super) async fn advance(
    context: &LeaderContext,
    notifier: &Notifier,
    step: NotifierStep,
) -> Result<(), ConsensusError> {
    let command = AdvanceNotifier { key: notifier.key.clone(), configured: notifier.configured, step };
    context.consensus.propose(Command::AdvanceNotifier(Box::new(command))).await.map(drop)
}
