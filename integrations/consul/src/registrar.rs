//! Keeps the services of one owner registered at a Consul agent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::{Method, StatusCode};
use serde_json::json;
use tracing::{info, warn};

use crate::client::{ConsulClient, ConsulError, Token};
use crate::registration::Registration;

/// How often [`Registrar::repair`] must be called.
pub const REPAIR_INTERVAL: Duration = Duration::from_secs(10);

/// The key in the metadata of services that names their registrar. Services of other registrars are never touched.
const OWNER: &str = "orch-owner";

/// Makes Consul's registrations equal to wanted ones. Failures are logged when they begin, and repeated by the next call.
#[derive(Debug)]
pub struct Registrar {
    client: ConsulClient,
    owner: String,
    /// By ID.
    registered: BTreeMap<String, Registered>,
    /// Why Consul has refused changes, by ID.
    refusals: BTreeMap<String, ConsulError>,
    is_unreachable: bool,
}

#[derive(Debug, Default)]
struct Registered {
    sent: Registration,
    /// Whether its checks have passed since.
    was_ready: bool,
    /// Whether the status of its TTL checks must be reported again.
    is_due: bool,
}

impl Registrar {
    /// `owner` must be the same after a restart, and differ from all other owners at this Consul agent.
    pub fn new(client: ConsulClient, owner: String) -> Self {
        Self { client, owner, registered: BTreeMap::new(), refusals: BTreeMap::new(), is_unreachable: false }
    }

    /// Sends the changes since the last call.
    pub async fn update(&mut self, wanted: &[Registration]) {
        let ids: BTreeSet<_> = wanted.iter().map(|service| &service.id).collect();
        self.refusals.retain(|id, _| ids.contains(id) || self.registered.contains_key(id));
        // Removals first: their tasks are about to end.
        let mut changes: Vec<_> =
            self.registered.keys().filter(|id| !ids.contains(id)).map(|id| (id.clone(), None)).collect();
        changes.extend(wanted.iter().map(|service| (service.id.clone(), Some(service))));
        for (id, service) in changes {
            let sent = match service {
                Some(service) => self.keep_registered(service).await,
                None => self.deregister(&id).await,
            };
            match sent {
                Ok(()) => drop(self.refusals.remove(&id)),
                Err(error @ ConsulError::Unreachable { .. }) => return self.lost_contact(&error),
                Err(error @ ConsulError::Refused { .. }) => {
                    if self.refusals.get(&id) != Some(&error) {
                        warn!(service_id = id, %error, "cannot update a service in Consul: retrying");
                        self.refusals.insert(id, error);
                    }
                }
            }
        }
    }

    /// Also restores what Consul has lost, removes what an earlier run has left, and renews TTL checks.
    pub async fn repair(&mut self, wanted: &[Registration]) {
        let listed = tokio::try_join!(self.client.get(&["agent", "services"]), self.client.get(&["agent", "checks"]));
        let (services, checks) = match listed {
            Ok(listed) => listed,
            Err(error) => return self.lost_contact(&error),
        };
        if std::mem::take(&mut self.is_unreachable) {
            info!("Consul answers again");
        }
        // Services that are not wanted stay, to be removed with their own token: ours may not even see them.
        let is_lost = |registration: &&Registration| {
            services.get(&registration.id).is_none()
                || registration.checks.iter().any(|check| checks.get(&check.id).is_none())
        };
        for lost in wanted.iter().filter(is_lost) {
            self.registered.remove(&lost.id);
        }
        for (id, _) in
            services.as_object().into_iter().flatten().filter(|(_, service)| service["Meta"][OWNER] == *self.owner)
        {
            let of_earlier_run = || Registered { was_ready: true, ..Registered::default() };
            self.registered.entry(id.clone()).or_insert_with(of_earlier_run).is_due = true;
        }
        self.update(wanted).await;
    }

    /// Why Consul does not take a service, if that is so.
    pub fn refusal(&self, id: &str) -> Option<&ConsulError> {
        self.refusals.get(id)
    }

    /// Whether a registered service depends on the token.
    pub fn uses(&self, token: &Token) -> bool {
        self.registered.values().any(|registration| registration.sent.token.as_ref() == Some(token))
    }

    fn lost_contact(&mut self, error: &ConsulError) {
        if !std::mem::replace(&mut self.is_unreachable, true) {
            warn!(%error, "cannot update services in Consul: retrying");
        }
    }

    async fn keep_registered(&mut self, service: &Registration) -> Result<(), ConsulError> {
        // Consul may take a whole interval to see that a new instance is ready, while a deployment stops the next old
        // instance. Consul accepts a status only for checks that it does not have.
        if service.is_ready() && self.registered.get(&service.id).is_some_and(|known| !known.was_ready) {
            self.deregister(&service.id).await?;
        }
        let known = self.registered.get(&service.id);
        if known.is_some_and(|known| known.sent == *service && !known.is_due) {
            return Ok(());
        }
        if !known.is_some_and(|known| known.sent.is_like(service)) {
            let mut body = json!(service);
            body["Meta"][OWNER] = self.owner.as_str().into();
            let path = ["agent", "service", "register"];
            let query = Some("replace-existing-checks=true");
            self.client.call(Method::PUT, &path, query, service.token.as_ref(), Some(body)).await?;
        }
        let was_ready = service.is_ready() || known.is_some_and(|known| known.was_ready);
        self.registered.insert(service.id.clone(), Registered { sent: service.clone(), was_ready, is_due: false });
        for check in service.checks.iter().filter(|check| check.ttl.is_some()) {
            let path = ["agent", "check", "update", &check.id];
            let body = json!({ "Status": check.status, "Output": check.output });
            self.client.call(Method::PUT, &path, None, service.token.as_ref(), Some(body)).await?;
        }
        Ok(())
    }

    async fn deregister(&mut self, id: &str) -> Result<(), ConsulError> {
        let path = ["agent", "service", "deregister", id];
        let token = self.registered.get(id).and_then(|registration| registration.sent.token.as_ref());
        let answer = self.client.call(Method::PUT, &path, None, token, None).await;
        if !matches!(answer, Err(ConsulError::Unreachable { .. })) {
            // After a refusal, the next repair finds it if it is still there, and uses the agent's token.
            self.registered.remove(id);
        }
        match answer {
            Err(ConsulError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(()),
            answer => answer.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Check, CheckStatus, ConsulDouble, ConsulSettings};

    fn registrar(consul: &ConsulDouble, owner: &str) -> Registrar {
        let settings =
            ConsulSettings { address: consul.address(), timeout: Duration::from_secs(30), ..Default::default() };
        Registrar::new(ConsulClient::open(settings).unwrap(), owner.to_owned())
    }

    fn service(id: &str, checks: Vec<Check>) -> Registration {
        Registration { id: id.into(), name: "web".into(), checks, ..Registration::default() }
    }

    fn ids(consul: &ConsulDouble) -> Vec<String> {
        consul.services("web").iter().map(|service| service["ID"].as_str().unwrap().to_owned()).collect()
    }

    #[tokio::test]
    async fn a_repair_removes_own_leftovers_and_restores_lost_services() {
        let consul = ConsulDouble::start();
        registrar(&consul, "other").update(&[service("foreign", vec![])]).await;
        registrar(&consul, "node").update(&[service("ended/a?b", vec![]), service("runs", vec![])]).await;
        let mut restarted = registrar(&consul, "node");
        let wanted = [service("runs", vec![])];
        restarted.repair(&wanted).await;
        assert_eq!(ids(&consul), ["foreign", "runs"]);
        consul.lose_services();
        restarted.update(&wanted).await;
        assert!(ids(&consul).is_empty(), "unchanged services are not sent");
        restarted.repair(&wanted).await;
        assert_eq!(ids(&consul), ["runs"]);
    }

    #[tokio::test]
    async fn a_new_instance_passes_at_once_and_then_only_ttl_checks_are_reported() {
        let consul = ConsulDouble::start();
        let mut registrar = registrar(&consul, "node");
        for (status, expected) in [
            (CheckStatus::Critical, ["critical", "critical"]),
            (CheckStatus::Passing, ["passing", "passing"]),
            (CheckStatus::Critical, ["passing", "critical"]),
        ] {
            let check = |id: &str, ttl| Check { id: id.into(), status, ttl, ..Check::default() };
            registrar.update(&[service("a", vec![check("tcp", None), check("script", Some("40s".into()))])]).await;
            assert_eq!([0, 1].map(|check| consul.services("web")[0]["Checks"][check]["Status"].clone()), expected);
        }
    }

    #[tokio::test]
    async fn a_refused_service_does_not_hold_up_the_others() {
        let consul = ConsulDouble::start();
        let refused = Registration { token: Some(Token::new("unknown".into())), ..service("a", vec![]) };
        registrar(&consul, "node").update(&[refused, service("b", vec![])]).await;
        assert_eq!(ids(&consul), ["b"]);
    }
}
