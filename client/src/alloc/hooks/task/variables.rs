//! The variables that a task reads, from the servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_api::variable::TaskVariables;
use orch_model::AllocId;
use orch_model::kv::{self, KeyQuery};
use orch_model::variable::MAX_ITEMS_BYTES;
use orch_template::{Variable, VariablePath, VariableRevision};

use super::{PrepareError, TaskSetup};
use crate::session::{ServerError, ServerLink};

/// Size limit of an answer, for JSON with many escapes and 64 variables.
const MAX_ANSWER_BYTES: usize = 64 * 2 * MAX_ITEMS_BYTES;

/// Asks for variables on behalf of a task.
#[derive(Debug, Clone)]
pub(super) struct VariableReader {
    servers: Arc<ServerLink>,
    alloc: AllocId,
    /// The job that a user has submitted.
    job: String,
    task: String,
    pub(super) namespace: String,
}

/// The variables that a task reads.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct VariableQuery {
    /// Variables to read with their items.
    pub(super) paths: BTreeSet<VariablePath>,
    /// Prefixes of variables to list.
    pub(super) prefixes: BTreeSet<VariablePath>,
    pub(super) keys: BTreeSet<KeyQuery>,
}

/// The answer of the servers to a query.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct KnownVariables {
    pub(super) asked: VariableQuery,
    /// The requested variables that exist.
    pub(super) found: BTreeMap<VariablePath, Variable>,
    /// The variables below the requested prefixes, without items.
    pub(super) listed: BTreeMap<VariablePath, VariableRevision>,
    /// Paths that the task may not read.
    pub(super) denied: BTreeSet<VariablePath>,
    /// The requested keys that exist; `None` from a server that knows no keys.
    pub(super) keys: Option<BTreeMap<String, String>>,
}

impl VariableReader {
    pub(super) fn new(setup: &TaskSetup) -> Result<Self, PrepareError> {
        Ok(Self {
            servers: Arc::clone(&setup.context.servers),
            alloc: setup.alloc.id,
            job: setup.alloc.job.submitted_id().to_owned(),
            task: setup.task()?.name.clone(),
            namespace: setup.alloc.job.namespace.to_string(),
        })
    }

    /// What to do about a full path that the task may not read.
    pub(super) fn advice(&self, denied: &VariablePath) -> String {
        if denied.namespace != self.namespace {
            return "attach a policy to its job with `orch acl policy apply -job`".to_owned();
        }
        let command = orch_model::variable::reader_command(&self.namespace, &denied.path, &self.job);
        format!("name its job as a reader: `{command}`")
    }

    /// `path` with the task's own namespace if it names none.
    pub(super) fn full_path(&self, path: &VariablePath) -> VariablePath {
        let namespace = if path.namespace.is_empty() { &self.namespace } else { &path.namespace };
        VariablePath { namespace: namespace.clone(), path: path.path.clone() }
    }

    /// The wanted variables, once one of them is newer than `index`; with their index.
    pub(super) async fn read(&self, wanted: &VariableQuery, index: u64) -> Result<(KnownVariables, u64), ServerError> {
        let joined =
            |paths: &BTreeSet<VariablePath>| paths.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let keys = wanted.keys.iter().map(|query| kv::path_of(&query.name) + if query.is_folder { "*" } else { "" });
        let keys = keys.collect::<Vec<_>>().join(",");
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("task", &self.task)
            .append_pair("paths", &joined(&wanted.paths))
            .append_pair("prefixes", &joined(&wanted.prefixes))
            .append_pair("keys", &keys)
            .finish();
        let answer = self.servers.get_newer(self.alloc, "variables", &query, index, MAX_ANSWER_BYTES);
        let (body, newest) = answer.await?;
        // The error of the parser would show a part of the secret.
        let answer: TaskVariables =
            serde_json::from_slice(&body).map_err(|_| ServerError::Failed("the answer is malformed".into()))?;
        Ok((KnownVariables::from_answer(wanted, answer), newest))
    }
}

impl KnownVariables {
    fn from_answer(asked: &VariableQuery, answer: TaskVariables) -> Self {
        let TaskVariables { variables, denied, listed, keys } = answer;
        // Servers that cannot list for a task still send the variables of its job.
        let listed = listed.as_ref().unwrap_or(&variables).iter().map(path_and_revision);
        let listed = listed.filter(|(path, _)| asked.prefixes.iter().any(|prefix| path.is_below(prefix))).collect();
        let found = variables.into_iter().map(|variable| {
            let (path, revision) = path_and_revision(&variable);
            (path.clone(), Variable { path, revision, items: variable.items })
        });
        Self {
            asked: asked.clone(),
            found: found.filter(|(path, _)| asked.paths.contains(path)).collect(),
            listed,
            keys,
            denied: denied.iter().map(|path| VariablePath::parse(path)).collect(),
        }
    }
}

fn path_and_revision(variable: &orch_api::Variable) -> (VariablePath, VariableRevision) {
    let &orch_api::Variable { create_index, modify_index, create_time, modify_time, .. } = variable;
    let path = VariablePath { namespace: variable.namespace.clone(), path: variable.path.clone() };
    (path, VariableRevision { create_index, modify_index, create_time, modify_time })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_an_older_server_have_the_variables_of_the_job() {
        let asked = VariableQuery { prefixes: [VariablePath::parse("nomad@default")].into(), ..Default::default() };
        let stored =
            |path: &str| orch_api::Variable { namespace: "default".into(), path: path.into(), ..Default::default() };
        let answer = TaskVariables { variables: vec![stored("nomad/jobs/web"), stored("app")], ..Default::default() };
        let known = KnownVariables::from_answer(&asked, answer);
        assert_eq!(known.listed.into_keys().collect::<Vec<_>>(), [VariablePath::parse("nomad/jobs/web@default")]);
        assert!(known.found.is_empty(), "items that no template reads are not kept");
    }
}
