//! Registers this node's services in Consul, and exchanges workload identities for Consul's tokens.

use std::sync::Arc;
use std::time::Duration;

use orch_api::identity::IdentityToken;
use orch_consul::{AgentFacts, REPAIR_INTERVAL, Registrar, Registration, Token};
use orch_failure::Backoff;
use orch_model::AllocId;
use orch_model::node::NodeDescription;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};
use tracing::warn;

use crate::config::ConsulAgent;
use crate::context::Context;
use crate::node::consul::{ConsulStep, TokenHolder};
use crate::server_request::{self, RequestError};

/// Time for a server to sign an identity, and the size limit of its answer.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: usize = 1 << 20;
/// Pause after the first failed login of a service, which servers may not know yet. It doubles up to the repair interval.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The Consul token of a task or service; `None` if it has no identity for that. Logs in only once.
pub(crate) async fn token(context: &Context, alloc: AllocId, holder: TokenHolder<'_>) -> Result<Option<Token>, String> {
    let Some(consul) = &context.config.consul else { return Ok(None) };
    if let Some(known) = context.consul.token(alloc, holder) {
        return Ok(known);
    }
    let query = format!("consul=true&{}", holder.query());
    let answer = server_request::get(context, alloc, "identities", &query, MAX_BYTES, TIMEOUT).await;
    if let (Err(RequestError::Unsupported), TokenHolder::Task(_)) = (&answer, holder) {
        // It has started without a token before the upgrade, too.
        return Ok(None);
    }
    let (_, body) = answer.map_err(|error| format!("cannot get an identity: {error}"))?;
    // The error of the parser would show a part of the token.
    let identities: Vec<IdentityToken> = serde_json::from_slice(&body).map_err(|_| "the identity is malformed")?;
    let method = match holder {
        TokenHolder::Task(_) => &consul.task_auth_method,
        TokenHolder::Service(_) => &consul.service_auth_method,
    };
    let mut token = None;
    if let Some(identity) = identities.first() {
        let login = consul.client.log_in(method, &identity.token, &alloc.to_string()).await;
        token = Some(login.map_err(|error| format!("auth method {method:?}: {error}"))?);
    }
    context.consul.keep_token(alloc, holder, token.clone());
    Ok(token)
}

/// Keeps Consul current, if the configuration names an agent.
pub(crate) async fn keep(context: Arc<Context>, description: watch::Sender<Arc<NodeDescription>>) {
    let Some(consul) = &context.config.consul else { return };
    // Side by side, so that a login that waits for the servers delays no removal.
    tokio::join!(register(&context, consul), log_services_in(&context), fingerprint(consul, description));
}

async fn register(context: &Context, consul: &ConsulAgent) {
    let mut registrar = Registrar::new(consul.client.clone(), context.node_id.to_string());
    let mut changes = context.consul.wanted.subscribe();
    changes.mark_changed();
    // Not at once: until all runners are restored, their services and tokens would look like leftovers.
    let mut repairs = interval_at(Instant::now() + REPAIR_INTERVAL, REPAIR_INTERVAL);
    repairs.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = changes.changed() => registrar.update(&logged_in(context)).await,
            _ = repairs.tick() => {
                registrar.repair(&logged_in(context)).await;
                log_out(context, consul, &registrar).await;
            }
        }
        let wanted = context.consul.wanted.borrow();
        let refused = wanted.iter().filter_map(|(alloc, services)| {
            Some((*alloc, services.iter().find_map(|(_, service)| registrar.refusal(&service.id))?.to_string()))
        });
        context.consul.set_refusals(ConsulStep::Registration, refused);
    }
}

/// The wanted registrations with their tokens, except those that still have to log in.
fn logged_in(context: &Context) -> Vec<Registration> {
    let wanted = context.consul.wanted.borrow();
    let all = wanted.iter().flat_map(|(alloc, services)| services.iter().map(move |service| (*alloc, service)));
    all.filter_map(|(alloc, (key, service))| {
        Some(Registration { token: context.consul.token(alloc, TokenHolder::Service(*key))?, ..service.clone() })
    })
    .collect()
}

async fn log_out(context: &Context, consul: &ConsulAgent, registrar: &Registrar) {
    for (alloc, tokens) in context.consul.unused_tokens() {
        for token in &tokens {
            // The next repair tries again, and the registrar logs that Consul is away.
            if registrar.uses(token) || consul.client.log_out(token).await.is_err() {
                return;
            }
        }
        context.consul.forget_tokens(alloc);
    }
}

async fn log_services_in(context: &Context) {
    let mut changes = context.consul.wanted.subscribe();
    let mut backoff = Backoff::new(FIRST_RETRY_DELAY, REPAIR_INTERVAL);
    let mut logged = None;
    loop {
        let mut holders = Vec::new();
        for (alloc, services) in changes.borrow_and_update().iter() {
            holders.extend(services.iter().map(|(key, _)| (*alloc, TokenHolder::Service(*key))));
        }
        holders.retain(|(alloc, holder)| context.consul.token(*alloc, *holder).is_none());
        let mut failures = Vec::new();
        for (alloc, holder) in holders {
            match token(context, alloc, holder).await {
                Ok(_) => context.consul.wanted.send_modify(|_| {}),
                Err(error) => failures.push((alloc, error)),
            }
        }
        context.consul.set_refusals(ConsulStep::Login, failures.clone());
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

/// Adds the attributes that jobs use to refer to the Consul agent, once it answers.
async fn fingerprint(consul: &ConsulAgent, description: watch::Sender<Arc<NodeDescription>>) {
    loop {
        if let Ok(AgentFacts { node_name, datacenter }) = consul.client.agent().await {
            let found = [("unique.consul.name".to_owned(), node_name), ("consul.datacenter".to_owned(), datacenter)];
            return description.send_modify(|node| Arc::make_mut(node).attributes.extend(found));
        }
        sleep(REPAIR_INTERVAL).await;
    }
}
