//! The problems of the overview, as alerts.

use orch_api::overview::{ClusterProblem, ProblemSubject};
use orch_explain::{Findings, Severity};
use orch_model::evaluation::EvalStatus;
use orch_model::notify::Alert;
use orch_model::seed::Seed;
use orch_model::{JobKey, Namespace, Timestamp};
use orch_scheduler::Memo;
use orch_state::{JobRow, State};

/// Characters of each text of an alert, which is stored and replicated.
const MAX_CHARS: usize = 600;

/// All problems of the cluster, the worst first.
pub fn survey(state: &State, now: Timestamp) -> Vec<Alert> {
    let all = |_: &Namespace| true;
    let rows = orch_explain::examined_jobs(state, &all, now);
    let drains = orch_explain::drains(state);
    let mut memo = Memo::new();
    let explain = |row: &&JobRow| {
        let key = row.job.key();
        let is_blocked = state.live_evals_of_job(&key).any(|eval| eval.status == EvalStatus::Blocked);
        let unplaced = is_blocked.then(|| orch_scheduler::unplaced(state, &key, state.now(), Seed::new(0), &mut memo));
        orch_explain::explain_job(state, &drains, row, &unplaced.unwrap_or_default(), now)
    };
    let reasons: Vec<_> = rows.iter().map(explain).collect();
    let report = |source: &orch_model::gitops::GitSource| {
        let mut report = orch_gitops::report(state, source, now);
        if !source.settings.namespaces.is_empty() {
            // Its errors may quote the files of other namespaces than the one whose notifiers get them.
            let hidden = "the cause may concern other namespaces, so only the status shows it";
            report.error = if report.error.is_empty() { String::new() } else { hidden.to_owned() };
            report.jobs.retain(|job| job.namespace == source.key.namespace.as_str());
        }
        report
    };
    let findings = Findings {
        jobs: &rows.iter().map(|row| &*row.job).zip(&reasons).collect::<Vec<_>>(),
        sources: &state.sources().map(|source| report(source)).collect::<Vec<_>>(),
        is_wanted: &all,
        node_readers: Some(&all),
        is_operator: true,
    };
    let problems = orch_explain::problems(state, &findings).into_iter();
    problems.map(|(severity, problem)| alert(state, severity, problem)).collect()
}

fn alert(state: &State, severity: Severity, problem: ClusterProblem) -> Alert {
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
        ..Alert::default()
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
    use super::*;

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
