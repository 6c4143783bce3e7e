//! The leader's work and its commands, and elections.

use orch_scheduler::DrainStep;

use super::*;

impl Cluster {
    pub(super) fn process_changes(&mut self) {
        let now = self.now();
        self.leader.process_changes(&self.state, now);
        for token in self.leader.start_workers(&self.state, now) {
            let delay = self.between(0, 10);
            self.after(delay, Event::RunWorker { term: self.leader.term, token });
        }
        if let Some(command) = self.leader.run_pass(&self.state, now) {
            self.propose(command, Proposer::Queue { term: self.leader.term });
        }
        self.watch_deployments();
    }

    pub(super) fn run_worker(&mut self, token: u64) {
        let term = self.leader.term;
        match self.leader.run_worker(token, &self.state, self.now()) {
            WorkerStep::SubmitPlan(plan) => {
                self.plans.push((term, token, *plan));
                let delay = self.latency();
                self.after(delay, Event::CommitPlans);
            }
            WorkerStep::GiveUp(command) => self.propose(command, Proposer::Worker { term, token }),
            WorkerStep::Finish(ending) => self.worker_finished(token, Some(ending)),
        }
    }

    /// Without an ending, the worker has failed.
    pub(super) fn worker_finished(&mut self, token: u64, ending: Option<Ending>) {
        if let Some(command) = self.leader.worker_finished(token, ending, self.now()) {
            self.propose(command, Proposer::Leader { term: self.leader.term });
        }
        self.after(0, Event::ProcessChanges);
    }

    /// Commits the queued plans in one log entry. Plans of an old leader may be lost, results of committed plans as
    /// well.
    pub(super) fn commit_plans(&mut self) {
        let queued = std::mem::take(&mut self.plans);
        let mut plans = Vec::new();
        let mut workers = Vec::new();
        for (term, token, plan) in queued {
            if term < self.leader.term && self.chance(40) {
                continue;
            }
            // The new leader has ranked its work without this late plan.
            self.leader.is_prompt &= term == self.leader.term;
            workers.push((term, token, plan.placements.len()));
            plans.push(plan);
        }
        if plans.is_empty() {
            return;
        }
        if self.has_no_quorum() && self.chance(80) {
            for (term, token, _) in workers {
                self.after(1000, Event::PlanDone { term, token, result: None });
            }
            return;
        }
        let command = Command::ApplyPlans(ApplyPlans { plans });
        let id = self.new_proposal_id(&command);
        if self.is_lost(8) {
            let later = self.between(1, 10_000);
            self.after(later, Event::Commit { id, command: command.clone(), proposer: Proposer::Duplicate });
        }
        let Reply::Plans(results) = self.apply_proposal(id, command) else {
            panic!("the reply to plans must be their results")
        };
        for ((term, token, placements), result) in workers.into_iter().zip(results) {
            let is_lost = self.has_no_quorum() || self.is_lost(3);
            let result = (!is_lost).then_some((result, placements));
            let delay = self.latency();
            self.after(delay, Event::PlanDone { term, token, result });
        }
    }

    /// Handles timeouts of evaluations, and runs the loops that wait for no proposal.
    pub(super) fn leader_tick(&mut self) {
        for command in self.leader.tick(self.now()) {
            self.propose(command, Proposer::Leader { term: self.leader.term });
        }
        self.process_changes();
        self.record_contacts();
        for task in LeaderTask::ALL {
            match task {
                _ if self.leader.waiting_tasks.contains(&task) => {}
                LeaderTask::FailureDetector => self.detect_failures(),
                LeaderTask::Drains => self.drain_nodes(),
                LeaderTask::Launches => self.launch_jobs(),
                LeaderTask::Moves => self.advance_moves(),
                LeaderTask::VolumeCopies => self.tidy_volume_copies(),
                LeaderTask::ForgottenVolumes => self.settle_forgotten_volumes(),
                LeaderTask::Attachments => self.advance_attachments(),
                LeaderTask::RestoredMounts => self.confirm_mounts(),
                LeaderTask::Locks => self.expire_locks(),
                LeaderTask::Rollouts => self.advance_rollouts(),
                LeaderTask::Fetches => self.fetch_sources(),
                LeaderTask::Sources => self.advance_sources(),
                LeaderTask::Notifications => self.send_notifications(),
            }
        }
    }

    fn detect_failures(&mut self) {
        if self.now_ms < self.detector_paused_until {
            return;
        }
        let reports = std::mem::take(&mut self.session_reports);
        let seed = self.seed.next_u64();
        if let Some(command) = self.leader.detect_failures(reports, &self.state, self.now(), self.start, seed) {
            self.ledger.contacts.check(&command, &self.state);
            self.propose_for(LeaderTask::FailureDetector, command);
        }
    }

    fn drain_nodes(&mut self) {
        // First, because a drain without time ends at once.
        if let Some(change) = self.next_move_of_drain() {
            return self.propose_for(LeaderTask::Drains, Command::MoveVolumes(change));
        }
        let now = self.now().wall.max(self.state.now());
        let DrainStep { migrate, stop, complete } = DrainStep::next(&self.state, now);
        if !migrate.is_empty() || !stop.is_empty() {
            let seed = self.seed.next_u64();
            self.propose_for(LeaderTask::Drains, Command::MigrateAllocs(MigrateAllocs { migrate, stop, seed }));
        }
        for (node_id, started_at) in complete {
            self.propose_for(LeaderTask::Drains, Command::CompleteDrain(CompleteDrain { node_id, started_at }));
        }
    }

    fn launch_jobs(&mut self) {
        for (job, at) in self.leader.launches.due(&self.state, self.now().wall) {
            let eval_id = self.eval_id();
            let launch = self.leader.launches.command(&self.state, job, at, eval_id);
            self.propose_for(LeaderTask::Launches, Command::LaunchJob(launch));
        }
    }

    fn record_contacts(&mut self) {
        let is_server_running = self.servers.iter().any(|server| server.is_running(self.now_ms));
        self.ledger.contacts.advance(self.now_ms, is_server_running);
        // A pause of all servers is no reason to mark nodes as down, so it must not count as lost contact.
        if !is_server_running {
            return;
        }
        for client in &self.clients {
            self.ledger.contacts.record(client.node_id, self.is_in_contact(client));
        }
    }

    pub(super) fn collect_garbage(&mut self, mut collector: gc::Collector) {
        let secs = Duration::from_secs;
        let config = GcConfig {
            interval: secs(20),
            evals: secs(60),
            batch_evals: secs(90),
            deployments: secs(60),
            jobs: secs(120),
            nodes: secs(240),
            acl_tokens: secs(60),
        };
        let reap = collector.step(&self.state, &config, self.now().wall);
        if !gc::is_empty(&reap) {
            self.propose(Command::Reap(reap), Proposer::Controller);
        }
    }

    /// Elects a random running server, which may be the old leader. Without a running server, nothing changes.
    pub(super) fn change_leader(&mut self) {
        let running: Vec<_> =
            (0..self.servers.len()).filter(|server| self.servers[*server].is_running(self.now_ms)).collect();
        let Some(elected) = self.random_item(&running) else { return };
        self.leader_server = elected;
        self.coverage.add("change of leader", 1);
        if self.chance(50) {
            // As on a server that installed a snapshot.
            let snapshot = self.snapshot();
            self.state = snapshot::read(&mut &snapshot[..]).unwrap();
            assert!(self.snapshot() == snapshot, "the snapshot of a restored state differs from the original");
        }
        self.restart_leader();
    }

    pub(super) fn restart_leader(&mut self) {
        let now = self.now();
        self.session_reports.clear();
        self.leader = Leader::new(self.leader.term + 1, &self.state, now, self.start);
        self.after(0, Event::ProcessChanges);
    }
}
