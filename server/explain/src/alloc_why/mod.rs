//! `orch alloc why`: why an allocation is in its present state.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::AllocMetric;
use orch_api::why::{AllocReadiness, AllocReasons, Reason, ReasonCode};
use orch_model::allocation::{ClientStatus, ServiceInstance, ServiceStatus};
use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::node::NodeStatus;
use orch_model::{AllocId, Allocation, Timestamp};
use orch_state::State;

pub(crate) mod cause;

use self::cause::problem_of;
use crate::audience::Audience;
use crate::excluded_nodes::excluded;
use crate::reasons::{Reasons, Weight};
use crate::wording::{count, job_name};

/// The reasons of an allocation.
pub fn explain_alloc(state: &State, alloc: &Allocation, now: Timestamp) -> AllocReasons {
    let mut reasons = Reasons::default();
    let problem = problem_of(alloc, Audience::Reader, now).map(|problem| problem.with_volume_command(state, alloc));
    if let Some(problem) = &problem {
        let text = problem.cause.text.clone();
        let command = problem.cause.command.clone();
        let until = problem.restart_at.unwrap_or(Timestamp::NONE).into();
        reasons.push(Weight::Problem, Reason { code: problem.cause.code, text, until, command, remedy: None });
    }
    add_end(state, alloc, &mut reasons);
    add_replacement(state, alloc, now, &mut reasons);
    add_start(state, alloc, &mut reasons);
    add_health(state, alloc, &mut reasons);
    add_victims(state, alloc, &mut reasons);
    let eval = state.eval(&alloc.placing_eval());
    let placed = eval.and_then(|eval| eval.outcome.as_ref()?.placed.get(alloc.group_name()));
    if let Some(placed) = placed {
        let ruled_out = placed.nodes_filtered + placed.nodes_exhausted;
        let suitable = placed.nodes_evaluated.saturating_sub(ruled_out);
        let text = format!("Its node was chosen from {}", count(suitable.max(1) as usize, "suitable node"));
        reasons.add(Weight::Normal, ReasonCode::Placed, text, Timestamp::NONE);
    }
    let reasons: Vec<Reason> = reasons.sorted().into_iter().map(|(_, reason)| reason).collect();
    AllocReasons {
        summary: reasons.first().cloned().unwrap_or_default(),
        reasons,
        readiness: Some(readiness(alloc)),
        cause: problem.map(|problem| problem.cause),
        excluded: placed
            .map(|explanation| excluded(explanation, &BTreeMap::new(), &|_| Vec::new()))
            .unwrap_or_default(),
        placement: Some(AllocMetric::of_placement(alloc, eval.map(Arc::as_ref))),
    }
}

/// The verdict of its node, which has counted the failures of each check.
fn readiness(alloc: &Allocation) -> AllocReadiness {
    let has_failed = |instance: ServiceInstance<'_>| {
        instance.status() == ServiceStatus::Critical
            && !instance.report.is_restarting
            && !instance.service.checks.is_empty()
    };
    if alloc.is_ready() {
        AllocReadiness::Ready
    } else if alloc.service_instances().any(has_failed) {
        AllocReadiness::Unhealthy
    } else {
        AllocReadiness::Unready
    }
}

/// Why it has ended, or will.
fn add_end(state: &State, alloc: &Allocation, reasons: &mut Reasons) {
    let has_ended = alloc.is_client_terminal();
    if let Some(text) = runs_on(state, alloc) {
        reasons.add(
            Weight::Waiting,
            ReasonCode::Outdated,
            format!("It is outdated, and runs on {text}"),
            Timestamp::NONE,
        );
    } else if let Some(reason) = alloc.stop_reason.filter(|_| alloc.desired.is_stop()) {
        let by = alloc.preempted_by().map(|by| format!(": {}", job_name(state, Some(by)))).unwrap_or_default();
        let text =
            format!("{}: {}{by}", if has_ended { "It was stopped" } else { "It is stopping" }, reason.description());
        reasons.add(
            if has_ended { Weight::Stuck } else { Weight::Waiting },
            ReasonCode::Stopped,
            text,
            Timestamp::NONE,
        );
    }
    match alloc.client_status {
        ClientStatus::Failed => reasons.add(Weight::Stuck, ReasonCode::Failed, "It failed".to_owned(), Timestamp::NONE),
        ClientStatus::Lost => {
            reasons.add(Weight::Stuck, ReasonCode::NodeAway, "Its node was lost".to_owned(), Timestamp::NONE)
        }
        ClientStatus::Complete if !alloc.desired.is_stop() => {
            reasons.add(Weight::Normal, ReasonCode::Complete, alloc.client_description().to_owned(), Timestamp::NONE);
        }
        ClientStatus::Complete | ClientStatus::Pending | ClientStatus::Running | ClientStatus::Unknown => {}
    }
}

/// Why an allocation still runs that an update has stopped, unless it is only stopping.
pub(crate) fn runs_on(state: &State, alloc: &Allocation) -> Option<String> {
    let next = alloc.next.filter(|_| alloc.may_stand_in()).and_then(|next| state.alloc(&next));
    match alloc.tasks.iter().find_map(|task| task.hold.as_ref()).filter(|_| alloc.may_stand_in()) {
        Some(hold) => Some(format!("because a task holds off the update: {}", hold.reason)),
        None if next?.is_staging() => Some("while its node downloads the new version".to_owned()),
        None => next?.is_client_terminal().then(|| "because the new version has failed on its node".to_owned()),
    }
}

fn add_replacement(state: &State, alloc: &Allocation, now: Timestamp, reasons: &mut Reasons) {
    if let Some(next) = alloc.next {
        reasons.add(Weight::Normal, ReasonCode::Replaced, format!("Allocation {next} replaced it"), Timestamp::NONE);
        return;
    }
    let followup = alloc.followup_eval.and_then(|id| state.eval(&id));
    // The end of `lost_after` concerns only an allocation that is still away.
    let is_void = |trigger| trigger == Trigger::MaxDisconnectTimeout && alloc.client_status != ClientStatus::Unknown;
    let followup = followup.filter(|eval| !is_void(eval.trigger));
    if let Some(eval) = followup.filter(|eval| eval.status == EvalStatus::Pending && eval.wait_until > now) {
        reasons.add(
            Weight::Waiting,
            ReasonCode::AwaitsReplacement,
            "It waits for a replacement".to_owned(),
            eval.wait_until,
        );
    }
}

/// Why it does not run yet, or no longer.
fn add_start(state: &State, alloc: &Allocation, reasons: &mut Reasons) {
    if alloc.is_terminal() {
        return;
    }
    let node = state.node(&alloc.node_id);
    if let Some(node) = node.filter(|node| node.status != NodeStatus::Ready) {
        let text = format!("Its node {:?} is {}", node.described.name, node.status);
        reasons.add(Weight::Waiting, ReasonCode::NodeAway, text, Timestamp::NONE);
    }
    if let Some(drain) = node.and_then(|node| node.drain) {
        let until = drain.force_at.unwrap_or(Timestamp::NONE);
        reasons.add(Weight::Waiting, ReasonCode::Draining, "Its node is being drained".to_owned(), until);
    }
    match alloc.client_status {
        ClientStatus::Pending => {
            let is_ending = |id: &AllocId| state.alloc(id).is_some_and(|old| !old.is_client_terminal());
            let text = match alloc.predecessors().find(is_ending) {
                Some(old) => format!("It starts when allocation {old} has ended, whose resources it takes over"),
                None if alloc.is_paused() => alloc.client_description().to_owned(),
                None => "Its tasks are starting".to_owned(),
            };
            reasons.add(Weight::Waiting, ReasonCode::Starting, text, Timestamp::NONE);
        }
        ClientStatus::Running => reasons.add(
            Weight::Normal,
            ReasonCode::Running,
            "It runs".to_owned(),
            alloc.run_deadline().unwrap_or(Timestamp::NONE),
        ),
        ClientStatus::Unknown | ClientStatus::Complete | ClientStatus::Failed | ClientStatus::Lost => {}
    }
}

/// The allocations that were evicted for it.
fn add_victims(state: &State, alloc: &Allocation, reasons: &mut Reasons) {
    for victim in alloc.victims() {
        let text = format!("Allocation {victim} of {} was evicted for it", job_name(state, Some(*victim)));
        reasons.add(Weight::Normal, ReasonCode::Evicted, text, Timestamp::NONE);
    }
}

fn add_health(state: &State, alloc: &Allocation, reasons: &mut Reasons) {
    let Some(deployment) = alloc.deployment_id.and_then(|id| state.deployment(&id)) else { return };
    if alloc.is_terminal() || !deployment.is_active() {
        return;
    }
    if alloc.canary && alloc.is_healthy() {
        let text = format!("It is a canary and waits for the promotion of deployment {}", deployment.id);
        return reasons.add(Weight::Waiting, ReasonCode::AwaitsPromotion, text, Timestamp::NONE);
    }
    match alloc.health {
        Some(health) if health.healthy => {
            reasons.add(Weight::Normal, ReasonCode::Deploying, "It is healthy".to_owned(), Timestamp::NONE)
        }
        Some(_) => reasons.add(
            Weight::Stuck,
            ReasonCode::FailingDeployment,
            "It is unhealthy, so its deployment fails".to_owned(),
            Timestamp::NONE,
        ),
        None => reasons.add(
            Weight::Waiting,
            ReasonCode::Deploying,
            "Its deployment waits for it to become healthy".to_owned(),
            Timestamp::NONE,
        ),
    }
}
