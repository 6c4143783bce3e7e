//! Configuring the scheduler.

use std::sync::Arc;

use orch_model::evaluation::EvalStatus;
use orch_model::job::JobType;
use orch_model::operator::SchedulerConfig;
use orch_model::{Evaluation, StateIndex};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::rules::RULES_WITH_QUEUE;
use crate::tx::Tx;

/// Replace the cluster's scheduler configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetSchedulerConfig {
    /// Its indexes are ignored.
    pub config: SchedulerConfig,
    /// Reject the change unless the configuration was last written at this index.
    #[serde(default)]
    pub check_index: Option<StateIndex>,
}

impl SetSchedulerConfig {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let current = &tx.state.meta.scheduler;
        if let Some(wanted) = self.check_index
            && wanted != current.modify_index
        {
            return Reply::conflict(format!(
                "the scheduler configuration was last written at {}",
                current.modify_index
            ));
        }
        let enabled = |kind| self.config.preemption.is_enabled_for(kind) && !current.preemption.is_enabled_for(kind);
        let may_preempt: Vec<_> = JobType::ALL.iter().copied().filter(|kind| enabled(*kind)).collect();
        let create_index = if current.create_index == StateIndex(0) { tx.index } else { current.create_index };
        let meta = Arc::make_mut(&mut tx.state.meta);
        meta.scheduler = SchedulerConfig { create_index, modify_index: tx.index, ..self.config.clone() };
        tx.touch_scheduler_config();
        tx.changes.wakes_queue = true;
        if tx.rules < RULES_WITH_QUEUE {
            retry_blocked(tx, &may_preempt);
        }
        Reply::Done
    }
}

/// Makes the blocked evaluations of these types pending, as entries from before the queue did.
fn retry_blocked(tx: &mut Tx<'_>, kinds: &[JobType]) {
    let is_blocked = |eval: &&Arc<Evaluation>| eval.status == EvalStatus::Blocked && kinds.contains(&eval.kind);
    if kinds.is_empty() {
        return;
    }
    for eval in tx.state.evals().filter(is_blocked).cloned().collect::<Vec<_>>() {
        tx.put_eval(Evaluation { status: EvalStatus::Pending, ..(*eval).clone() });
    }
}
