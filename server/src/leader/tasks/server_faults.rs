//! Asks each server about its own machine: its disk is expected to have room, and its backups to be made.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use orch_model::notify::FaultKind;
use orch_proto::v1::ServerCondition;
use orch_state::RULES_WITH_EXPECTATIONS;

use super::{Task, report_faults};
use crate::cluster::{own_condition, request_status};
use crate::consensus::{ConsensusError, MemberStatus};
use crate::leader::LeaderContext;
use crate::transport::channels::Channels;

const INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct ReportServerFaults {
    channels: Arc<Channels>,
}

impl ReportServerFaults {
    pub(super) const fn new(channels: Arc<Channels>) -> Self {
        Self { channels }
    }

    /// `None` if it does not answer, which is a fault of its own.
    async fn ask(&self, context: &LeaderContext, server: &MemberStatus) -> Option<ServerCondition> {
        if server.leader {
            return Some(own_condition(&context.config).await);
        }
        request_status(&self.channels, &server.member.rpc_addr).await.ok()?.condition
    }
}

#[async_trait]
impl Task for ReportServerFaults {
    fn name(&self) -> &'static str {
        "report_server_faults"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        INTERVAL
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let members = context.consensus.members();
        let answers = join_all(members.iter().map(|server| self.ask(context, server))).await;
        let conditions: BTreeMap<_, _> =
            members.iter().map(|server| server.member.name.as_str()).zip(answers).collect();
        // With `server.backup`, the task that saves them reports the faults of backups.
        if context.config.backup.is_none() {
            report_faults(context, FaultKind::Backup, unmade_backups(&conditions)).await?;
        }
        let state = context.store.snapshot();
        if state.rules() < RULES_WITH_EXPECTATIONS {
            return Ok(());
        }
        let known = state.faults().filter(|(kind, ..)| *kind == FaultKind::ServerDisk);
        let known = known.map(|(_, name, fault)| (name, fault.error.as_str())).collect();
        report_faults(context, FaultKind::ServerDisk, short_disks(&conditions, &known)).await
    }
}

type Conditions<'a> = BTreeMap<&'a str, Option<ServerCondition>>;

/// Only the leader makes backups, so the setting of another server does nothing.
fn unmade_backups(conditions: &Conditions<'_>) -> BTreeMap<String, String> {
    for (name, condition) in conditions {
        if condition.as_ref().is_some_and(|condition| condition.wants_backups) {
            let error = format!("server {name:?} has `server.backup`, but the leader has not: give it to all servers");
            return [(String::new(), error)].into();
        }
    }
    BTreeMap::new()
}

/// The errors by the names of the servers. A server that does not answer keeps the error that is `known`.
fn short_disks(conditions: &Conditions<'_>, known: &BTreeMap<&str, &str>) -> BTreeMap<String, String> {
    let mut errors = BTreeMap::new();
    for (name, condition) in conditions {
        let error = match condition {
            Some(condition) if condition.disk_shortage.is_empty() => continue,
            Some(condition) => format!("The disk of its data directory {}", condition.disk_shortage),
            None if let Some(error) = known.get(name) => (*error).to_owned(),
            None => continue,
        };
        errors.insert((*name).to_owned(), error);
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(disk_shortage: &str, wants_backups: bool) -> Option<ServerCondition> {
        Some(ServerCondition { disk_shortage: disk_shortage.to_owned(), wants_backups })
    }

    #[test]
    fn a_full_disk_is_a_fault_until_its_server_says_otherwise() {
        let conditions =
            [("s1", answer("is full", false)), ("s2", answer("", false)), ("s3", None), ("s4", None)].into();
        let errors = short_disks(&conditions, &[("s2", "before"), ("s3", "before")].into());
        let errors: Vec<_> = errors.iter().map(|(name, error)| format!("{name}: {error}")).collect();
        assert_eq!(errors, ["s1: The disk of its data directory is full", "s3: before"]);
    }

    #[test]
    fn backups_that_only_a_follower_wants_are_a_fault() {
        assert!(unmade_backups(&[("s1", answer("", false)), ("s2", None)].into()).is_empty());
        assert!(unmade_backups(&[("s1", answer("", false)), ("s2", answer("", true))].into())[""].contains("\"s2\""));
    }
}
