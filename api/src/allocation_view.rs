//! Conversion of allocations from the model to the API.

use std::collections::BTreeMap;
use std::net::IpAddr;

use orch_model::allocation::{
    AllocHealth, ClientStatus, EventKind, RescheduleEvent as ModelReschedule, ScoreEntry, Scorer, StopReason,
    TaskEvent as ModelEvent, TaskState as ModelTaskState,
};
use orch_model::evaluation::{Explanation, NodeScore};
use orch_model::job::{Resources, Task};
use orch_model::{Allocation as ModelAllocation, Evaluation, Job, Nanos};

use crate::allocation::{
    AllocDeploymentStatus, AllocListStub, AllocMetric, AllocNetworkStatus, AllocatedResources, Allocation,
    DesiredTransition, NodeScoreMeta, RescheduleEvent, RescheduleTracker, TaskEvent, TaskState,
};
use crate::json::Time;
use crate::resources_view::FlatResources;

/// Optional parts of an allocation in a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AllocListParts {
    /// Resources that it holds on its node.
    pub resources: bool,
    /// The states and events of its tasks.
    pub task_states: bool,
}

impl Default for AllocListParts {
    fn default() -> Self {
        Self { resources: false, task_states: true }
    }
}

/// Empty for an allocation that has started in the network of its host.
fn network_status(alloc: &ModelAllocation) -> Option<AllocNetworkStatus> {
    let Some(addresses) =
        alloc.services.as_ref().map(|services| &services.addresses).filter(|addresses| !addresses.is_empty())
    else {
        return (alloc.client_status != ClientStatus::Pending).then(AllocNetworkStatus::default);
    };
    let first =
        |is_wanted: fn(&IpAddr) -> bool| addresses.iter().copied().find(is_wanted).map(|address| address.to_string());
    Some(AllocNetworkStatus {
        interface_name: "eth0".to_owned(),
        address: first(IpAddr::is_ipv4).unwrap_or_default(),
        address_ipv6: first(IpAddr::is_ipv6).unwrap_or_default(),
        dns: alloc.task_group().and_then(|group| group.networks.first()?.dns.clone()),
    })
}

fn text<T: ToString>(id: Option<T>) -> String {
    id.map(|id| id.to_string()).unwrap_or_default()
}

impl Allocation {
    /// Converts `alloc`; `eval` is the evaluation that placed it, if that still exists.
    pub fn of(alloc: &ModelAllocation, node_name: &str, eval: Option<&Evaluation>) -> Self {
        let ModelAllocation {
            id,
            job,
            group: _,
            index: _,
            node_id,
            eval_id,
            placed_by: _,
            usage: _,
            ports: _,
            cores: _,
            devices: _,
            oversubscribed: _,
            desired,
            stop_reason: _,
            transition: _,
            client_status,
            tasks: _,
            services: _,
            services_index: _,
            mesh_ip: _,
            previous,
            next,
            inherits: _,
            preemption: _,
            deployment_id,
            canary: _,
            health: _,
            reschedules: _,
            followup_eval,
            scores: _,
            handed_over: _,
            create_index,
            modify_index,
            alloc_modify_index,
            create_time,
            modify_time,
        } = alloc;
        let allocated = AllocatedResources::of(alloc);
        let flat = FlatResources::of(&allocated);
        Self {
            id: id.to_string(),
            namespace: job.namespace.to_string(),
            eval_id: eval_id.to_string(),
            name: alloc.name(),
            node_id: node_id.to_string(),
            node_name: node_name.to_owned(),
            job_id: job.id.to_string(),
            job: Some(job.clone()),
            task_group: alloc.group_name().to_owned(),
            allocated_resources: Some(allocated),
            resources: Some(flat.total),
            shared_resources: Some(flat.shared),
            task_resources: flat.tasks,
            metrics: Some(AllocMetric::of_placement(alloc, eval)),
            desired_status: *desired,
            desired_description: desired_description(alloc),
            stop_text: alloc.stop_reason.map_or("", StopReason::in_plain_words).to_owned(),
            desired_transition: DesiredTransition::of(alloc),
            client_status: *client_status,
            client_description: alloc.client_description().to_owned(),
            task_states: task_states(alloc),
            previous_allocation: text(*previous),
            next_allocation: text(*next),
            preempted_allocations: victims(alloc),
            preempted_by_allocation: text(alloc.preempted_by()),
            deployment_id: text(*deployment_id),
            deployment_status: AllocDeploymentStatus::of(alloc),
            reschedule_tracker: RescheduleTracker::of(alloc),
            network_status: network_status(alloc),
            followup_eval_id: text(*followup_eval),
            create_index: create_index.0,
            modify_index: modify_index.0,
            alloc_modify_index: alloc_modify_index.0,
            create_time: create_time.0,
            modify_time: modify_time.0,
        }
    }
}

/// Why the servers stop an allocation; empty if they do not.
fn desired_description(alloc: &ModelAllocation) -> String {
    match (alloc.stop_reason, alloc.preempted_by()) {
        (Some(StopReason::Preempted), Some(by)) => format!("Preempted by alloc ID {by}"),
        (Some(reason), _) => reason.description().to_owned(),
        (None, _) => String::new(),
    }
}

fn victims(alloc: &ModelAllocation) -> Vec<String> {
    alloc.victims().iter().map(ToString::to_string).collect()
}

impl AllocListStub {
    /// The list row of `alloc`.
    pub fn of(alloc: &ModelAllocation, node_name: &str, parts: AllocListParts) -> Self {
        let job = &alloc.job;
        Self {
            id: alloc.id.to_string(),
            eval_id: alloc.eval_id.to_string(),
            name: alloc.name(),
            namespace: job.namespace.to_string(),
            node_id: alloc.node_id.to_string(),
            node_name: node_name.to_owned(),
            job_id: job.id.to_string(),
            job_type: job.r#type.clone(),
            job_version: job.version,
            task_group: alloc.group_name().to_owned(),
            allocated_resources: parts.resources.then(|| AllocatedResources::of(alloc)),
            desired_status: alloc.desired,
            desired_description: desired_description(alloc),
            stop_text: alloc.stop_reason.map_or("", StopReason::in_plain_words).to_owned(),
            client_status: alloc.client_status,
            client_description: alloc.client_description().to_owned(),
            max_run_deadline: alloc.run_deadline().map(Time),
            desired_transition: DesiredTransition::of(alloc),
            task_states: if parts.task_states { task_states(alloc) } else { BTreeMap::new() },
            deployment_status: AllocDeploymentStatus::of(alloc),
            followup_eval_id: text(alloc.followup_eval),
            next_allocation: text(alloc.next),
            reschedule_tracker: RescheduleTracker::of(alloc),
            preempted_allocations: victims(alloc),
            preempted_by_allocation: text(alloc.preempted_by()),
            create_index: alloc.create_index.0,
            modify_index: alloc.modify_index.0,
            create_time: alloc.create_time.0,
            modify_time: alloc.modify_time.0,
        }
    }
}

impl DesiredTransition {
    fn of(alloc: &ModelAllocation) -> Self {
        let transition = alloc.transition;
        Self {
            migrate: transition.migrate.then_some(true),
            reschedule: transition.reschedule.then_some(true),
            force_reschedule: None,
            no_shutdown_delay: transition.no_shutdown_delay.then_some(true),
            migrate_disable_placement: None,
        }
    }
}

impl AllocDeploymentStatus {
    /// Status of `alloc` in its deployment; `None` if it is in none, or has no health yet and is no canary.
    pub fn of(alloc: &ModelAllocation) -> Option<Self> {
        alloc.deployment_id?;
        match alloc.health {
            Some(AllocHealth { healthy, at, index }) => {
                Some(Self { healthy: Some(healthy), timestamp: Time(at), canary: alloc.canary, modify_index: index.0 })
            }
            None => alloc.canary.then(|| Self { canary: true, ..Self::default() }),
        }
    }
}

impl RescheduleTracker {
    /// Reschedule history of `alloc`, and the outcome if it failed; `None` if there is neither.
    pub fn of(alloc: &ModelAllocation) -> Option<Self> {
        let last_reschedule = match (alloc.next, alloc.followup_eval) {
            (Some(_), _) if matches!(alloc.client_status, ClientStatus::Failed | ClientStatus::Lost) => "ok",
            (None, Some(_)) => "pending",
            (Some(_) | None, _) => "",
        };
        if alloc.reschedules.is_empty() && last_reschedule.is_empty() {
            return None;
        }
        Some(Self {
            events: alloc.reschedules.iter().map(RescheduleEvent::of).collect(),
            last_reschedule: last_reschedule.to_owned(),
        })
    }
}

impl RescheduleEvent {
    fn of(event: &ModelReschedule) -> Self {
        let ModelReschedule { at, alloc, node, delay } = *event;
        Self { reschedule_time: at.0, prev_alloc_id: alloc.to_string(), prev_node_id: node.to_string(), delay }
    }
}

/// States of an allocation's tasks by name, without those that the client has not reported yet.
fn task_states(alloc: &ModelAllocation) -> BTreeMap<String, TaskState> {
    let tasks = alloc.task_group().map(|group| group.tasks.as_slice()).unwrap_or_default();
    tasks.iter().zip(alloc.tasks.iter()).map(|(task, state)| (task.name.clone(), TaskState::of(state))).collect()
}

impl TaskState {
    pub fn of(state: &ModelTaskState) -> Self {
        let ModelTaskState {
            state,
            failed,
            restarts,
            last_restart,
            started_at,
            first_started_at: _,
            finished_at,
            paused,
            staging: _,
            guesses_namespaces: _,
            request_limit: _,
            faults: _,
            hold,
            events,
        } = state;
        Self {
            state: *state,
            failed: *failed,
            restarts: u64::from(*restarts),
            last_restart: Time(*last_restart),
            started_at: Time(*started_at),
            finished_at: Time(*finished_at),
            events: events.iter().map(TaskEvent::of).collect(),
            paused: paused.as_str().to_owned(),
            hold: hold
                .as_ref()
                .map(|hold| crate::allocation::TaskHold { reason: hold.reason.clone(), until: Time(hold.until) }),
        }
    }
}

impl TaskEvent {
    /// The event with its message and details.
    pub fn of(event: &ModelEvent) -> Self {
        let mut shown = Self {
            r#type: event.kind.type_name().to_owned(),
            time: event.time.0,
            display_message: event.kind.message(),
            ..Self::default()
        };
        shown.fill(&event.kind);
        if let Some(code) = event.code() {
            shown.detail("code", code.as_str());
        }
        if let Some(wait) = event.diagnosis.as_ref().filter(|diagnosis| diagnosis.code.is_wait()) {
            shown.detail("waits_for", &wait.subject);
        }
        shown
    }

    fn fill(&mut self, kind: &EventKind) {
        let text = |text: &str| text.to_owned();
        match kind {
            EventKind::Received
            | EventKind::Started
            | EventKind::DownloadingArtifacts
            | EventKind::LeaderDead
            | EventKind::MainDead
            | EventKind::Reconnected => {}
            EventKind::BuildingTaskDir => {
                self.message = self.display_message.clone();
                self.detail("message", &self.message.clone());
            }
            EventKind::TaskSetup(message)
            | EventKind::Template(message)
            | EventKind::AllocUnhealthy(message)
            | EventKind::DiskExceeded(message)
            | EventKind::Pausing(message)
            | EventKind::Resuming(message) => {
                self.message = text(message);
                self.detail("message", message);
            }
            EventKind::Driver(message) => {
                self.driver_message = text(message);
                self.detail("driver_message", message);
            }
            EventKind::DriverFailure(error) => {
                self.driver_error = text(error);
                self.detail("driver_error", error);
            }
            EventKind::SetupFailure(error) => {
                self.setup_error = text(error);
                self.fails_task = true;
                self.detail("setup_error", error);
                self.detail("fails_task", "true");
            }
            EventKind::FailedValidation(error) => {
                self.validation_error = text(error);
                self.fails_task = true;
                self.detail("validation_error", error);
                self.detail("fails_task", "true");
            }
            EventKind::Terminated(end) => {
                self.exit_code = end.exit_code.map_or(-1, i64::from);
                self.signal = end.signal.map_or(0, i64::from);
                self.message = text(&end.message);
                self.detail("exit_code", &self.exit_code.to_string());
                self.detail("signal", &self.signal.to_string());
                self.detail("oom_killed", if end.oom_killed { "true" } else { "false" });
                if !end.message.is_empty() {
                    self.detail("exit_message", &end.message);
                }
            }
            EventKind::Restarting { reason, delay } => {
                self.restart_reason = text(reason);
                self.start_delay = delay.0;
                self.detail("restart_reason", reason);
                self.detail("start_delay", &delay.0.to_string());
            }
            EventKind::NotRestarting(reason) => {
                self.restart_reason = text(reason);
                self.fails_task = true;
                self.detail("restart_reason", reason);
                self.detail("fails_task", "true");
            }
            EventKind::RestartSignaled(reason) => {
                self.restart_reason = text(reason);
                self.detail("restart_reason", reason);
            }
            EventKind::Signaling { signal, reason } => {
                self.task_signal = text(signal);
                self.task_signal_reason = text(reason);
                self.detail("task_signal", signal);
                self.detail("task_signal_reason", reason);
            }
            EventKind::Killing { timeout } => {
                self.kill_timeout = *timeout;
                self.detail("kill_timeout", &timeout.to_string());
            }
            EventKind::Killed(error) => {
                self.kill_error = text(error);
                if !error.is_empty() {
                    self.detail("kill_error", error);
                }
            }
            EventKind::WaitingForShutdownDelay { delay } | EventKind::SkippingShutdownDelay { delay } => {
                self.detail("delay", &delay.to_string());
            }
            EventKind::FailedArtifactDownload(error) => {
                self.download_error = text(error);
                self.detail("download_error", error);
            }
            EventKind::SiblingFailed { task } => {
                self.failed_sibling = text(task);
                self.detail("failed_sibling", task);
            }
            EventKind::FailedRestoring(error) => {
                self.message = text(error);
                self.detail("message", error);
            }
        }
    }

    fn detail(&mut self, name: &str, value: &str) {
        self.details.insert(name.to_owned(), value.to_owned());
    }
}

impl AllocMetric {
    /// Placement metrics per group.
    pub fn by_group(explanations: &BTreeMap<String, Explanation>) -> BTreeMap<String, Self> {
        explanations.iter().map(|(group, explanation)| (group.clone(), Self::of(explanation))).collect()
    }

    /// Adds to the metrics of each group of `job` what its tasks ask for of the exhausted resources.
    pub fn add_asks(by_group: &mut BTreeMap<String, Self>, job: &Job) {
        for group in &job.task_groups {
            let Some(metric) = by_group.get_mut(&group.name).filter(|metric| !metric.dimension_exhausted.is_empty())
            else {
                continue;
            };
            let part = |dimension: &str, asked: i64| {
                if metric.dimension_exhausted.contains_key(dimension) { asked } else { 0 }
            };
            let exhausted = |task: &Task| {
                let asked = task.resources.as_ref()?;
                let cpu = part("cpu", asked.cpu);
                let memory_mb = part("memory", asked.memory_mb);
                Some((task.name.clone(), Resources { cpu, memory_mb, ..Resources::default() }))
            };
            metric.resources_exhausted = group.tasks.iter().filter_map(exhausted).collect();
        }
    }

    pub fn of(explanation: &Explanation) -> Self {
        let Explanation {
            nodes_evaluated,
            nodes_filtered,
            nodes_in_pool,
            node_pool,
            nodes_available,
            class_filtered,
            constraint_filtered,
            nodes_exhausted,
            class_exhausted,
            dimension_exhausted,
            quota_exhausted,
            scores,
            coalesced_failures,
        } = explanation;
        Self {
            nodes_evaluated: u64::from(*nodes_evaluated),
            nodes_filtered: u64::from(*nodes_filtered),
            nodes_in_pool: u64::from(*nodes_in_pool),
            node_pool: node_pool.clone(),
            nodes_available: counts(nodes_available),
            class_filtered: counts(class_filtered),
            constraint_filtered: counts(constraint_filtered),
            nodes_exhausted: u64::from(*nodes_exhausted),
            class_exhausted: counts(class_exhausted),
            dimension_exhausted: counts(dimension_exhausted),
            resources_exhausted: BTreeMap::new(),
            quota_exhausted: quota_exhausted.clone(),
            scores: BTreeMap::new(),
            score_meta_data: scores.iter().map(NodeScoreMeta::of).collect(),
            allocation_time: Nanos::ZERO,
            coalesced_failures: u64::from(*coalesced_failures),
        }
    }

    /// Placement metrics of `alloc` from `eval`; its own node comes first.
    pub fn of_placement(alloc: &ModelAllocation, eval: Option<&Evaluation>) -> Self {
        let outcome = eval.and_then(|eval| eval.outcome.as_deref());
        let mut metric = outcome
            .and_then(|outcome| outcome.placed.get(alloc.group_name()))
            .map(Self::of)
            .unwrap_or_else(|| Self { node_pool: alloc.job.node_pool.clone(), ..Self::default() });
        if !alloc.scores.is_empty() {
            let own = NodeScoreMeta::named(alloc.node_id.to_string(), &alloc.scores);
            metric.score_meta_data.retain(|other| other.node_id != own.node_id);
            metric.score_meta_data.insert(0, own);
        }
        metric
    }
}

fn counts(counts: &BTreeMap<String, u32>) -> BTreeMap<String, u64> {
    counts.iter().map(|(name, count)| (name.clone(), u64::from(*count))).collect()
}

impl NodeScoreMeta {
    fn of(score: &NodeScore) -> Self {
        Self::named(score.node_id.to_string(), &score.scores)
    }

    fn named(node_id: String, entries: &[ScoreEntry]) -> Self {
        let named =
            |wanted: Scorer| entries.iter().find(|entry| entry.scorer == wanted).map(|entry| entry.score.to_f64());
        Self {
            node_id,
            scores: entries
                .iter()
                .filter(|entry| entry.scorer != Scorer::Normalized)
                .map(|entry| (entry.scorer.as_str().to_owned(), entry.score.to_f64()))
                .collect(),
            norm_score: named(Scorer::Normalized).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orch_model::Timestamp;
    use orch_model::allocation::Termination;

    #[test]
    fn a_task_event_has_a_message_and_details() {
        let end = Termination {
            exit_code: Some(137),
            signal: Some(9),
            oom_killed: true,
            is_node_oom: false,
            message: "OOM Killed".into(),
        };
        let event = TaskEvent::of(&ModelEvent::new(Timestamp(5), EventKind::Terminated(Box::new(end))));
        assert_eq!((event.r#type.as_str(), event.time, event.exit_code, event.signal), ("Terminated", 5, 137, 9));
        assert_eq!(event.display_message, "Exit Code: 137, Signal: 9, Exit Message: \"OOM Killed\"");
        let details: Vec<_> = event.details.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(
            details,
            [("exit_code", "137"), ("exit_message", "OOM Killed"), ("oom_killed", "true"), ("signal", "9")]
        );
        let restart = EventKind::Restarting { reason: "Restart within policy".into(), delay: Nanos::from_secs(15) };
        let event = TaskEvent::of(&ModelEvent::new(Timestamp(5), restart));
        assert_eq!(event.details["start_delay"], "15000000000");
    }
}
