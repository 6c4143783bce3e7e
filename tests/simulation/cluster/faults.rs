//! Faults and their repair, and the actions of users.

use orch_model::Nanos;
use orch_model::node::DrainDeadline;
use orch_model::operator::Preemption;

use super::*;

impl Cluster {
    fn random_reachable_client(&mut self) -> Option<usize> {
        let reachable: Vec<_> = (0..self.clients.len()).filter(|client| self.clients[*client].is_reachable()).collect();
        self.random_item(&reachable)
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        self.trace.add(&self.time(), &format!("{fault:?}"));
        match fault {
            Fault::ClientCrash | Fault::ClientLoss | Fault::Partition => {
                let Some(client) = self.random_reachable_client() else { return };
                self.trace.add(&self.time(), &format!("  of node {}", self.clients[client].number));
                let duration = self.between(1000, 60_000);
                match fault {
                    Fault::Partition => {
                        self.clients[client].is_partitioned = true;
                        self.after(duration, Event::Repair(Damage::Partition(client)));
                    }
                    Fault::ClientLoss if self.clients.iter().filter(|client| !client.is_lost).count() > 3 => {
                        self.clients[client].crash();
                        self.clients[client].is_lost = true;
                        if self.chance(30) {
                            let (node_id, seed) = (self.clients[client].node_id, self.seed.next_u64());
                            self.propose(Command::PurgeNode(PurgeNode { node_id, seed }), Proposer::User);
                        }
                    }
                    _ => {
                        self.clients[client].crash();
                        self.after(duration, Event::Repair(Damage::ClientDown(client)));
                    }
                }
            }
            Fault::FullPartition => {
                let duration = self.between(1000, 30_000);
                for client in 0..self.clients.len() {
                    self.clients[client].is_partitioned = true;
                    let duration = duration + self.between(0, 3000);
                    self.after(duration, Event::Repair(Damage::Partition(client)));
                }
            }
            Fault::ClientJoin if self.clients.len() < 14 => self.add_client(),
            Fault::ClientJoin => {}
            Fault::LeaderChange => self.change_leader(),
            Fault::ServerDown => {
                let server = usize::try_from(self.seed.below(3)).unwrap();
                if !self.servers.iter().all(|server| server.is_running(self.now_ms)) {
                    return;
                }
                self.servers[server] = Server::default();
                if server == self.leader_server {
                    self.change_leader();
                }
                let duration = self.between(500, 40_000);
                self.after(duration, Event::Repair(Damage::ServerDown(server)));
            }
            Fault::NoQuorum => {
                let duration = self.between(1000, 60_000);
                self.no_quorum_until = self.now_ms + duration;
            }
            Fault::ServerPause => {
                let server = usize::try_from(self.seed.below(3)).unwrap();
                if !self.servers.iter().all(|server| server.is_running(self.now_ms)) {
                    return;
                }
                let duration = self.between(2000, 40_000);
                self.servers[server].paused = (self.now_ms, self.now_ms + duration);
                // Either the other servers elect a new leader, or all are paused and the old one remains.
                if server == self.leader_server && self.chance(50) {
                    self.change_leader();
                } else if server == self.leader_server {
                    self.servers.iter_mut().for_each(|server| server.paused = (self.now_ms, self.now_ms + duration));
                    self.detector_paused_until = self.now_ms + duration;
                }
            }
            Fault::SlowDetector => {
                let until = self.now_ms + self.between(2000, 60_000);
                // The process of its server may be suspended for longer.
                self.detector_paused_until = self.detector_paused_until.max(until);
            }
            Fault::Overload => self.overloaded_until = self.now_ms + self.between(2000, 40_000),
            Fault::MissedChanges => {
                let now = self.now();
                self.leader.rebuild(&self.state, now);
            }
        }
    }

    pub(super) fn repair(&mut self, damage: Damage) {
        match damage {
            Damage::ClientDown(client) => self.clients[client].is_up = !self.clients[client].is_lost,
            Damage::Partition(client) => self.clients[client].is_partitioned = false,
            Damage::ServerDown(server) => self.servers[server].is_up = true,
        }
    }

    /// Stops the injection of faults and repairs all damage, except for lost clients.
    pub(super) fn repair_all(&mut self) {
        self.trace.add(&self.time(), "all repaired");
        self.injects_faults = false;
        self.after(0, Event::Finish);
        for server in &mut self.servers {
            server.is_up = true;
            server.paused = (0, 0);
        }
        (self.detector_paused_until, self.overloaded_until) = (0, 0);
        for client in &mut self.clients {
            client.is_partitioned = false;
            client.is_up = !client.is_lost;
        }
    }

    pub(super) fn random_job_key(&mut self) -> Option<JobKey> {
        let keys: Vec<_> = self.state.jobs().map(|row| row.job.key()).collect();
        self.random_item(&keys)
    }

    fn random_node(&mut self) -> Option<NodeId> {
        let ids: Vec<_> = self.state.nodes().map(|node| node.id).collect();
        self.random_item(&ids)
    }

    /// The settings of a drain that ends by itself, or `None` to cancel one.
    fn random_drain(&mut self) -> Option<DrainRequest> {
        let deadline = match self.seed.below(5) {
            0 => return None,
            1 => DrainDeadline::Immediate,
            _ => DrainDeadline::After(Nanos::from_secs(i64::try_from(self.between(1, 90)).unwrap())),
        };
        Some(DrainRequest { deadline, ignore_system_jobs: self.chance(30) })
    }

    /// Proposes the command of a user's request, unless there is no object for it.
    pub(super) fn act_as_user(&mut self, action: UserAction) {
        let eval_id = self.eval_id();
        let command = match action {
            UserAction::RegisterJob => {
                let job = match self.workload {
                    Workload::Plain => workload::random_job(&mut self.seed),
                    Workload::Steered => crate::steered_jobs::random_job(&mut self.seed),
                };
                Some(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))))
            }
            UserAction::StopJob | UserAction::PurgeJob => {
                let purge = action == UserAction::PurgeJob;
                let no_shutdown_delay = self.chance(30);
                let stop = |job| DeregisterJob {
                    job,
                    purge,
                    eval_id,
                    eval_priority: None,
                    no_shutdown_delay,
                    submitter: None,
                };
                self.random_job_key().map(|job| Command::DeregisterJob(stop(job)))
            }
            UserAction::EvaluateJob => {
                self.random_job_key().map(|job| Command::EvaluateJob(EvaluateJob { job, eval_id }))
            }
            UserAction::StopAlloc => {
                let ids: Vec<_> = self.state.allocs().map(|alloc| alloc.id).collect();
                let stop = |alloc_id| StopAlloc { alloc_id, no_shutdown_delay: false, reschedule: false, eval_id };
                self.random_item(&ids).map(|id| Command::StopAlloc(stop(id)))
            }
            UserAction::EvaluateNode => {
                let seed = self.seed.next_u64();
                self.random_node().map(|node_id| Command::EvaluateNode(EvaluateNode { node_id, seed }))
            }
            UserAction::SetEligibility => {
                let eligibility = if self.chance(60) { Eligibility::Eligible } else { Eligibility::Ineligible };
                self.random_node().map(|node_id| Command::SetEligibility(SetEligibility { node_id, eligibility }))
            }
            UserAction::DrainNode => {
                let drain = self.random_drain();
                let mark_eligible = drain.is_none() && self.chance(50);
                let set = |node_id| SetDrain { node_id, drain, mark_eligible, meta: BTreeMap::new() };
                self.random_node().map(|node_id| Command::SetDrain(set(node_id)))
            }
            // This workload has nothing to dispatch.
            UserAction::DispatchJob if self.workload == Workload::Steered => {
                self.random_job_key().map(|key| Command::RetryJob(RetryJob { key, eval_id, submitter: None }))
            }
            UserAction::DispatchJob => Some(Command::DispatchJob(Box::new(DispatchJob {
                job: JobKey::new(&"default".into(), &workload::TEMPLATE.into()),
                child_id: format!("{}/dispatch-{}", workload::TEMPLATE, self.seed.below(1000)).as_str().into(),
                payload: String::new(),
                meta: BTreeMap::new(),
                idempotency_token: if self.chance(30) { "once".to_owned() } else { String::new() },
                priority: None,
                eval_id,
            }))),
            UserAction::Rollout(action) => self.rollout_command(action, eval_id),
            UserAction::ConfigureScheduler => {
                let algorithm = if self.chance(50) { Algorithm::Spread } else { Algorithm::Binpack };
                let preemption =
                    Preemption { service: self.chance(50), batch: self.chance(50), ..Preemption::default() };
                let config = SchedulerConfig { algorithm, preemption, ..SchedulerConfig::default() };
                Some(Command::SetSchedulerConfig(SetSchedulerConfig { config, check_index: None }))
            }
        };
        if let Some(command) = command {
            self.propose(command, Proposer::User);
        }
    }
}
