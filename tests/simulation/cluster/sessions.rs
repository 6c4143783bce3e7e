//! Sessions between clients and servers, and the updates of clients.

use super::*;

/// Silence after which a server reports a client.
const REPORTED_SILENCE: Duration = Duration::from_secs(3);

impl Cluster {
    /// Sends the leader a server's report of silent clients, then updates the time at which it last heard each client.
    ///
    /// The order is the worst case after a pause: the server reports before it reads the heartbeats that have queued
    /// up.
    pub(super) fn send_session_report(&mut self, server: usize) {
        let elapsed = Duration::from_millis(self.now_ms);
        let reporter = &mut self.servers[server];
        if !reporter.is_running(self.now_ms) {
            return;
        }
        reporter.clock.tick(elapsed);
        let now = reporter.clock.at(elapsed);
        for node in self.state.nodes().filter(|node| node.session.server == RaftId(server as u64)) {
            let new = ServerSession { epoch: node.session.epoch, last_heard: now };
            let session = reporter.sessions.entry(node.id).or_insert(new);
            if session.epoch < new.epoch {
                *session = new;
            }
        }
        let silent = reporter.sessions.iter().map(|(node_id, session)| SilentSession {
            allowance: Duration::ZERO,
            node_id: *node_id,
            epoch: session.epoch,
            silent: now.saturating_sub(session.last_heard),
            restarting: false,
            dropped: false,
        });
        let silent = silent.filter(|silence| silence.silent >= REPORTED_SILENCE).collect();
        for (node_id, session) in &mut reporter.sessions {
            let client = self.clients.iter().find(|client| client.node_id == *node_id);
            if client.is_some_and(|client| client.is_reachable() && client.session == Some((server, session.epoch))) {
                session.last_heard = now;
            }
        }
        // Reports have a separate connection, so overload does not delay them. The network may.
        let delay = if self.strikes(Feature::LossyNetwork, 5) { self.between(100, 2000) } else { 10 };
        self.after(delay, Event::SessionReport { server, silent });
    }

    /// Whether a running server receives heartbeats of the client's current session.
    pub(super) fn is_in_contact(&self, client: &Client) -> bool {
        let node = self.state.node(&client.node_id);
        client.is_reachable()
            && client.session.is_some_and(|(server, epoch)| {
                let is_current =
                    node.is_some_and(|node| node.session.epoch == epoch && node.status == NodeStatus::Ready);
                self.servers[server].is_running(self.now_ms) && is_current
            })
    }

    fn has_session(&self, client: &Client) -> bool {
        let node = self.state.node(&client.node_id).filter(|node| !is_away(&self.state, node.id));
        client.is_reachable()
            && client.session.is_some_and(|(server, epoch)| {
                !self.servers[server].is_abandoned(self.now_ms) && node.is_some_and(|node| node.session.epoch <= epoch)
            })
    }

    /// The client of a node, if requests pass between it and the servers.
    pub(super) fn connected(&self, node: NodeId) -> Option<usize> {
        self.clients.iter().position(|client| client.node_id == node && self.has_session(client))
    }

    /// Repeats unacknowledged updates, or opens a new session if the client has lost its own.
    pub(super) fn client_tick(&mut self, position: usize) {
        let client = &self.clients[position];
        if self.has_session(client) {
            return self.sync_client(position);
        }
        if client.is_reachable() && !client.is_connecting {
            self.open_session(position);
        }
        if self.clients[position].is_up {
            self.advance_client(position);
        }
    }

    fn open_session(&mut self, position: usize) {
        let server = usize::try_from(self.seed.below(self.servers.len() as u64)).unwrap();
        if !self.servers[server].is_running(self.now_ms) {
            return;
        }
        let client = &mut self.clients[position];
        client.is_connecting = true;
        client.session = None;
        let description = Arc::new(client.description());
        let node_id = client.node_id;
        let seed = self.seed.next_u64();
        let command = RegisterNode { node_id, description, server: RaftId(server as u64), seed };
        self.propose(Command::RegisterNode(command), Proposer::Session { client: position, server });
    }

    /// Handles the end of a request for a session. Without an epoch, the request failed.
    pub(super) fn session_opened(&mut self, position: usize, server: usize, epoch: Option<u64>) {
        let now = self.servers[server].clock.at(Duration::from_millis(self.now_ms));
        let client = &mut self.clients[position];
        client.is_connecting = false;
        let Some(epoch) = epoch.filter(|_| self.servers[server].is_up) else { return };
        self.servers[server].sessions.insert(client.node_id, ServerSession { epoch, last_heard: now });
        if client.is_reachable() {
            client.session = Some((server, epoch));
            client.received = None;
            self.sync_client(position);
        }
    }

    pub(super) fn add_client(&mut self) {
        let position = self.clients.len();
        self.clients.push(Client::new(u32::try_from(position).unwrap() + 1));
        let delay = self.between(0, 2000);
        self.after(delay, Event::ClientTick(position));
    }

    /// Sends a client its allocations.
    pub(super) fn sync_client(&mut self, client: usize) {
        if !self.has_session(&self.clients[client]) {
            return;
        }
        let now = self.client_time();
        self.clients[client].last_contact = now;
        self.clients[client].receive(&self.state, now);
        self.describe_node(client);
        self.advance_client(client);
    }

    /// Tells the servers of the volumes that a connected client has got or lost, and of its disk.
    pub(super) fn describe_node(&mut self, position: usize) {
        let client = &mut self.clients[position];
        let node = self.state.node(&client.node_id).unwrap();
        let listed: BTreeSet<_> = node.described.dynamic_volumes().collect();
        let has_changed =
            !listed.iter().eq(client.volumes.keys()) || node.described.has_full_disk() != client.has_full_disk;
        if has_changed && !std::mem::replace(&mut client.is_describing, true) {
            let description = Arc::new(client.description());
            let command = DescribeNode { node_id: node.id, epoch: node.session.epoch, description };
            self.propose(Command::DescribeNode(command), Proposer::Client { client: position });
        }
    }

    /// Proposes the unacknowledged updates of a client. The message may be lost.
    pub(super) fn send_updates(&mut self, position: usize) {
        let client = &self.clients[position];
        let updates = client.next_batch();
        if updates.is_empty() || client.reporting_in.is_some() || !self.has_session(client) || self.is_lost(10) {
            return;
        }
        self.clients[position].reporting_in = self.clients[position].session;
        let seed = self.seed.next_u64();
        self.propose(Command::UpdateAllocs(UpdateAllocs { updates, seed }), Proposer::Client { client: position });
    }

    /// A client learns the outcome of its proposal.
    pub(super) fn answer_client(&mut self, position: usize, command: Command, index: Option<StateIndex>) {
        let client = &mut self.clients[position];
        let Command::UpdateAllocs(UpdateAllocs { updates, .. }) = command else {
            client.is_describing = false;
            return;
        };
        let is_same_session = client.reporting_in.take() == client.session;
        // A restore ends the session in which the answer would come.
        if is_same_session && client.is_reachable() && index.is_some_and(|index| index.0 > self.state.meta().index_base)
        {
            client.acknowledge(&updates.into_iter().map(|(_, update)| update).collect::<Vec<_>>());
            self.send_updates(position);
        }
    }
}
