//! Decides whether servers without a cluster may form one and with which entries, and explains why not.
//!
//! Exactly `bootstrap_expect` blank servers must see the same set of servers. Each of them durably promises to join
//! that set and no other; then the lowest id initialises the cluster. A data directory with a cluster id never forms
//! another cluster.

use orch_model::StateIndex;
use orch_model::ids::ClusterId;
use orch_model::operator::SchedulerConfig;
use orch_proto::v1::{BlankPeer, StatusReply};
use orch_state::Command;
use orch_state::commands::{FormCluster, SetSchedulerConfig};

/// Whether the server `own_id` has to initialise a cluster of the servers it has `seen`.
///
/// Exactly the expected number of servers must all see each other, belong to no cluster and expect the same number. The
/// one with the lowest Raft id initialises.
pub(super) fn should_form(own_id: u64, expect: usize, seen: &[BlankPeer], replies: &[StatusReply]) -> bool {
    let is_lowest = seen.iter().map(|peer| peer.raft_id).min() == Some(own_id);
    let others: Vec<_> = replies.iter().filter(|reply| reply.raft_id != own_id).collect();
    let agrees = |reply: &&StatusReply| {
        reply.cluster_id.is_empty() && reply.blank_peers == seen && reply.bootstrap_expect as usize == expect
    };
    is_lowest && seen.len() == expect && others.len() + 1 == expect && others.iter().all(agrees)
}

/// The commands that form a cluster. Each leader proposes all of them until the last one is committed.
///
/// The scheduler's configuration comes first, so that no cluster is ever without it.
pub(super) fn first_commands(cluster_id: ClusterId, version: u16, scheduler: Option<SchedulerConfig>) -> Vec<Command> {
    let mut commands = Vec::new();
    if let Some(config) = scheduler {
        // The API takes writes meanwhile, and a default must not replace what an operator has set.
        let check_index = Some(StateIndex(0));
        commands.push(Command::SetSchedulerConfig(SetSchedulerConfig { config, check_index }));
    }
    commands.push(Command::FormCluster(FormCluster { cluster_id, version }));
    commands
}

/// Describes the problem if other servers have a different `bootstrap_expect`.
pub(super) fn different_expectations(expect: usize, replies: &[StatusReply]) -> Option<String> {
    let blank = replies.iter().filter(|reply| reply.cluster_id.is_empty() && reply.bootstrap_expect > 0);
    let others = blank.filter(|reply| reply.bootstrap_expect as usize != expect);
    let named: Vec<_> = others.map(|reply| format!("{} has {}", reply.rpc_addr, reply.bootstrap_expect)).collect();
    (!named.is_empty()).then(|| {
        format!(
            "this server has bootstrap_expect = {expect}, but {}: set the number of servers on each of them",
            named.join(", ")
        )
    })
}

/// Describes the problem if more or fewer servers are up than expected.
pub(super) fn unexpected_number(expect: usize, seen: &[BlankPeer]) -> Option<String> {
    if seen.len() == expect {
        return None;
    }
    let addrs: Vec<_> = seen.iter().map(|peer| peer.rpc_addr.as_str()).collect();
    let advice = if seen.len() < expect {
        "start the others, or check that retry_join and the network let them reach each other"
    } else {
        "set bootstrap_expect to their number on each of them, or start the additional ones without it later"
    };
    Some(format!(
        "waiting for {expect} servers (bootstrap_expect) to form a cluster, {} are up ({}): {advice}",
        seen.len(),
        addrs.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use orch_scheduler::what_if::commit;
    use orch_state::{RULES, State};

    use super::*;

    fn peers(ids: &[u64]) -> Vec<BlankPeer> {
        ids.iter().map(|id| BlankPeer { raft_id: *id, rpc_addr: format!("10.0.0.{id}:4647") }).collect()
    }

    fn reply(id: u64, sees: &[u64], expect: u32) -> StatusReply {
        StatusReply { raft_id: id, blank_peers: peers(sees), bootstrap_expect: expect, ..StatusReply::default() }
    }

    #[test]
    fn the_server_with_the_lowest_id_forms_the_cluster() {
        let replies = [reply(2, &[1, 2, 3], 3), reply(3, &[1, 2, 3], 3)];
        assert!(should_form(1, 3, &peers(&[1, 2, 3]), &replies));
        let replies = [reply(1, &[1, 2, 3], 3), reply(3, &[1, 2, 3], 3)];
        assert!(!should_form(2, 3, &peers(&[1, 2, 3]), &replies));
    }

    #[test]
    fn an_unexpected_number_of_servers_is_reported_with_their_addresses() {
        let missing = unexpected_number(3, &peers(&[1, 2])).unwrap();
        assert!(missing.contains("2 are up (10.0.0.1:4647, 10.0.0.2:4647): start the others"), "{missing}");
        assert!(unexpected_number(1, &peers(&[1, 2])).unwrap().contains("set bootstrap_expect to their number"));
        assert_eq!(unexpected_number(2, &peers(&[1, 2])), None);
    }

    #[test]
    fn overlapping_groups_do_not_form_a_cluster() {
        // 1 and 4 see only 2 and 3, which see all four.
        let middle = [reply(2, &[1, 2, 3, 4], 3), reply(3, &[1, 2, 3, 4], 3)];
        assert!(!should_form(1, 3, &peers(&[1, 2, 3]), &middle));
        assert!(!should_form(2, 3, &peers(&[1, 2, 3, 4]), &middle));
    }

    #[test]
    fn no_cluster_forms_with_a_server_of_another_cluster_or_with_other_expectations() {
        let elsewhere = StatusReply { cluster_id: "x".into(), ..reply(3, &[1, 2, 3], 3) };
        assert!(!should_form(1, 3, &peers(&[1, 2, 3]), &[reply(2, &[1, 2, 3], 3), elsewhere]));
        let five = reply(3, &[1, 2, 3], 5);
        assert!(!should_form(1, 3, &peers(&[1, 2, 3]), &[reply(2, &[1, 2, 3], 3), five]));
        assert!(!should_form(1, 3, &peers(&[1, 2, 3]), &[reply(2, &[1, 2, 3], 3)]));
    }

    #[test]
    fn a_repeated_formation_keeps_the_scheduler_config_of_the_operator() {
        let paused = SchedulerConfig { pause_eval_broker: true, ..SchedulerConfig::default() };
        let commands = first_commands(ClusterId::default(), RULES, Some(paused));
        let mut state = State::default();
        commit(&mut state, commands[0].clone());
        assert!(state.meta().scheduler.pause_eval_broker);

        let resume = SetSchedulerConfig { config: SchedulerConfig::default(), check_index: None };
        commit(&mut state, Command::SetSchedulerConfig(resume));
        for command in commands {
            commit(&mut state, command);
        }
        assert!(!state.meta().scheduler.pause_eval_broker);
        assert!(state.meta().cluster_id.is_some());
    }
}
