//! Plans an application whenever it or its jobs change, and proposes the steps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_apps::{Plan, SecretStore};
use orch_model::Namespace;
use orch_model::acl::SecretHash;
use orch_model::apps::App;
use orch_model::seed::Seed;
use orch_state::commands::AdvanceApp;
use orch_state::{Scope, State, Table};
use tracing::{debug, info, warn};

use super::volumes::VolumeProvider;
use super::{AppRunner, audit};
use crate::consensus::ConsensusError;
use crate::repositories::Repositories;

pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);
/// For what no change of its namespaces shows: the end of a pause in healing, a new node, another policy.
const WITH_OBSTACLES: Duration = Duration::from_secs(5);
const WITHOUT_OBSTACLES: Duration = Duration::from_secs(60);
/// The pause after a plan is so many times its duration, which bounds the cost in a busy namespace.
const REST_FACTOR: u32 = 10;
const REST: std::ops::Range<Duration> = Duration::from_millis(20)..Duration::from_secs(2);

const TABLES: [Table; 6] =
    [Table::Apps, Table::Jobs, Table::Deployments, Table::Intentions, Table::StandaloneServices, Table::Variables];

pub(super) async fn run(runner: &AppRunner) {
    let mut volumes = VolumeProvider::default();
    loop {
        let (state, app) = runner.read().await;
        let seen = state.highest_scope_index();
        if orch_apps::is_at_rest(&state, &app) {
            let jobs = state.managed_jobs(&app.key).map(|managed| Scope::Job(Table::Jobs, managed.key()));
            let scopes: Vec<Scope> = jobs.chain([runner.scope(Table::Apps)]).collect();
            drop(state);
            runner.server.node.store().changed(&scopes, seen).await;
            continue;
        }
        let has_obstacles = state.managed_jobs(&app.key).any(|managed| managed.obstacle.is_some())
            || app.services.iter().any(|managed| managed.is_due || !managed.refusal.is_empty());
        let is_waiting = has_obstacles
            || state.managed_jobs(&app.key).any(|managed| !managed.is_wanted())
            || app.services.iter().any(|managed| !managed.is_wanted);
        let began = Instant::now();
        let Plan { steps, missing_volumes } = plan(runner, state, &app).await;
        // Admission, which takes most of the time, is not repeated for the jobs that are written.
        let rest =
            if steps.is_empty() { (began.elapsed() * REST_FACTOR).clamp(REST.start, REST.end) } else { Duration::ZERO };
        if !take_steps(runner, &app, steps).await {
            continue;
        }
        if volumes.provide(runner, &app, missing_volumes).await {
            continue;
        }
        tokio::time::sleep(rest).await;
        let pause = if has_obstacles { WITH_OBSTACLES } else { WITHOUT_OBSTACLES };
        runner.server.node.store().wait(&scopes(&app, is_waiting), seen, Instant::now() + pause).await;
    }
}

/// A handover, and the release of a job, wait for allocations to end. The switch of a service waits for a ready one.
fn scopes(app: &App, with_allocs: bool) -> Vec<Scope> {
    let further = app.further_namespaces().iter().map(|name| Namespace::from(name.as_str()));
    let mut scopes = Vec::new();
    for namespace in further.chain([app.key.namespace.clone()]) {
        scopes.extend(TABLES.map(|table| Scope::Namespace(table, namespace.clone())));
        if with_allocs {
            scopes.push(Scope::Namespace(Table::Allocs, namespace));
        }
    }
    scopes
}

async fn plan(runner: &AppRunner, state: Arc<State>, app: &Arc<App>) -> Plan {
    let repositories = Arc::clone(&runner.server.repositories);
    let app = Arc::clone(app);
    let plan = move || {
        let secrets = Variables { repositories: &repositories, state: &state, app: &app };
        orch_apps::plan(&state, repositories.cluster(&state), &app, &secrets, Seed::new(rand::random()))
    };
    tokio::task::spawn_blocking(plan).await.unwrap_or_default()
}

/// Returns whether all were taken. If not, the plan is outdated.
async fn take_steps(runner: &AppRunner, app: &App, steps: Vec<AdvanceApp>) -> bool {
    for step in steps {
        let written = audit::Write::of(app, &step.step);
        let proposal = runner.propose(step);
        let result = match &written {
            Some(write) => audit::recorded(runner, app, write, proposal).await,
            None => proposal.await,
        };
        match (result, written) {
            (Ok(()), Some(audit::Write { subject: audit::Subject::Job(job), cause })) => {
                info!(app = %app.key, commit = app.applied_commit(), job = job.to_string(), cause, "application wrote a job")
            }
            (Ok(()), Some(audit::Write { subject: audit::Subject::Service(name), cause })) => {
                info!(app = %app.key, commit = app.applied_commit(), service = name.name, cause, "application wrote a service")
            }
            (Ok(()), None) => {}
            (Err(ConsensusError::Rejected(rejection)), _) => {
                debug!(app = %app.key, %rejection, "step of an application is outdated");
                tokio::time::sleep(REST.start).await;
                return false;
            }
            (Err(error), _) => {
                warn!(app = %app.key, %error, "cannot write for an application: retrying");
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
    app: &'a App,
}

impl SecretStore for Variables<'_> {
    fn item_names(&self, namespace: &Namespace, path: &str) -> BTreeSet<String> {
        self.repositories.items(self.state, namespace, path).ok().flatten().unwrap_or_default().into_keys().collect()
    }

    fn token(&self) -> Option<SecretHash> {
        orch_apps::permit_fetch(self.state, self.repositories.cluster(self.state), self.app).ok()?;
        let items = self
            .repositories
            .items(self.state, &self.app.key.namespace, &self.app.source.as_ref()?.settings.credentials)
            .ok()??;
        let token = uuid::Uuid::try_parse(items.get("token")?.trim()).ok()?;
        Some(orch_http::hash_of_token(&token.to_string()))
    }
}
