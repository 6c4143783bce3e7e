//! Policies that let the jobs of an open cluster go on reading their variables once the cluster is closed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use orch_acl::{Policy, Workload};
use orch_admission::task_variables::workloads;
use orch_model::acl::{AclPolicy, WorkloadScope};
use orch_model::admission::{TaskRead, reads_of_task};
use orch_model::job::JobStatus;
use orch_model::kv::{self, KeyQuery};
use orch_model::variable::check_path;
use orch_model::{Job, JobKey, Namespace};
use orch_state::State;
use orch_state::commands::ChangeAcl;
use sha2::{Digest as _, Sha256};

use super::acl::change;
use crate::call::Call;
use crate::control::Consistency;
use crate::error::Error;
use crate::forward::other_region::authority;

/// Policies that are proposed at a time.
const BATCH: usize = 64;

/// Characters of a job's ID in the name of its policy.
const ID_CHARS: usize = 64;

/// The policies for all jobs, and what they cannot cover.
#[derive(Debug, Default)]
pub(crate) struct JobPolicies {
    pub(crate) policies: Vec<AclPolicy>,
    pub(crate) warnings: Vec<String>,
}

/// Stores the policies. It is called before the cluster is closed, so that no task is ever denied.
pub(crate) async fn attach(call: &Call) -> Result<JobPolicies, Error> {
    // Under access control, tasks have what they may have. A job must not gain a variable by naming it.
    if call.agent.is_secured() {
        return Ok(JobPolicies::default());
    }
    let control = call.agent.control()?;
    let view = control.view(Consistency::Linearizable).await?;
    let mut needed = JobPolicies::needed_in(&view);
    if authority(&**control, &view).is_some() {
        // The replication would delete them.
        let advice = |policy: AclPolicy| {
            format!("{}: apply this policy in the authoritative region:\n{}", policy.description, policy.rules)
        };
        needed.warnings.extend(needed.policies.drain(..).map(advice));
    }
    drop(view);
    for batch in needed.policies.chunks(BATCH) {
        let writes = batch.iter().map(|policy| change(call, ChangeAcl::PutPolicy(policy.clone())));
        futures::future::try_join_all(writes).await?;
    }
    Ok(needed)
}

impl JobPolicies {
    fn needed_in(state: &State) -> Self {
        // An allocation or a child may run an earlier version, which reads other variables.
        let stored = state.jobs().filter(|row| row.job.parent_id.is_empty() || row.status != JobStatus::Dead);
        let running = state.allocs().filter(|alloc| !alloc.is_client_terminal()).map(|alloc| &alloc.job);
        let mut seen = BTreeSet::new();
        let versions = stored.map(|row| &row.job).chain(running);
        let mut jobs = BTreeMap::<JobKey, Needs>::new();
        for job in versions.filter(|job| seen.insert((job.key(), job.job_modify_index))) {
            jobs.entry(JobKey::new(&job.namespace, &job.submitted_id().into())).or_default().add(state, job);
        }
        let mut all = Self::default();
        for (key, needs) in jobs {
            let mut warn = |text: &str| all.warnings.push(format!("{}: {text}", title(&key)));
            if needs.reads_unknown {
                warn("it may read variables or keys that its job file does not spell out: attach a policy for them");
            }
            if needs.reads_nodes {
                warn(r#"its templates call `nodes`: attach a policy with `node { policy = "read" }`"#);
            }
            match needs.policy(&key) {
                Some(policy) if Policy::parse(&policy.name, &policy.rules).is_ok() => all.policies.push(policy),
                Some(_) => warn("it reads more variables than a policy can name: attach one with patterns"),
                None => {}
            }
        }
        all
    }
}

/// The reads of the tasks of a job that their implicit permissions do not cover.
#[derive(Debug, Default)]
struct Needs {
    /// A capability by namespace, and by path or pattern. `read` includes `list`.
    grants: BTreeMap<String, BTreeMap<String, &'static str>>,
    reads_nodes: bool,
    reads_unknown: bool,
}

impl Needs {
    fn add(&mut self, state: &State, job: &Job) {
        for (workload, task) in workloads(job) {
            for read in reads_of_task(task, &job.namespace) {
                match read {
                    TaskRead::Variable { namespace, path } => self.add_variable(state, &workload, &namespace, path),
                    TaskRead::VariableList { namespace, prefix } => self.add_list(&namespace, &prefix),
                    TaskRead::Keys(query) => self.add_keys(state, &job.namespace, &query),
                    TaskRead::Nodes => self.reads_nodes = true,
                    TaskRead::Unknown => self.reads_unknown = true,
                }
            }
        }
    }

    fn add_variable(&mut self, state: &State, workload: &Workload, namespace: &str, path: String) {
        // A policy would outlast the job's removal from the readers.
        let own = state.variable(&namespace.into(), &path).filter(|_| namespace == workload.namespace);
        if own.is_some_and(|variable| variable.readers.contains(&workload.job_id)) {
            return;
        }
        // No variable has an invalid name, and a `*` in one would grant many.
        if is_plain(namespace) && check_path(&path).is_ok() && !workload.owns(namespace, &path) {
            self.paths_in(namespace).insert(path, "read");
        }
    }

    fn add_list(&mut self, namespace: &str, prefix: &str) {
        if (namespace == "*" || is_plain(namespace)) && is_plain(prefix) {
            self.paths_in(namespace).entry(format!("{prefix}*")).or_insert("list");
        }
    }

    /// Keys of the job's own namespace need no policy. Keys that `default` lacks may come from Consul.
    fn add_keys(&mut self, state: &State, own: &Namespace, query: &KeyQuery) {
        let shared = Namespace::new(Namespace::DEFAULT);
        let path = kv::path_of(&query.name);
        if *own == shared {
            return;
        }
        if query.is_folder && state.variables_below(&shared, &path).next().is_some() {
            self.paths_in(Namespace::DEFAULT).insert(format!("{path}*"), "read");
        } else if state.variable(&shared, &path).is_some() && state.variable(own, &path).is_none() {
            self.paths_in(Namespace::DEFAULT).insert(path, "read");
        }
    }

    fn paths_in(&mut self, namespace: &str) -> &mut BTreeMap<String, &'static str> {
        self.grants.entry(namespace.to_owned()).or_default()
    }

    fn policy(&self, job: &JobKey) -> Option<AclPolicy> {
        let mut rules = String::new();
        for (namespace, paths) in &self.grants {
            writeln!(rules, "namespace {namespace:?} {{\n  variables {{").ok()?;
            for (path, capability) in paths {
                writeln!(rules, "    path {path:?} {{ capabilities = [{capability:?}] }}").ok()?;
            }
            rules.push_str("  }\n}\n");
        }
        let scope =
            WorkloadScope { namespace: job.namespace.clone(), job_id: job.job_id.clone(), ..WorkloadScope::default() };
        (!rules.is_empty()).then(|| AclPolicy {
            name: policy_name(job),
            description: title(job).chars().take(256).collect(),
            rules,
            workloads: Some(scope),
            ..AclPolicy::default()
        })
    }
}

/// Whether the text has only characters of paths, none of which is special in a policy.
fn is_plain(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_~/".contains(&byte))
}

fn title(job: &JobKey) -> String {
    format!("Job {:?} in namespace {:?}", job.job_id.as_str(), job.namespace.as_str())
}

/// The hash tells jobs apart whose IDs differ only in characters that a policy's name cannot have.
fn policy_name(job: &JobKey) -> String {
    let plain = job.job_id.as_str().chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' });
    let hash = Sha256::digest(title(job));
    format!("job-{}-{}", plain.take(ID_CHARS).collect::<String>(), hex::encode(&hash[..6]))
}
