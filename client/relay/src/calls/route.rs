//! The instances that one caller may reach at one target, at one moment.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::ServiceStatus;
use orch_model::load::ServiceOwner;
use orch_model::mesh::{
    ExternalRules, HttpOptions, MeshAlloc, MeshIdentity, MeshName, MeshOffer, MeshOptions, Verdict,
};
use orch_model::service::ServiceRegistration;
use orch_proxy::backend::Backend;
use orch_proxy::connect::Dialer;
use orch_proxy::dispatch::Candidates;
use orch_proxy::mesh::Callee;
use orch_proxy::meter::Metered;
use tokio::time::Instant;

use super::caller::Caller;
use super::dialer::MeshDialer;
use super::external::ExternalHost;
use super::view::ServiceView;
use crate::traffic::EdgeCounter;

#[derive(Debug)]
pub(super) struct Route {
    pub(super) destination: MeshName,
    pub(super) candidates: Candidates,
    /// The candidates that are in the mesh, by their IDs.
    pub(super) callees: BTreeMap<String, Callee>,
    /// The candidates that are external hosts, by their IDs.
    pub(super) externals: BTreeMap<String, ExternalHost>,
    /// The verdict of this node as a phrase; an error if all groups deny the caller.
    pub(super) rule: Result<String, String>,
    /// Whether an instance may still come, so that a call waits for one.
    pub(super) may_hold: bool,
    /// Whether an instance is starting, and has yet to listen at the port. Otherwise a closed port refuses the call.
    pub(super) awaits_listener: bool,
    pub(super) http: Option<HttpOptions>,
    pub(super) edge: Arc<EdgeCounter>,
}

fn phrase(verdict: Verdict<'_>) -> Result<String, String> {
    verdict.denial().map_or_else(|| Ok(verdict.to_string()), Err)
}

impl Route {
    /// A route without instances.
    pub(super) fn new(caller: &Caller, destination: MeshName) -> Self {
        Self {
            edge: caller.context.traffic.edge((caller.member.spec().identity.label(), destination.clone())),
            destination,
            candidates: Candidates::default(),
            callees: BTreeMap::new(),
            externals: BTreeMap::new(),
            rule: Ok("left to the callee's node".to_owned()),
            may_hold: false,
            awaits_listener: false,
            http: None,
        }
    }

    /// A call to the address of an allocation is not metered. It waits only for a link, or for room in the callee's backlog.
    pub(super) fn to_alloc(caller: &Caller, alloc: &MeshAlloc, port: u16) -> Self {
        let mut route = Self::new(caller, alloc.identity.label());
        route.may_hold = true;
        if let Some(policy) = &alloc.policy {
            route.rule = phrase(policy.decide(&caller.member.spec().identity, &alloc.identity, port));
        }
        let callee = Callee { alloc: alloc.id, node: alloc.node, endpoint: alloc.endpoint, port };
        let instance = ServiceRegistration { id: alloc.id.to_string(), ..ServiceRegistration::default() };
        route.candidates.backends.push(Arc::new(Backend::new(&instance, callee.address(), &[])));
        route.callees.insert(instance.id, callee);
        route
    }

    /// `port` is the one that was called; an upstream has none.
    pub(super) fn to_service(
        caller: &Arc<Caller>,
        name: MeshName,
        port: Option<u16>,
        mut view: ServiceView<'_>,
        metered: &[Metered],
    ) -> Self {
        let mut route = Self::new(caller, name);
        let identity = &caller.member.spec().identity;
        let offers = offers_at(&view, port);
        let policy = view.service.and_then(|service| service.policy.as_ref());
        let verdicts: BTreeMap<_, _> = offers
            .iter()
            .filter_map(|(owner, at)| Some((*owner, policy?.decide(identity, &at.offer.identity, at.port))))
            .collect();
        if let Some(best) = verdicts.values().max_by_key(|verdict| verdict.is_allowed()) {
            route.rule = phrase(*best);
        }
        let is_allowed = |owner: &ServiceOwner| verdicts.get(owner).map(|verdict| verdict.is_allowed());
        route.http = offers.values().filter(|at| at.is_service_port).find_map(|at| at.offer.options.http.clone());
        route.may_hold = !offers.is_empty();

        // A caller must not wake or scale a group that denies it, or that it does not see.
        let is_in_mesh = |owner: &ServiceOwner| {
            view.service.is_some_and(|service| service.offers.iter().any(|offer| offer.owner == *owner))
        };
        let may_wake = |owner: &ServiceOwner| {
            is_allowed(owner).unwrap_or_else(|| offers.contains_key(owner) || port.is_none() && !is_in_mesh(owner))
        };
        let wakeable = metered.iter().filter(|group| group.service.owner.as_ref().is_none_or(may_wake));
        route.candidates.awaited = Metered::awaited(wakeable).cloned();

        let external_rules = view.service.and_then(|service| service.standalone.as_ref()?.external.as_ref());
        if let Some((instance, rules)) = view.instances.iter().find(|instance| instance.external).zip(external_rules) {
            route.add_external(caller, instance, port, rules);
        }
        view.instances.retain(|instance| !instance.external && is_allowed(&ServiceOwner::of(instance)) != Some(false));
        let port_of = |instance: &ServiceRegistration| {
            let has_sidecar = instance.mesh_ip.is_empty()
                || offers.get(&ServiceOwner::of(instance)).is_some_and(|at| at.offer.has_sidecar);
            let own_mapping = |port| mapped(&MeshOptions::ports_in(&instance.meta).unwrap_or_default(), port);
            port.filter(|_| !has_sidecar).map_or(instance.mesh_port, own_mapping)
        };
        if let Some(called) = port {
            // The address of a service leads to plain text only while its group joins the mesh, or after it has left.
            let is_moving = |instance: &ServiceRegistration| match offers.get(&ServiceOwner::of(instance)) {
                Some(at) => at.is_service_port || called == instance.port,
                None => offers.is_empty() && called == instance.port,
            };
            view.instances.retain(|instance| instance.is_in_mesh() || is_moving(instance));
            // Of the blocks of an allocation, the called port's counts.
            view.instances
                .sort_by_cached_key(|instance| (instance.alloc_id.clone(), port_of(instance) != instance.mesh_port));
            view.instances.dedup_by(|one, other| one.alloc_id == other.alloc_id);
        }
        for instance in view.usable() {
            route.add(caller, instance, port_of(instance), metered);
        }
        let backends = &mut route.candidates.backends;
        if !backends.iter().all(|backend| backend.is_canary_without_share()) {
            backends.retain(|backend| !backend.is_canary_without_share());
        }
        let is_service_port = port.is_none() || offers.values().any(|at| at.is_service_port);
        let is_starting = |instance: &ServiceRegistration| instance.status == ServiceStatus::Starting;
        route.awaits_listener = is_service_port && view.instances.iter().any(is_starting);
        if !view.instances.iter().any(|instance| instance.status.is_ready()) {
            // Each change of the instances makes a new route. Without one, nothing is about to start.
            route.candidates.idle_since = Some(Instant::now());
        }
        route
    }

    fn add(&mut self, caller: &Arc<Caller>, instance: &ServiceRegistration, port: u16, metered: &[Metered]) {
        // Agents on one machine's loopback have no endpoints, but reach each other's open ports of sidecars.
        let has_open_port = !instance.mesh_only && instance.mesh_ip.is_empty();
        let is_linked = |callee: &Callee| {
            callee.endpoint.is_some() || !has_open_port || caller.context.mesh.member(callee.alloc).is_some()
        };
        let backend = match Callee::of(instance, port).filter(is_linked) {
            Some(_) if port == 0 => return,
            Some(callee) => {
                self.callees.insert(instance.id.clone(), callee);
                let dialer: Box<dyn Dialer> =
                    Box::new(MeshDialer { caller: Arc::clone(caller), callee, edge: Arc::clone(&self.edge) });
                Backend::new(instance, callee.address(), metered).with_dialer(Some(dialer))
            }
            // The relay must not be the way out of a group that has none.
            None if caller.member.spec().is_internal => return,
            None => {
                let Ok(address) = caller.context.addresses.address_of(&instance.address, instance.port) else { return };
                Backend::new(instance, address.to_string(), metered)
            }
        };
        self.candidates.backends.push(Arc::new(backend));
    }

    /// `called` is the port that was called; an upstream has none.
    fn add_external(
        &mut self,
        caller: &Arc<Caller>,
        instance: &ServiceRegistration,
        called: Option<u16>,
        rules: &ExternalRules,
    ) {
        let ports = MeshOptions::ports_in(&instance.meta).unwrap_or_default();
        let port = called.map_or(instance.port, |called| mapped(&ports, called));
        let callee = MeshIdentity {
            namespace: instance.namespace.clone(),
            services: vec![instance.service_name.clone()],
            ..MeshIdentity::default()
        };
        let spec = caller.member.spec();
        let rule = if spec.is_internal {
            Err("denied, because the caller's network is `internal`".to_owned())
        } else {
            phrase(rules.policy.decide(&spec.identity, &callee, port))
        };
        let is_allowed = rule.is_ok();
        // Groups that share the name have verdicts of their own.
        if is_allowed || !self.may_hold {
            self.rule = rule;
        }
        if is_allowed {
            let host =
                ExternalHost { caller: Arc::clone(caller), host: instance.address.clone(), port, range: rules.range };
            let backend = Backend::new(instance, format!("{}:{port}", host.host), &[]);
            self.candidates.backends.push(Arc::new(backend.with_dialer(Some(Box::new(host.clone())))));
            self.externals.insert(instance.id.clone(), host);
        }
    }

    /// Takes over the load and the failures of the instances that have not changed.
    pub(super) fn inherit(&mut self, former: &Self) {
        let known: BTreeMap<_, _> =
            former.candidates.backends.iter().map(|backend| ((&backend.id, &backend.address), backend)).collect();
        for backend in &mut self.candidates.backends {
            if let Some(same) = known.get(&(&backend.id, &backend.address)).filter(|same| same.is_equivalent(backend)) {
                *backend = Arc::clone(same);
            }
        }
    }
}

/// An offer, with the port of its group to which a call leads.
struct OfferAt<'a> {
    offer: &'a MeshOffer,
    port: u16,
    is_service_port: bool,
}

/// One offer of each group: the one with the called port, if it has one.
fn offers_at<'a>(view: &ServiceView<'a>, called: Option<u16>) -> BTreeMap<&'a ServiceOwner, OfferAt<'a>> {
    let mut offers = BTreeMap::new();
    for &offer in &view.offers {
        let port = called.filter(|_| !offer.has_sidecar).map_or(offer.port, |port| mapped(&offer.options.ports, port));
        let is_service_port = port == offer.port;
        if is_service_port || !offers.contains_key(&offer.owner) {
            offers.insert(&offer.owner, OfferAt { offer, port, is_service_port });
        }
    }
    offers
}

fn mapped(ports: &[(u16, u16)], called: u16) -> u16 {
    ports.iter().find(|(from, _)| *from == called).map_or(called, |(_, to)| *to)
}
