//! The problems of the queue: reservations that gain nothing, and nodes that batch work avoids.

use std::collections::BTreeMap;

use orch_api::overview::{ClusterProblem, ProblemSubject};
use orch_model::{Namespace, Nanos, NodeId, Timestamp};
use orch_state::{Holder, State};

use super::nodes::node_problem;
use super::severity::Severity;
use crate::command::{command, page};
use crate::wording::{count, time, verb};

/// A reservation that has gained nothing for this long keeps room idle in vain.
const STALLED_AFTER: Nanos = Nanos::from_secs(3600);

pub(super) fn stalled_reservations(
    state: &State,
    is_wanted: &dyn Fn(&Namespace) -> bool,
    now: Timestamp,
) -> Vec<(Severity, ClusterProblem)> {
    let mut problems = Vec::new();
    for Holder { job, reservation } in state.holders() {
        if now.since(reservation.gained_at) < STALLED_AFTER || !is_wanted(&job.namespace) {
            continue;
        }
        let blockers = reservation.blockers as usize;
        let text = format!(
            "It has reserved {}, but none has become free since {}: {} of batch jobs {} in its way",
            if reservation.holds_room { "room" } else { "quota" },
            time(reservation.gained_at),
            count(blockers, "allocation"),
            verb(blockers, "is", "are"),
        );
        let problem = ClusterProblem {
            kind: ProblemSubject::Job,
            namespace: job.namespace.to_string(),
            id: job.id.to_string(),
            name: job.name.clone(),
            state: "waiting".to_owned(),
            title: "Reservation gains nothing".to_owned(),
            page: page("jobs", &job.namespace, job.id.as_str()),
            text,
            command: command("job queue", &job.namespace, &[]),
            ..ClusterProblem::default()
        };
        problems.push((Severity::StalledReservation, problem));
    }
    problems
}

/// The nodes on which a job fails again and again, although it has succeeded on another.
pub(super) fn avoided_nodes(
    state: &State,
    is_visible: &dyn Fn(&Namespace) -> bool,
    now: Timestamp,
) -> Vec<(Severity, ClusterProblem)> {
    let mut texts: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for row in state.jobs() {
        let is_proven = row.node_failures.as_ref().is_some_and(|failures| failures.has_succeeded_elsewhere());
        if !is_proven || row.job.stop || !is_visible(&row.job.namespace) {
            continue;
        }
        for avoidance in state.avoidances(&row.job).into_iter().filter(|avoidance| avoidance.retries_until > now) {
            let times = count(avoidance.failures as usize, "time");
            let text =
                format!("Job {:?} has failed here {times} in a row, and succeeds elsewhere", row.job.id.as_str());
            texts.entry(avoidance.node).or_default().push(text);
        }
    }
    let mut problems = Vec::new();
    for (node, texts) in texts {
        let Some((node, first)) = state.node(&node).zip(texts.first()) else { continue };
        let text = match texts.len() - 1 {
            0 => format!("{first}. It avoids this node for a while"),
            others => format!("{first}. It avoids this node for a while, as {} do", count(others, "more job")),
        };
        let problem =
            ClusterProblem { title: "Work fails only here".to_owned(), ..node_problem(node, "avoided", text) };
        problems.push((Severity::AvoidedNode, problem));
    }
    problems
}
