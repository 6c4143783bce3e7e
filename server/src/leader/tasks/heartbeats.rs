//! Calls each dead man's switch while this server leads a quorum. The switch raises the alarm when the calls end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_model::StateIndex;
use orch_model::notify::{Notifier, NotifierKey};
use orch_state::Table;
use orch_state::commands::NotifierStep;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use super::notifications::advance;
use super::{IDLE, Task};
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;
use crate::receivers;

/// A call that has failed is repeated sooner, before the switch's grace period is over.
const RETRY: Duration = Duration::from_secs(10);

/// A task for each switch, with the index of its settings. So a slow switch holds up no other.
#[derive(Default)]
pub(super) struct SendHeartbeats(BTreeMap<NotifierKey, (StateIndex, AbortOnDropHandle<()>)>);

#[async_trait]
impl Task for SendHeartbeats {
    fn name(&self) -> &'static str {
        "send_heartbeats"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        IDLE
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[Table::Notifiers]
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        self.0.retain(|key, (configured, task)| {
            !task.is_finished() && state.notifier(key).is_some_and(|notifier| notifier.configured == *configured)
        });
        for notifier in state.notifiers().filter(|notifier| notifier.is_heartbeat()) {
            self.0.entry(notifier.key.clone()).or_insert_with(|| {
                let task = tokio::spawn(keep_calling(context.clone(), notifier.key.clone()));
                (notifier.configured, AbortOnDropHandle::new(task))
            });
        }
        Ok(())
    }
}

async fn keep_calling(context: LeaderContext, key: NotifierKey) {
    while let Some(notifier) = context.store.snapshot().notifier(&key).filter(|it| it.is_heartbeat()).map(Arc::clone) {
        let interval = notifier.settings.delay.to_std();
        // A leader that is cut off from the others must not vouch for the cluster.
        let has_called = context.consensus.read_barrier().await.is_ok() && call(&context, &notifier).await;
        tokio::time::sleep(if has_called { interval } else { interval.min(RETRY) }).await;
    }
}

/// Returns whether the switch has taken the call. Only a change of that is written to the log.
async fn call(context: &LeaderContext, notifier: &Notifier) -> bool {
    let key = &notifier.key;
    let members = context.consensus.members();
    let guard = receivers::guard(notifier.settings.is_of_operator, &context.store.snapshot(), &members);
    let outcome = receivers::call_switch(notifier, &context.keyring, &guard).await;
    let former = notifier.failure.as_ref().map(|failure| &failure.error);
    let step = match &outcome {
        Ok(()) if former.is_none() && !notifier.delivered_at.is_none() => return true,
        Ok(()) => {
            info!(notifier = key.name, namespace = %key.namespace, "heartbeats are delivered");
            NotifierStep::Delivered(StateIndex(0))
        }
        Err(error) if former == Some(&error.reason) => return false,
        Err(error) => {
            warn!(notifier = key.name, namespace = %key.namespace, error = error.reason, "cannot deliver a heartbeat: retrying");
            NotifierStep::Failed(error.reason.clone())
        }
    };
    // The next call reports it again.
    drop(advance(context, notifier, step).await);
    outcome.is_ok()
}
