//! `wasi:keyvalue` over `orch kv`. A bucket is a folder of keys in the task's namespace.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orch_driver::task_api::KEYS_PATH;
use orch_model::kv::{KeyAnswer, KeyOperation, StoredValue};
use orch_model::variable::{MAX_ITEMS_BYTES, MAX_PATH};
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Linker, Lower, Resource, ResourceTable, ResourceType};

use super::agent_socket::AgentSocket;
use super::status::log;

pub(super) const VERSION: &str = "0.2.0-draft";

/// Keys in one call of `wasi:keyvalue/batch`.
const MAX_BATCH: usize = 256;

#[derive(Debug, ComponentType, Lower)]
#[component(variant)]
enum StoreError {
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "other")]
    Other(String),
}

type Answer<T> = Result<T, StoreError>;

#[derive(Debug, ComponentType, Lower)]
#[component(record)]
struct KeyResponse {
    keys: Vec<String>,
    cursor: Option<u64>,
}

#[derive(Debug)]
pub(super) struct KeyStore {
    agent: AgentSocket,
    /// Serialises increments: the servers would have to retry concurrent ones.
    incrementing: tokio::sync::Mutex<()>,
}

impl KeyStore {
    pub(super) fn new(agent: AgentSocket) -> Self {
        Self { agent, incrementing: tokio::sync::Mutex::default() }
    }

    async fn send(&self, operation: KeyOperation) -> Answer<KeyAnswer> {
        match self.agent.call(KEYS_PATH, &operation).await.map_err(StoreError::Other)? {
            KeyAnswer::Denied(reason) => {
                // The guest gets no reason.
                log(&reason);
                Err(StoreError::AccessDenied)
            }
            KeyAnswer::Refused(reason) => Err(StoreError::Other(reason)),
            answer @ (KeyAnswer::Done | KeyAnswer::Value(_) | KeyAnswer::Number(_) | KeyAnswer::Keys(_)) => Ok(answer),
        }
    }
}

#[derive(Debug, Clone)]
struct Bucket {
    store: Arc<KeyStore>,
    /// Ends with a slash, unless it is the root.
    folder: String,
}

fn unexpected() -> StoreError {
    StoreError::Other("the servers have answered another question".to_owned())
}

impl Bucket {
    fn open(store: Arc<KeyStore>, name: &str) -> Answer<Self> {
        if name.len() > MAX_PATH {
            return Err(StoreError::NoSuchStore);
        }
        let name = name.trim_matches('/');
        Ok(Self { store, folder: if name.is_empty() { String::new() } else { format!("{name}/") } })
    }

    fn key(&self, key: &str) -> Answer<String> {
        if key.is_empty() || key.len() > MAX_PATH {
            return Err(StoreError::Other(format!("a key must have 1 to {MAX_PATH} bytes")));
        }
        Ok(format!("{}{key}", self.folder))
    }

    async fn get(&self, key: &str) -> Answer<Option<Vec<u8>>> {
        let KeyAnswer::Value(value) = self.store.send(KeyOperation::Get { key: self.key(key)? }).await? else {
            return Err(unexpected());
        };
        match value {
            None => Ok(None),
            Some(StoredValue { text, is_base64: false }) => Ok(Some(text.into_bytes())),
            Some(StoredValue { text, is_base64: true }) => {
                BASE64_STANDARD.decode(text).map(Some).map_err(|_| StoreError::Other("the value is damaged".to_owned()))
            }
        }
    }

    async fn set(&self, key: &str, value: Vec<u8>) -> Answer<()> {
        if value.len() > MAX_ITEMS_BYTES {
            return Err(StoreError::Other(format!("a value must be smaller than {} KiB", MAX_ITEMS_BYTES >> 10)));
        }
        let value = match String::from_utf8(value) {
            Ok(text) => StoredValue { text, is_base64: false },
            Err(binary) => StoredValue { text: BASE64_STANDARD.encode(binary.as_bytes()), is_base64: true },
        };
        self.store.send(KeyOperation::Set { key: self.key(key)?, value }).await.map(drop)
    }

    async fn delete(&self, key: &str) -> Answer<()> {
        self.store.send(KeyOperation::Delete { key: self.key(key)? }).await.map(drop)
    }

    /// All keys are on one page, so that none is skipped while a guest deletes others.
    async fn list(&self) -> Answer<KeyResponse> {
        let KeyAnswer::Keys(keys) = self.store.send(KeyOperation::List { folder: self.folder.clone() }).await? else {
            return Err(unexpected());
        };
        let keys = keys.iter().filter_map(|key| key.strip_prefix(&self.folder)).map(str::to_owned).collect();
        Ok(KeyResponse { keys, cursor: None })
    }

    async fn increment(&self, key: &str, delta: u64) -> Answer<u64> {
        let _turn = self.store.incrementing.lock().await;
        let answer = self.store.send(KeyOperation::Increment { key: self.key(key)?, delta }).await?;
        if let KeyAnswer::Number(sum) = answer { Ok(sum) } else { Err(unexpected()) }
    }

    async fn get_many(&self, keys: Vec<String>) -> Answer<Vec<Option<(String, Vec<u8>)>>> {
        let mut found = Vec::new();
        for key in batch(keys)? {
            found.push(self.get(&key).await?.map(|value| (key, value)));
        }
        Ok(found)
    }

    async fn set_many(&self, pairs: Vec<(String, Vec<u8>)>) -> Answer<()> {
        for (key, value) in batch(pairs)? {
            self.set(&key, value).await?;
        }
        Ok(())
    }

    async fn delete_many(&self, keys: Vec<String>) -> Answer<()> {
        for key in batch(keys)? {
            self.delete(&key).await?;
        }
        Ok(())
    }
}

fn batch<T>(items: Vec<T>) -> Answer<Vec<T>> {
    if items.len() > MAX_BATCH {
        return Err(StoreError::Other(format!("a batch may have at most {MAX_BATCH} keys")));
    }
    Ok(items)
}

/// Store data that has a [`KeyStore`].
pub(super) trait KeyView: Send + 'static {
    fn keys(&mut self) -> (&Arc<KeyStore>, &mut ResourceTable);
}

type Call<T> = Box<dyn Future<Output = wasmtime::Result<(Answer<T>,)>> + Send>;

/// Runs a function of the bucket that the guest has passed.
fn on_bucket<T, F: Future<Output = Answer<T>> + Send + 'static>(
    mut store: StoreContextMut<'_, impl KeyView>,
    bucket: &Resource<Bucket>,
    function: impl FnOnce(Bucket) -> F,
) -> Call<T> {
    let answer = store.data_mut().keys().1.get(bucket).cloned().map(function);
    Box::new(async move { Ok((answer?.await,)) })
}

pub(super) fn add_to_linker<T: KeyView>(linker: &mut Linker<T>) -> wasmtime::Result<()> {
    type Handle = Resource<Bucket>;

    let mut store = linker.instance(&format!("wasi:keyvalue/store@{VERSION}"))?;
    store.resource("bucket", ResourceType::host::<Bucket>(), |mut store, number| {
        store.data_mut().keys().1.delete(Handle::new_own(number))?;
        Ok(())
    })?;
    store.func_wrap("open", |mut store, (name,): (String,)| {
        let (keys, table) = store.data_mut().keys();
        match Bucket::open(Arc::clone(keys), &name) {
            Ok(bucket) => Ok((Ok(table.push(bucket)?),)),
            Err(error) => Ok((Err(error),)),
        }
    })?;
    store.func_wrap_async("[method]bucket.get", |store, (bucket, key): (Handle, String)| {
        on_bucket(store, &bucket, async move |bucket| bucket.get(&key).await)
    })?;
    store.func_wrap_async("[method]bucket.set", |store, (bucket, key, value): (Handle, String, Vec<u8>)| {
        on_bucket(store, &bucket, async move |bucket| bucket.set(&key, value).await)
    })?;
    store.func_wrap_async("[method]bucket.delete", |store, (bucket, key): (Handle, String)| {
        on_bucket(store, &bucket, async move |bucket| bucket.delete(&key).await)
    })?;
    store.func_wrap_async("[method]bucket.exists", |store, (bucket, key): (Handle, String)| {
        on_bucket(store, &bucket, async move |bucket| Ok(bucket.get(&key).await?.is_some()))
    })?;
    store.func_wrap_async("[method]bucket.list-keys", |store, (bucket, _cursor): (Handle, Option<u64>)| {
        on_bucket(store, &bucket, async move |bucket| bucket.list().await)
    })?;

    let mut atomics = linker.instance(&format!("wasi:keyvalue/atomics@{VERSION}"))?;
    atomics.func_wrap_async("increment", |store, (bucket, key, delta): (Handle, String, u64)| {
        on_bucket(store, &bucket, async move |bucket| bucket.increment(&key, delta).await)
    })?;

    let mut batch = linker.instance(&format!("wasi:keyvalue/batch@{VERSION}"))?;
    batch.func_wrap_async("get-many", |store, (bucket, keys): (Handle, Vec<String>)| {
        on_bucket(store, &bucket, async move |bucket| bucket.get_many(keys).await)
    })?;
    batch.func_wrap_async("set-many", |store, (bucket, pairs): (Handle, Vec<(String, Vec<u8>)>)| {
        on_bucket(store, &bucket, async move |bucket| bucket.set_many(pairs).await)
    })?;
    batch.func_wrap_async("delete-many", |store, (bucket, keys): (Handle, Vec<String>)| {
        on_bucket(store, &bucket, async move |bucket| bucket.delete_many(keys).await)
    })
}
