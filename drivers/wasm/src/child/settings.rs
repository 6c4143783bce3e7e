//! `wasi:config`: the task's environment, and the items of its job's variables.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_driver::task_api::VARIABLES_PATH;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use wasmtime::component::{ComponentType, Linker, Lower};

use super::agent_socket::AgentSocket;

/// The names that toolchains use for this interface. Its functions are the same in each.
pub(super) const INTERFACES: [&str; 3] =
    ["wasi:config/store@0.2.0-rc.1", "wasi:config/store@0.2.0-draft", "wasi:config/runtime@0.2.0-draft"];

/// Time after which the variables are read again.
const FRESH_FOR: Duration = Duration::from_secs(5);
/// Time for which a guest waits for that, before it gets the former values.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

type Items = BTreeMap<String, String>;

#[derive(Debug, ComponentType, Lower)]
#[component(variant)]
enum ConfigError {
    #[component(name = "upstream")]
    Upstream(String),
    #[component(name = "io")]
    #[expect(dead_code, reason = "the interface has it")]
    Io(String),
}

#[derive(Debug)]
pub(super) struct Settings {
    env: Items,
    agent: AgentSocket,
    /// With the time of the last attempt to read them.
    variables: Mutex<Option<(Arc<Items>, Instant)>>,
}

impl Settings {
    pub(super) fn new(env: &[(String, String)], agent: AgentSocket) -> Self {
        Self { env: env.iter().cloned().collect(), agent, variables: Mutex::default() }
    }

    /// The environment comes first, so that its keys need no server.
    async fn get(&self, key: &str) -> Result<Option<String>, ConfigError> {
        match self.env.get(key) {
            Some(value) => Ok(Some(value.clone())),
            None => Ok(self.variables().await?.get(key).cloned()),
        }
    }

    async fn get_all(&self) -> Result<Vec<(String, String)>, ConfigError> {
        let mut all = Items::clone(&*self.variables().await?);
        all.extend(self.env.clone());
        Ok(all.into_iter().collect())
    }

    async fn variables(&self) -> Result<Arc<Items>, ConfigError> {
        let mut known = self.variables.lock().await;
        let read = self.agent.call::<Items>(VARIABLES_PATH, &());
        let items = match known.clone() {
            Some((items, read_at)) if read_at.elapsed() < FRESH_FOR => return Ok(items),
            Some((former, _)) => match timeout(REFRESH_TIMEOUT, read).await {
                Ok(Ok(items)) => Arc::new(items),
                Ok(Err(_)) | Err(_) => former,
            },
            None => Arc::new(read.await.map_err(ConfigError::Upstream)?),
        };
        *known = Some((Arc::clone(&items), Instant::now()));
        Ok(items)
    }
}

pub(super) fn add_to_linker<T: Send + 'static>(
    linker: &mut Linker<T>,
    settings: fn(&T) -> Arc<Settings>,
) -> wasmtime::Result<()> {
    for name in INTERFACES {
        let mut interface = linker.instance(name)?;
        interface.func_wrap_async("get", move |store, (key,): (String,)| {
            let settings = settings(store.data());
            Box::new(async move { Ok((settings.get(&key).await,)) })
        })?;
        interface.func_wrap_async("get-all", move |store, (): ()| {
            let settings = settings(store.data());
            Box::new(async move { Ok((settings.get_all().await,)) })
        })?;
    }
    Ok(())
}
