//! The failure detector: decides which nodes are lost. A state machine without I/O.
//!
//! Each server reports its silent sessions every second. All other nodes are alive. If a server stops reporting, or the
//! leader is new, nodes get extra time to connect to another server. A token bucket, the brake, limits how many nodes
//! are given up at once, so that a fault of the servers or the network does not stop all tasks of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use orch_model::node::NodeStatus;
use orch_model::{NodeId, RaftId, Timestamp};
use orch_state::commands::NodeTransition;
use orch_state::{State, must_register_again};

use crate::config::DetectionConfig;
use crate::sessions::SilentSession;

/// After this time without a report, a server counts as failed.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The smallest capacity of the brake, in nodes.
const MIN_CAPACITY: f64 = 5.0;

/// Time until an empty brake has its full capacity again.
const REFILL_PERIOD: Duration = Duration::from_secs(60);

/// A node as the detector sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MonitoredNode {
    pub node_id: NodeId,
    /// The server with its session.
    pub server: RaftId,
    /// Epoch of its session.
    pub epoch: u64,
    pub status: NodeStatus,
    /// Whether the time has expired in which the node could return, after a restore or because of a group's
    /// `disconnect` block.
    pub given_up: bool,
    /// How much longer than other nodes it may take to notice that its server has failed.
    pub allowance: Duration,
    /// Whether the servers refuse its agent. Then silence does not tell that its tasks have ended.
    pub needs_upgrade: bool,
}

impl MonitoredNode {
    /// Nodes to check for missed heartbeats at `now`: all that are not down, except those that may still return.
    pub fn all(state: &State, now: Timestamp) -> Vec<Self> {
        state
            .nodes()
            .filter(|node| {
                node.status != NodeStatus::Down && !(node.given_up && state.is_awaited(node, now, state.rules()))
            })
            .filter(|node| !state.is_returning(node, now))
            .map(|node| Self {
                node_id: node.id,
                server: node.session.server,
                epoch: node.session.epoch,
                status: node.status,
                given_up: node.given_up || must_register_again(node),
                allowance: node.described.silence_allowance(),
                needs_upgrade: node.described.needs_upgrade(),
            })
            .collect()
    }
}

/// A decision to change the status of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeVerdict {
    pub node_id: NodeId,
    /// The session that fell silent. The state ignores the verdict if the node has a newer one.
    pub epoch: u64,
    pub status: NodeStatus,
    /// A clause for operators, such as `it was silent for 10s`.
    pub reason: String,
}

impl NodeVerdict {
    const fn new(node: &MonitoredNode, status: NodeStatus, reason: String) -> Self {
        Self { node_id: node.node_id, epoch: node.epoch, status, reason }
    }

    pub fn transition(self) -> NodeTransition {
        let Self { node_id, epoch, status, reason } = self;
        NodeTransition { node_id, epoch, status, description: reason, left: false }
    }
}

#[derive(Debug)]
pub struct Detector {
    config: DetectionConfig,
    servers: BTreeMap<RaftId, ServerReport>,
    /// Start of the leadership. SilentSession before does not count.
    since: Instant,
    /// The token bucket: nodes that can be given up now, and its capacity.
    tokens: f64,
    capacity: f64,
    refilled: Instant,
    /// Epoch of the newest session of each node, and when it was first seen.
    sessions: BTreeMap<NodeId, (u64, Instant)>,
    has_judged: bool,
    /// Nodes that the brake keeps disconnected instead of down.
    braked: BTreeMap<NodeId, BrakedNode>,
}

#[derive(Debug, Clone, Copy)]
struct BrakedNode {
    since: Instant,
    /// Whether an operator has released the brake for it.
    released: bool,
}

/// State of the brake, for operators.
#[derive(Debug, Clone, PartialEq)]
pub struct BrakeState {
    /// Nodes that can be given up now. Fractions are still being refilled.
    pub tokens: f64,
    /// Nodes that a full brake allows to give up at once.
    pub capacity: f64,
    /// Time until an empty brake has its full capacity again.
    pub refill: Duration,
    /// The longest time that a node is held.
    pub hold: Duration,
    /// Held nodes with the time that they have been held, longest first.
    pub held: Vec<(NodeId, Duration)>,
}

/// The last report of a server.
#[derive(Debug, Default)]
struct ServerReport {
    received: Option<Instant>,
    silent: BTreeMap<NodeId, SilentSession>,
}

impl Detector {
    /// Creates the detector of a new leader.
    pub fn new(config: DetectionConfig, now: Instant) -> Self {
        Self {
            config,
            servers: BTreeMap::new(),
            since: now,
            tokens: f64::MAX,
            capacity: MIN_CAPACITY,
            refilled: now,
            sessions: BTreeMap::new(),
            has_judged: false,
            braked: BTreeMap::new(),
        }
    }

    /// Processes the report of a server. Sessions that are not in `silent` are alive.
    pub fn digest(&mut self, server: RaftId, silent: Vec<SilentSession>, now: Instant) {
        let report = self.servers.entry(server).or_default();
        report.received = Some(now);
        report.silent = silent.into_iter().map(|silence| (silence.node_id, silence)).collect();
    }

    /// Decides which nodes to give up now.
    pub fn judge(&mut self, nodes: &[MonitoredNode], now: Instant) -> Vec<NodeVerdict> {
        self.refill(nodes.len(), now);
        self.update_sessions(nodes, now);
        let present: BTreeSet<_> = nodes.iter().map(|node| node.node_id).collect();
        self.braked.retain(|node, _| present.contains(node));
        let mut verdicts = Vec::new();
        for node in nodes {
            match node.status {
                NodeStatus::Disconnected if node.needs_upgrade => {}
                NodeStatus::Ready | NodeStatus::Initializing if node.needs_upgrade => {
                    if self.loss_reason(node, now).is_some() {
                        let reason = "it runs orch 0.3.0 or earlier, and needs an upgrade".to_owned();
                        verdicts.push(NodeVerdict::new(node, NodeStatus::Disconnected, reason));
                    }
                }
                NodeStatus::Initializing | NodeStatus::Disconnected if node.given_up => {
                    self.braked.remove(&node.node_id);
                    let reason = "it did not return in time".to_owned();
                    verdicts.push(NodeVerdict::new(node, NodeStatus::Down, reason));
                }
                NodeStatus::Ready | NodeStatus::Initializing => {
                    self.braked.remove(&node.node_id);
                    if let Some(reason) = self.loss_reason(node, now) {
                        verdicts.push(self.give_up(node, reason, now));
                    }
                }
                NodeStatus::Disconnected => verdicts.extend(self.judge_braked(node, now)),
                NodeStatus::Down => {
                    self.braked.remove(&node.node_id);
                }
            }
        }
        verdicts
    }

    pub fn brake(&self, now: Instant) -> BrakeState {
        let mut held: Vec<_> =
            self.braked.iter().map(|(node, braked)| (*node, now.saturating_duration_since(braked.since))).collect();
        held.sort_by_key(|(node, waited)| (std::cmp::Reverse(*waited), *node));
        BrakeState {
            tokens: self.tokens.min(self.capacity),
            capacity: self.capacity,
            refill: REFILL_PERIOD,
            hold: self.config.braked,
            held,
        }
    }

    /// Releases the nodes that the brake holds now. The next call of [`Detector::judge`] gives them up.
    pub fn release(&mut self) {
        self.braked.values_mut().for_each(|braked| braked.released = true);
    }

    /// Records new sessions. A node is alive when it opens one, even if its server has not reported since.
    fn update_sessions(&mut self, nodes: &[MonitoredNode], now: Instant) {
        // The sessions of the first call are older than this leader.
        let appeared = if self.has_judged { now } else { self.since };
        self.has_judged = true;
        let known = std::mem::take(&mut self.sessions);
        self.sessions = nodes
            .iter()
            .map(|node| {
                let session = known.get(&node.node_id).filter(|(epoch, _)| *epoch == node.epoch);
                (node.node_id, session.copied().unwrap_or((node.epoch, appeared)))
            })
            .collect();
    }

    /// Why the node is lost; `None` if it is alive.
    fn loss_reason(&self, node: &MonitoredNode, now: Instant) -> Option<String> {
        let report = self.servers.get(&node.server);
        let reported = report.and_then(|report| report.received);
        let is_current = reported.is_some_and(|at| now.saturating_duration_since(at) < REPORT_TIMEOUT);
        if !is_current {
            // The server has failed. The session was last known to be alive at the last report, or when it was opened.
            let opened = self.sessions.get(&node.node_id).map_or(self.since, |(_, opened)| *opened);
            let last_alive = reported.unwrap_or(opened).max(opened);
            let silent = now.saturating_duration_since(last_alive);
            let limit = self.config.silence + self.config.takeover + node.allowance;
            return (silent >= limit)
                .then(|| format!("its server failed and it did not connect to another within {}s", silent.as_secs()));
        }
        let silence = report?.silent.get(&node.node_id).filter(|silence| silence.epoch == node.epoch)?;
        let limit = silence.allowance + if silence.restarting { self.config.restart } else { self.config.silence };
        // Without a leader, no server accepted its session. So only silence during this leadership counts.
        let counted = silence.silent.min(now.saturating_duration_since(self.since));
        (counted >= limit).then(|| format!("it was silent for {}s", silence.silent.as_secs()))
    }

    fn give_up(&mut self, node: &MonitoredNode, reason: String, now: Instant) -> NodeVerdict {
        let status = if self.take_token() {
            NodeStatus::Down
        } else {
            self.braked.insert(node.node_id, BrakedNode { since: now, released: false });
            NodeStatus::Disconnected
        };
        NodeVerdict::new(node, status, reason)
    }

    fn judge_braked(&mut self, node: &MonitoredNode, now: Instant) -> Option<NodeVerdict> {
        let braked = *self.braked.entry(node.node_id).or_insert(BrakedNode { since: now, released: false });
        let is_overdue = now.saturating_duration_since(braked.since) >= self.config.braked;
        if !is_overdue && !braked.released && !self.take_token() {
            return None;
        }
        self.braked.remove(&node.node_id);
        let reason = if braked.released {
            "an operator released the brake".to_owned()
        } else {
            "it did not return after many nodes fell silent at once".to_owned()
        };
        Some(NodeVerdict::new(node, NodeStatus::Down, reason))
    }

    fn take_token(&mut self) -> bool {
        if self.tokens >= 1.0 {
            self.tokens -= 1.0;
            true
        } else {
            false
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "counts of nodes stay far below 2^52")]
    fn refill(&mut self, nodes: usize, now: Instant) {
        self.capacity = (nodes as f64 * 0.02).max(MIN_CAPACITY);
        let passed = now.saturating_duration_since(self.refilled).as_secs_f64();
        self.refilled = now;
        self.tokens = (self.tokens + self.capacity * passed / REFILL_PERIOD.as_secs_f64()).min(self.capacity);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn node(number: u128, status: NodeStatus) -> MonitoredNode {
        MonitoredNode {
            node_id: NodeId::from_uuid(Uuid::from_u128(number)),
            server: RaftId(1),
            epoch: 1,
            status,
            given_up: false,
            allowance: Duration::ZERO,
            needs_upgrade: false,
        }
    }

    fn silence(node: &MonitoredNode, secs: u64) -> SilentSession {
        SilentSession {
            node_id: node.node_id,
            epoch: node.epoch,
            silent: Duration::from_secs(secs),
            allowance: node.allowance,
            restarting: false,
            dropped: false,
        }
    }

    /// The detector of a leader since one minute, and the current time.
    fn established() -> (Detector, Instant) {
        let start = Instant::now();
        (Detector::new(DetectionConfig::default(), start), start + Duration::from_secs(60))
    }

    fn statuses(verdicts: &[NodeVerdict], status: NodeStatus) -> usize {
        verdicts.iter().filter(|verdict| verdict.status == status).count()
    }

    #[test]
    fn a_node_that_is_silent_for_ten_seconds_is_down() {
        let (mut detector, now) = established();
        let nodes = [node(1, NodeStatus::Ready), node(2, NodeStatus::Ready)];
        detector.digest(RaftId(1), vec![silence(&nodes[0], 9)], now);
        assert!(detector.judge(&nodes, now).is_empty());
        detector.digest(RaftId(1), vec![silence(&nodes[0], 10)], now);
        let verdicts = detector.judge(&nodes, now);
        assert_eq!(verdicts.len(), 1);
        assert_eq!((verdicts[0].node_id, verdicts[0].status), (nodes[0].node_id, NodeStatus::Down));
    }

    #[test]
    fn nodes_that_do_not_return_after_a_restore_are_down_regardless_of_the_brake() {
        let now = Instant::now();
        let mut detector = Detector::new(DetectionConfig::default(), now);
        let node =
            |number| MonitoredNode { server: RaftId(0), given_up: true, ..node(number, NodeStatus::Initializing) };
        let nodes: Vec<_> = (0..100).map(node).collect();
        assert_eq!(statuses(&detector.judge(&nodes, now), NodeStatus::Down), 100);
    }

    #[test]
    fn a_long_heartbeat_interval_is_allowed_for_also_when_the_server_of_the_node_fails() {
        let secs = Duration::from_secs;
        let nodes = [MonitoredNode { allowance: secs(360), ..node(1, NodeStatus::Ready) }];
        for (silent, later, verdicts) in [(369, 0, 0), (370, 0, 1), (0, 372, 0), (0, 373, 1)] {
            let start = Instant::now();
            let mut detector = Detector::new(DetectionConfig::default(), start);
            let now = start + secs(1000);
            detector.digest(RaftId(1), vec![silence(&nodes[0], silent)], now);
            assert_eq!(detector.judge(&nodes, now + secs(later)).len(), verdicts, "{silent} s, {later} s later");
        }
    }

    #[test]
    fn silence_of_an_older_session_is_ignored() {
        let (mut detector, now) = established();
        let old = node(1, NodeStatus::Ready);
        let new = MonitoredNode { epoch: 2, ..old };
        detector.digest(RaftId(1), vec![silence(&old, 60)], now);
        assert!(detector.judge(&[new], now).is_empty());
    }

    #[test]
    fn a_restarting_agent_gets_more_time() {
        let (mut detector, now) = established();
        let nodes = [node(1, NodeStatus::Ready)];
        let restarting = |secs| SilentSession { restarting: true, ..silence(&nodes[0], secs) };
        detector.digest(RaftId(1), vec![restarting(29)], now);
        assert!(detector.judge(&nodes, now).is_empty());
        detector.digest(RaftId(1), vec![restarting(30)], now);
        assert_eq!(detector.judge(&nodes, now).len(), 1);
    }

    #[test]
    fn a_node_that_needs_an_upgrade_is_disconnected_and_never_down() {
        let start = Instant::now();
        let mut detector = Detector::new(DetectionConfig::default(), start);
        let old = |status| [MonitoredNode { needs_upgrade: true, ..node(1, status) }];
        let verdicts = detector.judge(&old(NodeStatus::Ready), start + Duration::from_secs(60));
        assert_eq!(verdicts.iter().map(|verdict| verdict.status).collect::<Vec<_>>(), [NodeStatus::Disconnected]);
        for days in [1, 100] {
            detector.release();
            assert_eq!(detector.judge(&old(NodeStatus::Disconnected), start + Duration::from_secs(days * 86_400)), []);
        }
    }

    #[test]
    fn nodes_of_a_failed_server_get_time_to_reconnect() {
        let start = Instant::now();
        let mut detector = Detector::new(DetectionConfig::default(), start);
        let nodes = [node(1, NodeStatus::Ready)];
        detector.digest(RaftId(1), vec![], start + Duration::from_secs(5));
        assert!(detector.judge(&nodes, start + Duration::from_secs(17)).is_empty());
        assert_eq!(detector.judge(&nodes, start + Duration::from_secs(18)).len(), 1);
    }

    #[test]
    fn a_new_session_is_alive_even_if_its_server_has_not_reported_yet() {
        let start = Instant::now();
        let mut detector = Detector::new(DetectionConfig::default(), start);
        assert!(detector.judge(&[], start).is_empty());
        let nodes = [node(1, NodeStatus::Ready)];
        let opened = start + Duration::from_secs(3600);
        assert!(detector.judge(&nodes, opened).is_empty());
        assert!(detector.judge(&nodes, opened + Duration::from_secs(12)).is_empty());
        assert_eq!(detector.judge(&nodes, opened + Duration::from_secs(13)).len(), 1);
    }

    #[test]
    fn a_new_leader_gives_all_nodes_time_to_reconnect() {
        let start = Instant::now();
        let mut detector = Detector::new(DetectionConfig::default(), start);
        let nodes = [node(1, NodeStatus::Ready)];
        assert!(detector.judge(&nodes, start + Duration::from_secs(12)).is_empty());
        assert_eq!(detector.judge(&nodes, start + Duration::from_secs(13)).len(), 1);
    }

    #[test]
    fn silence_while_there_was_no_leader_does_not_count() {
        let start = Instant::now();
        let mut detector = Detector::new(DetectionConfig::default(), start);
        let nodes = [node(1, NodeStatus::Ready)];
        let mut judge = |silent, leading| {
            let now = start + Duration::from_secs(leading);
            detector.digest(RaftId(1), vec![silence(&nodes[0], silent)], now);
            detector.judge(&nodes, now).len()
        };
        assert_eq!([judge(13, 0), judge(22, 9), judge(23, 10)], [0, 0, 1]);
    }

    #[test]
    fn the_brake_holds_most_nodes_when_many_fall_silent_at_once() {
        let (mut detector, start) = established();
        let mut nodes: Vec<_> = (1..=100).map(|number| node(number, NodeStatus::Ready)).collect();
        detector.digest(RaftId(1), nodes.iter().map(|node| silence(node, 11)).collect(), start);
        let verdicts = detector.judge(&nodes, start);
        assert_eq!(statuses(&verdicts, NodeStatus::Down), 5);
        assert_eq!(statuses(&verdicts, NodeStatus::Disconnected), 95);
        for (node, verdict) in nodes.iter_mut().zip(&verdicts) {
            node.status = verdict.status;
        }
        let later = start + Duration::from_secs(60);
        assert_eq!(statuses(&detector.judge(&nodes, later), NodeStatus::Down), 5, "the brake refills in a minute");
        let much_later = start + Duration::from_secs(360);
        let down = statuses(&detector.judge(&nodes, much_later), NodeStatus::Down);
        assert!(down >= 90, "{down} of the rest are given up after five minutes");
    }

    #[test]
    fn nodes_whose_time_to_return_has_expired_are_down_regardless_of_the_brake() {
        let now = Instant::now();
        let mut detector = Detector::new(DetectionConfig::default(), now);
        let away = |number| MonitoredNode { given_up: true, ..node(number, NodeStatus::Disconnected) };
        let nodes: Vec<_> = (1..=20).map(away).collect();
        let tokens = detector.brake(now).tokens;
        assert_eq!(statuses(&detector.judge(&nodes, now), NodeStatus::Down), 20);
        let brake = detector.brake(now);
        assert_eq!((brake.tokens, brake.held.len()), (tokens, 0));
    }

    #[test]
    fn releasing_the_brake_affects_only_the_nodes_that_it_holds() {
        let (mut detector, start) = established();
        let mut nodes: Vec<_> = (1..=20).map(|number| node(number, NodeStatus::Ready)).collect();
        detector.digest(RaftId(1), nodes[..10].iter().map(|node| silence(node, 11)).collect(), start);
        for verdict in detector.judge(&nodes, start) {
            let judged = nodes.iter_mut().find(|node| node.node_id == verdict.node_id).unwrap();
            judged.status = verdict.status;
        }
        let brake = detector.brake(start);
        assert_eq!((brake.held.len(), brake.capacity), (5, 5.0));
        assert!(brake.tokens < 1.0, "{}", brake.tokens);
        detector.release();
        let verdicts = detector.judge(&nodes, start);
        assert_eq!(statuses(&verdicts, NodeStatus::Down), 5);
        for verdict in verdicts {
            let judged = nodes.iter_mut().find(|node| node.node_id == verdict.node_id).unwrap();
            judged.status = verdict.status;
        }
        assert_eq!(detector.brake(start).held, []);
        detector.digest(RaftId(1), nodes[10..].iter().map(|node| silence(node, 11)).collect(), start);
        let verdicts = detector.judge(&nodes, start);
        assert_eq!(statuses(&verdicts, NodeStatus::Disconnected), 10, "the brake holds new nodes");
    }

    #[test]
    fn a_configured_grace_delays_the_verdict() {
        let start = Instant::now();
        let nodes = [node(1, NodeStatus::Ready)];
        let config = DetectionConfig { silence: Duration::from_secs(20), ..DetectionConfig::default() };
        let mut detector = Detector::new(config, start);
        let now = start + Duration::from_secs(60);
        for (seconds, verdicts) in [(19, 0), (20, 1)] {
            detector.digest(RaftId(1), vec![silence(&nodes[0], seconds)], now);
            assert_eq!(detector.judge(&nodes, now).len(), verdicts);
        }
    }
}
