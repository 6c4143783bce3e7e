//! The agent's side: keeps the proxy running, and tells it about services.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use orch_api::ingress::{Certificate, IngressSecrets};
use orch_api::usage::RouteRequests;
use orch_catalog::{Catalog, Instances, Interest};
use orch_ingress_tags::{ask_for_ingress, forward_auth_address};
use orch_model::load::{Load, MeteredService, ProxyKind};
use orch_model::service::{HeldHost, ServiceRegistration};
use orch_model::timeline::GroupRequests;
use orch_proxy::child::{ChildFaults, ChildKeeper, Launcher};
use orch_proxy::dispatch::HOLD_TIMEOUT;
use orch_proxy::link::{Link, receive_if_linked};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tracing::warn;

use crate::auth_services::FollowedAuthServices;
use crate::messages::{Certificates, READ_AHEAD, Report, Series, Update};
use crate::{CertificateFiles, Config, mesh, metrics, ports};

/// How often certificate files are read again.
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(60);
/// Time for which a replaced proxy runs on without new connections, so that its last ones can send their requests.
const HANDOVER: Duration = Duration::from_secs(1);

/// Pause after an update of the proxy, as a multiple of the time for collecting its services. Agent and proxy work on all
/// services in every update, so without a pause, starting many services would cost the square of their number.
const PAUSE_FACTOR: u32 = 40;
/// Bounds of that pause for each service. The measured time includes that of other threads on the same core.
const PAUSE_PER_SERVICE: (Duration, Duration) = (Duration::from_micros(50), Duration::from_micros(500));

/// A service that asks for ingress.
struct FollowedService {
    _interest: Interest,
    /// When it was last known to have instances.
    listed: Instant,
}

/// Takes the same requests by route and by group.
type TrafficRecorder = dyn Fn(Vec<RouteRequests>, Vec<GroupRequests>) + Send + Sync;

/// Keeps the proxy of this node.
pub struct Keeper {
    pub config: Config,
    pub catalog: Arc<Catalog>,
    /// Certificates and ACME challenges from the servers.
    pub secrets: watch::Receiver<IngressSecrets>,
    pub launcher: Box<dyn Launcher>,
    /// Gets the requests that the proxy has carried, every few seconds.
    pub on_traffic: Box<TrafficRecorder>,
    /// Makes the ingress a caller in the mesh, and returns its socket to the relay.
    pub open_relay: Box<dyn Fn() -> std::io::Result<OwnedFd> + Send + Sync>,
    /// Takes reports for the leader.
    pub load: mpsc::Sender<Load>,
    pub faults: Arc<ChildFaults>,
}

impl std::fmt::Debug for Keeper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keeper").field("config", &self.config).finish_non_exhaustive()
    }
}

/// A link to the proxy, with the state that was last sent over it.
struct ProxySession {
    link: Link<Report>,
    /// The services as they were sent.
    services: BTreeMap<String, Instances>,
    auth_services: BTreeMap<String, Instances>,
    metered: Option<Arc<[MeteredService]>>,
    held_hosts: Option<Arc<[HeldHost]>>,
    certificates: Option<Certificates>,
    /// When the proxies that it replaces are stopped; `None` once they are.
    handover_ends: Option<Instant>,
    /// When the last update was sent.
    updated: Instant,
}

impl ProxySession {
    fn new(stream: UnixStream) -> Self {
        Self {
            link: Link::new(stream, READ_AHEAD),
            services: BTreeMap::new(),
            auth_services: BTreeMap::new(),
            metered: None,
            held_hosts: None,
            certificates: None,
            handover_ends: Some(Instant::now() + HANDOVER),
            updated: Instant::now(),
        }
    }

    /// Sends what the proxy does not know yet.
    async fn update(
        &mut self,
        Keeper { catalog, open_relay, .. }: &Keeper,
        current: &BTreeMap<String, Instances>,
        auth: &BTreeMap<String, Instances>,
        certificates: &Certificates,
    ) -> Result<(), String> {
        let is_complete = self.certificates.is_none();
        let is_new = |name: &String, instances: &Instances| {
            is_complete || self.services.get(name).is_none_or(|known| !Arc::ptr_eq(known, instances))
        };
        let changed = current.iter().filter(|(name, instances)| is_new(name, instances));
        let mut services: BTreeMap<_, _> =
            changed.map(|(name, instances)| (name.clone(), exposed(instances))).collect();
        let gone = self.services.keys().filter(|name| !current.contains_key(*name));
        services.extend(gone.map(|name| (name.clone(), Vec::new())));
        let certificates = Some(certificates).filter(|certificates| self.certificates.as_ref() != Some(certificates));
        let is_sent = |(name, instances): (&String, &Instances)| {
            self.auth_services.get(name).is_some_and(|sent| Arc::ptr_eq(sent, instances))
        };
        let has_new_auth = auth.len() != self.auth_services.len() || !auth.iter().all(is_sent);
        let auth_services =
            has_new_auth.then(|| auth.iter().map(|(name, instances)| (name.clone(), instances.to_vec())).collect());
        let is_unsent = |new: &Arc<_>| self.metered.as_ref().is_none_or(|sent| !Arc::ptr_eq(sent, new));
        let new_metered = catalog.metered().filter(is_unsent);
        let held_hosts = catalog.held_hosts();
        let has_new_holders = self.held_hosts.as_ref().is_none_or(|sent| !Arc::ptr_eq(sent, &held_hosts));
        if services.is_empty() && certificates.is_none() && !has_new_auth && !has_new_holders && new_metered.is_none() {
            return Ok(());
        }
        let is_withdrawn = |name: &&String| catalog.is_withdrawn(name);
        let withdrawn = services.keys().filter(is_withdrawn).cloned().collect();
        let metered =
            new_metered.as_ref().map(|all| all.iter().filter(|service| may_be_exposed(service)).cloned().collect());
        let auth_names = auth_services.iter().flat_map(BTreeMap::<String, _>::keys);
        let auth_declarations =
            auth_names.map(|name| (name.clone(), BTreeSet::clone(&catalog.declared_in(name)))).collect();
        let update = Update {
            services,
            is_complete,
            withdrawn,
            certificates: certificates.cloned(),
            auth_services,
            auth_declarations,
            held_hosts: has_new_holders.then(|| held_hosts.to_vec()),
            metered,
        };
        let relay = needs_relay(&update).then(open_relay).transpose();
        let relay = relay.map_err(|error| format!("cannot connect it with the relay: {error}"))?;
        self.link.send(&update, relay.as_slice()).await.map_err(|error| format!("cannot write to it: {error}"))?;
        self.services.clone_from(current);
        self.metered = new_metered.or(self.metered.take());
        self.held_hosts = Some(held_hosts);
        self.updated = Instant::now();
        self.auth_services.clone_from(auth);
        self.certificates = update.certificates.or(self.certificates.take());
        Ok(())
    }
}

fn needs_relay(update: &Update) -> bool {
    let mut instances =
        update.services.values().chain(update.auth_services.iter().flat_map(BTreeMap::values)).flatten();
    // The login service of a sleeping route may be the only one in the mesh.
    let sleeping = update.metered.iter().flatten().filter_map(|service| service.on_demand.as_ref());
    let mut sleeping_tags = sleeping.flat_map(|on_demand| &on_demand.tags);
    instances.any(mesh::needs_relay) || sleeping_tags.any(|tag| forward_auth_address(tag).is_some())
}

fn may_be_exposed(service: &MeteredService) -> bool {
    service.on_demand.as_ref().is_none_or(|on_demand| ask_for_ingress(&on_demand.tags))
}

fn exposed(instances: &Instances) -> Vec<ServiceRegistration> {
    instances.iter().filter(|instance| ask_for_ingress(&instance.tags)).cloned().collect()
}

impl Keeper {
    /// Runs until the future is dropped. The proxy runs on then.
    pub async fn run(mut self) {
        let mut followed = BTreeMap::new();
        let mut reported = BTreeSet::new();
        let mut changes = self.catalog.changes();
        let mut losses = self.catalog.losses();
        let mut certificates = self.certificates().await;
        let mut next_reading = Instant::now() + CERTIFICATE_INTERVAL;
        let mut proxy: Option<ProxySession> = None;
        // Copies of the proxy's sockets, which keep its ports open if it crashes.
        let mut sockets = Vec::new();
        let mut auth_services = FollowedAuthServices::default();
        let mut child =
            ChildKeeper::new(self.launcher.as_ref(), "the proxy for ingress", &self.config, Arc::clone(&self.faults));
        loop {
            changes.mark_unchanged();
            losses.mark_unchanged();
            let began = Instant::now();
            let auth = auth_services.update(&self.catalog, &self.config);
            let services = self.services(&mut followed, proxy.is_none());
            let pause = pause(began.elapsed(), followed.len());
            if let Some(services) = services {
                let sent = async {
                    let proxy = match &mut proxy {
                        Some(proxy) => proxy,
                        none @ None => none.insert(ProxySession::new(connect(&child, &mut sockets).await?)),
                    };
                    proxy.update(&self, &services, &auth, &certificates).await
                };
                if let Err(error) = sent.await {
                    proxy = None;
                    if child.is_failing() {
                        // A balancer in front must learn that this node serves nothing.
                        sockets.clear();
                    }
                    child.pause_after(&error).await;
                    continue;
                }
                child.mark_working();
            }
            let handover_ends = proxy.as_ref().and_then(|proxy| proxy.handover_ends);
            let paused_until = proxy.as_ref().map(|proxy| proxy.updated + pause);
            tokio::select! {
                () = next_change(&mut changes, &mut losses, paused_until) => {}
                () = tokio::time::sleep_until(handover_ends.unwrap_or(next_reading)), if handover_ends.is_some() => {
                    proxy = end_handover(&child, proxy).await;
                }
                Ok(()) = self.secrets.changed() => certificates.secrets = self.secrets.borrow_and_update().clone(),
                () = tokio::time::sleep_until(next_reading) => {
                    next_reading = Instant::now() + CERTIFICATE_INTERVAL;
                    metrics::forget_ended(&self.catalog);
                    certificates = self.certificates().await;
                }
                report = receive_if_linked(proxy.as_mut().map(|proxy| &mut proxy.link)) => match report {
                    Some((report, _)) => self.record(report, &mut reported),
                    // It has ended.
                    None => proxy = None,
                }
            }
        }
    }

    /// Records requests, and logs once what is wrong with the tags of services.
    fn record(&self, report: Report, reported: &mut BTreeSet<String>) {
        report.traffic.iter().for_each(metrics::record);
        if !report.traffic.is_empty() {
            let by_group = report.traffic.iter().filter_map(Series::to_group_requests).collect();
            (self.on_traffic)(report.traffic.into_iter().filter_map(Series::into_route_requests).collect(), by_group);
        }
        if !report.unreachable.is_empty() {
            self.faults.report_unreachable(report.unreachable, |service| self.catalog.look_up_with_scoped(service));
        }
        if let Some(traffic) = report.metered {
            // Without a server, nothing could act on it.
            drop(self.load.try_send(Load::Traffic(ProxyKind::Ingress, traffic)));
        }
        if let Some(warnings) = report.warnings {
            warnings.difference(reported).for_each(|warning| warn!("ingress: {warning}"));
            *reported = warnings;
        }
    }

    /// The instances of services that ask for ingress; `None` while they are not known.
    /// With `needs_all`, one unknown service is enough for that: the first update of a proxy removes the services that it omits.
    fn services(
        &self,
        followed: &mut BTreeMap<String, FollowedService>,
        needs_all: bool,
    ) -> Option<BTreeMap<String, Instances>> {
        let list = self.catalog.list()?;
        let services = list.iter().flat_map(|namespace| &namespace.services);
        let exposed = services.filter(|service| ask_for_ingress(&service.tags));
        let mut names: BTreeSet<&String> = exposed.map(|service| &service.service_name).collect();
        // Sleeping services are followed before their first instance exists, because a request will wait for it.
        let metered = self.catalog.metered().unwrap_or_default();
        names.extend(
            metered
                .iter()
                .filter(|service| service.on_demand.is_some() && may_be_exposed(service))
                .map(|service| &service.name),
        );
        for name in &names {
            let interest = || FollowedService { _interest: self.catalog.follow(name), listed: Instant::now() };
            followed.entry((*name).clone()).or_insert_with(interest).listed = Instant::now();
        }
        // A service without instances may get the next one soon, or be withdrawn.
        followed.retain(|_, service| service.listed.elapsed() < HOLD_TIMEOUT);
        let mut found = BTreeMap::new();
        for name in followed.keys() {
            match self.catalog.look_up_with_scoped(name) {
                Some(instances) => drop(found.insert(name.clone(), instances)),
                None if needs_all => return None,
                None => {}
            }
        }
        Some(found)
    }

    async fn certificates(&self) -> Certificates {
        let mut entry_points = BTreeMap::new();
        for entry_point in &self.config.entry_points {
            let Some(CertificateFiles { certificate, key }) = &entry_point.certificate else { continue };
            let read = async {
                let (certificate, key) =
                    tokio::try_join!(tokio::fs::read_to_string(certificate), tokio::fs::read_to_string(key))?;
                Ok::<_, std::io::Error>(Certificate { certificate, key })
            };
            match read.await {
                Ok(certificate) => drop(entry_points.insert(entry_point.name.clone(), certificate)),
                Err(error) => {
                    let certificate = certificate.display();
                    let key = key.display();
                    warn!(%error, %certificate, %key, "cannot read a certificate for ingress");
                }
            }
        }
        Certificates { entry_points, secrets: self.secrets.borrow().clone() }
    }
}

/// Connects to the proxy, which is started if need be, and exchanges the sockets with it.
async fn connect(child: &ChildKeeper<'_>, sockets: &mut Vec<OwnedFd>) -> Result<UnixStream, String> {
    let mut is_first = true;
    loop {
        let (stream, launched) = child.connect().await?;
        match ports::exchange(&stream, sockets).await {
            Ok(served) => {
                *sockets = served;
                return Ok(stream);
            }
            // A killed proxy can take a connection while the kernel closes its descriptors.
            Err(_) if is_first && !launched.is_new => is_first = false,
            Err(error) => return Err(launched.unreachable(&error)),
        }
    }
}

/// Stops the proxies that `proxy` replaces. After a failure its link is dropped, so that the next connection tries again.
async fn end_handover(child: &ChildKeeper<'_>, proxy: Option<ProxySession>) -> Option<ProxySession> {
    let stopped = child.stop_predecessors().await;
    stopped.inspect_err(|error| warn!(error, "cannot stop the proxy of an earlier configuration")).ok()?;
    Some(ProxySession { handover_ends: None, ..proxy? })
}

fn pause(work: Duration, services: usize) -> Duration {
    let (shortest, longest) = PAUSE_PER_SERVICE;
    let services = u32::try_from(services).unwrap_or(u32::MAX);
    (work * PAUSE_FACTOR).clamp(shortest * services, longest * services)
}

/// Waits for a change of services and for the end of the pause. A lost instance ends the pause: it must get no more requests.
async fn next_change(
    changes: &mut watch::Receiver<u64>,
    losses: &mut watch::Receiver<()>,
    paused_until: Option<Instant>,
) {
    // Both fail only without a catalogue.
    drop(changes.changed().await);
    if let Some(end) = paused_until.filter(|end| *end > Instant::now()) {
        drop(tokio::time::timeout_at(end, losses.changed()).await);
    }
}

#[cfg(test)]
mod tests {
    use orch_catalog::ChangedServices;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_new_instance_waits_for_the_end_of_the_pause_and_a_lost_one_does_not() {
        let catalog = Arc::new(Catalog::default());
        let _interest = catalog.follow("shop");
        let mut changes = catalog.changes();
        let mut losses = catalog.losses();
        for (instances, waits) in [(vec![ServiceRegistration::default()], true), (Vec::new(), false)] {
            let end = Instant::now() + Duration::from_secs(1);
            catalog.apply(ChangedServices::of("shop", 1, instances));
            next_change(&mut changes, &mut losses, Some(end)).await;
            assert_eq!(Instant::now() >= end, waits);
        }
    }
}
