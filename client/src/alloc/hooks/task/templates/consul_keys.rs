//! The keys that a task's templates read from Consul.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use orch_consul::{ConsulClient, Token};
use orch_model::AllocId;
use orch_model::kv::{KeyQuery, KeyValues};
use orch_template::Lookup;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{PrepareError, TaskSetup};
use crate::node::consul::TokenHolder;
use crate::services::NodeServices;

pub(super) struct ConsulKeys {
    services: Arc<NodeServices>,
    client: ConsulClient,
    alloc: AllocId,
    task: String,
    /// The queries of templates with their answers; `None` until Consul has answered.
    known: Mutex<BTreeMap<KeyQuery, Option<Arc<KeyValues>>>>,
    wants_more: Notify,
}

impl ConsulKeys {
    /// `None` on a node without Consul.
    pub(super) fn new(setup: &TaskSetup) -> Result<Option<Self>, PrepareError> {
        let Some(consul) = &setup.context.config.consul else { return Ok(None) };
        Ok(Some(Self {
            services: Arc::clone(&setup.context.services),
            client: consul.client.clone(),
            alloc: setup.alloc.id,
            task: setup.task()?.name.clone(),
            known: Mutex::default(),
            wants_more: Notify::new(),
        }))
    }

    pub(super) fn look_up(&self, query: &KeyQuery) -> Lookup<KeyValues> {
        let known = self.known.lock().entry(query.clone()).or_default().clone();
        let Some(values) = known else {
            self.wants_more.notify_one();
            return Lookup::Missing;
        };
        Lookup::Found(KeyValues::clone(&values))
    }

    /// Increments `changes` for each changed answer. Never returns.
    pub(super) async fn follow(&self, changes: &watch::Sender<u64>) {
        let mut started = BTreeSet::new();
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = self.wants_more.notified() => {}
                Some(()) = running.next() => {}
            }
            for query in self.known.lock().keys().filter(|&query| started.insert(query.clone())) {
                running.push(self.follow_one(query.clone(), changes));
            }
        }
    }

    async fn follow_one(&self, query: KeyQuery, changes: &watch::Sender<u64>) {
        loop {
            let token = self.token();
            let watch = self.services.consul.keys.follow(&self.client, &query, &token);
            let mut values = watch.values.clone();
            while token == self.token() {
                let current = values.borrow_and_update().clone();
                if current.is_some() && self.known.lock().insert(query.clone(), current.clone()) != Some(current) {
                    changes.send_modify(|count| *count += 1);
                }
                if values.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    /// Empty for a task without an identity. The agent's own token would open the keys of all jobs to it.
    fn token(&self) -> Token {
        self.services.consul.token(self.alloc, TokenHolder::Task(&self.task)).flatten().unwrap_or_default()
    }
}
