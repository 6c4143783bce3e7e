//! Notices that the machine at the other end of a link has stopped answering.
//!
//! The relay's kernel acknowledges all that a task sends, so the task's own keepalive would never fail. Therefore the task's
//! socket is muted while the link is silent, and the task decides how long it waits, as on any network.

use std::time::Duration;

use orch_host::sockets::Acknowledgements;
use orch_model::mesh::MeshNode;
use socket2::TcpKeepalive;
use tokio::time::Instant;

/// The pause between two looks at a link that answers, and the idle time after which it is probed.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_secs(5);
const SILENT_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Silence after which the task hears nothing either.
const MUTE_AFTER: Duration = Duration::from_secs(2);
/// Silence after which a connection to a node that is down ends. A node that has only lost its servers answers within it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The kernel's limit. The link ends earlier, by [`Liveness::look`].
const MAX_PROBES: u32 = 127;

/// How the kernel probes an idle link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Probing {
    /// Three times within the link's limit, which saves the traffic of an edge node.
    #[default]
    Rare,
    Frequent,
    /// The servers count the other node as down.
    Urgent,
}

impl Probing {
    /// For a link that counts as lost after `limit`.
    pub(super) fn keepalive(self, limit: Duration) -> TcpKeepalive {
        let (idle, interval, probes) = match self {
            Self::Rare => return orch_proxy::connect::keepalive(limit),
            Self::Frequent => (LOOK_INTERVAL, (limit / 100).max(SILENT_LOOK_INTERVAL), MAX_PROBES),
            Self::Urgent => (LOOK_INTERVAL, SILENT_LOOK_INTERVAL, MAX_PROBES),
        };
        TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(probes)
    }
}

/// What follows from one look at a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Diagnosis {
    pub(super) is_lost: bool,
    pub(super) mutes_task: bool,
    pub(super) probing: Probing,
    pub(super) next_look: Duration,
}

#[derive(Debug)]
pub(super) struct Liveness {
    /// Silence after which the link is lost in any case.
    limit: Duration,
    /// Whether this node has a `heartbeat_interval`.
    saves_traffic: bool,
    /// The first look that has found an unanswered probe or retransmission, unless an acknowledgement has come since.
    silent_since: Option<Instant>,
}

impl Liveness {
    pub(super) const fn new(limit: Duration, saves_traffic: bool) -> Self {
        Self { limit, saves_traffic, silent_since: None }
    }

    /// `node` is the other node, if the servers have said anything about it.
    pub(super) fn look(&mut self, now: Instant, socket: Acknowledgements, node: Option<MeshNode>) -> Diagnosis {
        // A peer that does not read still acknowledges the probes of its full window.
        self.silent_since.take_if(|since| socket.since_last < now - *since);
        if socket.retransmissions > 0 || socket.unanswered_probes > 0 {
            self.silent_since.get_or_insert(now);
        } else {
            self.silent_since = None;
        }
        let is_down = node.is_some_and(|node| node.is_down);
        let saves_traffic = self.saves_traffic || node.is_none_or(|node| node.saves_traffic);
        let probing = if is_down {
            Probing::Urgent
        } else if self.silent_since.is_some() || !saves_traffic {
            Probing::Frequent
        } else {
            Probing::Rare
        };
        let silence = self.silent_since.map(|since| now - since).unwrap_or_default();
        Diagnosis {
            is_lost: silence >= if is_down { PROBE_TIMEOUT } else { self.limit },
            mutes_task: silence >= MUTE_AFTER,
            probing,
            next_look: if is_down || self.silent_since.is_some() { SILENT_LOOK_INTERVAL } else { LOOK_INTERVAL },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(300);
    const UP: MeshNode = MeshNode { is_down: false, saves_traffic: false };
    const DOWN: MeshNode = MeshNode { is_down: true, ..UP };

    /// The first seconds at which the task is muted and the link is lost, if `socket` says what each second finds.
    fn watch(node: Option<MeshNode>, socket: impl Fn(u64) -> Acknowledgements) -> [Option<usize>; 2] {
        let began = Instant::now();
        let mut liveness = Liveness::new(LIMIT, false);
        let look = |second| liveness.look(began + Duration::from_secs(second), socket(second), node);
        let found: Vec<_> = (0..1000).map(look).collect();
        [found.iter().position(|found| found.mutes_task), found.iter().position(|found| found.is_lost)]
    }

    fn silent(second: u64) -> Acknowledgements {
        Acknowledgements { retransmissions: 0, unanswered_probes: 1, since_last: Duration::from_secs(second + 90) }
    }

    #[test]
    fn a_silent_link_mutes_its_task_and_ends_sooner_if_its_node_is_down() {
        assert_eq!(watch(Some(DOWN), silent), [Some(2), Some(5)]);
        assert_eq!(watch(Some(UP), silent), [Some(2), Some(300)]);
        assert_eq!(watch(None, silent), [Some(2), Some(300)]);
    }

    #[test]
    fn a_link_that_answers_stays_although_its_node_is_down() {
        let idle = |second| Acknowledgements { unanswered_probes: 0, ..silent(second) };
        let lossy = |_| Acknowledgements { retransmissions: 1, unanswered_probes: 0, since_last: Duration::ZERO };
        assert_eq!(watch(Some(DOWN), idle), [None, None]);
        assert_eq!(watch(Some(DOWN), lossy), [None, None]);
    }

    #[test]
    fn a_link_of_an_edge_node_is_probed_rarely_until_there_is_a_doubt() {
        let edge = MeshNode { saves_traffic: true, ..UP };
        for (is_edge, node, socket, expected) in [
            (false, UP, Acknowledgements::default(), Probing::Frequent),
            (true, UP, Acknowledgements::default(), Probing::Rare),
            (false, edge, Acknowledgements::default(), Probing::Rare),
            (false, edge, silent(0), Probing::Frequent),
            (true, DOWN, Acknowledgements::default(), Probing::Urgent),
        ] {
            let found = Liveness::new(LIMIT, is_edge).look(Instant::now(), socket, Some(node));
            assert_eq!(found.probing, expected, "{is_edge} {node:?} {socket:?}");
        }
    }
}
