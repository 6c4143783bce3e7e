//! Health of the servers, from the leader's view of the replication.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_api::Time;
use orch_api::operator::{AutopilotHealth, ServerHealth};
use orch_model::{Nanos, RaftId, Timestamp};
use parking_lot::Mutex;

use crate::consensus::MemberStatus;

/// Time without a response after which a server is unhealthy. It is two heartbeats at the highest `raft_multiplier`.
const SILENCE: Duration = Duration::from_secs(2);

/// Number of log entries that a healthy server may lack.
const MAX_LAG: u64 = 250;

/// Since when each server has been healthy, or unhealthy.
#[derive(Debug, Default)]
pub struct HealthHistory(Mutex<BTreeMap<RaftId, ObservedHealth>>);

#[derive(Debug, Clone, Copy)]
struct ObservedHealth {
    term: u64,
    is_healthy: bool,
    since: Timestamp,
}

impl HealthHistory {
    /// Judges the members, as the leader of `term` sees them, and records which of them have changed.
    pub fn observe(&self, members: &[MemberStatus], term: u64, now: Timestamp) -> AutopilotHealth {
        let newest = members.iter().filter_map(|status| status.matched).max().unwrap_or(0);
        let mut history = self.0.lock();
        let former = std::mem::take(&mut *history);
        let mut servers = Vec::new();
        for status in members {
            let silence = if status.leader { Some(Duration::ZERO) } else { status.last_heard.map(|at| at.elapsed()) };
            let is_alive = silence.is_some_and(|silence| silence <= SILENCE);
            let index = status.matched.unwrap_or(0);
            let is_healthy = is_alive && newest - index <= MAX_LAG;
            let same = former.get(&status.id).filter(|former| former.term == term && former.is_healthy == is_healthy);
            let since = same.map_or(now, |former| former.since);
            history.insert(status.id, ObservedHealth { term, is_healthy, since });
            servers.push(ServerHealth {
                id: status.id.to_string(),
                name: format!("{}.{}", status.member.name, status.member.region),
                address: status.member.rpc_addr.clone(),
                serf_status: if is_alive { "alive" } else { "failed" }.to_owned(),
                version: status.member.version.clone(),
                leader: status.leader,
                // A server that has not responded to this leader has been silent since the election, at least.
                last_contact: silence.map_or(now.since(since), Nanos::from).to_string(),
                last_term: if silence.is_some() { term } else { 0 },
                last_index: index,
                healthy: is_healthy,
                voter: status.voter,
                stable_since: Time(since),
            });
        }
        summarise(servers)
    }
}

fn summarise(servers: Vec<ServerHealth>) -> AutopilotHealth {
    let voters: Vec<_> = servers.iter().filter(|server| server.voter).map(|server| server.id.clone()).collect();
    let healthy_voters = servers.iter().filter(|server| server.voter && server.healthy).count();
    let spare = healthy_voters.saturating_sub(voters.len() / 2 + 1);
    AutopilotHealth {
        healthy: servers.iter().all(|server| server.healthy),
        failure_tolerance: u64::try_from(spare).unwrap_or(u64::MAX),
        leader: servers.iter().find(|server| server.leader).map(|server| server.id.clone()).unwrap_or_default(),
        voters,
        servers,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::consensus::Member;

    /// A leader at index 1,000, a follower that keeps up, and one with this index, if it has responded.
    fn members(third: Option<u64>) -> Vec<MemberStatus> {
        // In the future, so that no time passes.
        let heard = Instant::now() + Duration::from_secs(3600);
        let status = |(id, matched): (u64, Option<u64>)| MemberStatus {
            id: RaftId(id),
            member: Member::default(),
            voter: true,
            leader: id == 1,
            matched,
            last_heard: matched.map(|_| heard),
        };
        (1..).zip([Some(1000), Some(1000), third]).map(status).collect()
    }

    #[test]
    fn a_server_that_is_silent_or_lags_uses_up_the_failure_tolerance() {
        for (third, is_healthy, status) in
            [(Some(750), true, "alive"), (Some(749), false, "alive"), (None, false, "failed")]
        {
            let health = HealthHistory::default().observe(&members(third), 2, Timestamp(1));
            assert_eq!((health.healthy, health.failure_tolerance), (is_healthy, u64::from(is_healthy)), "{third:?}");
            assert_eq!((health.servers[2].serf_status.as_str(), health.voters.len()), (status, 3));
        }
    }

    #[test]
    fn a_server_is_stable_since_its_health_or_the_term_last_changed() {
        let history = HealthHistory::default();
        let since =
            |third, term, now| history.observe(&members(third), term, Timestamp(now)).servers[2].stable_since.0.0;
        let observed = [since(Some(1000), 2, 1), since(Some(999), 2, 2), since(None, 2, 3), since(None, 2, 4)];
        assert_eq!((observed, since(None, 4, 5)), ([1, 1, 3, 3], 5));
    }
}
