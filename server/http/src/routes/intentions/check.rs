//! Decides about a call as nodes would, with the identities of the groups behind two names.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_api::mesh::IntentionCheck;
use orch_model::JobKey;
use orch_model::job::TaskGroup;
use orch_model::load::ServiceName;
use orch_model::mesh::{INGRESS, MeshIdentity, MeshName, MeshOffer, Verdict};
use orch_state::State;

use crate::error::Error;
use crate::protocol::params::Visible;

/// Callers times callees times intentions. Any number of groups can share a name.
const MAX_COMPARISONS: usize = 10_000_000;

/// If the groups behind the names get different verdicts, a denial is returned.
pub(super) fn decide(
    state: &State,
    visible: &Visible,
    source: &MeshName,
    destination: &MeshName,
    port: Option<u16>,
) -> Result<IntentionCheck, Error> {
    // Otherwise a verdict would tell which names belong together in another tenant's jobs.
    let is_readable = visible.includes(&source.namespace.as_str().into());
    let callers = or_name_alone(if is_readable { groups_named(state, source) } else { Vec::new() }, source);
    let called = ServiceName::new(&destination.namespace, &destination.name);
    let mut callees = state.mesh_offers(&called);
    callees.extend(state.selected_offers(&called));
    if callees.is_empty() {
        let groups = or_name_alone(groups_named(state, destination), destination);
        callees
            .extend(groups.into_iter().map(|identity| MeshOffer { identity: identity.into(), ..MeshOffer::default() }));
    }
    for callee in &mut callees {
        add_standalone_names(state, callee);
    }
    let names = callees.iter().flat_map(|callee| callee.identity.names());
    let policy = state.mesh_policy(&destination.namespace, names.collect());
    if callers.len().saturating_mul(callees.len()).saturating_mul(policy.intentions.len() + 1) > MAX_COMPARISONS {
        return Err(Error::invalid("too many groups have these names: name their jobs as `job:ID`"));
    }
    let pairs = callers.iter().flat_map(|caller| reached_by(caller, &callees).map(move |callee| (caller, callee)));
    let verdicts = pairs.map(|(caller, callee)| policy.decide(caller, &callee.identity, listening_port(callee, port)));
    let verdict = verdicts.min_by_key(|verdict| verdict.is_allowed()).unwrap_or(Verdict::AllowedByDefault);
    let mut reason = verdict.to_string();
    if !verdict.is_allowed() && callees.iter().any(|callee| has_open_sidecar(state, callee)) {
        reason.push_str(", but not at the open port of its sidecar, which the ingress uses");
    }
    let mut unknown_names = Vec::new();
    if is_readable && is_unknown(state, source) {
        unknown_names.push(source.clone());
    }
    if is_unknown(state, destination) && state.standalone_service(&called).is_none() {
        unknown_names.push(destination.clone());
    }
    Ok(IntentionCheck { allowed: verdict.is_allowed(), reason, unknown_names })
}

/// A standalone service is a further name of the groups that it selects.
fn add_standalone_names(state: &State, callee: &mut MeshOffer) {
    let key = JobKey::new(&callee.identity.namespace.as_str().into(), &callee.identity.job.as_str().into());
    let Some(job) = state.job(&key) else { return };
    for (name, selector) in state.guarded_selectors(&key) {
        // A callee that was found by `job:ID` has no owner.
        let is_callee = |group: &TaskGroup| callee.owner.group.is_empty() || callee.owner.group == group.name;
        if selector.groups(job).any(is_callee) {
            Arc::make_mut(&mut callee.identity).services.push(name);
        }
    }
}

fn is_unknown(state: &State, name: &MeshName) -> bool {
    if name.name == MeshName::ANY || name.name == INGRESS {
        return false;
    }
    let offers = state.mesh_offers(&ServiceName::new(&name.namespace, &name.name));
    offers.is_empty() && groups_named(state, name).is_empty()
}

fn has_open_sidecar(state: &State, MeshOffer { owner, identity, .. }: &MeshOffer) -> bool {
    let job = state.job(&JobKey::new(&identity.namespace.as_str().into(), &owner.job.as_str().into()));
    let groups = job.into_iter().flat_map(|job| &job.task_groups);
    groups
        .filter(|group| group.name == owner.group && !group.has_mesh_address())
        .any(|group| group.services.iter().any(|service| group.has_open_sidecar(service)))
}

/// The groups in the mesh that have a name, each with all its names.
fn groups_named(state: &State, name: &MeshName) -> Vec<MeshIdentity> {
    let offers = state.mesh_offers(&ServiceName::new(&name.namespace, &name.name));
    let ids: BTreeSet<_> = offers.iter().map(|offer| offer.identity.job.as_str()).chain(name.job()).collect();
    let namespace = name.namespace.as_str().into();
    let jobs = ids.into_iter().filter_map(|id| state.job(&JobKey::new(&namespace, &id.into())));
    let groups = jobs.flat_map(|job| {
        job.task_groups.iter().filter(|group| group.is_in_mesh()).map(move |group| MeshIdentity::of_group(job, group))
    });
    groups.filter(|group| name.job().is_some() || group.services.contains(&name.name)).collect()
}

/// Intentions can be checked before their jobs run. The name `@ingress` alone is the identity of the ingress.
fn or_name_alone(groups: Vec<MeshIdentity>, name: &MeshName) -> Vec<MeshIdentity> {
    let nameless = MeshIdentity { namespace: name.namespace.clone(), ..MeshIdentity::default() };
    match name.job() {
        _ if !groups.is_empty() => groups,
        Some(job) => vec![MeshIdentity { job: job.to_owned(), ..nameless }],
        None => vec![MeshIdentity { services: vec![name.name.clone()], ..nameless }],
    }
}

/// Leaves out the services of other scopes, unless there is no other.
fn reached_by<'a>(caller: &'a MeshIdentity, callees: &'a [MeshOffer]) -> impl Iterator<Item = &'a MeshOffer> {
    let sees = move |callee: &MeshOffer| {
        callee.options.scopes.is_empty() || caller.is_in_scope(&callee.identity.namespace, &callee.options.scopes)
    };
    let sees_any = callees.iter().any(sees);
    callees.iter().filter(move |callee| !sees_any || sees(callee))
}

/// The task's port to which a port of the service's address leads.
fn listening_port(callee: &MeshOffer, called: Option<u16>) -> u16 {
    let Some(called) = called.filter(|_| !callee.has_sidecar || callee.port == 0) else { return callee.port };
    callee.options.ports.iter().find(|(from, _)| *from == called).map_or(called, |(_, to)| *to)
}
