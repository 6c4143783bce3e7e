//! The table of jobs.

use orch_api::JobListStub;
use orch_api::region::JobRegion;

use super::job_health::HealthColumns;
use crate::output::{Table, or_none, time_nanos};

/// A row for each job.
pub(crate) fn table(jobs: &[JobListStub], with_namespace: bool, health: &HealthColumns) -> Table {
    let mut heading = vec!["ID", "Type", "Priority", "Status", "Submit Date"];
    if with_namespace {
        heading.insert(1, "Namespace");
    }
    heading.extend(health.heading());
    let mut table = Table::new(heading);
    for job in jobs {
        let suffix = match (job.periodic, job.parameterized_job) {
            (true, _) => "/periodic",
            (_, true) => "/parameterized",
            (false, false) => "",
        };
        let mut row = vec![
            job.id.clone(),
            format!("{}{suffix}", job.r#type),
            job.priority.to_string(),
            status(job),
            time_nanos(job.submit_time),
        ];
        if with_namespace {
            row.insert(1, job.namespace.clone());
        }
        row.extend(health.cells(job));
        table.row(row);
    }
    table
}

/// The status of a job, marked if a user stopped it: `dead (stopped)`.
pub(crate) fn status(job: &JobListStub) -> String {
    if job.stop { format!("{} (stopped)", job.status) } else { job.status.to_string() }
}

/// A row for each region of a multiregion job.
pub(crate) fn regions(regions: &[JobRegion]) -> Table {
    let mut table = Table::new(["Region", "Status", "Description"]);
    for region in regions {
        table.row([&*region.name, &region.status, or_none(&region.description)]);
    }
    table
}
