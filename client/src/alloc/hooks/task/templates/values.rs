//! The values that a task's templates read: its environment, and variables from the servers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::OptionFuture;
use orch_catalog::{Catalog, Instances, Interest, Namespaces};
use orch_model::AllocId;
use orch_model::kv::{KeyQuery, KeyValues};
use orch_model::node::ListedNode;
use orch_model::service::{ServiceRegistration, ServiceStub};
use orch_template::{DataSource, Lookup, ServiceScope, Variable, VariablePath, VaultRequest};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::{info, warn};

use super::consul_keys::ConsulKeys;
use super::guesses::Guesses;
use super::node_list::NodeList;
use super::{PrepareError, TaskSetup};
use crate::alloc::hooks::task::variables::{KnownVariables, VariableQuery, VariableReader};
use crate::alloc::hooks::task::vault::VaultValues;

/// Pause before the servers are asked again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The values of one task.
pub(super) struct TaskValues {
    alloc: AllocId,
    env: BTreeMap<String, String>,
    reader: VariableReader,
    known: Mutex<KnownVariables>,
    /// Why the servers have not answered for variables and keys, while they do not.
    read_error: Mutex<Option<String>>,
    /// The variables that templates have read so far.
    wanted: Mutex<VariableQuery>,
    /// Notified when a template reads another variable for the first time.
    wants_more: Notify,
    changes: watch::Sender<u64>,
    vault: VaultValues,
    /// Without it, keys are read from variables.
    consul: Option<ConsulKeys>,
    nodes: NodeList,
    catalog: Arc<Catalog>,
    pub(super) guesses: Guesses,
    /// Whether templates have read the list of all services.
    reads_list: AtomicBool,
    /// The services that templates have read, as they were at the last signal of a change.
    services: Mutex<BTreeMap<String, (Interest, Option<Instances>)>>,
}

impl fmt::Debug for TaskValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskValues").field("alloc", &self.alloc).finish_non_exhaustive()
    }
}

impl TaskValues {
    /// `is_running` says that the task runs already.
    pub(super) fn new(
        setup: &TaskSetup,
        env: BTreeMap<String, String>,
        is_running: bool,
        guesses: Guesses,
    ) -> Result<Self, PrepareError> {
        Ok(Self {
            alloc: setup.alloc.id,
            env,
            reader: VariableReader::new(setup)?,
            known: Mutex::default(),
            read_error: Mutex::default(),
            wanted: Mutex::default(),
            wants_more: Notify::new(),
            changes: watch::Sender::new(0),
            vault: VaultValues::new(setup, is_running),
            consul: ConsulKeys::new(setup)?,
            nodes: NodeList::new(setup)?,
            catalog: Arc::clone(&setup.context.services.catalog),
            guesses,
            reads_list: AtomicBool::new(false),
            services: Mutex::default(),
        })
    }

    /// Keeps the values current, from the first time that a template reads them. Never returns.
    pub(super) async fn follow(&self) {
        let vault = self.vault.follow(|| self.changes.send_modify(|count| *count += 1));
        let consul = OptionFuture::from(self.consul.as_ref().map(|consul| consul.follow(&self.changes)));
        tokio::join!(self.follow_variables(), self.follow_services(), self.nodes.follow(&self.changes), vault, consul);
    }

    async fn follow_services(&self) {
        let mut changes = self.catalog.changes();
        // The catalogue lives as long as the agent.
        while changes.changed().await.is_ok() {
            let mut has_changed = false;
            for (name, (_, seen)) in self.services.lock().iter_mut() {
                let now = self.catalog.look_up(name);
                has_changed |= now.as_ref().map(Arc::as_ptr) != seen.as_ref().map(Arc::as_ptr);
                *seen = now;
            }
            if has_changed || self.reads_list.load(Ordering::Relaxed) {
                self.changes.send_modify(|count| *count += 1);
            }
        }
    }

    async fn follow_variables(&self) {
        self.wants_more.notified().await;
        let mut index = 0;
        loop {
            let wanted = self.wanted.lock().clone();
            let read = tokio::select! {
                read = self.reader.read(&wanted, index) => read,
                () = self.wants_more.notified() => {
                    index = 0;
                    continue;
                }
            };
            match read {
                Ok((variables, newest)) => {
                    if self.read_error.lock().take().is_some() {
                        info!(alloc_id = %self.alloc, "variables are available again");
                    }
                    index = newest;
                    self.replace(variables);
                }
                Err(error) => {
                    if self.read_error.lock().replace(error.to_string()).is_none() {
                        warn!(alloc_id = %self.alloc, %error, "cannot read variables for templates: retrying");
                    }
                    // An upgraded server may have more to say about the same index.
                    index = 0;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn replace(&self, variables: KnownVariables) {
        let mut known = self.known.lock();
        if *known != variables {
            *known = variables;
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Looks a variable up. It is missing until the servers have answered.
    fn look_up<T>(
        &self,
        path: &VariablePath,
        find: impl FnOnce(&KnownVariables, &VariablePath) -> Lookup<T>,
    ) -> Lookup<T> {
        let path = self.reader.full_path(path);
        let known = self.known.lock();
        if known.denied.contains(&path) {
            return Lookup::Unavailable(format!("this task may not read {path}: {}", self.reader.advice(&path)));
        }
        if known.asked.paths.contains(&path) {
            return find(&known, &path);
        }
        if self.wanted.lock().paths.insert(path) {
            self.wants_more.notify_one();
        }
        Lookup::Missing
    }
}

impl DataSource for TaskValues {
    fn env(&self, name: &str) -> Option<String> {
        self.env.get(name).cloned()
    }

    fn service(&self, name: &str, scope: ServiceScope) -> Lookup<Vec<ServiceRegistration>> {
        // Locked first, so that `follow_services` cannot pass over a change between this lookup and its record.
        let mut read = self.services.lock();
        let found = self.catalog.look_up(name);
        if !read.contains_key(name) {
            read.insert(name.to_owned(), (self.catalog.follow(name), found.clone()));
        }
        drop(read);
        let Some(found) = found else { return Lookup::Missing };
        let own = &self.reader.namespace;
        let instances = match &scope {
            ServiceScope::OwnNamespace => self.catalog.select(name, &found, Namespaces::Only(own)),
            ServiceScope::Named(namespace) => self.catalog.select(name, &found, Namespaces::named(namespace)),
            ServiceScope::OwnOrDefault => {
                self.guesses.instances(name, &found, self.catalog.select(name, &found, Namespaces::MeantIn(own)))
            }
        };
        Lookup::Found(instances.to_vec())
    }

    fn services(&self, scope: ServiceScope) -> Lookup<Vec<ServiceStub>> {
        self.reads_list.store(true, Ordering::Relaxed);
        let Some(namespaces) = self.catalog.list() else { return Lookup::Missing };
        let own = &self.reader.namespace;
        Lookup::Found(match &scope {
            ServiceScope::OwnNamespace => Namespaces::Only(own).services(&namespaces),
            ServiceScope::Named(namespace) => Namespaces::named(namespace).services(&namespaces),
            ServiceScope::OwnOrDefault => self.guesses.services(&namespaces, own),
        })
    }

    fn variable(&self, path: &VariablePath) -> Lookup<Variable> {
        self.look_up(path, |known, path| known.found.get(path).cloned().map_or(Lookup::Missing, Lookup::Found))
    }

    fn variable_exists(&self, path: &VariablePath) -> Lookup<bool> {
        self.look_up(path, |known, path| Lookup::Found(known.found.contains_key(path)))
    }

    fn variables(&self, prefix: &VariablePath) -> Lookup<Vec<Variable>> {
        let prefix = self.reader.full_path(prefix);
        let known = self.known.lock();
        if !known.asked.prefixes.contains(&prefix) {
            if self.wanted.lock().prefixes.insert(prefix) {
                self.wants_more.notify_one();
            }
            return Lookup::Missing;
        }
        let below = known.listed.iter().filter(|(path, _)| path.is_below(&prefix));
        let below = below.map(|(path, &revision)| Variable { path: path.clone(), revision, items: BTreeMap::new() });
        Lookup::Found(below.collect())
    }

    fn keys(&self, query: &KeyQuery) -> Lookup<KeyValues> {
        if let Some(consul) = &self.consul {
            return consul.look_up(query);
        }
        let known = self.known.lock();
        let Some(values) = known.keys.as_ref().filter(|_| known.asked.keys.contains(query)) else {
            if self.wanted.lock().keys.insert(query.clone()) {
                self.wants_more.notify_one();
            }
            return Lookup::Missing;
        };
        let found = values.range(query.name.clone()..).take_while(|(key, _)| query.includes(key));
        Lookup::Found(found.map(|(key, value)| (key.clone(), value.clone().into_bytes())).collect())
    }

    fn read_error(&self) -> Option<String> {
        self.read_error.lock().clone()
    }

    fn nodes(&self) -> Lookup<Vec<ListedNode>> {
        self.nodes.look_up()
    }

    fn vault(&self, request: &VaultRequest) -> Lookup<serde_json::Value> {
        self.vault.look_up(request)
    }

    fn changes(&self) -> Option<watch::Receiver<u64>> {
        Some(self.changes.subscribe())
    }
}
