//! Failure detection on the leader: feeds reports of silent sessions to the [`Detector`] and commits its verdicts.
//!
//! Only the leader decides that a node is lost, and `apply` ignores a decision about an older session of the node. A
//! node that the brake holds back is `disconnected` instead of `down`, and its allocations are `unknown`. A node also
//! stays `disconnected` while a group waits for it (`disconnect.lost_after`), or until its client has surely stopped
//! the tasks that must not run twice (`disconnect.stop_on_client_after`).

use std::time::Instant;

use orch_model::node::NodeStatus;
use orch_state::Command;
use orch_state::commands::NodeTransitions;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use uuid::Uuid;

pub mod brake;
pub mod detector;

use self::brake::BrakeRequest;
use self::detector::{Detector, MonitoredNode, NodeVerdict};
use super::LeaderContext;
use crate::clock::{AwakeClock, wall_clock};
use crate::consensus::{Consensus, Store};
use crate::metrics;

/// The most node transitions in one log entry.
const MAX_TRANSITIONS: usize = 500;

/// Runs the failure detector of the leader of `term`, until `ended`.
///
/// Its clock excludes pauses of this process: reports that could not be read during a pause were not missing.
pub(super) async fn run(context: LeaderContext, term: u64, ended: CancellationToken) {
    let clock = AwakeClock::default();
    let mut detector = Detector::new(context.config.detection.clone(), clock.instant());
    let mut brake_requests = context.brake.receiver().await;
    // Reports from an earlier term of this server are outdated.
    drop(context.silence_reports.take());
    loop {
        let brake_request = tokio::select! {
            () = ended.cancelled() => return,
            Some(pending) = brake_requests.recv() => Some(pending),
            () = context.silence_reports.received() => None,
        };
        clock.tick();
        let now = clock.instant();
        // A request that has timed out must not release nodes later.
        let brake_request = brake_request.filter(|pending| !pending.reply.is_closed());
        if brake_request.as_ref().is_some_and(|pending| pending.request == BrakeRequest::Release) {
            info!(held = detector.brake(now).held.len(), "operator released the brake");
            detector.release();
        }
        for (server, silent) in context.silence_reports.take() {
            detector.digest(server, silent, now);
        }
        let verdicts = judge(&context, &mut detector, now);
        commit(&*context.consensus, &context.store, term, &verdicts).await;
        let brake = detector.brake(now);
        metrics::brake(brake.held.len(), brake.tokens);
        if let Some(pending) = brake_request {
            // The operator's request may have timed out meanwhile.
            drop(pending.reply.send(brake));
        }
    }
}

fn judge(context: &LeaderContext, detector: &mut Detector, now: Instant) -> Vec<NodeVerdict> {
    let state = context.store.snapshot();
    let nodes = MonitoredNode::all(&state, wall_clock().max(state.now()));
    drop(state);
    detector.judge(&nodes, now)
}

/// Commits verdicts, if this server still leads in `term`.
///
/// A leader that was paused may have been replaced without knowing it. Its verdicts are outdated.
async fn commit(consensus: &dyn Consensus, store: &Store, term: u64, verdicts: &[NodeVerdict]) {
    if verdicts.is_empty() {
        return;
    }
    let state = store.snapshot();
    // A disconnected node was counted when it lost contact.
    let in_contact = |verdict: &&NodeVerdict| {
        state.node(&verdict.node_id).is_some_and(|node| node.status != NodeStatus::Disconnected)
    };
    metrics::nodes_lost(verdicts.iter().filter(in_contact).count());
    drop(state);
    for chunk in verdicts.chunks(MAX_TRANSITIONS) {
        let transitions = chunk
            .iter()
            .map(|verdict| {
                let NodeVerdict { node_id, status, reason, .. } = verdict;
                warn!(%node_id, %status, reason, "node given up after missed heartbeats");
                verdict.clone().transition()
            })
            .collect();
        let seed = Uuid::new_v4().as_u64_pair().0;
        let command = Command::NodeTransitions(NodeTransitions { transitions, seed });
        if let Err(error) = consensus.propose_in_term(term, command).await {
            warn!(%error, "cannot store the loss of nodes");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::RaftId;
    use orch_model::testing::node;
    use orch_state::commands::RegisterNode;

    use super::*;
    use crate::consensus::testing::SoleServer;

    #[tokio::test]
    async fn a_verdict_of_an_earlier_term_is_not_committed() {
        let server = SoleServer::new(5, None);
        let node_id = node(1).build().id;
        let description = Arc::new(node(1).description());
        let register = RegisterNode { node_id, description, server: RaftId(1), seed: 1 };
        server.propose(Command::RegisterNode(register)).await.unwrap();
        let verdict =
            NodeVerdict { node_id, epoch: 1, status: NodeStatus::Down, reason: "it was silent for 10s".into() };
        for (term, status) in [(4, NodeStatus::Ready), (5, NodeStatus::Down)] {
            commit(&server, &server.store, term, std::slice::from_ref(&verdict)).await;
            assert_eq!(server.store.snapshot().node(&node_id).unwrap().status, status);
        }
    }
}
