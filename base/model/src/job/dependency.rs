//! Dependencies between tasks, groups and jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use orch_go_json::GoJson;

use super::{Condition, Job, JobType, LifecycleKind, RestartOn, Task, TaskGroup};
use crate::ids::JobKey;
use crate::time::Nanos;

/// A task, group or job that must reach a condition before the owner of this block starts.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Dependency {
    /// ID of another job in the same namespace; empty for this job.
    pub job: String,
    /// Name of a group; empty for all groups of `Job`.
    pub group: String,
    /// Name of another task of the same group. Only in tasks.
    pub task: String,
    /// `started`, `healthy`, `completed`, `failed` or `finished`. The default is `completed` for a group of this job that
    /// can complete and for a task that restarts only on failure, and otherwise `healthy`.
    pub condition: String,
    /// Longest time to wait; default: no limit.
    pub timeout: Option<Nanos>,
}

impl Dependency {
    /// The condition. Admission rejects unknown conditions, so they count as `healthy` here.
    pub fn condition(&self) -> Condition {
        Condition::parse(&self.condition).unwrap_or(Condition::Healthy)
    }

    /// The job that the dependency names; `owner` is the job that contains the dependency.
    pub fn job_key(&self, owner: &Job) -> JobKey {
        if self.job.is_empty() { owner.key() } else { JobKey::new(&owner.namespace, &self.job.as_str().into()) }
    }

    /// The target in a sentence, such as `group "api" of job "auth"`.
    pub fn target(&self) -> String {
        match (self.task.as_str(), self.group.as_str(), self.job.as_str()) {
            ("", "", job) => format!("job {job:?}"),
            ("", group, "") => format!("group {group:?}"),
            ("", group, job) => format!("group {group:?} of job {job:?}"),
            (task, ..) => format!("task {task:?}"),
        }
    }
}

/// The words after "waiting for": `group "migrate" to complete`.
impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let event = match self.condition() {
            Condition::Started => "start",
            Condition::Healthy => "become healthy",
            Condition::Completed => "complete",
            Condition::Failed => "fail",
            Condition::Finished => "finish",
        };
        write!(f, "{} to {event}", self.target())
    }
}

impl Condition {
    /// Whether only a target that has ended can meet the condition.
    pub const fn needs_end(self) -> bool {
        match self {
            Self::Started | Self::Healthy => false,
            Self::Completed | Self::Failed | Self::Finished => true,
        }
    }
}

impl Task {
    /// Whether `restart.on` lets the task end with success, although its job is a service.
    pub fn ends_on_success(&self) -> bool {
        self.restart_policy.as_ref().is_some_and(|policy| policy.on() == Some(RestartOn::Failure))
    }

    /// Whether the task is left dead once it has succeeded.
    pub fn may_end(&self, job: &Job) -> bool {
        match self.lifecycle_kind() {
            Some(LifecycleKind::Main) | None => job.is_batch() || self.ends_on_success(),
            Some(LifecycleKind::Prestart { sidecar } | LifecycleKind::Poststart { sidecar }) => !sidecar,
            Some(LifecycleKind::Poststop) => true,
        }
    }
}

impl TaskGroup {
    /// Whether its allocations may complete in a service or system job, because its leader or all main tasks do.
    pub fn ends_on_success(&self) -> bool {
        let main = || self.tasks.iter().filter(|task| task.is_main());
        main().any(|task| task.leader && task.ends_on_success())
            || (main().next().is_some() && main().all(Task::ends_on_success))
    }

    /// Whether the group needs a client that knows `depends_on`, `restart.on` and `exec` checks.
    pub fn needs_client_with_dependencies(&self) -> bool {
        let mut checks = self.all_services().flat_map(|(_, service)| &service.checks);
        checks.any(|check| check.r#type == "exec")
            || self.tasks.iter().any(|task| !task.depends_on.is_empty() || task.ends_on_success())
    }
}

impl Job {
    /// Whether its type is `batch` or `sysbatch`.
    pub fn is_batch(&self) -> bool {
        match self.kind() {
            Some(JobType::Batch | JobType::Sysbatch) => true,
            Some(JobType::Service | JobType::System) | None => false,
        }
    }

    /// Whether a group as a whole can complete. A group of a system job cannot: another node may join.
    pub fn may_complete(&self, group: &TaskGroup) -> bool {
        self.is_batch() || (self.kind() == Some(JobType::Service) && group.ends_on_success())
    }

    /// Whether another group of the job waits for the end of this group, as for a migration.
    pub fn awaits_end_of(&self, group: &str) -> bool {
        self.dependencies().any(|dependency| {
            dependency.job.is_empty() && dependency.group == group && dependency.condition().needs_end()
        })
    }

    /// The dependencies of a group: its own, and the job's, unless they name the group itself.
    pub fn dependencies_of<'j>(&'j self, group: &'j TaskGroup) -> impl Iterator<Item = &'j Dependency> {
        let inherited =
            self.depends_on.iter().filter(|dependency| !dependency.job.is_empty() || dependency.group != group.name);
        inherited.chain(&group.depends_on)
    }

    /// The dependencies of the job and of its groups, each once.
    pub fn dependencies(&self) -> impl Iterator<Item = &Dependency> {
        self.depends_on.iter().chain(self.task_groups.iter().flat_map(|group| &group.depends_on))
    }

    /// A cycle of dependencies that one of the job's groups leads into, as `a -> b -> a`.
    ///
    /// `other` finds the other jobs of its namespace. Servers run this while they apply a registration, so any change to
    /// its results needs a new rules version.
    pub fn dependency_cycle<'j>(&'j self, other: &dyn Fn(&str) -> Option<&'j Self>) -> Option<String> {
        self.dependencies().next()?;
        let mut graph = JobGraph { edges: BTreeMap::new() };
        graph.add(self);
        let cycle = find_cycle((self.id.as_str(), ""), &mut |node| {
            if !graph.edges.contains_key(&(node.0, ""))
                && let Some(job) = other(node.0)
            {
                graph.add(job);
            }
            graph.edges.get(&node).cloned().unwrap_or_default()
        })?;
        let is_local = cycle.iter().all(|(job, _)| *job == self.id.as_str());
        let name = |(job, group): &GraphNode<'_>| if is_local { (*group).to_owned() } else { format!("{job}.{group}") };
        let mut names: Vec<_> = cycle.iter().filter(|(_, group)| !group.is_empty()).map(name).collect();
        names.extend(names.first().cloned());
        Some(names.join(" -> "))
    }
}

/// A job and one of its groups. With an empty group, the whole job, which depends on each of its groups.
type GraphNode<'j> = (&'j str, &'j str);

struct JobGraph<'j> {
    edges: BTreeMap<GraphNode<'j>, Vec<GraphNode<'j>>>,
}

impl<'j> JobGraph<'j> {
    fn add(&mut self, job: &'j Job) {
        let id = job.id.as_str();
        self.edges.insert((id, ""), job.task_groups.iter().map(|group| (id, group.name.as_str())).collect());
        for group in job.task_groups.iter().filter(|group| !group.name.is_empty()) {
            let named = job
                .dependencies_of(group)
                .filter(|dependency| !dependency.job.is_empty() || !dependency.group.is_empty());
            let node = |dependency: &'j Dependency| {
                (if dependency.job.is_empty() { id } else { &dependency.job }, dependency.group.as_str())
            };
            self.edges.insert((id, &group.name), named.map(node).collect());
        }
    }
}

/// The nodes of a cycle that is reachable from `start`, in order. Without recursion, because users choose the depth.
pub(crate) fn find_cycle<N: Ord + Copy>(start: N, successors: &mut dyn FnMut(N) -> Vec<N>) -> Option<Vec<N>> {
    let mut path = vec![(start, successors(start).into_iter())];
    let mut on_path = BTreeSet::from([start]);
    let mut visited = BTreeSet::from([start]);
    while let Some((node, rest)) = path.last_mut() {
        match rest.next() {
            Some(next) if on_path.contains(&next) => {
                return Some(path.iter().map(|(node, _)| *node).skip_while(|node| *node != next).collect());
            }
            Some(next) if visited.insert(next) => {
                on_path.insert(next);
                path.push((next, successors(next).into_iter()));
            }
            Some(_) => {}
            None => {
                on_path.remove(node);
                path.pop();
            }
        }
    }
    None
}
