//! Gauges that are read from the state and from Raft when somebody asks for them.

use metrics::Unit;
use orch_http::control::ServerMembership as _;
use orch_model::job::JobStatus;
use orch_state::{JobRow, State};
use orch_telemetry::{Labels, Readings};

use super::ServerControlPlane;
use crate::consensus::Consensus as _;

/// The most groups with a summary. It bounds the cost of a request that needs no token.
const MAX_SUMMARIES: usize = 10_000;

const GAUGES: [(&str, Unit, &str); 16] = [
    ("nomad.raft.appliedIndex", Unit::Count, "Index of the last log entry that this server has applied"),
    ("nomad.raft.lastIndex", Unit::Count, "Index of the last entry in this server's log"),
    ("nomad.raft.peers", Unit::Count, "Servers of the cluster"),
    ("nomad.state.snapshotIndex", Unit::Count, "Index of this server's state, as the API shows it"),
    ("nomad.nomad.autopilot.healthy", Unit::Count, "1 while all servers are healthy, otherwise 0"),
    ("nomad.nomad.autopilot.failure_tolerance", Unit::Count, "Servers that can fail without the loss of the quorum"),
    ("nomad.nomad.job_status.pending", Unit::Count, "Pending jobs"),
    ("nomad.nomad.job_status.running", Unit::Count, "Running jobs"),
    ("nomad.nomad.job_status.dead", Unit::Count, "Dead jobs"),
    ("nomad.nomad.job_summary.queued", Unit::Count, "Allocations without a node, by job, task_group and namespace"),
    ("nomad.nomad.job_summary.starting", Unit::Count, "Pending allocations, by job, task_group and namespace"),
    ("nomad.nomad.job_summary.running", Unit::Count, "Running allocations, by job, task_group and namespace"),
    ("nomad.nomad.job_summary.complete", Unit::Count, "Completed allocations, by job, task_group and namespace"),
    ("nomad.nomad.job_summary.failed", Unit::Count, "Failed allocations, by job, task_group and namespace"),
    ("nomad.nomad.job_summary.lost", Unit::Count, "Lost allocations, by job, task_group and namespace"),
    (
        "nomad.nomad.job_summary.unknown",
        Unit::Count,
        "Allocations of disconnected nodes, by job, task_group and namespace",
    ),
];

/// The jobs whose groups have gauges of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobSummaries {
    All,
    WithoutDispatched,
    None,
}

impl ServerControlPlane {
    /// Adds the gauges of this server. Only the leader has those of the cluster, so that sums count each job once.
    pub fn read_metrics(&self, summaries: JobSummaries, readings: &mut Readings) {
        readings.describe(&GAUGES);
        let state = self.node.store().snapshot();
        let applied = self.node.store().applied();
        let members = self.node.members();
        let mut add = |name, value: u64| {
            #[expect(clippy::cast_precision_loss, reason = "indexes and counts stay far below 2^52")]
            readings.add(name, &Labels::default(), value as f64);
        };
        add("nomad.raft.appliedIndex", applied);
        add("nomad.raft.lastIndex", applied + self.node.apply_lag());
        add("nomad.raft.peers", members.len() as u64);
        add("nomad.state.snapshotIndex", state.last_index().0);
        let Ok(health) = self.autopilot_health() else { return };
        add("nomad.nomad.autopilot.healthy", health.healthy.into());
        add("nomad.nomad.autopilot.failure_tolerance", health.failure_tolerance);
        let with_status = |status| state.jobs().filter(|row| row.status == status).count() as u64;
        add("nomad.nomad.job_status.pending", with_status(JobStatus::Pending));
        add("nomad.nomad.job_status.running", with_status(JobStatus::Running));
        add("nomad.nomad.job_status.dead", with_status(JobStatus::Dead));
        for heard in members.iter().filter(|member| !member.leader).filter_map(|member| member.last_heard) {
            crate::metrics::follower_contact(heard.elapsed());
        }
        add_summaries(&state, summaries, readings);
    }
}

fn add_summaries(state: &State, summaries: JobSummaries, readings: &mut Readings) {
    let is_child = |row: &JobRow| !row.job.parent_id.is_empty();
    let is_wanted = |child: &JobRow| match summaries {
        JobSummaries::All => true,
        JobSummaries::WithoutDispatched => !child.job.dispatched,
        JobSummaries::None => false,
    };
    if summaries == JobSummaries::None {
        return;
    }
    // Children last, so that thousands of them do not crowd out the services.
    let children = state.jobs().filter(|row| is_child(row) && is_wanted(row));
    let rows = state.jobs().filter(|row| !is_child(row)).chain(children);
    let groups = rows.flat_map(|row| row.job.task_groups.iter().map(move |group| (row, group.name.as_str())));
    for (row, group) in groups.take(MAX_SUMMARIES) {
        let job = &row.job;
        let counts = row.summary.get(group).copied().unwrap_or_default();
        let labels = Labels::of_job(
            job,
            [("job", job.id.as_str()), ("task_group", group), ("namespace", job.namespace.as_str())],
        );
        for (name, count) in [
            ("nomad.nomad.job_summary.queued", counts.queued),
            ("nomad.nomad.job_summary.starting", counts.starting),
            ("nomad.nomad.job_summary.running", counts.running),
            ("nomad.nomad.job_summary.complete", counts.complete),
            ("nomad.nomad.job_summary.failed", counts.failed),
            ("nomad.nomad.job_summary.lost", counts.lost),
            ("nomad.nomad.job_summary.unknown", counts.unknown),
        ] {
            readings.add(name, &labels, count.into());
        }
    }
}
