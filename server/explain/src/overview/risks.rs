//! Stored jobs that admission would refuse if they were new.

use orch_admission::risks::Survey;
use orch_api::overview::{ClusterProblem, ProblemSubject};
use orch_model::{Job, Namespace};
use orch_state::State;

use super::severity::Severity;
use crate::command::page;

/// One problem for each job with a risk. A stopped job counts, because its start is not judged.
pub(super) fn problems(state: &State, is_wanted: &dyn Fn(&Namespace) -> bool) -> Vec<(Severity, ClusterProblem)> {
    let survey = Survey::new(state);
    // A child has the risks of its parent.
    let jobs = state.jobs().map(|row| &row.job).filter(|job| job.parent_id.is_empty() && is_wanted(&job.namespace));
    jobs.filter_map(|job| problem(&survey, job)).map(|problem| (Severity::RiskyJob, problem)).collect()
}

fn problem(survey: &Survey<'_>, job: &Job) -> Option<ClusterProblem> {
    let risks = survey.risks(job);
    let (first, others) = risks.split_first()?;
    let more = match others.len() {
        0 => String::new(),
        number => format!(" (and {number} more, which `orch job plan` lists)"),
    };
    Some(ClusterProblem {
        kind: ProblemSubject::Job,
        namespace: job.namespace.to_string(),
        id: job.id.to_string(),
        name: job.name.clone(),
        state: "at_risk".to_owned(),
        title: first.title.to_owned(),
        page: page("jobs", &job.namespace, job.id.as_str()),
        text: format!("{}{more}", first.error),
        ..ClusterProblem::default()
    })
}
