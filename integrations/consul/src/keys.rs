//! Follows keys with blocking queries. All readers of the same keys with the same token share one query.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::{Method, StatusCode};
use orch_failure::Backoff;
use orch_http_client::cause;
use orch_model::kv::{KeyQuery, KeyValues};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::client::{ConsulClient, ConsulError, Token};

/// How long Consul may wait for a change. Consul adds up to a sixteenth as jitter.
const WAIT: Duration = Duration::from_secs(60);
/// Pause between two queries: the index of a missing key grows with each write of another key.
const PAUSE: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 8 << 20;

/// Each request holds a connection. By default Consul takes 200 from one address, and registrations need some too.
const MAX_BLOCKING: usize = 128;
const MAX_IMMEDIATE: usize = 16;
/// Pause between two reads of a key for which no blocking query is left.
const POLL: Duration = Duration::from_secs(5);

/// The running queries of a node.
#[derive(Default)]
pub struct KeyWatches {
    running: Mutex<BTreeMap<(KeyQuery, String), Weak<KeyWatch>>>,
    permits: Arc<RequestPermits>,
}

/// Bounds the open requests for keys.
struct RequestPermits {
    blocking: Semaphore,
    immediate: Semaphore,
}

impl Default for RequestPermits {
    fn default() -> Self {
        Self { blocking: Semaphore::new(MAX_BLOCKING), immediate: Semaphore::new(MAX_IMMEDIATE) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadMode {
    /// The leader answers when the keys are newer than this index.
    Blocking(u64),
    /// The leader answers at once.
    Immediate,
    /// Any server answers at once.
    Stale,
}

/// A query that runs until it is dropped.
#[derive(Debug)]
pub struct KeyWatch {
    /// The last answer; `None` before the first. A failure leaves the answer unchanged, but is signalled: the token may
    /// have expired.
    pub values: watch::Receiver<Option<Arc<KeyValues>>>,
    _task: JoinSet<()>,
}

impl std::fmt::Debug for KeyWatches {
    /// Leaves the tokens out.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyWatches").finish_non_exhaustive()
    }
}

impl KeyWatches {
    /// Joins or starts a query. With an empty token it is anonymous.
    pub fn follow(&self, client: &ConsulClient, query: &KeyQuery, token: &Token) -> Arc<KeyWatch> {
        let mut running = self.running.lock();
        running.retain(|_, watch| watch.strong_count() > 0);
        let slot = running.entry((query.clone(), token.reveal().clone())).or_default();
        let watch = slot.upgrade().unwrap_or_else(|| {
            let (sender, values) = watch::channel(None);
            let mut task = JoinSet::new();
            task.spawn(repeat(client.clone(), query.clone(), token.clone(), Arc::clone(&self.permits), sender));
            Arc::new(KeyWatch { values, _task: task })
        });
        *slot = Arc::downgrade(&watch);
        watch
    }
}

async fn repeat(
    client: ConsulClient,
    query: KeyQuery,
    token: Token,
    permits: Arc<RequestPermits>,
    sender: watch::Sender<Option<Arc<KeyValues>>>,
) {
    let mut index = 0;
    let mut retries = None;
    loop {
        let blocking = if index > 0 { tokio::time::timeout(POLL, permits.blocking.acquire()).await.ok() } else { None };
        // Tasks start without Consul's leader. Only the first value may be stale, so that a file never goes back.
        let may_be_stale = retries.is_some() && sender.borrow().is_none();
        let (mode, permit) = match blocking {
            Some(permit) => (ReadMode::Blocking(index), permit),
            None if may_be_stale => (ReadMode::Stale, permits.immediate.acquire().await),
            None => (ReadMode::Immediate, permits.immediate.acquire().await),
        };
        let answer = read(&client, &query, &token, mode).await;
        drop(permit);
        let pause = match answer {
            // A poll without a change wakes no template.
            Ok((values, _))
                if mode == ReadMode::Immediate && index > 0 && sender.borrow().as_deref() == Some(&values) =>
            {
                PAUSE
            }
            Ok((values, newest)) => {
                if retries.take().is_some() {
                    info!(key = query.name, "consul key is available again");
                }
                // Consul's index goes back when it is restored from a snapshot.
                index = if newest < index { 0 } else { newest.max(1) };
                sender.send_replace(Some(Arc::new(values)));
                PAUSE
            }
            Err(error) => {
                if retries.is_none() {
                    warn!(key = query.name, %error, "cannot read consul key for templates: retrying");
                }
                index = 0;
                sender.send_modify(|_| {});
                retries.get_or_insert_with(|| Backoff::new(PAUSE, MAX_RETRY_DELAY)).next_delay()
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// The keys, with their index.
async fn read(
    client: &ConsulClient,
    query: &KeyQuery,
    token: &Token,
    mode: ReadMode,
) -> Result<(KeyValues, u64), ConsulError> {
    let path: Vec<_> = ["kv"].into_iter().chain(query.name.split('/')).collect();
    let datacenter: String = form_urlencoded::byte_serialize(query.datacenter.as_bytes()).collect();
    let recurse = if query.is_folder { "&recurse" } else { "" };
    let mode = match mode {
        ReadMode::Blocking(index) => format!("&index={index}&wait={}s", WAIT.as_secs()),
        ReadMode::Immediate => String::new(),
        ReadMode::Stale => "&stale".to_owned(),
    };
    let parameters = format!("dc={datacenter}{recurse}{mode}");
    let request = client.request(Method::GET, &path, Some(&parameters), Some(token)).timeout(WAIT + WAIT / 4);
    let mut response = request.send().await.map_err(|error| client.unreachable(cause(&error)))?;
    let newest = response.headers().get("x-consul-index").and_then(|index| index.to_str().ok()?.parse().ok());
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| client.unreachable(cause(&error)))? {
        body.extend(chunk);
        if body.len() > MAX_ANSWER_BYTES {
            return Err(client.unreachable(format!("its answer exceeds {} MiB", MAX_ANSWER_BYTES >> 20)));
        }
    }
    match (response.status(), newest) {
        // The 404 of a proxy has no index, and must not count as a deleted key.
        (StatusCode::NOT_FOUND, Some(newest)) => Ok((KeyValues::new(), newest)),
        (StatusCode::OK, _) => decode(&body).zip(newest).ok_or_else(|| client.not_consul()),
        (status, _) => Err(ConsulError::refused(response.url().path(), status, &String::from_utf8_lossy(&body))),
    }
}

fn decode(body: &[u8]) -> Option<KeyValues> {
    let pair = |entry: &Value| {
        let value = BASE64_STANDARD.decode(entry["Value"].as_str().unwrap_or_default()).ok()?;
        Some((entry["Key"].as_str()?.to_owned(), value))
    };
    serde_json::from_slice::<Value>(body).ok()?.as_array()?.iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::{ConsulDouble, ConsulSettings};

    #[tokio::test]
    async fn readers_with_one_token_share_a_query_whose_values_outlast_a_failure() {
        let consul = ConsulDouble::start();
        let watches = KeyWatches::default();
        let query = KeyQuery::key("a b");
        consul.put_key("a b", "1");
        let settings = ConsulSettings { address: consul.address(), timeout: WAIT, ..Default::default() };
        let client = ConsulClient::open(settings).unwrap();
        let token = client.log_in("method", &Token::default(), "alloc").await.unwrap();
        let [first, same, other] =
            [&token, &token, &Token::default()].map(|token| watches.follow(&client, &query, token));
        assert!(Arc::ptr_eq(&first, &same) && !Arc::ptr_eq(&first, &other));
        let mut values = first.values.clone();
        values.wait_for(Option::is_some).await.unwrap();
        client.log_out(&token).await.unwrap();
        // The first answer may have been on its way.
        for _ in 0..2 {
            values.mark_unchanged();
            values.changed().await.unwrap();
        }
        assert_eq!(values.borrow().as_ref().unwrap()["a b"], b"1");
    }

    async fn client_of(consul: axum::Router) -> ConsulClient {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, consul).into_future());
        ConsulClient::open(ConsulSettings { address, timeout: WAIT, ..Default::default() }).unwrap()
    }

    /// An answer that differs from all earlier ones. The first value is 0.
    fn next_value(answers: &AtomicUsize) -> ([(&'static str, &'static str); 1], String) {
        let value = BASE64_STANDARD.encode(answers.fetch_add(1, Ordering::Relaxed).to_string());
        ([("x-consul-index", "1")], format!(r#"[{{"Key": "a", "Value": "{value}"}}]"#))
    }

    #[tokio::test]
    async fn without_a_leader_only_the_first_value_is_read() {
        static ANSWERS: AtomicUsize = AtomicUsize::new(0);
        let leaderless = async |uri: http::Uri| {
            uri.query()
                .unwrap()
                .contains("stale")
                .then(|| next_value(&ANSWERS))
                .ok_or(StatusCode::INTERNAL_SERVER_ERROR)
        };
        let client = client_of(axum::Router::new().fallback(leaderless)).await;
        let watch = KeyWatches::default().follow(&client, &KeyQuery::key("a"), &Token::default());
        let mut values = watch.values.clone();
        // A failure, the stale value, and two more failures.
        for _ in 0..4 {
            values.changed().await.unwrap();
        }
        assert_eq!(values.borrow().as_ref().unwrap()["a"], b"0");
    }

    #[tokio::test]
    async fn a_key_beyond_the_blocking_queries_is_polled() {
        static ANSWERS: AtomicUsize = AtomicUsize::new(0);
        static BLOCKED: Semaphore = Semaphore::const_new(0);
        let consul = async |uri: http::Uri| {
            if uri.query().unwrap().contains("index=1") {
                BLOCKED.add_permits(1);
                std::future::pending::<()>().await;
            }
            next_value(&ANSWERS)
        };
        let client = client_of(axum::Router::new().fallback(consul)).await;
        let watches = KeyWatches::default();
        let follow = |number: usize| watches.follow(&client, &KeyQuery::key(&number.to_string()), &Token::default());
        let _blocking: Vec<_> = (0..MAX_BLOCKING).map(follow).collect();
        let all_blocked = BLOCKED.acquire_many(MAX_BLOCKING.try_into().unwrap());
        tokio::time::timeout(WAIT, all_blocked).await.unwrap().unwrap().forget();
        let polled = follow(MAX_BLOCKING);
        let mut values = polled.values.clone();
        for _ in 0..2 {
            tokio::time::timeout(WAIT, values.changed()).await.unwrap().unwrap();
        }
        assert_eq!(BLOCKED.available_permits(), 0);
    }
}
