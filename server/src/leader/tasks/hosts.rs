//! Gives the host names in the routes of jobs to namespaces, and frees those that their holder no longer names.

use std::time::Duration;

use async_trait::async_trait;
use orch_state::commands::HoldHosts;
use orch_state::{Command, Table};

use super::{BUSY, IDLE, Task};
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

pub(super) struct SettleHosts;

#[async_trait]
impl Task for SettleHosts {
    fn name(&self) -> &'static str {
        "settle_hosts"
    }

    fn interval(&self, context: &LeaderContext) -> Duration {
        if context.store.snapshot().has_unsettled_hosts() { BUSY } else { IDLE }
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[Table::Jobs]
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let Some(due) = HoldHosts::due(&context.store.snapshot()) else { return Ok(()) };
        context.consensus.propose(Command::HoldHosts(due)).await.map(drop)
    }
}
