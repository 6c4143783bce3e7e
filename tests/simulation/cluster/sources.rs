//! A repository that users push to, and the leader's two loops for the sources that follow it.

use orch_apps::SecretStore;
use orch_model::acl::SecretHash;
use orch_model::apps::{App, AppKey, RenderedCommit, Rendering, ServiceRendering, SyncRequest};
use orch_model::gitops::SourceSettings;
use orch_model::mesh::StandaloneService;

use super::*;
use crate::jobs::JobKind;
use crate::scenario::SourceAction;

/// Each is also the name of its source.
const FOLDERS: [&str; 2] = ["a", "b"];
const KINDS: [JobKind; 5] =
    [JobKind::Service, JobKind::Batch, JobKind::Migration, JobKind::Autoscaled, JobKind::TwoGroups];

#[derive(Debug, Clone, Default)]
struct Commit {
    /// By ID: the folder and the file.
    jobs: BTreeMap<String, (&'static str, Job)>,
    /// By name.
    services: BTreeMap<String, (&'static str, StandaloneService)>,
}

/// The ID of a commit is its position.
#[derive(Debug, Default)]
pub(crate) struct Repository(Vec<Commit>);

impl Repository {
    /// The ID of the newest commit.
    pub(crate) fn head(&self) -> Option<String> {
        Some(self.0.len().checked_sub(1)?.to_string())
    }

    pub(crate) fn folder_of(&self, commit: &str, job: &JobKey) -> Option<&'static str> {
        Some(self.0[commit.parse::<usize>().ok()?].jobs.get(job.job_id.as_str())?.0)
    }

    /// The service of that name in the source's folder, as of its applied commit.
    pub(crate) fn service_of(&self, source: &App, name: &str) -> Option<StandaloneService> {
        let (folder, service) = self.0[source.applied_commit().parse::<usize>().ok()?].services.get(name)?;
        let namespace = source.key.namespace.to_string();
        (*folder == source.key.name).then(|| StandaloneService { namespace, ..service.clone() })
    }

    /// Adds a commit with these jobs, each in its folder.
    pub(super) fn commit(&mut self, jobs: Vec<(&'static str, Job)>) {
        let jobs = jobs.into_iter().map(|(folder, job)| (job.id.to_string(), (folder, job))).collect();
        self.0.push(Commit { jobs, ..Commit::default() });
    }

    fn render(&self, source: &AppKey) -> Option<RenderedCommit> {
        let rendering = |job: &Job| {
            let job = Job { namespace: source.namespace.clone(), ..job.clone() };
            Arc::new(Rendering { file: format!("{}/{}", source.name, job.id), job, ..Rendering::default() })
        };
        let commit = self.0.last()?;
        let own = commit.jobs.values().filter(|(folder, _)| *folder == source.name);
        let renderings = own.map(|(_, job)| rendering(job)).collect();
        let mut services = Vec::new();
        for (folder, service) in commit.services.values().filter(|(folder, _)| *folder == source.name) {
            let file = format!("{folder}/{}", service.name);
            let service = StandaloneService { namespace: source.namespace.to_string(), ..service.clone() };
            services.push(Arc::new(ServiceRendering { service, file, intentions: Vec::new() }));
        }
        Some(RenderedCommit { id: (self.0.len() - 1).to_string(), renderings, services, ..RenderedCommit::default() })
    }
}

struct NoSecrets;

impl SecretStore for NoSecrets {
    fn item_names(&self, _: &Namespace, _: &str) -> BTreeSet<String> {
        BTreeSet::new()
    }

    fn token(&self) -> Option<SecretHash> {
        None
    }
}

impl Cluster {
    pub(super) fn act_on_source(&mut self, action: SourceAction) -> Option<String> {
        let key = AppKey::of_source(&self.random_tenant(), self.random_item(&FOLDERS)?);
        let change = match action {
            SourceAction::Push => return self.push(),
            SourceAction::Apply => {
                let [prune, heal, adopt] = [80, 50, 60].map(|percent| self.chance(percent));
                let settings =
                    SourceSettings { path: key.name.clone(), prune, heal, adopt, ..SourceSettings::default() };
                SourceChange::Put { settings: Box::new(settings), grant: None }
            }
            SourceAction::Sync => SourceChange::Sync(SyncRequest { is_confirmed: self.chance(50) }),
            SourceAction::Pause => SourceChange::Pause,
            SourceAction::Resume => SourceChange::Resume,
            SourceAction::Delete => SourceChange::Delete,
        };
        let line = format!("gitops {key} {change:?}");
        self.propose(Command::ChangeSource(ChangeSource { key, change }.into()), Proposer::User);
        Some(line)
    }

    fn push(&mut self) -> Option<String> {
        let mut commit = self.repository.0.last().cloned().unwrap_or_default();
        commit.jobs.retain(|_, (_, job)| !job.task_groups.is_empty());
        let kind = self.random_item(&KINDS)?;
        let mut job = jobs::random_job(kind, &mut self.seed);
        let folder = self.random_item(&FOLDERS)?;
        let id = job.id.to_string();
        let verb = match (self.seed.below(10), commit.jobs.remove(&id)) {
            (0..3, Some(_)) => "removes",
            (3..5, Some((_, unchanged))) => {
                job = unchanged;
                "moves"
            }
            (5, _) => {
                job.task_groups.clear();
                "breaks"
            }
            _ => "writes",
        };
        commit.jobs.extend((verb != "removes").then(|| (id.clone(), (folder, job))));
        let mut line = format!("commit {} {verb} {folder}/{id}", self.repository.0.len());
        if self.chance(50) {
            line = format!("{line}, and {}", self.edit_service(&mut commit)?);
        }
        self.repository.0.push(commit);
        Some(line)
    }

    /// Writes, moves or removes the file of a standalone service.
    fn edit_service(&mut self, commit: &mut Commit) -> Option<String> {
        let mut service = self.random_service(&Vec::from_iter(commit.jobs.keys().cloned()))?;
        let folder = self.random_item(&FOLDERS)?;
        match (self.seed.below(3), commit.services.remove(&service.name)) {
            (0, Some(_)) => return Some(format!("removes the service {}", service.name)),
            (1, Some((_, unchanged))) => service = unchanged,
            _ => {}
        }
        let text = format!("has {service:?} in {folder}");
        commit.services.insert(service.name.clone(), (folder, service));
        Some(text)
    }

    pub(super) fn with_settings<T>(&self, run: impl FnOnce(orch_apps::Cluster<'_>) -> T) -> T {
        let settings = orch_admission::Settings { drivers: vec!["mock_driver"], ..Default::default() };
        let now = self.now().wall.max(self.state.now());
        run(orch_apps::Cluster {
            settings: &settings,
            region: "global",
            requires_tokens: false,
            allowed_urls: &[],
            now,
        })
    }

    /// What a look at the repository would store now.
    fn fetched(&self, source: &App) -> Option<AdvanceApp> {
        let commit = self.repository.render(&source.key).filter(|_| !source.is_paused && !source.is_submitted())?;
        let is_known = !source.awaits_fetch() && source.source.as_ref()?.commit == commit.id;
        if is_known {
            return None;
        }
        let step = match self.with_settings(|cluster| orch_apps::accept(&self.state, cluster, source, &commit)) {
            _ if source.has_rendered(&commit.id) => AppStep::Report { commit: commit.id, error: String::new() },
            Ok(mut steps) => steps.remove(0),
            Err(error) => AppStep::Report { commit: commit.id, error },
        };
        Some(AdvanceApp::new(source, step))
    }

    fn next_step(&self, source: &App, seed: Seed) -> Option<AdvanceApp> {
        self.with_settings(|cluster| orch_apps::plan(&self.state, cluster, source, &NoSecrets, seed))
            .steps
            .into_iter()
            .next()
    }

    /// One source at a time, so that the sources of a branch are at different commits for a while.
    pub(super) fn fetch_sources(&mut self) {
        let sources: Vec<_> = self.state.sources().cloned().collect();
        if sources.is_empty() || self.chance(50) {
            return;
        }
        if let Some(step) = self.random_item(&sources).and_then(|source| self.fetched(&source)) {
            self.propose_for(LeaderTask::Fetches, Command::AdvanceApp(step.into()));
        }
    }

    /// One step of a plan, as if the leader could be lost after each.
    pub(super) fn advance_sources(&mut self) {
        if !self.has(Feature::GitOps) && !self.has(Feature::AppData) {
            return;
        }
        let seed = Seed::new(self.seed.next_u64());
        let step = self.state.apps().find_map(|source| self.next_step(source, seed));
        step.into_iter().for_each(|step| self.propose_for(LeaderTask::Sources, Command::AdvanceApp(step.into())));
    }

    pub(super) fn has_due_source(&self) -> bool {
        self.state.apps().any(|source| self.fetched(source).is_some() || self.next_step(source, Seed::new(1)).is_some())
    }
}
