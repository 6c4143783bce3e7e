//! Workload identity: the signed tokens of a task, and the socket on which it reaches the API with them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_driver::start_step;
use orch_driver::task_api::SOCKET_NAME;
use orch_failure::OutageLog;
use orch_model::Nanos;
use orch_model::allocation::{Diagnosis, EventCode};
use orch_model::ids::Secret;
use orch_model::job::{Task, WorkloadIdentity};
use orch_template::Sandbox;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

mod api_socket;
mod guest_data;
mod hold;
mod tokens;

use self::api_socket::ApiSocket;
use self::guest_data::GuestData;
use self::tokens::{Token, TokenStore};
use super::{Changed, Effects, PrepareError, PreparedTask, TaskHook, TaskReport, TaskSetup};
use crate::alloc::hooks::interpolate::Variables;
use crate::session::ServerError;

/// Pause before the servers are asked again for a token without which the task cannot start.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The same if the task has one that is still valid.
const RENEWAL_RETRY_DELAY: Duration = Duration::from_secs(15);
/// Shortest time between two renewals, for tokens with a tiny `ttl`.
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
/// Longest time until a step of a clock is noticed.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// How long a task that has a valid token waits for a newer one before it starts.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The tokens, secrets and API socket of one task. They outlast its restarts.
#[derive(Default)]
pub(crate) struct TaskIdentity {
    /// The task's present tokens.
    tokens: Arc<Mutex<Vec<Token>>>,
    /// Environment variables with tokens.
    env: Mutex<BTreeMap<String, String>>,
    /// The values of its `secret` blocks, as of its last start.
    secrets: Mutex<Option<Arc<BTreeMap<String, String>>>>,
    renewal: Mutex<Option<AbortOnDropHandle<()>>>,
    /// Replaces the task's Consul token before it expires.
    consul_replacement: Mutex<Option<AbortOnDropHandle<()>>>,
    socket: Mutex<Option<ApiSocket>>,
}

impl fmt::Debug for TaskIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TaskIdentity")
    }
}

impl TaskIdentity {
    /// Environment variables that identify the task.
    fn env(&self) -> BTreeMap<String, String> {
        self.env.lock().clone()
    }

    pub(super) fn secrets(&self) -> Option<Arc<BTreeMap<String, String>>> {
        self.secrets.lock().clone()
    }

    pub(super) fn keep_secrets(&self, secrets: Arc<BTreeMap<String, String>>) {
        *self.secrets.lock() = Some(secrets);
    }

    pub(super) fn set_consul_replacement(&self, replacement: Option<AbortOnDropHandle<()>>) {
        *self.consul_replacement.lock() = replacement;
    }

    /// Ends the renewal of tokens and the access to the API.
    pub(crate) fn stop(&self) {
        self.renewal.lock().take();
        self.consul_replacement.lock().take();
        self.socket.lock().take();
    }

    /// Listens on the socket for the task, unless it does already.
    async fn listen(&self, setup: &TaskSetup) -> Result<(), PrepareError> {
        if self.socket.lock().is_some() {
            return Ok(());
        }
        let secrets = setup.dir.task(&setup.task()?.name).secrets;
        let (context, tokens) = (Arc::clone(&setup.context), Arc::clone(&self.tokens));
        match ApiSocket::open(&secrets, context, tokens, setup.reporter.clone(), GuestData::of(setup)?).await {
            Ok(socket) => *self.socket.lock() = Some(socket),
            Err(error) => {
                warn!(alloc_id = %setup.alloc.id, %error, "a task cannot reach the API: its socket is missing")
            }
        }
        Ok(())
    }

    /// Takes over tokens, and renews them before they expire.
    fn use_tokens(&self, setup: &TaskSetup, tokens: Vec<Token>, secrets_dir: &str) -> Result<(), PrepareError> {
        *self.env.lock() = token_variables(setup.task()?, &tokens, secrets_dir);
        let must_renew = tokens.iter().any(|token| token.lifetime > Nanos::ZERO);
        *self.tokens.lock() = tokens;
        *self.renewal.lock() = must_renew
            .then(|| AbortOnDropHandle::new(tokio::spawn(renew(setup.for_background(), Arc::clone(&self.tokens)))));
        Ok(())
    }
}

/// A new token for the identity `name`, which others accept in exchange for one of theirs.
pub(super) async fn request_token(setup: &TaskSetup, name: &str) -> Result<Secret<String>, ServerError> {
    let found = tokens::request(setup, &[name.to_owned()]).await?.into_iter().next();
    found.map(|token| token.text).ok_or_else(|| ServerError::Failed("the answer has no token".into()))
}

/// Writes a token into a file of the task.
pub(super) async fn write_token(setup: &TaskSetup, path: &str, token: &Secret<String>) -> Result<(), PrepareError> {
    write_into(setup, vec![(path.to_owned(), token.reveal().clone())]).await
}

/// The identities whose tokens the task gets.
fn wanted(task: &Task) -> impl Iterator<Item = &WorkloadIdentity> {
    task.identity.iter().chain(&task.identities).filter(|identity| identity.env || identity.file)
}

/// Whether the task gets any tokens.
pub(super) fn has_tokens(task: &Task) -> bool {
    wanted(task).next().is_some()
}

fn is_default(identity: &WorkloadIdentity) -> bool {
    identity.name == "default"
}

fn token_variables(task: &Task, tokens: &[Token], secrets_dir: &str) -> BTreeMap<String, String> {
    let mut env = BTreeMap::new();
    for identity in wanted(task).filter(|identity| identity.env) {
        let Some(token) = tokens.iter().find(|token| token.name == identity.name) else { continue };
        let name = if is_default(identity) { "NOMAD_TOKEN".into() } else { format!("NOMAD_TOKEN_{}", identity.name) };
        env.insert(name, token.text.reveal().clone());
        env.insert("NOMAD_UNIX_ADDR".into(), format!("unix://{secrets_dir}/{SOCKET_NAME}"));
    }
    env
}

/// Writes the tokens into the files that the identities name.
async fn write_files(setup: &TaskSetup, tokens: &[Token]) -> Result<(), PrepareError> {
    let task = setup.task()?;
    let file = |identity: &WorkloadIdentity| {
        let token = tokens.iter().find(|token| token.name == identity.name)?;
        let path = match (&identity.filepath, is_default(identity)) {
            (path, _) if !path.is_empty() => path.clone(),
            (_, true) => "secrets/nomad_token".into(),
            (_, false) => format!("secrets/nomad_{}.jwt", identity.name),
        };
        Some((path, token.text.reveal().clone()))
    };
    write_into(setup, wanted(task).filter(|identity| identity.file).filter_map(file).collect()).await
}

async fn write_into(setup: &TaskSetup, files: Vec<(String, String)>) -> Result<(), PrepareError> {
    let dirs = setup.dir.task(&setup.task()?.name);
    let sandbox = Sandbox::new(dirs.task, dirs.shared);
    let written = start_step(move || {
        files.iter().try_for_each(|(path, token)| sandbox.write_file(path.as_ref(), token.as_bytes(), 0o644))
    });
    match written.await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(PrepareError::Setup(format!("cannot write a token: {error}"))),
        Err(error) => Err(PrepareError::Setup(error.to_string())),
    }
}

/// Gives the task its tokens, and access to the API.
pub(super) struct IdentityHook;

#[async_trait]
impl TaskHook for IdentityHook {
    fn name(&self) -> &'static str {
        "identity"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        setup.identity.listen(setup).await?;
        // They were read before the task had a directory.
        super::secrets::keep(setup).await?;
        if !has_tokens(setup.task()?) {
            return Ok(());
        }
        let tokens = tokens_to_start(setup).await?;
        write_files(setup, &tokens).await?;
        setup.identity.use_tokens(setup, tokens, secrets_dir(&prepared.variables))?;
        self.env(setup, prepared).await
    }

    async fn env(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        prepared.variables.env.extend(setup.identity.env());
        Ok(())
    }

    async fn resume(&self, setup: &TaskSetup) -> Result<(), PrepareError> {
        setup.identity.listen(setup).await?;
        if !has_tokens(setup.task()?) {
            return Ok(());
        }
        let tokens = TokenStore::from_setup(setup)?.read().await;
        setup.identity.use_tokens(setup, tokens, secrets_dir(&setup.variables(&BTreeMap::new())?))
    }
}

fn secrets_dir(variables: &Variables) -> &str {
    variables.env.get("NOMAD_SECRETS_DIR").map_or("/secrets", String::as_str)
}

/// The tokens of a task that starts: the last run's tokens, as long as they are valid or no server is reachable.
async fn tokens_to_start(setup: &TaskSetup) -> Result<Vec<Token>, PrepareError> {
    let store = TokenStore::from_setup(setup)?;
    let names: Vec<_> = wanted(setup.task()?).map(|identity| identity.name.clone()).collect();
    let now = setup.context.clock.now();
    let kept = store.read().await;
    let are_valid = names.iter().all(|name| kept.iter().any(|token| token.name == *name && token.is_valid(now)));
    // Work on the node must not wait for a token that only a server could check. It is renewed with the next session.
    let must_do = setup.is_cut_off() && names.iter().all(|name| kept.iter().any(|token| token.name == *name));
    if must_do || are_valid && !kept.iter().any(|token| token.is_due(0.5, &setup.context.clock)) {
        return Ok(kept);
    }
    let mut outage = OutageLog::default();
    loop {
        let request = tokens::request(setup, &names);
        let answer = if are_valid {
            let late = |_| Err(ServerError::Failed("the servers are not reachable".into()));
            tokio::time::timeout(RENEWAL_TIMEOUT, request).await.unwrap_or_else(late)
        } else {
            request.await
        };
        match answer {
            Ok(tokens) => {
                store.write(&tokens).await?;
                return Ok(tokens);
            }
            Err(_) if are_valid => return Ok(kept),
            Err(reason) => outage.failed(|| {
                setup
                    .reporter
                    .wait(Diagnosis::new(EventCode::AwaitsIdentity, "an identity token").because(reason.to_string()));
            }),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Replaces tokens at half of their life, and applies the `change_mode` of their identities.
async fn renew(setup: TaskSetup, current: Arc<Mutex<Vec<Token>>>) {
    let clock = setup.context.clock.clone();
    let mut outage = OutageLog::default();
    // Tasks that were started together do not renew together.
    let share = rand::rng().random_range(0.5..0.6);
    loop {
        let next = current.lock().iter().filter_map(|token| token.time_until(share, &clock)).min();
        let Some(pause) = next else { return };
        tokio::time::sleep(pause.clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
        let is_due = |token: &&Token| token.is_due(share, &clock);
        let names: Vec<_> = current.lock().iter().filter(is_due).map(|token| token.name.clone()).collect();
        if names.is_empty() {
            continue;
        }
        match replace(&setup, &current, &names).await {
            Ok(effects) => {
                outage.succeeded();
                if !effects.is_empty() {
                    setup.reporter.send(TaskReport::Changed(Changed::Identities, effects)).await;
                }
            }
            Err(error) => {
                outage.failed(|| {
                    warn!(alloc_id = %setup.alloc.id, error, "cannot renew the identity tokens of a task: retrying");
                });
                tokio::time::sleep(RENEWAL_RETRY_DELAY).await;
            }
        }
    }
}

async fn replace(setup: &TaskSetup, current: &Mutex<Vec<Token>>, names: &[String]) -> Result<Effects, String> {
    let new = tokens::request(setup, names).await.map_err(|error| error.to_string())?;
    let all = {
        let mut tokens = current.lock();
        tokens.retain(|token| !names.contains(&token.name));
        tokens.extend(new);
        tokens.clone()
    };
    let stored = async {
        TokenStore::from_setup(setup)?.write(&all).await?;
        write_files(setup, &all).await
    };
    stored.await.map_err(PrepareError::into_message)?;
    let mut effects = Effects::default();
    let task = setup.task().map_err(PrepareError::into_message)?;
    for identity in wanted(task).filter(|identity| names.contains(&identity.name)) {
        match identity.change_mode.as_str() {
            "restart" => effects.restart = true,
            "signal" => {
                effects.signals.insert(identity.change_signal.clone());
            }
            _ => {}
        }
    }
    Ok(effects)
}
