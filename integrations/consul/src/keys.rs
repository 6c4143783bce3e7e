//! Follows keys with blocking queries. All readers of the same keys with the same token share one.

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
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::client::{ConsulClient, ConsulError, Token};

/// How long Consul may wait for a change. It adds up to a sixteenth.
const WAIT: Duration = Duration::from_secs(60);
/// Between two queries: the index of a missing key grows with each write of another one.
const PAUSE: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 8 << 20;

/// The running queries of a node.
#[derive(Default)]
pub struct KeyWatches(Mutex<BTreeMap<(KeyQuery, String), Weak<KeyWatch>>>);

/// A query that runs until it is dropped.
#[derive(Debug)]
pub struct KeyWatch {
    /// The last answer; `None` before the first. A failure leaves it, but is signalled: the token may have expired.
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
        let mut running = self.0.lock();
        running.retain(|_, watch| watch.strong_count() > 0);
        let slot = running.entry((query.clone(), token.reveal().clone())).or_default();
        let watch = slot.upgrade().unwrap_or_else(|| {
            let ((sender, values), mut task) = (watch::channel(None), JoinSet::new());
            task.spawn(repeat(client.clone(), query.clone(), token.clone(), sender));
            Arc::new(KeyWatch { values, _task: task })
        });
        *slot = Arc::downgrade(&watch);
        watch
    }
}

async fn repeat(client: ConsulClient, query: KeyQuery, token: Token, sender: watch::Sender<Option<Arc<KeyValues>>>) {
    let (mut index, mut retries) = (0, None);
    loop {
        let pause = match read(&client, &query, &token, index).await {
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

/// The keys once they are newer than `index`, with their index.
async fn read(
    client: &ConsulClient,
    query: &KeyQuery,
    token: &Token,
    index: u64,
) -> Result<(KeyValues, u64), ConsulError> {
    let path: Vec<_> = ["kv"].into_iter().chain(query.name.split('/')).collect();
    let datacenter: String = form_urlencoded::byte_serialize(query.datacenter.as_bytes()).collect();
    let recurse = if query.is_folder { "&recurse" } else { "" };
    let parameters = format!("index={index}&wait={}s&dc={datacenter}{recurse}", WAIT.as_secs());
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
    use super::*;
    use crate::{ConsulDouble, ConsulSettings};

    #[tokio::test]
    async fn readers_with_one_token_share_a_query_whose_values_outlast_a_failure() {
        let (consul, watches, query) = (ConsulDouble::start(), KeyWatches::default(), KeyQuery::key("a b"));
        consul.put_key("a b", "1");
        let settings = ConsulSettings { address: consul.address(), timeout: WAIT, ..Default::default() };
        let client = ConsulClient::open(settings).unwrap();
        let token = client.log_in("method", &Token::default(), "alloc").await.unwrap();
        let [first, same, other] = [&token, &token, &Token::default()].map(|it| watches.follow(&client, &query, it));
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
}
