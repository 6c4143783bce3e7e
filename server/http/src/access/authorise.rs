//! The decision about a request, before its handler runs.

use std::sync::Arc;

use orch_model::{AllocId, NodeId};
use orch_node_api::token_of;
use orch_state::State;
use tracing::debug;

use super::caller::Caller;
use super::lease::Lease;
use super::resolve::Door;
use super::{Access, Object, Target, denied};
use crate::audit::KnownCaller;
use crate::call::{Call, Shared};
use crate::control::Consistency;
use crate::error::Error;
use crate::params::Params;
use crate::region_rollout::OfferedRollout;
use crate::route::Route;
use crate::{Request, body, ids};

/// What becomes of a request that is not refused.
pub(crate) enum Verdict {
    /// This agent answers it.
    Answer(Call),
    /// It is about an allocation of another node: a server decides.
    AskServer(Request),
}

/// Checks that the sender of a request has what `route` requires. `name` is the value of the path's parameter.
pub(crate) async fn authorise(
    shared: &Arc<Shared>,
    door: Door,
    route: &'static Route,
    params: Params,
    mut request: Request,
    name: &str,
) -> Result<Verdict, Error> {
    let (agent, access) = (&shared.agent, route.access);
    let author = request.extensions().get::<OfferedRollout>().and_then(|offered| offered.order.author);
    let found = shared.callers.caller(agent, door, access, request.headers(), author).await?;
    if let Some(known) = request.extensions().get::<KnownCaller>() {
        // A request is authorised once.
        drop(known.0.set(found.0.clone()));
    }
    let target = if !found.0.is_checked() {
        Target::default()
    } else if agent.control.is_none() && access.object().is_some() {
        let known = agent.local.as_ref().zip(name.parse::<AllocId>().ok()).and_then(|(local, id)| local.alloc(id));
        let Some(alloc) = known else { return Ok(Verdict::AskServer(request)) };
        Target::in_namespace(&alloc.job.namespace)
    } else {
        target(shared, access, &params, name, &found.0).await?
    };
    if !access.permits(&found.0, &target) {
        debug!(route = ?route, accessor = ?found.0.accessor(), "permission denied");
        return Err(denied());
    }
    // Here, so that it also holds for bodies that are streamed or passed on to another agent.
    if found.0.is_anonymous() {
        body::limit_without_token(request.body_mut())?;
    }
    let lease = Lease::new(Arc::clone(shared), access, target, found, token_of(request.headers()));
    Ok(Verdict::Answer(Call::new(Arc::clone(shared), route, params, request, lease)))
}

async fn target(
    shared: &Shared,
    access: Access,
    params: &Params,
    name: &str,
    caller: &Caller,
) -> Result<Target, Error> {
    let name = name.to_owned();
    let Some(kind) = access.object() else {
        let namespace = Some(params.namespace()).filter(|namespace| namespace.as_str() != "*");
        let is_named_later = access.is_named_in_body();
        return Ok(Target { namespace: namespace.filter(|_| !is_named_later), name, successor: None });
    };
    let control = shared.agent.control()?;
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
    state.receiver_of_disk(alloc).map(|next| next.node_id)
}
