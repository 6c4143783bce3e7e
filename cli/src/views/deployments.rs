//! The table of deployments, and the details of one.

use orch_api::Deployment;
use orch_api::deployment::DeploymentState;
use orch_api::fleet::StageProgress;

use crate::output::{Pairs, Style, Table, Verbose, time};

const NOT_APPLICABLE: &str = "N/A";

/// A row for each deployment, newest first.
pub(crate) fn table(mut deployments: Vec<Deployment>, verbose: Verbose, with_namespace: bool) -> Table {
    deployments.sort_by_key(|deployment| std::cmp::Reverse(deployment.create_index));
    let mut heading = vec!["ID", "Job ID", "Job Version", "Status", "Description"];
    if with_namespace {
        heading.insert(1, "Namespace");
    }
    let mut table = Table::new(heading);
    for deployment in deployments {
        let mut row = vec![
            verbose.id(&deployment.id),
            deployment.job_id,
            deployment.job_version.to_string(),
            deployment.status.to_string(),
            deployment.status_description,
        ];
        if with_namespace {
            row.insert(1, deployment.namespace);
        }
        table.row(row);
    }
    table
}

/// Job, status and task groups of a deployment.
pub(crate) fn detail(deployment: &Deployment, verbose: Verbose, style: Style) -> String {
    let mut pairs = Pairs::new();
    pairs
        .add("ID", verbose.id(&deployment.id))
        .add("Job ID", &deployment.job_id)
        .add("Job Version", deployment.job_version)
        .add("Status", deployment.status)
        .add("Description", &deployment.status_description);
    with_groups(&pairs, deployment, style)
}

/// [`detail`] without the job, for the status of that job.
pub(crate) fn summary(deployment: &Deployment, verbose: Verbose, style: Style) -> String {
    let mut pairs = Pairs::new();
    pairs
        .add("ID", verbose.id(&deployment.id))
        .add("Status", deployment.status)
        .add("Description", &deployment.status_description);
    with_groups(&pairs, deployment, style)
}

fn with_groups(pairs: &Pairs, deployment: &Deployment, style: Style) -> String {
    let mut text = pairs.render();
    if !deployment.task_groups.is_empty() {
        text.push_str(&format!("\n{}\n{}", style.bold("Deployed"), group_table(deployment).render(style)));
    }
    // Without stages and absent nodes, the counts above say it all.
    let adds_detail = |stages: &[StageProgress]| stages.len() > 1 || stages.iter().any(|stage| stage.away > 0);
    if deployment.task_groups.values().any(|group| adds_detail(&group.stages)) {
        let mut table = Table::new(["Task Group"].into_iter().chain(STAGE_HEADING));
        for (name, group) in &deployment.task_groups {
            stage_rows(&group.stages).for_each(|row| table.row([name.clone()].into_iter().chain(row)));
        }
        text.push_str(&format!("\n{}\n{}", style.bold("Nodes"), table.render(style)));
    }
    text
}

pub(crate) const STAGE_HEADING: [&str; 6] = ["Stage", "Done", "Failed", "Away", "Updating", "Waiting"];

/// The cells of each stage, in the order of [`STAGE_HEADING`].
pub(crate) fn stage_rows(stages: &[StageProgress]) -> impl Iterator<Item = Vec<String>> {
    let last = if stages.len() > 1 { "(others)" } else { "(all)" };
    stages.iter().map(move |StageProgress { name, done, failed, away, updating, waiting }| {
        let name = if name.is_empty() { last } else { name };
        [name.to_owned()].into_iter().chain([done, failed, away, updating, waiting].map(u64::to_string)).collect()
    })
}

/// The progress of each group. Columns that no group uses are left out.
fn group_table(deployment: &Deployment) -> Table {
    let is_used = |used: fn(&DeploymentState) -> bool| deployment.task_groups.values().any(used);
    let has_auto_revert = is_used(|group| group.auto_revert);
    let has_canaries = is_used(|group| group.desired_canaries > 0);
    let has_deadline = is_used(|group| group.progress_deadline.0 > 0);
    let columns = [
        ("Task Group", true),
        ("Auto Revert", has_auto_revert),
        ("Promoted", has_canaries),
        ("Desired", true),
        ("Canaries", has_canaries),
        ("Analysis", is_used(|group| group.analysis.is_some())),
        ("Placed", true),
        ("Healthy", true),
        ("Unhealthy", true),
        ("Progress Deadline", has_deadline),
    ];
    let mut table = Table::new(columns.iter().filter(|(_, shown)| *shown).map(|(name, _)| *name));
    for (name, group) in &deployment.task_groups {
        let if_canaries = |text: String| if group.desired_canaries > 0 { text } else { NOT_APPLICABLE.to_owned() };
        let deadline = match time(group.require_progress_by) {
            _ if group.waits_for_dependencies && deployment.status.is_active() => "after its dependencies".to_owned(),
            none if none.is_empty() => NOT_APPLICABLE.to_owned(),
            text => text,
        };
        let cells = [
            name.clone(),
            group.auto_revert.to_string(),
            if_canaries(group.promoted.to_string()),
            group.desired_total.to_string(),
            if_canaries(group.desired_canaries.to_string()),
            analysis(group),
            group.placed_allocs.to_string(),
            group.healthy_allocs.to_string(),
            group.unhealthy_allocs.to_string(),
            deadline,
        ];
        table.row(cells.into_iter().zip(columns).filter(|(_, (_, shown))| *shown).map(|(cell, _)| cell));
    }
    table
}

/// How far the analysis of a group's canaries has come.
pub(crate) fn analysis(group: &DeploymentState) -> String {
    let Some(analysis) = &group.analysis else { return NOT_APPLICABLE.to_owned() };
    let share = usize::try_from(analysis.step).ok().and_then(|step| analysis.steps.get(step)).unwrap_or(&0);
    let step = format!("step {} of {} ({share}%)", analysis.step + 1, analysis.steps.len());
    match (analysis.failure.is_empty(), group.promoted) {
        (false, _) => format!("failed in {step}"),
        (true, true) => "ended".to_owned(),
        (true, false) => step,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use orch_model::Nanos;
    use orch_model::deployment::DeploymentStatus;

    use super::*;

    pub(crate) const SHORT: Verbose = Verbose { on: false };

    pub(crate) fn deployment() -> Deployment {
        let front = DeploymentState { desired_total: 3, placed_allocs: 2, healthy_allocs: 1, ..Default::default() };
        Deployment {
            id: "1a2b3c4d-0000-0000-0000-000000000000".into(),
            job_id: "web".into(),
            job_version: 4,
            status: DeploymentStatus::Running,
            status_description: "Deployment is running".into(),
            task_groups: [("front".to_owned(), front)].into(),
            ..Deployment::default()
        }
    }

    #[test]
    fn columns_that_no_group_uses_are_left_out() {
        let expected = "ID          = 1a2b3c4d\n\
            Job ID      = web\n\
            Job Version = 4\n\
            Status      = running\n\
            Description = Deployment is running\n\
            \n\
            Deployed\n\
            Task Group  Desired  Placed  Healthy  Unhealthy\n\
            front       3        2       1        0\n";
        assert_eq!(detail(&deployment(), SHORT, Style::Plain), expected);
    }

    #[test]
    fn columns_that_only_some_groups_use_are_filled_with_na() {
        let mut deployment = deployment();
        let back = DeploymentState {
            auto_revert: true,
            promoted: true,
            desired_canaries: 1,
            progress_deadline: Nanos::from_secs(600),
            desired_total: 2,
            ..DeploymentState::default()
        };
        deployment.task_groups.insert("back".into(), back);
        let expected = "\
            Task Group  Auto Revert  Promoted  Desired  Canaries  Placed  Healthy  Unhealthy  Progress Deadline\n\
            back        true         true      2        1         0       0        0          N/A\n\
            front       false        N/A       3        N/A       2       1        0          N/A\n";
        assert_eq!(group_table(&deployment).render(Style::Plain), expected);
    }

    #[test]
    fn the_newest_deployment_comes_first() {
        let older = Deployment { create_index: 5, ..deployment() };
        let newer = Deployment { create_index: 9, job_version: 5, namespace: "apps".into(), ..deployment() };
        let expected = "\
            ID        Namespace  Job ID  Job Version  Status   Description\n\
            1a2b3c4d  apps       web     5            running  Deployment is running\n\
            1a2b3c4d  <none>     web     4            running  Deployment is running\n";
        assert_eq!(table(vec![older, newer], SHORT, true).render(Style::Plain), expected);
    }
}
