//! Instances that are expected and are not there, although nothing has failed.
//!
//! A gap counts whether or not its cause is known, so that "starting" cannot last for ever.

use orch_api::why::{Reason, ReasonCode, Remedy};
use orch_model::allocation::ClientStatus;
use orch_model::deployment::Deployment;
use orch_model::evaluation::EvalStatus;
use orch_model::job::Task;
use orch_model::{Allocation, Nanos, Timestamp};

use super::group::Group;
use crate::command::{command, short_id, status_command};
use crate::wording::{count, time, verb};

/// Time for the servers to place an instance, and for its node to report it.
const PLACEMENT: Nanos = Nanos::from_secs(45);

/// Time for an instance to become ready, such as for a download, unless its group has a `healthy_deadline`.
const START: Nanos = Nanos::from_secs(300);

pub(super) struct Gap {
    pub(super) title: &'static str,
    pub(super) reason: Reason,
    /// Whether it is a service that has ended, which only a user starts again.
    pub(super) has_quit: bool,
}

impl Group<'_> {
    pub(super) fn gap(&self) -> Option<Gap> {
        if self.desired() == 0 {
            return None;
        }
        if let Some(gap) = self.ended_service() {
            return Some(gap);
        }
        // A dependency has a verdict of its own.
        if self.standing.health.is_some() || self.unplaced.is_some() {
            return None;
        }
        self.missing_instances().or_else(|| self.late_instance()).or_else(|| self.unwatched_instance())
    }

    fn current(&self) -> impl Iterator<Item = &Allocation> {
        let allocs = self.allocs.iter().map(|alloc| &***alloc);
        allocs.filter(|alloc| self.state.is_latest(alloc) && !alloc.desired.is_stop())
    }

    fn ended_service(&self) -> Option<Gap> {
        if self.tally.complete == 0 {
            return None;
        }
        // A change of the group starts it again.
        let progress = &self.state.job_row(&self.job.key())?.progress;
        let mut unchanged = self.current().filter(|alloc| progress.counts_version(self.spec, alloc.job.version));
        let ended = unchanged.find(|alloc| alloc.has_quit_serving())?;
        let at = time(ended.tasks.iter().map(|task| task.finished_at).max()?);
        let text = format!(
            "It has served, ended with code 0 at {at}, and is restarted only after a failure. If it is done, stop it"
        );
        let command = command("job retry", &self.job.namespace, &[self.job.id.as_str()]);
        Some(Gap {
            title: "Service has ended",
            reason: Reason {
                code: ReasonCode::ServiceEnded,
                text,
                command,
                remedy: Some(Remedy::RetryJob),
                ..Reason::default()
            },
            has_quit: true,
        })
    }

    /// Instances without an allocation. An allocation that has failed is a failure, and no gap.
    fn missing_instances(&self) -> Option<Gap> {
        let present = self.current().filter(|alloc| alloc.client_status != ClientStatus::Lost).count();
        let missing = self.desired().checked_sub(present).filter(|missing| *missing > 0)?;
        let lead = format!("{} {} missing", count(missing, "allocation"), verb(missing, "is", "are"));
        let key = self.job.key();
        let command = command("job why", &self.job.namespace, &[self.job.id.as_str()]);
        // Only the scheduler can say what the nodes lack, and not every caller has asked it.
        if self.state.live_evals_of_job(&key).any(|eval| eval.status == EvalStatus::Blocked) {
            let reason = Reason {
                code: ReasonCode::Unplaced,
                text: format!("{lead}, and no node has room"),
                command,
                ..Reason::default()
            };
            return Some(Gap { title: "No node can run it", reason, has_quit: false });
        }
        // The allocations of a batch job that has ended may have been collected.
        if self.job.is_batch() && self.state.live_evals_of_job(&key).next().is_none() {
            return None;
        }
        let of_allocs = self.allocs.iter().filter(|alloc| alloc.is_terminal()).map(|alloc| alloc.modify_time);
        let of_evals = self.state.evals_of_job(&key).map(|eval| eval.create_time.max(eval.wait_until));
        let since = of_allocs.chain(of_evals).chain([self.job.submit_time]).max()?;
        if self.is_rolling_out() || self.now.since(since) < PLACEMENT {
            return None;
        }
        let is_paused = self.state.meta().scheduler.pause_eval_broker;
        let cause = if is_paused { "because scheduling is paused" } else { "and the scheduler has placed none" };
        let verb = if is_paused { "operator scheduler get-config" } else { "job eval" };
        let arguments: &[&str] = if is_paused { &[] } else { &[self.job.id.as_str()] };
        let reason = Reason {
            code: ReasonCode::Missing,
            text: format!("{lead} since {}, {cause}", time(since)),
            command: crate::command::command(verb, &self.job.namespace, arguments),
            ..Reason::default()
        };
        Some(Gap { title: "Allocations are missing", reason, has_quit: false })
    }

    /// A deployment has deadlines of its own.
    fn is_rolling_out(&self) -> bool {
        self.deployment.is_some_and(Deployment::is_active)
    }

    fn late_instance(&self) -> Option<Gap> {
        if self.is_rolling_out() || self.tally.ready >= self.desired() {
            return None;
        }
        let (late, since) = self.current().find_map(|alloc| Some((alloc, self.overdue_since(alloc)?)))?;
        let id = short_id(&late.id);
        let (title, fact) = if late.tasks.is_empty() {
            ("Its node does not start it", "has had no report from its node")
        } else {
            ("Not ready in time", "has not become ready")
        };
        let text = format!("Allocation {id} {fact} since {}", time(since));
        let command = command("alloc status", &self.job.namespace, &[&id]);
        Some(Gap {
            title,
            reason: Reason { code: ReasonCode::Late, text, command, ..Reason::default() },
            has_quit: false,
        })
    }

    /// An instance whose engine does not answer. Its last report says that it runs, which may have ended since.
    fn unwatched_instance(&self) -> Option<Gap> {
        for alloc in self.current().filter(|alloc| alloc.client_status == ClientStatus::Running) {
            let Some(node) = self.state.node(&alloc.node_id) else { continue };
            let is_broken =
                |task: &&Task| node.described.drivers.get(&task.driver).is_some_and(|driver| !driver.healthy);
            let Some(task) = alloc.task_group()?.tasks.iter().find(is_broken) else { continue };
            let text = format!(
                "The driver {} does not work on node {:?}, so allocation {} may have ended",
                task.driver,
                node.described.name,
                short_id(&alloc.id)
            );
            let reason =
                Reason { code: ReasonCode::FailedDriver, text, command: status_command(node), ..Reason::default() };
            return Some(Gap { title: "Its driver does not work", reason, has_quit: false });
        }
        None
    }

    /// When an allocation began its present start, if it should be ready by now.
    fn overdue_since(&self, alloc: &Allocation) -> Option<Timestamp> {
        let is_starting = matches!(alloc.client_status, ClientStatus::Pending | ClientStatus::Running);
        if !is_starting || alloc.is_ready() || alloc.is_paused() {
            return None;
        }
        // The predecessor may hold the update off, or take its `kill_timeout`.
        if alloc.predecessors().any(|id| self.state.alloc(&id).is_some_and(|former| !former.is_client_terminal())) {
            return None;
        }
        let deadline = alloc.update_strategy().and_then(|update| update.healthy_deadline);
        let allowed = if alloc.tasks.is_empty() { PLACEMENT } else { deadline.unwrap_or(START).max(PLACEMENT) };
        let of_tasks = alloc.tasks.iter().map(|task| task.started_at.max(task.last_restart));
        let of_former = alloc.predecessors().filter_map(|id| Some(self.state.alloc(&id)?.modify_time));
        let since = of_tasks.chain(of_former).chain([alloc.create_time]).max()?;
        (self.now.since(since) >= allowed).then_some(since)
    }
}
