//! Tests of whole rounds, on a state that real commands have made. No scheduler runs, so a service stays `progressing`.

mod commits;
mod data;
mod drift;
mod nodes;
mod pruning;
mod rights;
mod services;
mod submissions;

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_admission::Settings;
use orch_api::gitops::{GitSource as Report, SourceJobStatus, SourceStatus};
use orch_model::acl::SecretHash;
use orch_model::apps::{App, AppKey, Grant, RenderedCommit, Rendering, ServiceRendering, SyncRequest};
use orch_model::evaluation::{EvalStatus, Evaluation};
use orch_model::gitops::{GitSource, SourceSettings};
use orch_model::job::{Dependency, ParameterizedJobConfig};
use orch_model::seed::Seed;
use orch_model::{ClusterId, EvalId, Job, JobKey, Namespace, Nanos, Timestamp, testing};
use orch_state::commands::{
    AdvanceApp, AppStep, ChangeSource, DeregisterJob, FormCluster, PutEvals, RegisterJob, SourceChange,
};
use orch_state::{Command, Entry, RULES, Reply, State, apply};

use crate::{Cluster, SecretStore, accept, plan, report};

const SHOP: &str = "shop";

struct Leader {
    state: State,
    settings: Settings,
    requires_tokens: bool,
    now: Timestamp,
    /// Those of every variable.
    item_names: BTreeSet<String>,
    commits: u64,
}

impl SecretStore for Leader {
    fn item_names(&self, _: &Namespace, _: &str) -> BTreeSet<String> {
        self.item_names.clone()
    }

    fn token(&self) -> Option<SecretHash> {
        None
    }
}

fn key(name: &str) -> AppKey {
    AppKey::of_source(&"default".into(), name)
}

fn job_key(id: &str) -> JobKey {
    testing::job(id, 1).key()
}

/// A job that is healthy as soon as it is registered. `version` stands for any change.
fn template(id: &str, version: u32) -> Job {
    let meta = [("version".to_owned(), version.to_string())].into();
    Job {
        r#type: "batch".into(),
        parameterized_job: Some(ParameterizedJobConfig::default()),
        meta,
        ..testing::job(id, 1)
    }
}

fn after(target: &str, job: Job) -> Job {
    let dependency = Dependency { job: target.into(), condition: "healthy".into(), ..Dependency::default() };
    Job { depends_on: vec![dependency], ..job }
}

fn file(job: Job) -> Rendering {
    Rendering { file: format!("{}.nomad.hcl", job.id), job, ..Rendering::default() }
}

impl Leader {
    /// With the source `shop`.
    fn new(settings: SourceSettings) -> Self {
        let mut leader = Self {
            state: State::default(),
            settings: Settings { drivers: vec!["mock_driver"], ..Settings::default() },
            requires_tokens: false,
            now: Timestamp(1_790_000_000_000_000_000),
            item_names: BTreeSet::new(),
            commits: 0,
        };
        leader.write(Command::FormCluster(FormCluster { cluster_id: ClusterId::default(), version: RULES }));
        leader.apply_source(SHOP, settings, None);
        leader
    }

    fn try_write(&mut self, command: Command) -> Reply {
        let index = self.state.last_index().0 + 1;
        let reply = apply(&mut self.state, index, &Entry::new(RULES, self.now, command)).reply;
        assert_eq!(orch_state::invariants::check(&self.state), Vec::<String>::new());
        reply
    }

    #[track_caller]
    fn write(&mut self, command: Command) {
        let reply = self.try_write(command);
        assert!(!matches!(reply, Reply::Rejected(_)), "{reply:?}");
    }

    fn change(&mut self, name: &str, change: SourceChange) {
        self.write(Command::ChangeSource(ChangeSource { key: key(name), change }.into()));
    }

    fn apply_source(&mut self, name: &str, settings: SourceSettings, grant: Option<Grant>) {
        let settings = SourceSettings { url: "https://git.example.com/deploy".into(), ..settings }.canonical().unwrap();
        self.change(name, SourceChange::Put { settings: settings.into(), grant });
    }

    fn cluster(&self) -> Cluster<'_> {
        Cluster {
            settings: &self.settings,
            region: "global",
            requires_tokens: self.requires_tokens,
            allowed_urls: &[],
            now: self.now,
        }
    }

    fn source(&self, name: &str) -> Arc<App> {
        Arc::clone(self.state.app(&key(name)).unwrap())
    }

    fn eval_id(&self) -> EvalId {
        EvalId::from_uuid(Seed::new(self.state.last_index().0).uuid())
    }

    fn take(&mut self, name: &str, steps: Vec<AppStep>) {
        let source = self.source(name);
        steps.into_iter().for_each(|step| self.write(Command::AdvanceApp(AdvanceApp::new(&source, step).into())));
    }

    /// Lets a source fetch the newest commit, in which its folder has these files.
    fn fetch(&mut self, name: &str, files: Vec<Rendering>) {
        self.fetch_with(name, files, Vec::new());
    }

    fn fetch_with(&mut self, name: &str, files: Vec<Rendering>, services: Vec<ServiceRendering>) {
        let renderings = files.into_iter().map(Arc::new).collect();
        let services = services.into_iter().map(Arc::new).collect();
        let commit = RenderedCommit { id: self.commits.to_string(), renderings, services, ..RenderedCommit::default() };
        let steps = accept(&self.state, self.cluster(), &self.source(name), &commit);
        self.take(name, steps.unwrap_or_else(|error| vec![AppStep::Report { commit: commit.id, error }]));
    }

    fn steps(&self, name: &str) -> Vec<AdvanceApp> {
        self.steps_of(&key(name))
    }

    fn steps_of(&self, key: &AppKey) -> Vec<AdvanceApp> {
        let Some(app) = self.state.app(key) else { return Vec::new() };
        plan(&self.state, self.cluster(), app, self, Seed::new(!self.state.last_index().0)).steps
    }

    fn settle(&mut self, name: &str) -> Vec<String> {
        self.settle_app(&key(name))
    }

    /// Carries plans out until one is empty. Returns the writes, such as `Commit web`.
    fn settle_app(&mut self, key: &AppKey) -> Vec<String> {
        let mut writes = Vec::new();
        for _ in 0..8 {
            let steps = self.steps_of(key);
            if steps.is_empty() {
                return writes;
            }
            for step in steps {
                if let AppStep::Write { job, cause, .. } = &step.step {
                    writes.push(format!("{cause:?} {}", job.job_id));
                }
                if let AppStep::Service(service) = &step.step {
                    writes.push(format!("{:?} service {}", service.action, service.name.name));
                }
                if let AppStep::Yield { job, groups, .. } = &step.step {
                    writes.push(format!("Yield {} {}", job.job_id, groups.join(" ")));
                }
                self.write(Command::AdvanceApp(step.into()));
            }
        }
        panic!("the plans do not end: {writes:?}");
    }

    fn push_files(&mut self, files: Vec<Rendering>) -> Vec<String> {
        self.commits += 1;
        self.fetch(SHOP, files);
        self.settle(SHOP)
    }

    fn push(&mut self, jobs: impl IntoIterator<Item = Job>) -> Vec<String> {
        self.push_files(jobs.into_iter().map(file).collect())
    }

    fn sync(&mut self, is_confirmed: bool) -> Vec<String> {
        self.change(SHOP, SourceChange::Sync(SyncRequest { is_confirmed }));
        self.look_again();
        self.settle(SHOP)
    }

    /// A look that finds the commit as it was.
    fn look_again(&mut self) {
        let GitSource { commit, error, .. } = self.source(SHOP).source.clone().unwrap();
        self.take(SHOP, vec![AppStep::Report { commit, error }]);
    }

    fn stored(&self, id: &str) -> Job {
        Job::clone(self.state.job(&job_key(id)).unwrap())
    }

    /// Registers a job as a user does.
    fn run(&mut self, mut job: Job) {
        orch_model::admission::canonicalize(&mut job, &self.settings.context("global"));
        self.write(Command::RegisterJob(RegisterJob::new(job, self.eval_id()).into()));
    }

    fn stop(&mut self, id: &str, purge: bool) {
        let eval_id = self.eval_id();
        let stop = DeregisterJob {
            job: job_key(id),
            purge,
            eval_id,
            eval_priority: None,
            no_shutdown_delay: false,
            submitter: None,
        };
        self.write(Command::DeregisterJob(stop));
    }

    /// Ends the evaluations of a job that has nothing to place.
    fn schedule(&mut self, id: &str) {
        let key = job_key(id);
        let pending = self.state.live_evals_of_job(&key).map(|eval| Evaluation::clone(eval));
        let evals = pending.map(|eval| Evaluation { status: EvalStatus::Complete, ..eval }).collect();
        self.write(Command::PutEvals(PutEvals { evals }));
    }

    fn report(&self) -> Report {
        report(&self.state, &self.source(SHOP), self.now)
    }

    /// The status of a job of `shop`, with its reason.
    fn standing(&self, id: &str) -> (SourceJobStatus, String) {
        let job = self.report().jobs.into_iter().find(|job| job.id == id).unwrap();
        (job.status, job.reason)
    }

    fn status(&self, id: &str) -> SourceJobStatus {
        self.standing(id).0
    }

    fn wait(&mut self, seconds: i64) {
        self.now = self.now.plus(Nanos::from_secs(seconds));
    }
}

const NOTHING: [&str; 0] = [];
