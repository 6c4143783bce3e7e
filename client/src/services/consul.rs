//! Registers this node's services in Consul, and exchanges workload identities for Consul's tokens.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orch_api::identity::IdentityToken;
use orch_consul::{AgentFacts, REPAIR_INTERVAL, Registrar, Registration, Token};
use orch_failure::{Backoff, OutageLog};
use orch_model::AllocId;
use orch_model::allocation::ServiceKey;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use super::NodeServices;
use crate::clock::wall_clock;
use crate::config::ConsulAgent;
use crate::node::DescriptionSender;
use crate::node::consul::{ConsulStep, TokenHolder};

/// Time for a server to sign an identity, and the size limit of its answer.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: usize = 1 << 20;
/// Pause after the first failed login of a service, which servers may not know yet. It doubles up to the repair interval.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Pause after the replacement of a token. If the node's clock is far ahead of Consul's, each new token is due at once.
pub(crate) const REPLACEMENT_PAUSE: Duration = Duration::from_secs(20);

/// The Consul token of a task or service; `None` if it has no identity for that. Logs in unless it has a token with half
/// of its life left.
pub(crate) async fn token(
    node: &NodeServices,
    alloc: AllocId,
    holder: TokenHolder<'_>,
) -> Result<Option<Token>, String> {
    let Some(consul) = &node.consul_agent else { return Ok(None) };
    let Some(known) = node.consul.token(alloc, holder) else {
        let token = log_in(node, consul, alloc, holder).await?;
        node.consul.keep_token(alloc, holder, token.clone());
        return Ok(token);
    };
    let Some(known) = known else { return Ok(None) };
    // A task also restarts while Consul or the servers are away. `next_token` retries, and logs the error.
    if consul.client.half_life(&known, wall_clock()).await == Ok(Some(Duration::ZERO))
        && let Ok(token) = replace(node, consul, alloc, holder).await
    {
        return Ok(Some(token));
    }
    Ok(Some(known))
}

/// Waits until half of the life of the holder's token has passed, and replaces it. Never returns if it does not expire.
pub(crate) async fn next_token(node: &NodeServices, alloc: AllocId, holder: TokenHolder<'_>) -> Token {
    let (Some(consul), Some(Some(current))) = (&node.consul_agent, node.consul.token(alloc, holder)) else {
        return std::future::pending().await;
    };
    let mut outage = OutageLog::default();
    loop {
        let replaced = async {
            match consul.client.half_life(&current, wall_clock()).await.map_err(|error| error.to_string())? {
                Some(left) => sleep(left).await,
                None => std::future::pending().await,
            }
            replace(node, consul, alloc, holder).await
        };
        match replaced.await {
            Ok(token) => return token,
            Err(error) => outage.failed(|| {
                warn!(alloc_id = %alloc, holder = holder.query(), error, "cannot check or replace a consul token: retrying");
            }),
        }
        sleep(REPAIR_INTERVAL).await;
    }
}

async fn replace(
    node: &NodeServices,
    consul: &ConsulAgent,
    alloc: AllocId,
    holder: TokenHolder<'_>,
) -> Result<Token, String> {
    let token = log_in(node, consul, alloc, holder).await?.ok_or("the servers give no identity for Consul any more")?;
    node.consul.keep_token(alloc, holder, Some(token.clone()));
    info!(alloc_id = %alloc, holder = holder.query(), "replaced an expiring consul token");
    Ok(token)
}

async fn log_in(
    node: &NodeServices,
    consul: &ConsulAgent,
    alloc: AllocId,
    holder: TokenHolder<'_>,
) -> Result<Option<Token>, String> {
    let query = format!("consul=true&{}", holder.query());
    let answer = node.servers.get(alloc, "identities", &query, MAX_BYTES, TIMEOUT).await;
    let (_, body) = answer.map_err(|error| format!("cannot get an identity: {error}"))?;
    // The error of the parser would show a part of the token.
    let identities: Vec<IdentityToken> = serde_json::from_slice(&body).map_err(|_| "the identity is malformed")?;
    let method = match holder {
        TokenHolder::Task(_) => &consul.task_auth_method,
        TokenHolder::Service(_) => &consul.service_auth_method,
    };
    let Some(identity) = identities.first() else { return Ok(None) };
    let login = consul.client.log_in(method, &identity.token, &alloc.to_string()).await;
    login.map(Some).map_err(|error| format!("auth method {method:?}: {error}"))
}

/// Keeps Consul current, if the configuration names an agent.
pub(super) async fn keep(node: Arc<NodeServices>, description: DescriptionSender) {
    let Some(consul) = &node.consul_agent else { return };
    // Side by side, so that a login that waits for the servers delays no removal.
    tokio::join!(
        register(&node, consul),
        log_services_in(&node),
        replace_service_tokens(&node),
        fingerprint(consul, description)
    );
}

async fn register(node: &NodeServices, consul: &ConsulAgent) {
    let mut registrar = Registrar::new(consul.client.clone(), node.servers.node_id.to_string());
    let mut changes = node.consul.wanted.subscribe();
    changes.mark_changed();
    // Not at once: until all runners are restored, their services and tokens would look like leftovers.
    let mut repairs = interval_at(Instant::now() + REPAIR_INTERVAL, REPAIR_INTERVAL);
    repairs.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = changes.changed() => registrar.update(&logged_in(node)).await,
            _ = repairs.tick() => {
                registrar.repair(&logged_in(node)).await;
                log_out(node, consul, &registrar).await;
            }
        }
        let wanted = node.consul.wanted.borrow();
        let refused = wanted.iter().filter_map(|(alloc, services)| {
            Some((*alloc, services.iter().find_map(|(_, service)| registrar.refusal(&service.id))?.to_string()))
        });
        node.consul.set_refusals(ConsulStep::Registration, refused);
    }
}

/// The wanted registrations with their tokens, except those that still have to log in.
fn logged_in(node: &NodeServices) -> Vec<Registration> {
    let wanted = node.consul.wanted.borrow();
    let all = wanted.iter().flat_map(|(alloc, services)| services.iter().map(move |service| (*alloc, service)));
    all.filter_map(|(alloc, (key, service))| {
        Some(Registration { token: node.consul.token(alloc, TokenHolder::Service(*key))?, ..service.clone() })
    })
    .collect()
}

async fn log_out(node: &NodeServices, consul: &ConsulAgent, registrar: &Registrar) {
    for (alloc, tokens) in node.consul.unused_tokens() {
        for token in &tokens {
            // The next repair tries again, and the registrar logs that Consul is away.
            if registrar.uses(token) || consul.client.log_out(token).await.is_err() {
                return;
            }
        }
        node.consul.forget_tokens(alloc);
    }
}

async fn log_services_in(node: &NodeServices) {
    let mut changes = node.consul.wanted.subscribe();
    let mut backoff = Backoff::new(FIRST_RETRY_DELAY, REPAIR_INTERVAL);
    let mut logged = None;
    loop {
        let mut holders = Vec::new();
        for (alloc, services) in changes.borrow_and_update().iter() {
            holders.extend(services.iter().map(|(key, _)| (*alloc, TokenHolder::Service(*key))));
        }
        holders.retain(|(alloc, holder)| node.consul.token(*alloc, *holder).is_none());
        let mut failures = Vec::new();
        for (alloc, holder) in holders {
            match token(node, alloc, holder).await {
                Ok(_) => node.consul.wanted.send_modify(|_| {}),
                Err(error) => failures.push((alloc, error)),
            }
        }
        node.consul.set_refusals(ConsulStep::Login, failures.clone());
        let Some((alloc, error)) = failures.pop() else {
            backoff.reset();
            logged = None;
            drop(changes.changed().await);
            continue;
        };
        if backoff.limit() > Duration::from_secs(1) && logged.replace(error.clone()).as_ref() != Some(&error) {
            warn!(alloc_id = %alloc, error, "a service cannot log in to Consul, and is not registered there: retrying");
        }
        if timeout(backoff.delay(), changes.changed()).await.is_err() {
            backoff.double();
        }
    }
}

/// Runs one replacement loop for each wanted service that has a token.
async fn replace_service_tokens(node: &Arc<NodeServices>) {
    let mut changes = node.consul.wanted.subscribe();
    let mut loops = BTreeMap::new();
    loop {
        let mut services = BTreeSet::new();
        for (alloc, wanted) in changes.borrow_and_update().iter() {
            services.extend(wanted.iter().map(|(key, _)| (*alloc, *key)));
        }
        services.retain(|(alloc, key)| node.consul.token(*alloc, TokenHolder::Service(*key)).flatten().is_some());
        loops.retain(|service, _| services.contains(service));
        for (alloc, key) in services {
            let start = || AbortOnDropHandle::new(tokio::spawn(keep_service_token(Arc::clone(node), alloc, key)));
            loops.entry((alloc, key)).or_insert_with(start);
        }
        drop(changes.changed().await);
    }
}

async fn keep_service_token(node: Arc<NodeServices>, alloc: AllocId, key: ServiceKey) {
    loop {
        next_token(&node, alloc, TokenHolder::Service(key)).await;
        // Registers the service again: the Consul agent syncs it with the token that it was registered with.
        node.consul.wanted.send_modify(|_| {});
        sleep(REPLACEMENT_PAUSE).await;
    }
}

/// Adds the attributes that jobs use to refer to the Consul agent, once it answers.
async fn fingerprint(consul: &ConsulAgent, description: DescriptionSender) {
    loop {
        if let Ok(AgentFacts { node_name, datacenter }) = consul.client.agent().await {
            let found = [("unique.consul.name".to_owned(), node_name), ("consul.datacenter".to_owned(), datacenter)];
            return description.send_modify(|node| Arc::make_mut(node).attributes.extend(found));
        }
        sleep(REPAIR_INTERVAL).await;
    }
}
