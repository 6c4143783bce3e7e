//! Services of other namespaces that a task's templates found while an agent up to 0.4.0 ran it.
//!
//! Those agents took a service from any namespace that had instances. Rendering without it would restart the task, so its
//! allocation keeps what it had, and is listed. Newer agents leave a record before a task starts, which says that it has none.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use orch_catalog::{Namespaces, in_namespace};
use orch_model::Namespace;
use orch_model::allocation::EventKind;
use orch_model::service::{NamespaceServices, ServiceRegistration, ServiceStub};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tracing::warn;

use crate::alloc::hooks::{TaskReport, TaskReporter};

/// Maximum number of services that an event names.
const MAX_NAMED: usize = 5;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct GuessRecord {
    /// The namespace for each name.
    services: BTreeMap<String, String>,
    /// Whether `services` lists all namespaces.
    lists_all: bool,
}

/// The guesses of one task.
#[derive(Debug)]
pub(super) struct Guesses {
    file: PathBuf,
    /// Whether an older agent has rendered the task's files, so that first lookups show what it has guessed.
    is_inherited: bool,
    state: Mutex<GuessState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct GuessState {
    record: GuessRecord,
    seen_names: BTreeSet<String>,
    has_seen_list: bool,
    /// The record as it was last saved and reported.
    published: Option<GuessRecord>,
}

impl Guesses {
    /// `directory` is one that the task cannot write to.
    pub(super) async fn load(directory: &Path, is_running: bool) -> Self {
        let file = directory.join("guessed-services.json");
        let saved = tokio::fs::read(&file).await;
        let is_missing = saved.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        let record: GuessRecord = saved.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        if is_missing && !is_running {
            save(&file, &record).await;
        }
        let is_inherited = is_missing && is_running;
        let published = if is_inherited { None } else { Some(record.clone()) };
        let state = Mutex::new(GuessState { record, published, ..GuessState::default() });
        Self { file, is_inherited, state, changed: Notify::new() }
    }

    /// The instances for a name without a namespace: those that it `means`, or the guessed ones among `all`.
    pub(super) fn instances<'a>(
        &self,
        name: &str,
        all: &'a [ServiceRegistration],
        means: &'a [ServiceRegistration],
    ) -> &'a [ServiceRegistration] {
        let mut state = self.state.lock();
        // A template that lists all namespaces goes on to ask for each new service in them.
        let may_guess = self.is_inherited || state.record.lists_all;
        let is_first = may_guess && state.seen_names.insert(name.to_owned());
        if is_first || state.record.services.contains_key(name) {
            self.changed.notify_one();
        }
        if !means.is_empty() {
            state.record.services.remove(name);
            return means;
        }
        if is_first && let Some(namespace) = guess(all) {
            state.record.services.entry(name.to_owned()).or_insert_with(|| namespace.to_owned());
        }
        state.record.services.get(name).map_or(means, |namespace| in_namespace(all, namespace))
    }

    /// The services that a template in the namespace `own` lists.
    pub(super) fn services(&self, list: &[NamespaceServices], own: &str) -> Vec<ServiceStub> {
        let meant = Namespaces::MeantIn(own).services(list);
        let mut state = self.state.lock();
        if self.is_inherited && !std::mem::replace(&mut state.has_seen_list, true) {
            state.record.lists_all = Namespaces::All.services(list) != meant;
            self.changed.notify_one();
        }
        if state.record.lists_all { Namespaces::All.services(list) } else { meant }
    }

    /// Publishes each change. Never returns.
    pub(super) async fn follow(&self, reporter: &TaskReporter) {
        loop {
            self.changed.notified().await;
            self.publish(reporter).await;
        }
    }

    /// Saves and reports the record, if it has changed.
    pub(super) async fn publish(&self, reporter: &TaskReporter) {
        let Some(record) = self.unpublished() else { return };
        save(&self.file, &record).await;
        let names = record.services.iter().map(|(name, namespace)| format!("service \"{name}?ns={namespace}\""));
        let spelled: Vec<_> =
            record.lists_all.then(|| "services \"?ns=*\"".to_owned()).into_iter().chain(names).collect();
        if !spelled.is_empty() {
            let text = format!(
                "Only this allocation still gets services of other namespaces. To keep them, write: {}",
                spelled[..spelled.len().min(MAX_NAMED)].join(", ")
            );
            reporter.send(TaskReport::Event(EventKind::TaskSetup(text.into()).into())).await;
        }
        reporter.send(TaskReport::GuessesNamespaces(!spelled.is_empty())).await;
        self.state.lock().published = Some(record);
    }

    fn unpublished(&self) -> Option<GuessRecord> {
        let state = self.state.lock();
        let is_news = match &state.published {
            Some(published) => *published != state.record,
            None => state.has_seen_list || !state.seen_names.is_empty(),
        };
        is_news.then(|| state.record.clone())
    }
}

/// The choice of older agents for a namespace without instances: `default`, else the namespace with the oldest instance.
fn guess(all: &[ServiceRegistration]) -> Option<&str> {
    let first = all.iter().min_by_key(|instance| (instance.namespace != Namespace::DEFAULT, instance.create_index));
    first.map(|instance| instance.namespace.as_str())
}

async fn save(file: &Path, record: &GuessRecord) {
    if let Err(error) = tokio::fs::write(file, serde_json::to_vec(record).unwrap_or_default()).await {
        warn!(path = %file.display(), %error, "cannot record the namespaces of a template's services");
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    fn instances(namespaces: &[&str]) -> Vec<ServiceRegistration> {
        let instance = |namespace: &&str| ServiceRegistration { namespace: (*namespace).into(), ..Default::default() };
        namespaces.iter().map(instance).collect()
    }

    /// Publishes, and returns whether the task is reported to guess.
    async fn reported(guesses: &Guesses) -> Option<bool> {
        let (sender, mut reports) = mpsc::channel(4);
        guesses.publish(&TaskReporter::new(sender, 0)).await;
        loop {
            if let (_, TaskReport::GuessesNamespaces(is_guessing)) = reports.recv().await? {
                return Some(is_guessing);
            }
        }
    }

    #[tokio::test]
    async fn a_task_of_an_older_agent_keeps_its_guess_until_its_own_service_runs() {
        let dir = tempfile::tempdir().unwrap();
        let all = instances(&["production", "staging"]);
        let (production, own) = all.split_at(1);
        let guesses = Guesses::load(dir.path(), true).await;
        assert_eq!(guesses.instances("db", production, &[]), production);
        assert_eq!(reported(&guesses).await, Some(true));

        let restarted = Guesses::load(dir.path(), true).await;
        assert_eq!(restarted.instances("db", production, &[]), production);
        assert_eq!(restarted.instances("db", &all, own), own);
        assert_eq!(restarted.instances("db", production, &[]), []);
        assert_eq!(reported(&restarted).await, Some(false));
    }

    #[tokio::test]
    async fn no_task_begins_to_guess() {
        let all = instances(&["production", "staging"]);
        let (production, own) = all.split_at(1);
        for is_inherited in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let guesses = Guesses::load(dir.path(), is_inherited).await;
            assert_eq!(guesses.instances("db", &all, own), own);
            assert_eq!(guesses.instances("db", production, &[]), []);
            assert_ne!(reported(&guesses).await, Some(true));
            assert_eq!(Guesses::load(dir.path(), true).await.instances("db", production, &[]), []);
        }
    }

    #[tokio::test]
    async fn only_a_task_of_an_older_agent_lists_the_services_of_other_namespaces() {
        let services = vec![ServiceStub { service_name: "db".into(), tags: Vec::new() }];
        let list = [NamespaceServices { namespace: "production".into(), services }];
        for (is_inherited, expected) in [(true, 1), (false, 0)] {
            let dir = tempfile::tempdir().unwrap();
            assert_eq!(Guesses::load(dir.path(), is_inherited).await.services(&list, "staging").len(), expected);
        }
    }
}
