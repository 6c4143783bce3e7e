//! The replicated log: proposals are delayed, lost or repeated at random.

use super::*;

impl Cluster {
    pub(super) fn propose(&mut self, command: Command, proposer: Proposer) {
        let delay = self.latency() + 2;
        let id = self.new_proposal_id();
        if self.injects_faults && self.chance(4) {
            let later = delay + self.between(1, 20_000);
            self.after(later, Event::Commit { id, command: command.clone(), proposer: Proposer::Duplicate });
        }
        self.after(delay, Event::Commit { id, command, proposer });
    }

    /// Every other proposal has no ID, as during an upgrade, so that its command has to recognise a repetition.
    pub(super) fn new_proposal_id(&mut self) -> Option<ProposalId> {
        self.proposals += 1;
        self.proposals.is_multiple_of(2).then_some(ProposalId { after: self.state.last_index(), nonce: self.proposals })
    }

    pub(super) fn commit(&mut self, id: Option<ProposalId>, command: Command, proposer: Proposer) {
        if proposer == Proposer::Duplicate {
            self.coverage.add("repeated log entry", 1);
        }
        let term = match proposer {
            Proposer::Worker { term, .. }
            | Proposer::FailureDetector { term }
            | Proposer::DeploymentWatcher { term, .. } => Some(term),
            Proposer::User
            | Proposer::Leader { .. }
            | Proposer::Client { .. }
            | Proposer::Session { .. }
            | Proposer::Duplicate => None,
        };
        // Servers reject node transitions of an old leader.
        if matches!(proposer, Proposer::FailureDetector { term } if term < self.leader.term) {
            return;
        }
        // Other proposals of an old leader are either lost or committed by the new one.
        if term.is_some_and(|term| term < self.leader.term) && self.chance(40) {
            return;
        }
        if self.has_no_quorum() && self.chance(80) {
            return self.proposal_failed(command, proposer);
        }
        let job = match &command {
            Command::RegisterJob(command) => Some(command.job.key()),
            Command::RevertJob(command) => Some(command.key.clone()),
            Command::ScaleJob(command) => Some(command.key.clone()),
            _ => None,
        };
        let updates = if let Command::UpdateAllocs(command) = &command { command.updates.clone() } else { Vec::new() };
        let reply = self.apply_proposal(id, command.clone());
        if reply == Reply::Expired {
            return self.proposal_failed(command, proposer);
        }
        match proposer {
            Proposer::Duplicate | Proposer::Leader { .. } => {}
            Proposer::User => {
                if let (Some(job), Reply::Job { job_modify_index, .. }) = (job, &reply) {
                    self.registrations.acknowledged(job, *job_modify_index);
                }
            }
            Proposer::Worker { term, token } if term == self.leader.term => self.worker_finished(token, false),
            Proposer::FailureDetector { term } if term == self.leader.term => {
                self.leader.has_pending_transitions = false;
            }
            Proposer::Worker { .. } | Proposer::FailureDetector { .. } => {}
            Proposer::DeploymentWatcher { term, id } => {
                let done = !matches!(reply, Reply::Rejected(_)) && (!self.injects_faults || !self.chance(5));
                let delay = self.latency();
                self.after(delay, Event::WatcherActionDone { term, id, done });
            }
            Proposer::Client { client } => {
                let updates = updates.into_iter().map(|(_, update)| update).collect();
                if !self.injects_faults || !self.chance(10) {
                    let delay = self.latency();
                    self.after(delay, Event::UpdatesAcked { client, updates });
                }
            }
            Proposer::Session { client, server } => {
                let epoch = if let Reply::Session { epoch } = reply { Some(epoch) } else { None };
                let delay = self.latency();
                self.after(delay, Event::SessionOpened { client, server, epoch });
            }
        }
    }

    pub(super) fn has_no_quorum(&self) -> bool {
        self.injects_faults && self.now_ms < self.no_quorum_until
    }

    /// Handles a proposal that is not committed. To its sender it looks like a timeout: the outcome is unknown.
    fn proposal_failed(&mut self, command: Command, proposer: Proposer) {
        match proposer {
            Proposer::Worker { term, token } if term == self.leader.term => self.worker_finished(token, true),
            Proposer::FailureDetector { term } if term == self.leader.term => {
                self.leader.has_pending_transitions = false;
            }
            Proposer::Session { client, server } => self.session_opened(client, server, None),
            Proposer::Leader { term } if term == self.leader.term => {
                let id = self.new_proposal_id();
                self.after(1000, Event::Commit { id, command, proposer });
            }
            Proposer::DeploymentWatcher { term, id } => {
                self.after(1000, Event::WatcherActionDone { term, id, done: false });
            }
            Proposer::Worker { .. } | Proposer::FailureDetector { .. } | Proposer::Leader { .. } => {}
            Proposer::User | Proposer::Client { .. } | Proposer::Duplicate => {}
        }
    }

    pub(super) fn apply(&mut self, command: Command) -> Reply {
        self.apply_proposal(None, command)
    }

    /// Applies a log entry to the state, notifies leader and clients, and checks the invariants of single entries.
    pub(super) fn apply_proposal(&mut self, id: Option<ProposalId>, command: Command) -> Reply {
        self.last_index += 1;
        self.trace.add(&self.time(), &summary(&command));
        self.registrations.before(&command, &self.state);
        let before = self.state.clone();
        let entry = Entry { id, ..Entry::new(RULES, self.now().wall, command) };
        let applied = apply(&mut self.state, self.last_index, &entry);
        if matches!(applied.reply, Reply::Repeated | Reply::Expired) {
            assert!(applied.changes.scopes.iter().next().is_none(), "an ignored entry has changed the state");
            return applied.reply;
        }
        assert!(id.is_none_or(|id| self.applied_ids.insert(id)), "proposal {id:?} was applied twice");
        self.coverage.record(&before, &self.state, &applied.reply);
        invariants::launches::check(&before, &self.state, &entry.command);
        invariants::sticky_disks::check(&before, &self.state);
        self.succeeded_steps.check(&before, &self.state);
        self.coverage.record_command(&entry.command, &applied.reply);
        let changed = applied.changes.allocs_to_send.iter().map(|(node, _)| *node);
        for node in changed.chain(applied.changes.nodes.iter().copied()).collect::<BTreeSet<_>>() {
            if let Some(client) = self.clients.iter().position(|client| client.node_id == node) {
                let delay = self.latency();
                self.after(delay, Event::SyncClient(client));
            }
        }
        self.leader.changes.push_back(applied.changes);
        let delay = self.between(0, 20);
        self.after(delay, Event::ProcessChanges);
        invariants::after_entry(self);
        applied.reply
    }
}
