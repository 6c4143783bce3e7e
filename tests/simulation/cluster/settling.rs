//! The recovery after a round of faults, and how to tell that it is complete.

use super::*;

impl Cluster {
    pub(crate) fn begin_faults(&mut self, round: u32) {
        self.injects_faults = true;
        // The cluster has settled, so no message of an earlier round is late any more.
        self.leader.is_prompt = true;
        // So that the dice of this round stay the same when shrinking shortens the one before.
        let salt = Seed::new(self.origin ^ u64::from(round)).next_u64();
        for (event, dice) in self.events.values_mut().filter(|(event, _)| event.interval_ms().is_some()) {
            *dice = Seed::new(hash_of_name(event, salt));
        }
    }

    /// Stops the injection of faults and repairs all damage, except for lost clients.
    pub(crate) fn repair_all(&mut self) {
        self.tell("all faults end".into());
        self.injects_faults = false;
        self.after(0, Event::Finish);
        for server in &mut self.servers {
            server.is_up = true;
            server.paused = (0, 0);
        }
        self.detector_paused_until = 0;
        self.overloaded_until = 0;
        self.cut_off_until = 0;
        let now = self.client_time();
        for client in &mut self.clients {
            client.is_partitioned = false;
            client.boot(now);
        }
        for client in 0..self.clients.len() {
            if self.clients[client].has_full_disk {
                self.set_disk_full(client, false);
            }
        }
    }

    /// Ends what needs a user, so that the cluster can settle.
    pub(super) fn finish(&mut self) {
        for job in self.state.periodic_jobs().map(|row| row.job.key()).collect::<Vec<_>>() {
            let stop = operator::stop_of(job, self.eval_id());
            self.change_job_here(stop.job.clone(), Command::DeregisterJob(stop));
        }
        self.finish_deployments();
        self.finish_backlogs();
        self.free_volumes_of_lost_nodes();
    }

    /// The first reason why the cluster has not settled, or `None` if it has.
    pub(crate) fn unsettled(&self) -> Option<String> {
        let state = &self.state;
        let mut active = state.deployments().filter(|deployment| deployment.is_active());
        if let Some(active) =
            active.find(|deployment| !deployment.lacks_room || deployment.status == DeploymentStatus::Paused)
        {
            return Some(format!("deployment {} of {} is active: {:?}", active.id, active.job_key(), active.groups));
        }
        if let Some(node) = state.nodes().find(|node| node.drain.is_some()) {
            return Some(format!("{} is being drained", node.described.name));
        }
        if let Some(volume) = state.host_volumes().find(|volume| volume.mobility.moving.is_some()) {
            return Some(format!("volume {} is moving", volume.id));
        }
        if let Some(attachment) = state.moving_attachments().next() {
            return Some(format!("volume {} is {}", attachment.volume, attachment.state.as_str()));
        }
        if let Some(reason) = self.clients.iter().find_map(|client| self.unsettled_client(client)) {
            return Some(reason);
        }
        if state.allocs().any(|alloc| alloc.transition.finishes_requests && !alloc.is_client_terminal()) {
            return Some("an allocation finishes its requests".to_owned());
        }
        if self.has_due_gate() || state.periodic_jobs().next().is_some() {
            return Some("a gate or a launch is due".to_owned());
        }
        if state.jobs().any(|row| row.is_held) {
            return Some("a queue is held".to_owned());
        }
        if HoldHosts::due(state).is_some() {
            return Some("a host name waits for its holder".to_owned());
        }
        if self.has_due_source() {
            return Some("a source has work to do".to_owned());
        }
        if state.notifiers().any(|notifier| notifier.undelivered().next().is_some()) {
            return Some("a message is not delivered".to_owned());
        }
        let mut evals = state.evals().filter(|eval| !eval.status.is_terminal());
        // The leader cancels superseded evaluations at its next tick, and the queue retries those with conflicts.
        if let Some(due) =
            evals.find(|eval| eval.status == EvalStatus::Pending || eval.trigger == Trigger::MaxPlanAttempts)
        {
            return Some(format!("evaluation {} of {} is {}", due.id, due.job_id, due.status));
        }
        if !self.leader.is_idle(state.jobs().filter(|row| row.lacks_room).count()) {
            return Some(format!("the leader is busy; its waiting loops are {:?}", self.leader.waiting_tasks));
        }
        let is_work = |event: &&Event| {
            matches!(event, Event::Commit { .. } | Event::Answer { .. } | Event::Task { .. } | Event::CommitPlans)
        };
        self.events.values().map(|(event, _)| event).find(is_work).map(|event| format!("{event:?}"))
    }

    fn unsettled_client(&self, client: &Client) -> Option<String> {
        let name = node_name(client.node_id);
        let status = self.state.node(&client.node_id).map(|node| node.status);
        if client.is_lost {
            return status
                .filter(|status| *status != NodeStatus::Down)
                .map(|status| format!("lost {name} is {status:?}"));
        }
        if !self.is_in_contact(client) || !client.unacked.is_empty() {
            return Some(format!("{name} is {status:?}, with {} updates to send", client.unacked.len()));
        }
        if self.state.node(&client.node_id).is_some_and(|node| node.described.has_full_disk()) {
            return Some(format!("{name} has a full disk"));
        }
        let run = client.runs.values().find(|run| !matches!(run.phase, Phase::Running | Phase::Ended))?;
        Some(format!("allocation {} {} on {name} is {:?}", run.alloc.id, run.alloc.name(), run.phase))
    }
}
