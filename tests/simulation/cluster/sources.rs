//! A repository that users push to, and the leader's two loops for the sources that follow it.

use orch_apps::SecretStore;
use orch_model::acl::SecretHash;
use orch_model::apps::{App, AppKey, RenderedCommit, Rendering, SyncRequest};
use orch_model::gitops::SourceSettings;

use super::*;
use crate::jobs::JobKind;
use crate::scenario::SourceAction;

/// Each is also the name of its source.
const FOLDERS: [&str; 2] = ["a", "b"];
const KINDS: [JobKind; 5] =
    [JobKind::Service, JobKind::Batch, JobKind::Migration, JobKind::Autoscaled, JobKind::TwoGroups];

/// By the ID of the job: its folder and its file.
type Commit = BTreeMap<String, (&'static str, Job)>;

/// The ID of a commit is its position.
#[derive(Debug, Default)]
pub(crate) struct Repository(Vec<Commit>);

impl Repository {
    pub(crate) fn folder_of(&self, commit: &str, job: &JobKey) -> Option<&'static str> {
        Some(self.0[commit.parse::<usize>().ok()?].get(job.job_id.as_str())?.0)
    }

    /// Adds a commit with these jobs, each in its folder.
    pub(super) fn commit(&mut self, jobs: Vec<(&'static str, Job)>) {
        self.0.push(jobs.into_iter().map(|(folder, job)| (job.id.to_string(), (folder, job))).collect());
    }

    fn render(&self, source: &AppKey) -> Option<RenderedCommit> {
        let rendering = |job: &Job| {
            let job = Job { namespace: source.namespace.clone(), ..job.clone() };
            Arc::new(Rendering { file: format!("{}/{}", source.name, job.id), job, ..Rendering::default() })
        };
        let own = self.0.last()?.values().filter(|(folder, _)| *folder == source.name);
        let renderings = own.map(|(_, job)| rendering(job)).collect();
        Some(RenderedCommit { id: (self.0.len() - 1).to_string(), renderings, ..RenderedCommit::default() })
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
        commit.retain(|_, (_, job)| !job.task_groups.is_empty());
        let kind = self.random_item(&KINDS)?;
        let mut job = jobs::random_job(kind, &mut self.seed);
        let folder = self.random_item(&FOLDERS)?;
        let id = job.id.to_string();
        let verb = match (self.seed.below(10), commit.remove(&id)) {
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
        commit.extend((verb != "removes").then(|| (id.clone(), (folder, job))));
        self.repository.0.push(commit);
        Some(format!("commit {} {verb} {folder}/{id}", self.repository.0.len() - 1))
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
