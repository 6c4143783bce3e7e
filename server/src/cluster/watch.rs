//! Watches over the membership of this server: changed addresses, its removal, a lost quorum, and other clusters in the
//! region.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use orch_model::RaftId;
use orch_proto::v1::StatusReply;
use tokio_util::sync::CancellationToken;

use super::membership::ClusterMembership;
use crate::consensus::{Consensus, MemberStatus};

/// Interval of status requests while there is a leader.
const INTERVAL: Duration = Duration::from_secs(30);

/// The interval without a leader, which may be missing because addresses have changed.
const INTERVAL_WITHOUT_LEADER: Duration = Duration::from_secs(1);

/// Time without a leader until the missing servers are reported.
const LEADERLESS_LIMIT: Duration = Duration::from_secs(10);

impl ClusterMembership {
    pub(super) async fn watch(&self, shutdown: CancellationToken) {
        let mut leadership = self.node.leadership();
        let mut leader_seen = Instant::now();
        loop {
            let replies = self.request_all_statuses().await;
            let own_cluster = self.identity.cluster_id_text();
            let problem = if is_removed(&replies, &own_cluster, self.identity.raft_id()) {
                Some(
                    "this server was removed from its cluster: restart it to join again as a new member, with a token \
                      if the cluster is closed"
                        .to_owned(),
                )
            } else {
                other_clusters(&replies, &own_cluster, &self.discovery.own().region)
            };
            // While this server was away, a copy of it may have given the leader another address.
            let lists_self = |reply: &&StatusReply| reply.member_ids.contains(&self.identity.raft_id().0);
            if !self.node.has_leader_contact()
                && let Some(leader) = replies.iter().find(lists_self)
            {
                drop(self.request_join(&leader.rpc_addr).await);
            }
            let has_leader = leadership.borrow_and_update().leader.is_some();
            if has_leader {
                leader_seen = Instant::now();
            }
            let problem = problem.or_else(|| {
                let is_overdue = leader_seen.elapsed() >= LEADERLESS_LIMIT;
                is_overdue.then(|| lost_quorum(&self.node.members(), &replies, self.identity.raft_id())).flatten()
            });
            self.discovery.set_problem(problem);
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = tokio::time::sleep(if has_leader { INTERVAL } else { INTERVAL_WITHOUT_LEADER }) => {}
                _ = leadership.wait_for(|now| now.leader.is_some() != has_leader) => {}
            }
        }
    }
}

/// Whether the leader of `own_cluster` no longer lists `own_id` as a member.
pub(super) fn is_removed(replies: &[StatusReply], own_cluster: &str, own_id: RaftId) -> bool {
    let leader = replies.iter().find(|reply| reply.cluster_id == own_cluster && !reply.member_ids.is_empty());
    leader.is_some_and(|leader| !leader.member_ids.contains(&own_id.0))
}

/// Describes a lost quorum, with the servers that do not respond.
fn lost_quorum(members: &[MemberStatus], replies: &[StatusReply], own_id: RaftId) -> Option<String> {
    let voters: Vec<_> = members.iter().filter(|status| status.voter).collect();
    let responds = |id: RaftId| id == own_id || replies.iter().any(|reply| reply.raft_id == id.0);
    let missing: Vec<_> =
        voters.iter().filter(|status| !responds(status.id)).map(|status| status.member.rpc_addr.as_str()).collect();
    (2 * missing.len() >= voters.len() && !missing.is_empty()).then(|| {
        format!(
            "there is no leader: {} of {} servers do not respond ({}), and a majority must be up. Start them; if they are \
             lost for good, recover the cluster with `peers.json` (docs/recovery.md)",
            missing.len(),
            voters.len(),
            missing.join(", ")
        )
    })
}

/// Describes the problem if servers of other clusters respond in the same region.
fn other_clusters(replies: &[StatusReply], own_cluster: &str, region: &str) -> Option<String> {
    let mut others: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for reply in replies {
        if !reply.cluster_id.is_empty() && reply.cluster_id != own_cluster && reply.region == region {
            others.entry(&reply.cluster_id).or_default().insert(&reply.rpc_addr);
        }
    }
    if others.is_empty() {
        return None;
    }
    let named = others.values().map(|addrs| addrs.iter().copied().collect::<Vec<_>>().join(", "));
    Some(format!(
        "known servers belong to other clusters: {}. To form one cluster, all servers need the same bootstrap_expect, their \
         number. To merge the clusters, stop the servers of all but one, empty their data directories, set bootstrap_expect to \
         the total number and start them again",
        named.collect::<Vec<_>>().join("; ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::Member;

    fn reply(cluster: &str, addr: &str, member_ids: &[u64]) -> StatusReply {
        StatusReply {
            cluster_id: cluster.into(),
            rpc_addr: addr.into(),
            region: "global".into(),
            member_ids: member_ids.to_vec(),
            ..StatusReply::default()
        }
    }

    #[test]
    fn only_the_leader_of_the_same_cluster_tells_that_a_server_was_removed() {
        let own = RaftId(3);
        assert!(is_removed(&[reply("a", "1", &[]), reply("a", "2", &[1, 2])], "a", own));
        assert!(!is_removed(&[reply("a", "1", &[1, 2, 3])], "a", own));
        assert!(!is_removed(&[reply("a", "1", &[]), reply("b", "2", &[1, 2])], "a", own));
    }

    #[test]
    fn a_lost_quorum_is_reported_with_advice() {
        let member = |id| MemberStatus {
            id: RaftId(id),
            member: Member { rpc_addr: format!("s{id}"), ..Member::default() },
            voter: true,
            leader: false,
            matched: None,
            last_heard: None,
        };
        let members = [1, 2, 3].map(member);
        let reply_of_2 = StatusReply { raft_id: 2, ..StatusReply::default() };
        assert_eq!(lost_quorum(&members, &[reply_of_2], RaftId(3)), None);
        let problem = lost_quorum(&members, &[], RaftId(3)).unwrap();
        assert!(
            problem.contains("2 of 3 servers do not respond (s1, s2)") && problem.contains("peers.json"),
            "{problem}"
        );
    }

    #[test]
    fn other_clusters_in_the_region_are_reported() {
        let elsewhere = StatusReply { region: "eu".into(), ..reply("c", "4", &[]) };
        let replies = [reply("a", "1", &[]), reply("b", "2", &[]), reply("", "3", &[]), elsewhere];
        let problem = other_clusters(&replies, "a", "global").unwrap();
        assert!(problem.contains("belong to other clusters: 2."), "{problem}");
        assert_eq!(other_clusters(&replies[..1], "a", "global"), None);
    }
}
