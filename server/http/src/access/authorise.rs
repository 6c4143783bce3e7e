//! The decision about a request, before its handler runs.

use std::sync::Arc;

use orch_model::acl::SecretHash;
use orch_model::{AllocId, NodeId};
use orch_node_api::{AccessMode, token_of};
use orch_state::State;
use tracing::debug;

use super::caller::{Caller, KnownCaller};
use super::lease::Lease;
use super::private::only_for_owner;
use super::resolve::{Door, Resolver};
use super::{Access, Object, Target, lacking};
use crate::Request;
use crate::agent::Agent;
use crate::control::Consistency;
use crate::error::Error;
use crate::protocol::params::Params;
use crate::protocol::{body, ids};

/// Checks that the sender of a request has `access`. `name` is the value of the path's parameter, and `author` as in
/// [`Resolver::caller`].
///
/// `None` on a client if the request is about an allocation of another node: a server must decide.
pub(crate) async fn authorise(
    callers: &Arc<Resolver>,
    door: Door,
    access: Access,
    author: Option<SecretHash>,
    params: &Params,
    request: &mut Request,
    name: &str,
) -> Result<Option<Lease>, Error> {
    let agent = &callers.agent;
    // Before the caller is resolved, so that a change in between ends the lease.
    let mode = agent.access_mode();
    let found = callers.caller(door, access, request.headers(), author).await?;
    if let Some(known) = request.extensions().get::<KnownCaller>() {
        // A request is authorised once.
        drop(known.0.set(found.0.clone()));
    }
    let target = if !found.0.is_checked() {
        Target::default()
    } else if agent.control.is_none() && access.object().is_some() {
        let known = agent.local.as_ref().zip(name.parse::<AllocId>().ok()).and_then(|(local, id)| local.alloc(id));
        let Some(alloc) = known else { return Ok(None) };
        Target::in_namespace(&alloc.job.namespace)
    } else {
        target(agent, access, params, name, &found.0).await?
    };
    if !access.permits(&found.0, &target) {
        debug!(%access, accessor = ?found.0.accessor(), "permission denied");
        return Err(if mode == AccessMode::Private { only_for_owner() } else { lacking(access, &found.0) });
    }
    // Here, so that it also holds for bodies that are streamed or passed on to another agent.
    if found.0.is_anonymous() {
        body::limit_without_token(request.body_mut())?;
    }
    Ok(Some(Lease::new(Arc::clone(callers), mode, access, target, found, token_of(request.headers()))))
}

async fn target(agent: &Agent, access: Access, params: &Params, name: &str, caller: &Caller) -> Result<Target, Error> {
    let name = name.to_owned();
    let Some(kind) = access.object() else {
        let namespace = Some(params.namespace()).filter(|namespace| namespace.as_str() != "*");
        let is_named_later = access.is_named_in_body();
        return Ok(Target { namespace: namespace.filter(|_| !is_named_later), name, successor: None });
    };
    let control = agent.control()?;
    let found = record(kind, &name, &*control.view(Consistency::Stale).await?);
    // This server's state may lack a new record. Callers without any rights learn nothing about that.
    if found.namespace.is_none() && access.permits(caller, &Target::default()) {
        return Ok(record(kind, &name, &*control.view(Consistency::Linearizable).await?));
    }
    Ok(found)
}

/// The record with this ID; without a namespace if there is none.
fn record(kind: Object, id: &str, state: &State) -> Target {
    let successor = if kind == Object::Alloc { successor(id, state) } else { None };
    Target { namespace: kind.namespace(id, state), name: String::new(), successor }
}

fn successor(id: &str, state: &State) -> Option<NodeId> {
    let alloc = state.alloc(&ids::parse::<AllocId>(id, "").ok()?)?;
    state.receiver_of_disk(alloc)
}
