//! Sessions between clients and servers, and the updates of clients.

use super::*;

/// SilentSession after which a server reports a client.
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
        let is_slow = self.injects_faults && self.chance(5);
        let delay = if is_slow { self.between(100, 2000) } else { self.between(1, 30) };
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

    /// Repeats unacknowledged updates, or opens a new session if the client has lost its own.
    pub(super) fn client_tick(&mut self, position: usize) {
        let client = &self.clients[position];
        if !client.is_reachable() {
            return;
        }
        let node = self.state.node(&client.node_id);
        let has_session = client.session.is_some_and(|(server, epoch)| {
            !self.servers[server].is_abandoned(self.now_ms)
                && node.is_some_and(|node| node.session.epoch <= epoch && node.status == NodeStatus::Ready)
        });
        if has_session {
            self.send_updates(position);
            self.after(0, Event::SyncClient(position));
        } else if !client.is_connecting {
            self.open_session(position);
        }
    }

    fn open_session(&mut self, position: usize) {
        let server = usize::try_from(self.seed.below(self.servers.len() as u64)).unwrap();
        if !self.servers[server].is_running(self.now_ms) {
            return;
        }
        let client = &mut self.clients[position];
        client.is_connecting = true;
        let description = Arc::new(description(client.number));
        let (node_id, seed) = (client.node_id, self.seed.next_u64());
        let command = RegisterNode { node_id, description, server: RaftId(server as u64), seed };
        self.propose(Command::RegisterNode(command), Proposer::Session { client: position, server });
    }

    /// Handles the end of a request for a session. Without an epoch, the request failed.
    pub(super) fn session_opened(&mut self, position: usize, server: usize, epoch: Option<u64>) {
        let now = self.servers[server].clock.at(Duration::from_millis(self.now_ms));
        let client = &mut self.clients[position];
        client.is_connecting = false;
        let Some(epoch) = epoch else { return };
        if !self.servers[server].is_up {
            return;
        }
        self.servers[server].sessions.insert(client.node_id, ServerSession { epoch, last_heard: now });
        if client.is_reachable() {
            client.session = Some((server, epoch));
            client.update_unknown_allocs(&self.state);
            self.after(0, Event::SyncClient(position));
        }
    }

    pub(super) fn add_client(&mut self) {
        let position = self.clients.len();
        let number = u32::try_from(position).unwrap() + 1;
        self.clients.push(Client::new(number, testing::node(number).build().id));
        let delay = self.between(0, 2000);
        self.after(delay, Event::ClientTick(position));
    }

    /// Sends a client its allocations, and schedules the resulting actions.
    pub(super) fn sync_client(&mut self, client: usize) {
        if !self.clients[client].is_reachable() || self.clients[client].session.is_none() {
            return;
        }
        for (alloc, action) in self.clients[client].reconcile(&self.state) {
            match action {
                AllocAction::Start(run) => {
                    let delay = self.between(10, 800);
                    self.after(delay, Event::TasksStart { client, alloc, run });
                }
                AllocAction::Stop(run) => {
                    let delay = self.between(10, 3000);
                    self.after(delay, Event::TasksExit { client, alloc, run, status: ClientStatus::Complete });
                }
                AllocAction::CheckHealth(run) => self.start_health_check(client, alloc, run),
            }
        }
        self.send_updates(client);
    }

    /// Starts the tasks of an allocation, and schedules their exit and the result of the health check.
    pub(super) fn tasks_started(&mut self, client: usize, alloc_id: AllocId, run: u64) {
        let now = self.now().wall;
        if !self.clients[client].is_up {
            return;
        }
        let is_started = self.clients[client].set_status(alloc_id, run, ClientStatus::Running, now);
        let alloc = self.state.alloc(&alloc_id).cloned();
        let ends = alloc.as_ref().is_some_and(|alloc| alloc.job.is_batch() || is_migration(alloc));
        // After the faults, crashes must end. Those of a deployment do when it fails; others would be rescheduled for
        // ever.
        let crashes = alloc.is_some_and(|alloc| {
            TaskBehaviour::of(&alloc.job) == TaskBehaviour::Crashes
                && (self.injects_faults || alloc.deployment_id.is_some())
        });
        let fails = self.injects_faults && self.chance(if ends { 20 } else { 10 });
        if !is_started {
            return;
        }
        if ends || fails || crashes {
            let status = if fails || crashes { ClientStatus::Failed } else { ClientStatus::Complete };
            let duration = if crashes { self.between(200, 1500) } else { self.between(500, 40_000) };
            self.after(duration, Event::TasksExit { client, alloc: alloc_id, run, status });
        }
        self.start_health_check(client, alloc_id, run);
        self.send_updates(client);
    }

    /// Proposes the unacknowledged updates of a client. The message may be lost.
    pub(super) fn send_updates(&mut self, position: usize) {
        let client = &self.clients[position];
        if !client.is_reachable() || client.session.is_none() || client.unacked.is_empty() {
            return;
        }
        let updates: Vec<_> = client.unacked.values().map(|update| (client.node_id, update.clone())).collect();
        if self.injects_faults && self.chance(10) {
            return;
        }
        let seed = self.seed.next_u64();
        self.propose(Command::UpdateAllocs(UpdateAllocs { updates, seed }), Proposer::Client { client: position });
    }
}

fn description(number: u32) -> orch_model::node::NodeDescription {
    let class = if number.is_multiple_of(3) { "large" } else { "small" };
    let cpu = if number.is_multiple_of(3) { 6000 } else { 3000 };
    let mut description = testing::node(number).size(cpu, 4096).description();
    description.node_class = class.into();
    description.attributes.insert("orch.version".into(), "0.2.0".into());
    description
}
