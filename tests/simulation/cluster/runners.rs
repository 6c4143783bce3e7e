//! The life of an allocation on its node: it waits, takes over a disk, mounts volumes, writes, and ends.

use orch_client_rules::disks::sender_of_disk;
use orch_client_rules::succession::{self, PreviousAlloc};
use orch_client_rules::writers::{Holder, WrittenVolume};
use orch_client_rules::{LocalAllocs, offline};
use orch_model::allocation::{EventKind, TaskRunState, TaskState};
use orch_model::job::TaskGroup;

use super::*;

/// Time without a server after which a node runs a failed service again.
const RETRY_DELAY: Nanos = Nanos::from_secs(15);

impl Cluster {
    /// Takes each allocation of a client as far as it can go now.
    pub(super) fn advance_client(&mut self, client: usize) {
        let may_change = |run: &&AllocRun| run.phase != Phase::Ended || run.status == ClientStatus::Failed;
        let runs = self.clients[client].runs.values().filter(may_change);
        let mut order: Vec<_> = runs.map(|run| (run.alloc.create_index, run.alloc.id)).collect();
        order.sort();
        for (_, id) in order {
            let mut turn = None;
            while turn.replace(self.clients[client].runs[&id].turn) != turn {
                self.advance_run(client, id);
            }
        }
        let now = self.client_time();
        self.clients[client].clean_up(now);
        self.send_updates(client);
    }

    fn advance_run(&mut self, client: usize, id: AllocId) {
        let now = self.client_time();
        let node = &mut self.clients[client];
        let run = &node.runs[&id];
        let alloc = Arc::clone(&run.alloc);
        let silence = now.since(node.last_contact);
        let is_overdue = alloc.task_group().and_then(TaskGroup::offline_limit).is_some_and(|limit| silence >= limit);
        // Without the client's time limit, so that a release that the leader forgets is found.
        let finishes_requests = run.has_process() && alloc.transition.finishes_requests && !alloc.is_client_terminal();
        let must_stop = run.removed || is_overdue && run.has_runner() || alloc.is_terminal() && !finishes_requests;
        match run.phase {
            Phase::Held(Some(until)) if until <= now => drop(node.run(id).enter(Phase::Waiting)),
            // One that had ended when it arrived has had no runner whose end could plan a retry.
            Phase::Ended if run.turn > 0 && offline::may_retry(node, run.local()) => {
                if silence.min(now.since(run.tasks[0].finished_at)) >= RETRY_DELAY {
                    self.retry_offline(client, id);
                }
            }
            Phase::Held(_) | Phase::Stopping | Phase::Ended => {}
            _ if must_stop => self.stop_tasks(client, id),
            Phase::Waiting if run.local().has_begun() => drop(node.run(id).enter(Phase::Mounting)),
            Phase::Waiting if succession::waits_for_previous(node, &alloc) => {}
            Phase::Waiting => match succession::previous_data(node, &alloc) {
                Some(PreviousAlloc::Local(holder)) => {
                    let disk = std::mem::take(&mut node.run(holder).disk);
                    self.coverage.add("disk taken over", 1);
                    self.begin(client, id, disk);
                }
                Some(PreviousAlloc::Either { local, remote }) => {
                    let asked = self.state.alloc(&remote);
                    let Some(source) = asked.and_then(|asked| self.state.source_of_disk(asked)) else { return };
                    if source.node_id == alloc.node_id {
                        let disk = std::mem::take(&mut node.run(local).disk);
                        self.begin(client, id, disk);
                    } else {
                        node.run(id).enter(Phase::Downloading(remote));
                    }
                }
                Some(PreviousAlloc::Remote(holder)) => drop(node.run(id).enter(Phase::Downloading(holder))),
                Some(PreviousAlloc::Unavailable(_) | PreviousAlloc::Trashed) | None => self.begin(client, id, 0),
            },
            Phase::Downloading(holder) => {
                if let Some(disk) = self.download(client, holder) {
                    self.coverage.add("disk migrated", (disk > 0).into());
                    self.begin(client, id, disk);
                }
            }
            Phase::Mounting => self.mount(client, &alloc),
            Phase::Starting => {}
            Phase::Running => self.start_health_check(client, id),
        }
    }

    /// The disk that an allocation of another node has left; `None` if the download is tried again.
    fn download(&self, client: usize, asked: AllocId) -> Option<Content> {
        self.connected(self.clients[client].node_id)?;
        let Some(asked) = self.state.alloc(&asked) else { return Some(0) };
        let source = self.state.source_of_disk(asked)?;
        if is_away(&self.state, source.node_id) {
            return Some(0);
        }
        let node = &self.clients[self.connected(source.node_id)?];
        let Some(run) = node.runs.get(&source.id) else { return Some(0) };
        let others = node.runs.values().map(|other| &*other.alloc);
        let sender = &node.runs[&sender_of_disk(&run.alloc, others, &|alloc| node.has_data(alloc)).id];
        if run.has_runner() || sender.has_runner() {
            return None;
        }
        Some(sender.disk)
    }

    fn begin(&mut self, client: usize, id: AllocId, disk: Content) {
        let now = self.client_time();
        let run = self.clients[client].run(id);
        run.disk = disk;
        run.note(now, EventKind::BuildingTaskDir);
        invariants::alloc_begins(self, client, id);
        self.clients[client].run(id).enter(Phase::Mounting);
    }

    fn retry_offline(&mut self, client: usize, id: AllocId) {
        let run = self.clients[client].run(id);
        let alloc = Arc::make_mut(&mut run.alloc);
        alloc.client_status = ClientStatus::Pending;
        alloc.alloc_modify_index = StateIndex::default();
        *run.task() = TaskState { restarts: 1, ..TaskState::default() };
        run.enter(Phase::Mounting);
        self.clients[client].report(id, ClientStatus::Pending, None);
        self.clients[client].session = None;
        self.coverage.add("retry without a link", 1);
    }

    /// Mounts all volumes of an allocation and lets its tasks start, unless it has to wait for one.
    fn mount(&mut self, client: usize, alloc: &Arc<Allocation>) {
        let node = &self.clients[client];
        let mut others = node.runs.values().filter(|other| !other.mounts.is_empty());
        if others.any(|other| !holder(alloc).rivals(&holder(&other.alloc)).is_empty()) {
            return;
        }
        let mut mounts = Vec::new();
        for ask in alloc.host_volumes() {
            let mut volumes = node.volumes.values().map(|copy| &copy.volume);
            match volumes.find(|volume| volume.name == ask.source && volume.namespace == ask.namespace) {
                Some(volume) => mounts.push(Mount::Host(volume.id)),
                None => return self.end_tasks(client, alloc.id, ClientStatus::Failed),
            }
        }
        for ask in alloc.csi_volumes() {
            if self.connected(node.node_id).is_none() {
                return;
            }
            let Some(volume) = self.state.csi_volume(&ask.key) else {
                return self.end_tasks(client, alloc.id, ClientStatus::Failed);
            };
            let Some(attachment) = self.state.granted_attachment(&ask, node.node_id) else { return };
            mounts.push(Mount::Csi { epoch: attachment.epoch, disk: volume.external_id.clone(), key: ask.key });
        }
        self.coverage.add("mounted host volume", alloc.host_volumes().count());
        self.coverage.add("mounted CSI volume", alloc.csi_volumes().count());
        let run = self.clients[client].run(alloc.id);
        run.mounts = mounts;
        let turn = run.enter(Phase::Starting);
        let delay = self.between(10, 800);
        self.after(delay, Event::Task { client, alloc: alloc.id, turn, change: TaskChange::Start });
    }

    pub(super) fn change_tasks(&mut self, client: usize, id: AllocId, turn: u64, change: TaskChange) {
        let Some(run) = self.clients[client].runs.get(&id).filter(|run| run.turn == turn) else { return };
        match change {
            TaskChange::Start => self.start_tasks(client, id),
            TaskChange::Exit(status) => self.end_tasks(client, id, status),
            TaskChange::Health { deployment, is_healthy } if run.on_trial_for() == Some(deployment) => {
                self.clients[client].report(id, ClientStatus::Running, Some(is_healthy));
            }
            TaskChange::Health { .. } => {}
            TaskChange::Checks { are_passing } => {
                self.clients[client].run(id).fails_checks = !are_passing;
                self.clients[client].report(id, ClientStatus::Running, None);
                self.coverage.add("failing checks", (!are_passing).into());
            }
        }
        self.advance_client(client);
    }

    /// Starts the tasks of an allocation, and schedules their exit.
    fn start_tasks(&mut self, client: usize, id: AllocId) {
        let now = self.client_time();
        let run = self.clients[client].run(id);
        let alloc = Arc::clone(&run.alloc);
        let turn = run.enter(Phase::Running);
        run.task().state = TaskRunState::Running;
        run.task().started_at = now;
        run.checked_for = None;
        run.fails_checks = false;
        self.clients[client].report(id, ClientStatus::Running, None);
        self.note(format!("{} starts {} {}", node_name(alloc.node_id), id.short(), alloc.name()));
        invariants::tasks_start(self, client, id);
        self.write(client, id);

        let ends = alloc.job.is_batch() || is_migration(&alloc);
        // After the faults, crashes must end. Those of a deployment do when it fails; others would be rescheduled for
        // ever.
        let crashes = TaskBehaviour::of(&alloc.job) == TaskBehaviour::Crashes
            && (self.injects_faults || alloc.deployment_id.is_some());
        let fails = self.strikes(Feature::FailingTasks, if ends { 20 } else { 10 });
        if ends || fails || crashes {
            let status = if fails || crashes { ClientStatus::Failed } else { ClientStatus::Complete };
            let duration = if crashes { self.between(200, 1500) } else { self.between(500, 40_000) };
            self.after(duration, Event::Task { client, alloc: id, turn, change: TaskChange::Exit(status) });
        }
        if alloc.task_group().is_some_and(TaskGroup::has_services) && self.strikes(Feature::FailingTasks, 30) {
            let begin = self.between(5000, 60_000);
            let end = begin + self.between(1000, 60_000);
            for (delay, are_passing) in [(begin, false), (end, true)] {
                self.after(delay, Event::Task { client, alloc: id, turn, change: TaskChange::Checks { are_passing } });
            }
        }
    }

    fn stop_tasks(&mut self, client: usize, id: AllocId) {
        let now = self.client_time();
        let run = self.clients[client].run(id);
        run.note(now, EventKind::Killed("".into()));
        let is_wanted = !run.removed && !run.alloc.is_terminal();
        let status = if is_wanted { ClientStatus::Lost } else { ClientStatus::Complete };
        if !run.has_process() {
            return self.end_tasks(client, id, status);
        }
        let turn = run.enter(Phase::Stopping);
        let delay =
            if self.has(Feature::SlowStops) { milliseconds(jobs::KILL_TIMEOUT) } else { self.between(10, 3000) };
        self.after(delay, Event::Task { client, alloc: id, turn, change: TaskChange::Exit(status) });
    }

    pub(super) fn end_tasks(&mut self, client: usize, id: AllocId, status: ClientStatus) {
        if self.clients[client].runs[&id].has_process() {
            self.write(client, id);
        }
        let now = self.client_time();
        let run = self.clients[client].run(id);
        let has_failed = status == ClientStatus::Failed;
        let has_migrated = run.phase == Phase::Running && is_migration(&run.alloc);
        run.enter(Phase::Ended);
        run.mounts.clear();
        let task = run.task();
        task.state = TaskRunState::Dead;
        task.failed = has_failed;
        task.finished_at = now;
        // A failure before the health is known makes the allocation unhealthy.
        self.clients[client].report(id, status, (has_failed || has_migrated).then_some(!has_failed));
        self.note(format!("node-{} ends {} as {status}", self.clients[client].number, id.short()));
    }

    /// Tasks write to their disk and their volumes when they start, and just before they end.
    fn write(&mut self, client: usize, id: AllocId) {
        self.writes += 1;
        invariants::tasks_write(self, client, id, self.writes);
        let Client { runs, volumes, .. } = &mut self.clients[client];
        let run = runs.get_mut(&id).unwrap();
        run.disk = self.writes;
        for copy in volumes.values_mut().filter(|copy| run.mounts.contains(&Mount::Host(copy.volume.id))) {
            copy.content = self.writes;
        }
    }

    /// Schedules the result of a run's health check, if a deployment waits for it.
    fn start_health_check(&mut self, client: usize, id: AllocId) {
        let run = self.clients[client].run(id);
        let Some(deployment) = run.on_trial_for().filter(|deployment| run.checked_for != Some(*deployment)) else {
            return;
        };
        run.checked_for = Some(deployment);
        let turn = run.turn;
        let alloc = Arc::clone(&run.alloc);
        let Some(update) = alloc.update_strategy().filter(|_| !is_migration(&alloc)) else { return };
        let is_healthy =
            TaskBehaviour::of(&alloc.job) != TaskBehaviour::NeverHealthy && !self.strikes(Feature::FailingTasks, 4);
        let delay = if is_healthy { update.min_healthy_time } else { update.healthy_deadline };
        let delay = milliseconds(delay.unwrap_or_default()) + self.between(0, 500);
        let change = TaskChange::Health { deployment, is_healthy };
        self.after(delay, Event::Task { client, alloc: id, turn, change });
    }
}

fn milliseconds(time: Nanos) -> u64 {
    u64::try_from(time.to_std().as_millis()).unwrap()
}

/// Here, each directory has one name.
fn holder(alloc: &Arc<Allocation>) -> Holder<()> {
    let written = alloc.host_volumes().map(|ask| WrittenVolume {
        directory: None,
        is_single_writer: ask.is_single_writer(),
        is_configured: false,
        is_unstated: alloc.omits_access_mode(&ask.source),
        name: ask.source,
    });
    Holder { alloc: Arc::clone(alloc), written: written.collect(), is_stopping: alloc.is_terminal() }
}
