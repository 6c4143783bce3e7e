//! Fetches and renders the commits of sources, within limits that keep one namespace from starving another.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use orch_apps::Cluster;
use orch_fetch::repository::{self, Checkout, Login, Remote};
use orch_model::Namespace;
use orch_model::apps::{App, RenderRequest, RenderedCommit};
use orch_model::gitops::SourceSettings;
use orch_model::variable::{Items, Variable};
use orch_state::State;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::clock::wall_clock;
use crate::config::Config;
use crate::consensus::Store;
use crate::keyring::Keyring;

/// Of a namespace, at a time. A lookup mostly waits for the network, and a rendering takes a core and much memory.
const LOOKUPS: usize = 8;
const CHECKOUTS: usize = 2;
/// The part of the lookups that sources can take whose last one has failed, so that repositories that hang leave room.
const FAILING_LOOKUPS: usize = 4;
/// Sources of one branch share a lookup for this part of their interval, because each lookup starts three processes.
const SHARED_PART: u32 = 10;
const MAX_SHARED_AGE: Duration = Duration::from_secs(60);

/// The namespace, URL, credentials and reference of a source.
type Branch = [String; 4];

#[derive(Debug)]
pub(crate) struct Repositories {
    config: Arc<Config>,
    store: Arc<Store>,
    keyring: Arc<Keyring>,
    turns: Mutex<BTreeMap<Namespace, Weak<Turns>>>,
    /// The last commit of each branch, and when its lookup began.
    recent: Mutex<BTreeMap<Branch, (Instant, String)>>,
}

#[derive(Debug)]
struct Turns {
    lookups: Semaphore,
    failing_lookups: Semaphore,
    checkouts: Semaphore,
}

impl Repositories {
    pub(crate) fn new(config: Arc<Config>, store: Arc<Store>, keyring: Arc<Keyring>) -> Self {
        Self { config, store, keyring, turns: Mutex::default(), recent: Mutex::default() }
    }

    pub(crate) fn cluster(&self, state: &State) -> Cluster<'_> {
        Cluster {
            settings: &self.config.gitops.admission,
            region: &self.config.region,
            requires_tokens: self.config.access_mode(state) == orch_http::AccessMode::Secured,
            allowed_urls: &self.config.gitops.allowed_urls,
            now: wall_clock().max(state.now()),
        }
    }

    /// The commit that the source's reference names now.
    pub(crate) async fn look_up(&self, app: &App, has_failed: bool) -> Result<String, String> {
        let settings = settings_of(app)?;
        let remote = self.remote(app)?;
        let branch =
            [app.key.namespace.as_str(), &settings.url, &settings.credentials, &settings.reference].map(str::to_owned);
        // A `sync`, a webhook and a sibling need a look that begins after their request.
        if !app.awaits_fetch()
            && let Some((at, commit)) = self.recent.lock().get(&branch)
            && at.elapsed() < (settings.interval.to_std() / SHARED_PART).min(MAX_SHARED_AGE)
        {
            return Ok(commit.clone());
        }
        let turns = self.turns_of(&app.key.namespace);
        let _failing_turn = if has_failed { Some(turns.failing_lookups.acquire().await) } else { None };
        let _turn = turns.lookups.acquire().await;
        let began = Instant::now();
        let commit = repository::look_up(&self.config.gitops.exe, &remote, &settings.reference).await?;
        let mut recent = self.recent.lock();
        recent.retain(|_, (at, _)| at.elapsed() < MAX_SHARED_AGE);
        recent.insert(branch, (began, commit.clone()));
        Ok(commit)
    }

    pub(crate) async fn render(&self, app: &App, reference: &str) -> Result<RenderedCommit, String> {
        let turns = self.turns_of(&app.key.namespace);
        let _turn = turns.checkouts.acquire().await;
        let checkout = Checkout::new(&self.config.gitops.exe, &self.remote(app)?, reference).await?;
        let rendered = checkout.read(&RenderRequest::of(app, settings_of(app)?)).await?;
        let Checkout { commit, author, subject, .. } = &checkout;
        Ok(RenderedCommit { id: commit.clone(), author: author.clone(), subject: subject.clone(), ..rendered })
    }

    /// The decrypted items of a variable; `None` if it does not exist.
    pub(crate) fn items(&self, state: &State, namespace: &Namespace, path: &str) -> Result<Option<Items>, String> {
        let Some(variable) = state.variable(namespace, path) else { return Ok(None) };
        let plain = self.keyring.open_sealed(&Variable::seal_context(namespace, path), &variable.items);
        let plain = plain.map_err(|error| format!("cannot decrypt the variable {path}: {error}"))?;
        serde_json::from_slice(&plain).map_err(|_| format!("the items of the variable {path} are damaged"))
    }

    fn remote(&self, app: &App) -> Result<Remote, String> {
        let state = self.store.snapshot();
        orch_apps::permit_fetch(&state, self.cluster(&state), app)?;
        let settings = settings_of(app)?;
        let url = settings.url.clone();
        let proxy = self.config.gitops.proxy.clone();
        let path = &settings.credentials;
        if path.is_empty() {
            return Ok(Remote { url, login: Login::default(), proxy });
        }
        let mut items = self
            .items(&state, &app.key.namespace, path)?
            .ok_or_else(|| format!("the variable {path}, for the credentials, does not exist"))?;
        let names = ["username", "password", "ca_cert", "ssh_key", "known_hosts"];
        if !names.iter().chain(&["token", "webhook_secret"]).any(|name| items.contains_key(*name)) {
            return Err(format!("the variable {path} needs `username` and `password`, or `ssh_key` and `known_hosts`"));
        }
        let [username, password, ca_cert, ssh_key, known_hosts] =
            names.map(|name| items.remove(name).unwrap_or_default());
        Ok(Remote { url, login: Login { username, password, ca_cert, ssh_key, known_hosts }, proxy })
    }

    fn turns_of(&self, namespace: &Namespace) -> Arc<Turns> {
        let mut all = self.turns.lock();
        all.retain(|_, turns| turns.strong_count() > 0);
        all.get(namespace).and_then(Weak::upgrade).unwrap_or_else(|| {
            let [lookups, failing_lookups, checkouts] = [LOOKUPS, FAILING_LOOKUPS, CHECKOUTS].map(Semaphore::new);
            let turns = Arc::new(Turns { lookups, failing_lookups, checkouts });
            all.insert(namespace.clone(), Arc::downgrade(&turns));
            turns
        })
    }
}

fn settings_of(app: &App) -> Result<&SourceSettings, &'static str> {
    app.source.as_ref().map(|source| &source.settings).ok_or("the application has no source")
}
