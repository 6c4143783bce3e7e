//! Reports the servers that are expected to vote, and do not.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_model::notify::FaultKind;
use orch_state::RULES_WITH_EXPECTATIONS;

use super::{Task, report_faults};
use crate::consensus::{ConsensusError, MemberStatus};
use crate::leader::LeaderContext;

const INTERVAL: Duration = Duration::from_secs(3);

/// Longer than a restart takes, so that one writes nothing to the log.
const SILENCE: Duration = Duration::from_secs(15);

pub(super) struct ReportAbsentServers {
    leading_since: Instant,
}

impl Default for ReportAbsentServers {
    fn default() -> Self {
        Self { leading_since: Instant::now() }
    }
}

#[async_trait]
impl Task for ReportAbsentServers {
    fn name(&self) -> &'static str {
        "report_absent_servers"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        INTERVAL
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        if state.rules() < RULES_WITH_EXPECTATIONS {
            return Ok(());
        }
        let was_absent =
            |name: &str| state.faults().any(|(kind, subject, _)| (kind, subject) == (FaultKind::Server, name));
        let errors = absent(&context.consensus.members(), self.leading_since, Instant::now(), &was_absent);
        report_faults(context, FaultKind::Server, errors).await
    }
}

/// The errors by the names of the servers.
fn absent(
    members: &[MemberStatus],
    leading_since: Instant,
    now: Instant,
    was_absent: &dyn Fn(&str) -> bool,
) -> BTreeMap<String, String> {
    let is_silent = |status: &MemberStatus| match status.last_heard.filter(|heard| *heard >= leading_since) {
        _ if status.leader => false,
        Some(heard) => now.saturating_duration_since(heard) >= SILENCE,
        // A new leader must not end the fault of a server that it has not heard from.
        None => was_absent(&status.member.name) || now.saturating_duration_since(leading_since) >= SILENCE,
    };
    let voters = members.iter().filter(|status| status.voter).count();
    let voting = members.iter().filter(|status| status.voter && !is_silent(status)).count();
    let tolerance = match voting.saturating_sub(voters / 2 + 1) {
        0 => "the loss of another stops the cluster".to_owned(),
        spare => format!("the cluster survives the loss of {spare} more"),
    };
    let mut errors = BTreeMap::new();
    for status in members {
        let fact = if is_silent(status) {
            format!("It does not answer at {}", status.member.rpc_addr)
        } else if !status.voter {
            "It has not caught up with the log".to_owned()
        } else {
            continue;
        };
        errors.insert(
            status.member.name.clone(),
            format!("{fact}. {voting} of {} servers vote, so {tolerance}", members.len()),
        );
    }
    errors
}

#[cfg(test)]
mod tests {
    use orch_model::RaftId;

    use super::*;
    use crate::consensus::Member;

    /// The leader `s0` has led for `led` seconds, and has last heard from `s2` so many seconds ago.
    fn errors(led: u64, heard: Option<u64>, was_absent: bool) -> Vec<String> {
        let leading_since = Instant::now();
        let now = leading_since + Duration::from_secs(led);
        let status = |number: u64| MemberStatus {
            id: RaftId(number),
            member: Member { name: format!("s{number}"), rpc_addr: "192.0.2.1:4647".into(), ..Member::default() },
            voter: true,
            leader: number == 0,
            matched: None,
            last_heard: if number == 2 { heard.map(|ago| now - Duration::from_secs(ago)) } else { Some(now) },
        };
        let found = absent(&[0, 1, 2].map(status), leading_since, now, &|_| was_absent);
        found.into_iter().map(|(name, error)| format!("{name}: {error}")).collect()
    }

    #[test]
    fn a_silent_server_is_reported_with_the_tolerance_that_is_left() {
        let expected =
            "s2: It does not answer at 192.0.2.1:4647. 2 of 3 servers vote, so the loss of another stops the cluster";
        assert_eq!(errors(100, Some(15), false), [expected]);
        assert_eq!(errors(100, Some(14), true), [""; 0]);
    }

    #[test]
    fn a_new_leader_keeps_a_fault_until_it_hears_from_the_server() {
        assert_eq!(
            [errors(1, None, true).len(), errors(1, None, false).len(), errors(15, None, false).len()],
            [1, 0, 1]
        );
    }
}
