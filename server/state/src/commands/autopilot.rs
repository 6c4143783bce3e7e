//! Configuring autopilot.

use std::sync::Arc;

use orch_model::StateIndex;
use orch_model::operator::{AutopilotConfig, StoredAutopilot};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::tx::Tx;

/// Replace the cluster's autopilot settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAutopilot {
    pub config: AutopilotConfig,
    /// Reject the change unless the settings were last written at this index; 0 if they never were.
    pub check_index: Option<StateIndex>,
}

impl SetAutopilot {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let current = tx.state.meta.autopilot;
        let written = current.map_or(StateIndex(0), |current| current.modify_index);
        if self.check_index.is_some_and(|wanted| wanted != written) {
            return Reply::conflict(format!("the autopilot configuration was last written at {written}"));
        }
        let create_index = current.map_or(tx.index, |current| current.create_index);
        Arc::make_mut(&mut tx.state.meta).autopilot =
            Some(StoredAutopilot { config: self.config, create_index, modify_index: tx.index });
        // Blocking queries for both configurations share an index.
        tx.touch_scheduler_config();
        Reply::Done
    }
}
