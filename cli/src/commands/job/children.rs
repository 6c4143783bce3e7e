//! The part of `orch job status` for parameterized and periodic jobs: their parameters, and the jobs that were
//! dispatched or launched from them.

use orch_api::client::QueryOptions;
use orch_api::{JobListStub, JobSummary};
use orch_model::Job;

use crate::context::Context;
use crate::output::{Pairs, Style, Table, or_none};
use crate::views::job_health::HealthColumns;
use crate::views::jobs;

/// Reads the jobs that were created from `parent`.
pub(super) async fn read(context: &Context, parent: &str) -> anyhow::Result<Vec<JobListStub>> {
    let options = QueryOptions { prefix: format!("{parent}/"), ..QueryOptions::default() };
    let (mut children, _) = context.client.jobs(&options).await?;
    children.retain(|child| child.parent_id == parent);
    Ok(children)
}

pub(super) fn sections(
    job: &Job,
    summary: &JobSummary,
    children: &[JobListStub],
    health: &HealthColumns,
    style: Style,
) -> String {
    let mut text = String::new();
    if let Some(parameters) = &job.parameterized_job {
        let mut pairs = Pairs::new();
        pairs
            .add("Payload", &parameters.payload)
            .add("Required Metadata", or_none(&parameters.meta_required.join(", ")))
            .add("Optional Metadata", or_none(&parameters.meta_optional.join(", ")));
        text.push_str(&format!("\n{}\n{}", style.bold("Parameterized Job"), pairs.render()));
    }
    let counts = summary.children.clone().unwrap_or_default();
    let mut table = Table::new(["Pending", "Running", "Dead"]);
    table.row([counts.pending, counts.running, counts.dead].map(|count| count.to_string()));
    let (summary, title, none) = if job.is_parameterized() {
        ("Parameterized Job Summary", "Dispatched Jobs", "No dispatched instances of parameterized job found\n")
    } else {
        ("Children Job Summary", "Previously Launched Jobs", "No instances of periodic job found\n")
    };
    text.push_str(&format!("\n{}\n{}", style.bold(summary), table.render(style)));
    let list = if children.is_empty() {
        none.to_owned()
    } else {
        let mut table = Table::new(["ID", "Status"].iter().chain(health.heading()));
        children.iter().for_each(|child| {
            table.row([child.id.clone(), jobs::status(child)].into_iter().chain(health.cells(child)))
        });
        table.render(style)
    };
    text.push_str(&format!("\n{}\n{list}", style.bold(title)));
    text
}
