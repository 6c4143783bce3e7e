//! The part of `orch job status` for parameterized and periodic jobs: their parameters, and the jobs that were
//! dispatched or launched from them.

use orch_api::client::QueryOptions;
use orch_api::{JobListStub, JobSummary};
use orch_model::Job;

use crate::context::Context;
use crate::output::{Pairs, Style, Table, or_none};
use crate::views::job_health::HealthColumns;
use crate::views::jobs;

/// The most children that are listed, unless all are asked for.
const MAX_LISTED: u32 = 50;

/// The children of a job, or the newest of them.
#[derive(Debug)]
pub(super) struct Children {
    pub(super) jobs: Vec<JobListStub>,
    pub(super) is_complete: bool,
}

/// Reads the jobs that were created from `parent`; unless `all` is set, only the newest of a long list.
pub(super) async fn read(context: &Context, parent: &str, all: bool) -> anyhow::Result<Children> {
    let options = QueryOptions { prefix: format!("{parent}/"), ..QueryOptions::default() };
    let params = vec![("reverse".to_owned(), "true".to_owned())];
    let newest = QueryOptions { per_page: MAX_LISTED, params, ..options.clone() };
    let (mut jobs, meta) = context.client.jobs(if all { &options } else { &newest }).await?;
    jobs.retain(|child| child.parent_id == parent);
    jobs.sort_by(|one, other| one.id.cmp(&other.id));
    Ok(Children { jobs, is_complete: meta.next_token.is_none() })
}

pub(super) fn sections(
    job: &Job,
    summary: &JobSummary,
    Children { jobs: children, is_complete }: &Children,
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
    if !is_complete {
        text.push_str("These are the newest: -verbose lists all, and `orch job queue` counts their outcomes\n");
    }
    text
}
