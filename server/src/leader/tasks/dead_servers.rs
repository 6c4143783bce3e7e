//! Removes dead servers once they were replaced, so that they no longer count towards the quorum.
//!
//! A dead voter counts as replaced when the number of voters is even.

use std::time::{Duration, Instant};

use tracing::info;

use crate::config::AutopilotConfig;
use crate::consensus::{ConsensusError, MemberStatus};
use crate::leader::LeaderContext;

/// A server without a response for this long is dead.
const DEAD_AFTER: Duration = Duration::from_secs(30);

/// Removes one dead server if that makes a quorum easier to reach.
pub(super) async fn clean_up(
    context: &LeaderContext,
    members: &[MemberStatus],
    leading_since: Instant,
) -> Result<(), ConsensusError> {
    if let Some(dead) = find_replaced(members, leading_since, &context.autopilot()) {
        context.consensus.remove(dead.id).await?;
        info!(raft_id = %dead.id, name = dead.member.name, "removed dead server: without it, a quorum needs fewer servers");
    }
    Ok(())
}

/// A dead voter whose removal makes a quorum easier to reach.
///
/// That requires an even number of voters, as in a cluster of three in which one died and another joined. A dead server
/// of three is kept: removing it would not make a quorum easier, and it may return with its data.
fn find_replaced<'a>(
    members: &'a [MemberStatus],
    leading_since: Instant,
    config: &AutopilotConfig,
) -> Option<&'a MemberStatus> {
    let voters = members.iter().filter(|status| status.voter).count();
    if !config.cleanup_dead_servers || !voters.is_multiple_of(2) || voters <= config.min_quorum {
        return None;
    }
    let silence = |status: &MemberStatus| status.last_heard.unwrap_or(leading_since).max(leading_since).elapsed();
    let dead = members.iter().filter(|status| status.voter && !status.leader && silence(status) >= DEAD_AFTER);
    dead.max_by_key(|status| (silence(status), std::cmp::Reverse(status.id)))
}

#[cfg(test)]
mod tests {
    use orch_model::RaftId;

    use super::*;
    use crate::consensus::Member;

    fn servers(silences: &[u64]) -> (Vec<MemberStatus>, Instant) {
        let now = Instant::now();
        let ago = |secs: u64| now.checked_sub(Duration::from_secs(secs));
        let status = |(number, silence): (u64, &u64)| MemberStatus {
            id: RaftId(number),
            member: Member::default(),
            voter: true,
            leader: number == 0,
            matched: None,
            last_heard: ago(*silence),
        };
        ((0..).zip(silences).map(status).collect(), ago(3600).unwrap_or(now))
    }

    fn removed(silences: &[u64], config: AutopilotConfig) -> Option<RaftId> {
        let (members, since) = servers(silences);
        find_replaced(&members, since, &config).map(|status| status.id)
    }

    #[test]
    fn a_dead_server_is_removed_once_another_has_replaced_it() {
        let usual = AutopilotConfig::default;
        assert_eq!(removed(&[0, 0, 40], usual()), None, "it may return");
        assert_eq!(removed(&[0, 0, 40, 0], usual()), Some(RaftId(2)));
        assert_eq!(removed(&[0, 0, 20, 0], usual()), None, "it may only restart");
        assert_eq!(
            removed(&[0, 40, 50, 0, 0, 0], usual()),
            Some(RaftId(2)),
            "the server that died first is removed first"
        );
        assert_eq!(removed(&[0, 0, 40, 0], AutopilotConfig { cleanup_dead_servers: false, ..usual() }), None);
        assert_eq!(removed(&[0, 0, 40, 0], AutopilotConfig { min_quorum: 4, ..usual() }), None);
    }

    #[test]
    fn a_new_leader_only_counts_silence_during_its_leadership() {
        let (members, _) = servers(&[0, 0, 40, 0]);
        assert!(find_replaced(&members, Instant::now(), &AutopilotConfig::default()).is_none());
    }
}
