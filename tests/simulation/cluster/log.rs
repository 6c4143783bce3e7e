//! The replicated log: proposals are delayed, lost or repeated at random, and so are their answers.

use super::*;

/// Several times the log of the longest sound run.
const MAX_ENTRIES: u64 = 20_000;

/// Entries between two checks that visit the whole state. After each entry, they would take most of the time.
const SAMPLE_EVERY: u64 = 12;

impl Cluster {
    pub(super) fn propose(&mut self, command: Command, proposer: Proposer) {
        let delay = self.latency() + 2;
        let id = self.new_proposal_id(&command);
        if self.is_lost(4) {
            let later = delay + self.between(1, 20_000);
            self.after(later, Event::Commit { id, command: command.clone(), proposer: Proposer::Duplicate });
        }
        self.after(delay, Event::Commit { id, command, proposer });
    }

    /// Proposes a command of a loop of the leader, which rests until it has the outcome.
    pub(super) fn propose_for(&mut self, task: LeaderTask, command: Command) {
        self.leader.waiting_tasks.push(task);
        self.propose(command, Proposer::Task { term: self.leader.term, task });
    }

    pub(super) fn new_proposal_id(&mut self, command: &Command) -> Option<ProposalId> {
        self.proposals += 1;
        // These cannot tell a repetition from a new command.
        let needs_id = matches!(
            command,
            Command::ChangeVariable(_)
                | Command::PutHostVolume(_)
                | Command::DeleteHostVolume(_)
                | Command::MoveVolumes(_)
                | Command::ChangeCsiVolume(_)
                | Command::ChangeRollout(_)
                | Command::LaunchJob(_)
                | Command::ChangeSource(_)
                | Command::AdvanceApp(_)
                | Command::SubmitApp(_)
                | Command::ChangeNotifier(_)
                | Command::AdvanceNotifier(_)
        );
        let has_id = needs_id || !self.has(Feature::OldServers) || self.proposals.is_multiple_of(2);
        has_id.then_some(ProposalId { after: self.state.last_index(), nonce: self.proposals })
    }

    pub(super) fn commit(&mut self, id: Option<ProposalId>, command: Command, proposer: Proposer) {
        self.coverage.add("repeated log entry", (proposer == Proposer::Duplicate).into());
        let is_deposed = proposer.term().is_some_and(|term| term < self.leader.term);
        let is_bound = matches!(proposer, Proposer::Task { task, .. } if task.is_bound_to_term());
        // Other proposals of an old leader are either lost or committed by the new one.
        let is_dropped = is_deposed && (is_bound || self.chance(40)) || self.has_no_quorum() && self.chance(80);
        if is_dropped {
            // The proposer gives up, and repeats it no more.
            self.events
                .retain(|_, (it, _)| !matches!(it, Event::Commit { id: other, .. } if id.is_some() && *other == id));
            return self.after(1000, Event::Answer { command, proposer, outcome: None });
        }
        // The new leader has ranked its work without these late plans.
        self.leader.is_prompt &= !(is_deposed && matches!(proposer, Proposer::Queue { .. }));
        let reply = self.apply_proposal(id, command.clone());
        let outcome = (reply != Reply::Expired && !self.is_lost(5)).then_some((self.state.last_index(), reply));
        let delay = self.latency();
        self.after(delay, Event::Answer { command, proposer, outcome });
    }

    pub(super) fn has_no_quorum(&self) -> bool {
        self.injects_faults && self.now_ms < self.no_quorum_until
    }

    pub(super) fn answer(&mut self, command: Command, proposer: Proposer, outcome: Option<(StateIndex, Reply)>) {
        if proposer.term().is_some_and(|term| term < self.leader.term) {
            return;
        }
        let accepted_at = outcome.as_ref().filter(|(_, it)| !matches!(it, Reply::Rejected(_))).map(|(index, _)| *index);
        match proposer {
            Proposer::User => accepted_at.into_iter().for_each(|index| self.continue_request(&command, index)),
            Proposer::Worker { token, .. } => self.worker_finished(token, outcome.map(|_| Ending::Logged)),
            Proposer::Queue { .. } => {
                self.leader.pass_answered(outcome.map(|(_, reply)| reply), &self.state, self.now());
                self.after(0, Event::ProcessChanges);
            }
            Proposer::Task { task, .. } => {
                let waiting = &mut self.leader.waiting_tasks;
                waiting.swap_remove(waiting.iter().position(|other| *other == task).unwrap());
            }
            Proposer::DeploymentWatcher { id, .. } => self.watcher_action_done(id, accepted_at.is_some()),
            Proposer::Leader { .. } if outcome.is_none() => self.propose(command, proposer),
            Proposer::Client { client } => self.answer_client(client, command, accepted_at),
            Proposer::Session { client, server } => {
                let epoch = if let Some((_, Reply::Session { epoch })) = outcome { Some(epoch) } else { None };
                self.session_opened(client, server, epoch);
            }
            Proposer::Leader { .. } | Proposer::Controller | Proposer::Duplicate => {}
        }
    }

    /// Takes the next step of a request that needs several commands.
    fn continue_request(&mut self, command: &Command, index: StateIndex) {
        match command {
            Command::PutHostVolume(put) => self.create_on_node(&put.volume),
            Command::DeleteHostVolume(DeleteHostVolume { id, step: DeleteStep::Begin { force } }) => {
                self.delete_on_node(*id, *force, index);
            }
            Command::ChangeCsiVolume(ChangeCsiVolume::BeginDelete(key)) => self.delete_disk(key),
            _ => {}
        }
    }

    pub(super) fn apply(&mut self, command: Command) -> Reply {
        self.apply_proposal(None, command)
    }

    /// Applies a log entry to the state, notifies leader and clients, and checks the invariants of single entries.
    pub(super) fn apply_proposal(&mut self, id: Option<ProposalId>, command: Command) -> Reply {
        self.last_index += 1;
        assert!(self.last_index < MAX_ENTRIES, "the log grows without end: {}", summary(&command));
        let before = self.state.clone();
        let entry = Entry { id, ..Entry::new(RULES, self.now().wall, command) };
        let Applied { reply, changes, .. } = apply(&mut self.state, self.last_index, &entry);
        if matches!(reply, Reply::Repeated | Reply::Expired) {
            assert!(changes.scopes.iter().next().is_none(), "an ignored entry has changed the state");
            return reply;
        }
        self.note(format!("#{} {}{}", self.last_index, refusal(&reply), summary(&entry.command)));
        self.coverage.record(&before, &self.state, &reply);
        self.coverage.record_command(&entry.command, &reply);
        let changed = changes.allocs_to_send.iter().map(|(node, _)| *node);
        for node in changed.chain(changes.nodes.iter().copied()).collect::<BTreeSet<_>>() {
            if let Some(client) = self.connected(node) {
                let delay = self.latency();
                self.after(delay, Event::SyncClient(client));
            }
        }
        self.leader.changes.push_back(changes);
        let delay = self.between(0, 20);
        self.after(delay, Event::ProcessChanges);
        invariants::after_entry(self, &before, &entry, &reply);
        if self.last_index.is_multiple_of(SAMPLE_EVERY) {
            self.coverage.sample(&self.state);
            invariants::consistent_state::check(&self.state);
        }
        reply
    }
}

impl Proposer {
    /// The term of the leader that it is a part of.
    pub(super) const fn term(self) -> Option<u64> {
        match self {
            Self::Worker { term, .. }
            | Self::Queue { term }
            | Self::Task { term, .. }
            | Self::DeploymentWatcher { term, .. }
            | Self::Leader { term } => Some(term),
            Self::User | Self::Controller | Self::Client { .. } | Self::Session { .. } | Self::Duplicate => None,
        }
    }
}

fn refusal(reply: &Reply) -> String {
    let is_whole = |result: &PlanResult| matches!(result, PlanResult::Committed { refused, .. } if refused.is_empty());
    match reply {
        Reply::Rejected(rejection) => format!("(rejected: {rejection}) "),
        Reply::Plans(results) if !results.iter().all(is_whole) => "(stale or partly refused) ".to_owned(),
        _ => String::new(),
    }
}
