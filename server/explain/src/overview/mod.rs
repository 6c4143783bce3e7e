//! "What needs you": the problems of jobs, nodes and the cluster that may need a person.
//!
//! The overview and the notifiers both call [`problems`], so they never disagree.

mod apps;
mod cluster;
mod jobs;
mod names;
mod nodes;
mod queue;
mod risks;
mod routes;
mod severity;
mod volumes;

use orch_api::gitops::GitSource;
use orch_api::overview::ClusterProblem;
use orch_api::why::JobReasons;
use orch_model::{Job, Namespace, Timestamp};
use orch_state::State;

pub use self::cluster::{leader_problem, open_problem, open_until_upgraded_problem, recovery_key_problem};
pub use self::jobs::examined_jobs;
pub use self::nodes::{NodeLoad, node_loads};
pub use self::severity::Severity;

/// What a caller has found out about the part of the cluster that it may read.
pub struct Findings<'a> {
    /// The [`examined_jobs`].
    pub jobs: &'a [(&'a Job, &'a JobReasons)],
    pub sources: &'a [GitSource],
    /// The namespaces whose problems are wanted.
    pub is_wanted: &'a dyn Fn(&Namespace) -> bool,
    /// The namespaces whose host volumes are wanted.
    pub reads_volumes: &'a dyn Fn(&Namespace) -> bool,
    /// The namespaces whose allocations count in the load of nodes; `None` if the caller may not read nodes.
    pub node_readers: Option<&'a dyn Fn(&Namespace) -> bool>,
    /// Whether the caller may read the settings of the servers.
    pub is_operator: bool,
    pub now: Timestamp,
}

impl std::fmt::Debug for Findings<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Findings").finish_non_exhaustive()
    }
}

/// The worst comes first.
pub fn problems(state: &State, findings: &Findings<'_>) -> Vec<(Severity, ClusterProblem)> {
    let mut problems = jobs::problems(state, findings.jobs);
    problems.extend(apps::problems(state, findings.sources, findings.is_wanted, &problems));
    problems.extend(volumes::problems(state, findings.reads_volumes, findings.now));
    problems.extend(findings.jobs.iter().filter_map(|(job, _)| names::problem(state, job)));
    problems.extend(routes::problems(state, findings.jobs.iter().map(|(job, _)| *job), findings.is_wanted));
    problems.extend(risks::problems(state, findings.is_wanted));
    problems.extend(queue::stalled_reservations(state, findings.is_wanted, findings.now));
    if let Some(is_visible) = findings.node_readers {
        problems.extend(queue::avoided_nodes(state, is_visible, findings.now));
        problems.extend(nodes::problems(state, is_visible));
        problems.extend(state.regions().filter_map(|region| cluster::replication_problem(region)));
    }
    problems.extend(cluster::fault_problems(state, findings.is_wanted, findings.is_operator));
    problems.extend(cluster::notifier_problems(state, findings.is_wanted, findings.is_operator));
    problems.sort_by_key(|(severity, _)| *severity);
    problems
}
