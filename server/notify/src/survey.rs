//! The problems of the overview, as alerts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use orch_api::overview::{ClusterProblem, ProblemSubject};
use orch_api::why::JobReasons;
use orch_explain::{Audience, Explainer, Findings, Severity};
use orch_model::evaluation::EvalStatus;
use orch_model::notify::Alert;
use orch_model::seed::Seed;
use orch_model::{JobKey, Namespace, Timestamp};
use orch_scheduler::Memo;
use orch_state::{JobRow, RULES_WITH_EXPECTATIONS, State};

/// Characters of each text of an alert, which is stored and replicated.
const MAX_CHARS: usize = 600;

/// Jobs of a namespace for which the scheduler is asked why they have no node. Thousands would delay all messages.
const MAX_SCHEDULED: usize = 20;

/// All problems of the cluster, the worst first.
pub fn survey(state: &State, now: Timestamp) -> Vec<Alert> {
    let all = |_: &Namespace| true;
    let rows = orch_explain::examined_jobs(state, &all, now);
    let reasons = explain_jobs(state, &rows, now);
    let report = |source: &orch_model::apps::App| {
        let mut report = orch_apps::report(state, source, now);
        if !source.further_namespaces().is_empty() {
            // Its errors may quote the files of other namespaces than the one whose notifiers get them.
            let hidden = "the cause may concern other namespaces, so only the status shows it";
            report.error = if report.error.is_empty() { String::new() } else { hidden.to_owned() };
            report.services.retain(|service| service.namespace == source.key.namespace.as_str());
        }
        report
    };
    let findings = Findings {
        jobs: &rows.iter().map(|row| &*row.job).zip(&reasons).collect::<Vec<_>>(),
        sources: &state.sources().map(|source| report(source)).collect::<Vec<_>>(),
        is_wanted: &all,
        reads_volumes: &all,
        node_readers: Some(&all),
        is_operator: true,
        now,
    };
    let problems = orch_explain::problems(state, &findings).into_iter();
    problems.map(|(severity, problem)| alert(state, severity, problem)).collect()
}

fn explain_jobs(state: &State, rows: &[&JobRow], now: Timestamp) -> Vec<JobReasons> {
    let is_blocked =
        |row: &&&JobRow| state.live_evals_of_job(&row.job.key()).any(|eval| eval.status == EvalStatus::Blocked);
    let mut blocked: Vec<_> = rows.iter().filter(is_blocked).collect();
    blocked.sort_by_key(|row| Reverse(row.job.job_modify_index));
    let mut counts = BTreeMap::<&Namespace, usize>::new();
    let mut memo = Memo::new();
    let mut unplaced = BTreeMap::new();
    for row in blocked {
        let key = row.job.key();
        let count = counts.entry(&row.job.namespace).or_default();
        *count += 1;
        let groups = (*count <= MAX_SCHEDULED)
            .then(|| orch_scheduler::unplaced(state, &key, state.now(), Seed::new(0), &mut memo));
        unplaced.insert(key, groups);
    }
    let explainer = Explainer::new(state, Audience::Outside, now);
    let explain = |row: &&JobRow| match unplaced.get(&row.job.key()) {
        None => explainer.job(row, &[]),
        Some(Some(groups)) => explainer.job(row, groups),
        Some(None) => orch_explain::without_node(&row.job),
    };
    rows.iter().map(explain).collect()
}

fn alert(state: &State, severity: Severity, problem: ClusterProblem) -> Alert {
    let is_of_job = matches!(problem.kind, ProblemSubject::Job | ProblemSubject::Deployment);
    let job = if is_of_job && state.rules() >= RULES_WITH_EXPECTATIONS { problem.id.clone() } else { String::new() };
    let (subject, name) = match problem.kind {
        ProblemSubject::Job | ProblemSubject::Deployment => {
            // A thousand dispatched jobs that fail are one problem.
            let key = JobKey::new(&problem.namespace.as_str().into(), &problem.id.as_str().into());
            let id = state.job(&key).map_or(problem.id.as_str(), |job| job.submitted_id());
            (id.to_owned(), format!("job {id}"))
        }
        ProblemSubject::Node => (problem.id, format!("node {}", problem.name)),
        ProblemSubject::Cluster => (problem.id, problem.name),
    };
    Alert {
        kind: severity.alert_kind().to_owned(),
        namespace: problem.namespace,
        subject,
        name: one_line(&name),
        severity: severity as u8,
        title: problem.title,
        text: one_line(&problem.text),
        // A command that is cut short could do something else.
        command: Some(problem.command).filter(|command| one_line(command) == *command).unwrap_or_default(),
        page: problem.page,
        job,
        ..Alert::default()
    }
}

/// Marks the ended alerts whose job or node was collected or purged, so that no message calls them resolved.
pub fn mark_removed(state: &State, alerts: &mut [Alert]) {
    if state.rules() < RULES_WITH_EXPECTATIONS {
        return;
    }
    for alert in alerts.iter_mut().filter(|alert| alert.has_ended()) {
        if !alert.job.is_empty() {
            let key = JobKey::new(&alert.namespace.as_str().into(), &alert.job.as_str().into());
            alert.is_removed = state.job(&key).is_none();
        } else if alert.kind == Severity::LostNode.alert_kind() {
            alert.is_removed = alert.subject.parse().is_ok_and(|id| state.node(&id).is_none());
        }
    }
}

/// Users' text must not begin a line of its own, which could pass for another alert, nor reverse the text after it.
fn one_line(text: &str) -> String {
    let is_control =
        |letter: char| letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().take(MAX_CHARS).map(|letter| if is_control(letter) { ' ' } else { letter }).collect()
}

#[cfg(test)]
mod tests {
    use orch_model::evaluation::{Evaluation, Trigger};
    use orch_model::job::JobType;
    use orch_model::{EvalId, testing};
    use orch_state::commands::{PutEvals, RegisterJob};
    use orch_state::{Command, Entry, RULES};

    use super::*;

    #[test]
    fn all_jobs_without_a_node_are_problems_and_the_newest_of_each_namespace_have_the_cause() {
        let mut state = State::default();
        let mut apply = |command| {
            let index = state.last_index().0 + 1;
            orch_state::apply(&mut state, index, &Entry::new(RULES, Timestamp(1), command));
        };
        for number in 0..=MAX_SCHEDULED {
            let job = testing::job(&format!("job-{number:02}"), 1);
            let id = EvalId::from_uuid(Seed::new(number as u64).uuid());
            let eval = Evaluation {
                status: EvalStatus::Blocked,
                ..Evaluation::new(id, &job.key(), 50, JobType::Service, Trigger::JobRegister)
            };
            apply(Command::RegisterJob(Box::new(RegisterJob::new(job, id))));
            apply(Command::PutEvals(PutEvals { evals: vec![eval] }));
        }
        let is_brief: Vec<_> =
            survey(&state, Timestamp(1)).iter().map(|alert| alert.text.starts_with("No node can run")).collect();
        assert_eq!(is_brief, [&[true][..], &[false; MAX_SCHEDULED]].concat());
    }

    #[test]
    fn users_text_stays_in_its_line() {
        let problem = ClusterProblem {
            kind: ProblemSubject::Node,
            name: "a\nResolved: node b".into(),
            text: "x\u{2028}y\u{202e}z".into(),
            command: "orch job why 'a\nb'".into(),
            ..ClusterProblem::default()
        };
        let Alert { name, text, command, .. } = alert(&State::default(), Severity::LostNode, problem);
        assert_eq!([name, text, command], ["node a Resolved: node b", "x y z", ""]);
    }
}
