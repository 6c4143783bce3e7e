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

/// The key in the metadata of services that names their registrar. Services of others are never touched.
const OWNER: &str = "orch-owner";

/// Makes Consul's registrations equal to wanted ones. Failures are logged when they begin, and repeated by the next call.
#[derive(Debug)]
pub struct Registrar {
    client: ConsulClient,
    owner: String,
    /// By ID.
    registered: BTreeMap<String, Registered>,
    /// The errors that were logged.
    errors: BTreeSet<String>,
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
    /// `owner` must be the same after a restart, and differ from that of all others at this Consul agent.
    pub fn new(client: ConsulClient, owner: String) -> Self {
        Self { client, owner, registered: BTreeMap::new(), errors: BTreeSet::new() }
    }

    /// Sends the changes since the last call.
    pub async fn update(&mut self, wanted: &[Registration]) {
        let errors = self.send_changes(wanted).await;
        self.log(errors);
    }

    /// Also restores what Consul has lost, removes what an earlier run has left, and renews TTL checks.
    pub async fn repair(&mut self, wanted: &[Registration]) {
        let listed = match self.client.get(&["agent", "services"]).await {
            Ok(listed) => listed,
            Err(error) => return self.log(vec![error]),
        };
        // Those that are not wanted stay, to be removed with their own token: ours may not even see them.
        for lost in wanted.iter().filter(|service| listed.get(&service.id).is_none()) {
            self.registered.remove(&lost.id);
        }
        for (id, _) in listed.as_object().into_iter().flatten().filter(|(_, it)| it["Meta"][OWNER] == *self.owner) {
            self.registered
                .entry(id.clone())
                .or_insert_with(|| Registered { was_ready: true, ..Registered::default() })
                .is_due = true;
        }
        let errors = self.send_changes(wanted).await;
        if errors.is_empty() && !std::mem::take(&mut self.errors).is_empty() {
            info!("services in Consul are current again");
        }
        self.log(errors);
    }

    /// Whether a registered service depends on the token.
    pub fn uses(&self, token: &Token) -> bool {
        self.registered.values().any(|it| it.sent.token.as_ref() == Some(token))
    }

    fn log(&mut self, errors: Vec<ConsulError>) {
        for error in errors.iter().filter(|error| self.errors.insert(error.to_string())) {
            warn!(%error, "cannot update services in Consul: retrying");
        }
    }

    async fn send_changes(&mut self, wanted: &[Registration]) -> Vec<ConsulError> {
        let ids: BTreeSet<_> = wanted.iter().map(|service| &service.id).collect();
        // Removals first: their tasks are about to end.
        let mut changes: Vec<_> =
            self.registered.keys().filter(|id| !ids.contains(id)).map(|id| (id.clone(), None)).collect();
        changes.extend(wanted.iter().map(|service| (service.id.clone(), Some(service))));
        let mut errors = Vec::new();
        for (id, service) in changes {
            let sent = match service {
                Some(service) => self.keep_registered(service).await,
                None => self.deregister(&id).await,
            };
            errors.extend(sent.err());
            if let Some(ConsulError::Unreachable { .. }) = errors.last() {
                break;
            }
        }
        errors
    }

    async fn keep_registered(&mut self, service: &Registration) -> Result<(), ConsulError> {
        // Consul may take a whole interval to see that a new instance is ready, while a deployment stops the next old one.
        // It accepts a status only for checks that it does not have.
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
            let (path, query) = (["agent", "service", "register"], Some("replace-existing-checks=true"));
            self.client.call(Method::PUT, &path, query, service.token.as_ref(), Some(body)).await?;
        }
        let was_ready = service.is_ready() || known.is_some_and(|known| known.was_ready);
        self.registered.insert(service.id.clone(), Registered { sent: service.clone(), was_ready, is_due: false });
        for check in service.checks.iter().filter(|check| check.ttl.is_some()) {
            let (path, body) = (["agent", "check", "update", &check.id], json!({ "Status": check.status }));
            self.client.call(Method::PUT, &path, None, service.token.as_ref(), Some(body)).await?;
        }
        Ok(())
    }

    async fn deregister(&mut self, id: &str) -> Result<(), ConsulError> {
        let (path, token) =
            (["agent", "service", "deregister", id], self.registered.get(id).and_then(|it| it.sent.token.as_ref()));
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
        let (mut restarted, wanted) = (registrar(&consul, "node"), [service("runs", vec![])]);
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
