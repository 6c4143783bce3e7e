//! `orch mesh check`: makes a call as a task would, and reports each step. It wakes nothing and is not counted.

use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;

use orch_dns::{MeshDirectory as _, MeshHost, Unavailable};
use orch_model::mesh::CheckStepKind::{Link, Listener, Name, Rule};
use orch_model::mesh::{CheckStep, CheckStepKind};
use orch_proxy::backend::choose;
use orch_proxy::connect::STREAM_LOST_AFTER;
use orch_proxy::meter::Metered;

use super::caller::Caller;
use super::target::{Target, TargetKind, UNKNOWN};
use crate::mesh::stream::CallError;

const NO_SERVER: &str = "no server answers about it, or the allocation has reached its limit of names";

type Finding = (CheckStepKind, String);

pub(crate) async fn check(caller: &Arc<Caller>, host: &str, port: u16) -> Vec<CheckStep> {
    let mut passed = Vec::new();
    let failed = try_call(caller, host, port, &mut passed).await.err();
    let step = |passed| move |(step, detail)| CheckStep { step, passed, detail };
    passed.into_iter().map(step(true)).chain(failed.map(step(false))).collect()
}

async fn try_call(caller: &Arc<Caller>, host: &str, port: u16, passed: &mut Vec<Finding>) -> Result<(), Finding> {
    let (kind, found) = find(caller, host, port).await.map_err(|problem| (Name, format!("{host}: {problem}")))?;
    let route =
        Target::new(Arc::clone(caller), kind).route().await.ok_or_else(|| (Name, format!("{host}: {NO_SERVER}")))?;
    if route.destination.name == UNKNOWN {
        return Err((Name, format!("no service or allocation has the address {found}")));
    }
    passed.push((Name, format!("{host} is {} at {found}", route.destination)));
    passed.push((Rule, route.rule.clone().map_err(|rule| (Rule, rule))?));
    let Some(backend) = choose(&route.candidates.backends, &[]) else {
        let sleeps = route.candidates.awaited.as_ref().is_some_and(Metered::is_on_demand);
        let hint = if sleeps {
            "a real call would wake one"
        } else {
            "its checks fail, its task does not listen on all addresses, or its scope hides it; see `orch job why`"
        };
        return Err((Listener, format!("{} has no ready instance: {hint}", route.destination)));
    };
    if let Some(external) = route.externals.get(&backend.id) {
        passed.push((Link, format!("{} is an external host, which is called in plain text", external.host)));
        external
            .connect()
            .await
            .map_err(|error| (Listener, format!("cannot connect to {}: {error}", backend.address)))?;
        passed.push((Listener, format!("{} accepts connections", backend.address)));
        return Ok(());
    }
    let outside =
        || (Link, format!("the instance at {} is outside the mesh, and is called in plain text", backend.address));
    let callee = route.callees.get(&backend.id).ok_or_else(outside)?;
    let mesh = &caller.context.mesh;
    let alloc = format!("allocation {:.8}", callee.alloc.to_string());
    let refusal = match mesh.connect(&caller.member, callee, STREAM_LOST_AFTER).await {
        Ok(_) => None,
        Err(CallError::Refused(reason)) => Some(reason),
        Err(CallError::Busy(reason)) => return Err((Listener, reason)),
        Err(CallError::Link(error)) => {
            return Err((Link, format!("no link to {alloc}: is the mesh's port open on its node? {error}")));
        }
        Err(CallError::Denied(rule)) => {
            passed.pop();
            return Err((Rule, rule));
        }
    };
    passed.push(match mesh.member(callee.alloc) {
        Some(_) => (Link, format!("{alloc} is on the same node")),
        None => (Link, format!("encrypted to {alloc}, {}", mesh.rendezvous.way_to(callee.node).as_str())),
    });
    if let Some(reason) = refusal {
        return Err((Listener, format!("{reason}: does a task listen at this port, on all addresses?")));
    }
    passed.push((Listener, format!("a task accepts connections at port {}", callee.port)));
    Ok(())
}

/// Resolves a name as a task's resolver would, with its search list.
async fn resolve(caller: &Caller, host: &str) -> Result<IpAddr, String> {
    let names = [host.to_owned(), format!("{host}.svc")];
    let names: Vec<_> = names.iter().filter_map(|name| MeshHost::of_name(name, &caller.namespace())).collect();
    for name in &names {
        if let Some(address) = caller.resolve(name).await.map_err(|Unavailable| NO_SERVER)?.first() {
            return Ok(*address);
        }
    }
    let namespace = names.first().map_or_else(|| caller.namespace(), |name| name.namespace.clone());
    Err(format!("the caller sees no such service or instance in the namespace {namespace}"))
}

/// Also returns where the name leads, in words.
async fn find(caller: &Caller, host: &str, port: u16) -> Result<(TargetKind, String), String> {
    if caller.member.spec().address.is_none() {
        let upstream = caller.upstreams.lock().get(&host.to_ascii_lowercase()).cloned();
        let upstream = upstream.ok_or("the group has no such upstream, and no `network { mode = \"mesh\" }`")?;
        return Ok((TargetKind::Upstream(upstream), "an upstream".to_owned()));
    }
    let address = match host.parse() {
        Ok(address) => address,
        Err(_) => resolve(caller, host).await?,
    };
    match address {
        IpAddr::V4(ip) if caller.is_in_range(ip) && port > 0 => {
            Ok((TargetKind::Address(SocketAddrV4::new(ip, port)), ip.to_string()))
        }
        IpAddr::V4(_) | IpAddr::V6(_) => Err(format!("{address} is outside the mesh")),
    }
}
