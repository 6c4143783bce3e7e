//! The registrations that this node's allocations want in Consul, and the tokens that they have got there.

use std::collections::BTreeMap;

use orch_consul::{KeyWatches, Registration, Token};
use orch_model::AllocId;
use orch_model::allocation::ServiceKey;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::state::{LocalState, StoredConsulTokens};

/// The part of an allocation that logs in.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TokenHolder<'a> {
    Task(&'a str),
    Service(ServiceKey),
}

impl TokenHolder<'_> {
    /// Names it in requests to servers, and in the local state.
    pub(crate) fn query(self) -> String {
        match self {
            Self::Task(name) => form_urlencoded::Serializer::new(String::new()).append_pair("task", name).finish(),
            Self::Service(key) => format!("service={}", key.0),
        }
    }
}

/// A step of bringing a service into Consul.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConsulStep {
    Login,
    Registration,
}

pub(crate) type Registrations = Vec<(ServiceKey, Registration)>;

#[derive(Debug)]
pub(crate) struct ConsulWorkloads {
    state: LocalState,
    /// Has an entry for each allocation that has not ended.
    pub(crate) wanted: watch::Sender<BTreeMap<AllocId, Registrations>>,
    /// Why services of allocations are missing in Consul.
    pub(crate) refusals: watch::Sender<BTreeMap<(AllocId, ConsulStep), String>>,
    pub(crate) keys: KeyWatches,
    tokens: Mutex<BTreeMap<AllocId, StoredConsulTokens>>,
}

impl ConsulWorkloads {
    pub(crate) fn new(state: LocalState, tokens: BTreeMap<AllocId, StoredConsulTokens>) -> Self {
        Self {
            state,
            wanted: watch::Sender::default(),
            refusals: watch::Sender::default(),
            keys: KeyWatches::default(),
            tokens: Mutex::new(tokens),
        }
    }

    /// Sets the registrations of an allocation; `None` once it has ended.
    pub(crate) fn set(&self, alloc: AllocId, services: Option<Registrations>) {
        self.wanted.send_if_modified(|wanted| {
            let former = match services {
                Some(services) => wanted.insert(alloc, services),
                None => wanted.remove(&alloc),
            };
            former.as_ref() != wanted.get(&alloc)
        });
    }

    /// Replaces the refusals of one step.
    pub(crate) fn set_refusals(&self, step: ConsulStep, current: impl IntoIterator<Item = (AllocId, String)>) {
        self.refusals.send_if_modified(|refusals| {
            let former = refusals.clone();
            refusals.retain(|(_, other), _| *other != step);
            refusals.extend(current.into_iter().map(|(alloc, reason)| ((alloc, step), reason)));
            *refusals != former
        });
    }

    pub(crate) fn refusal(&self, alloc: AllocId) -> Option<String> {
        self.refusals.borrow().iter().find(|((other, _), _)| *other == alloc).map(|(_, reason)| reason.clone())
    }

    /// `None` before the login, `Some(None)` for a holder without an identity.
    pub(crate) fn token(&self, alloc: AllocId, holder: TokenHolder<'_>) -> Option<Option<Token>> {
        self.tokens.lock().get(&alloc)?.get(&holder.query()).cloned()
    }

    pub(crate) fn keep_token(&self, alloc: AllocId, holder: TokenHolder<'_>, token: Option<Token>) {
        let mut tokens = self.tokens.lock();
        let own = tokens.entry(alloc).or_default();
        // A task may still use the replaced token. It is destroyed with the others when the allocation has ended.
        if let Some(replaced @ Some(_)) = own.insert(holder.query(), token) {
            own.insert(format!("replaced&{}", holder.query()), replaced);
        }
        self.state.put_consul_tokens(alloc, own);
    }

    /// The tokens of allocations that have ended.
    pub(crate) fn unused_tokens(&self) -> Vec<(AllocId, Vec<Token>)> {
        let wanted = self.wanted.borrow();
        let tokens = self.tokens.lock();
        let ended = tokens.iter().filter(|(alloc, _)| !wanted.contains_key(alloc));
        ended.map(|(alloc, tokens)| (*alloc, tokens.values().flatten().cloned().collect())).collect()
    }

    pub(crate) fn forget_tokens(&self, alloc: AllocId) {
        self.tokens.lock().remove(&alloc);
        self.state.delete_consul_tokens(alloc);
    }
}
