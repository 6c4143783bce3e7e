//! Plans a source whenever it or its jobs change, and proposes the steps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_apps::{Plan, SecretStore};
use orch_model::Namespace;
use orch_model::acl::SecretHash;
use orch_model::gitops::GitSource;
use orch_model::seed::Seed;
use orch_state::commands::{AdvanceSource, SourceStep};
use orch_state::{Scope, State, Table};
use tracing::{debug, info, warn};

use super::volumes::VolumeProvider;
use super::{SourceRunner, audit};
use crate::consensus::ConsensusError;
use crate::repositories::Repositories;

pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);
/// For what no change of the source's namespaces shows: the end of a pause in healing, a new node, another policy.
const WITH_OBSTACLES: Duration = Duration::from_secs(5);
const WITHOUT_OBSTACLES: Duration = Duration::from_secs(60);
/// The pause after a plan is so many times its duration, which bounds the cost in a busy namespace.
const REST_FACTOR: u32 = 10;
const REST: std::ops::Range<Duration> = Duration::from_millis(20)..Duration::from_secs(2);

const TABLES: [Table; 5] = [Table::Sources, Table::Jobs, Table::Deployments, Table::Intentions, Table::Variables];

pub(super) async fn run(runner: &SourceRunner) {
    let mut volumes = VolumeProvider::default();
    loop {
        let (state, source) = runner.read().await;
        let seen = state.highest_scope_index();
        let has_obstacles = state.managed_jobs(&source.key).any(|managed| managed.obstacle.is_some());
        let began = Instant::now();
        let Plan { steps, missing_volumes } = plan(runner, state, &source).await;
        // Admission, which takes most of the time, is not repeated for the jobs that are written.
        let rest =
            if steps.is_empty() { (began.elapsed() * REST_FACTOR).clamp(REST.start, REST.end) } else { Duration::ZERO };
        if !take_steps(runner, &source, steps).await {
            continue;
        }
        if volumes.provide(runner, &source, missing_volumes).await {
            continue;
        }
        tokio::time::sleep(rest).await;
        let namespaces = source
            .settings
            .namespaces
            .iter()
            .map(|name| Namespace::from(name.as_str()))
            .chain([source.key.namespace.clone()]);
        let scopes: Vec<Scope> =
            namespaces.flat_map(|namespace| TABLES.map(|table| Scope::Namespace(table, namespace.clone()))).collect();
        let pause = if has_obstacles { WITH_OBSTACLES } else { WITHOUT_OBSTACLES };
        runner.server.node.store().wait(&scopes, seen, Instant::now() + pause).await;
    }
}

async fn plan(runner: &SourceRunner, state: Arc<State>, source: &Arc<GitSource>) -> Plan {
    let repositories = Arc::clone(&runner.server.repositories);
    let source = Arc::clone(source);
    let plan = move || {
        let secrets = Variables { repositories: &repositories, state: &state, source: &source };
        orch_apps::plan(&state, repositories.cluster(&state), &source, &secrets, Seed::new(rand::random()))
    };
    tokio::task::spawn_blocking(plan).await.unwrap_or_default()
}

/// Returns whether all were taken. If not, the plan is outdated.
async fn take_steps(runner: &SourceRunner, source: &GitSource, steps: Vec<AdvanceSource>) -> bool {
    for step in steps {
        let written =
            if let SourceStep::Write { job, cause, .. } = &step.step { Some((job.clone(), *cause)) } else { None };
        let proposal = runner.propose(step);
        let result = match &written {
            Some((job, cause)) => audit::recorded(runner, source, job, *cause, proposal).await,
            None => proposal.await,
        };
        match (result, written) {
            (Ok(()), Some((job, cause))) => {
                info!(source = %source.key, commit = source.applied_commit, job = job.to_string(), ?cause, "source wrote a job")
            }
            (Ok(()), None) => {}
            (Err(ConsensusError::Rejected(rejection)), _) => {
                debug!(source = %source.key, %rejection, "step of a source is outdated");
                tokio::time::sleep(REST.start).await;
                return false;
            }
            (Err(error), _) => {
                warn!(source = %source.key, %error, "cannot write for a source: retrying");
                tokio::time::sleep(WITH_OBSTACLES).await;
                return false;
            }
        }
    }
    true
}

/// A variable that cannot be decrypted counts as missing, so that its job waits.
struct Variables<'a> {
    repositories: &'a Repositories,
    state: &'a State,
    source: &'a GitSource,
}

impl SecretStore for Variables<'_> {
    fn item_names(&self, namespace: &Namespace, path: &str) -> BTreeSet<String> {
        self.repositories.items(self.state, namespace, path).ok().flatten().unwrap_or_default().into_keys().collect()
    }

    fn token(&self) -> Option<SecretHash> {
        orch_apps::permit_fetch(self.state, self.repositories.cluster(self.state), self.source).ok()?;
        let items = self
            .repositories
            .items(self.state, &self.source.key.namespace, &self.source.settings.credentials)
            .ok()??;
        let token = uuid::Uuid::try_parse(items.get("token")?.trim()).ok()?;
        Some(orch_http::hash_of_token(&token.to_string()))
    }
}
