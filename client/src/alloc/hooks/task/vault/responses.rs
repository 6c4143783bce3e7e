//! Responses of Vault: how long they are current, and which of them outlive the agent.

use std::time::Duration;

use orch_model::ids::Secret;
use orch_model::{Nanos, Timestamp};
use orch_template::VaultRequest;
use orch_vault::{VaultClient, VaultError};
use rand::RngExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A response that the task goes on using after a restart of the agent, instead of a new password or certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeptResponse {
    pub(super) request: VaultRequest,
    #[serde(flatten)]
    pub(super) current: CurrentResponse,
    /// The run of the task that it was read for.
    pub(super) run: u32,
}

/// A response, and the state of its lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CurrentResponse {
    pub(super) response: Secret<Value>,
    /// The token that has read it. Its lease ends with that.
    pub(super) token: Secret<String>,
    /// When the secret was requested, or when its lease was renewed, by this node's clock.
    since: Timestamp,
    /// The lease that the last renewal gave. Near `max_ttl` it is shorter than the one in the response.
    #[serde(default)]
    renewed_lease: Option<Nanos>,
}

/// Sends a request. `None` if there is nothing at its path.
pub(super) async fn ask(
    client: &VaultClient,
    request: &VaultRequest,
    token: Secret<String>,
    now: Timestamp,
) -> Result<Option<CurrentResponse>, VaultError> {
    let response = match request {
        VaultRequest::Read(path) => client.read(path, &token).await,
        VaultRequest::List(path) => client.list(path, &token).await,
        VaultRequest::Write(path, values) => client.write(path, &json!(values), &token).await,
    };
    // A write has happened even if its response is empty.
    let is_write = matches!(request, VaultRequest::Write(..));
    match response {
        Ok(response) if !is_write && response["data"].is_null() && response["auth"].is_null() => Ok(None),
        Ok(response) => {
            Ok(Some(CurrentResponse { response: Secret::new(response), token, since: now, renewed_lease: None }))
        }
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The lease of a secret, or of a token that a request has created. It ends with the token that has sent the request.
struct Lease<'a> {
    subject: LeaseSubject<'a>,
    duration: Duration,
    is_renewable: bool,
}

enum LeaseSubject<'a> {
    /// The ID of the lease.
    Secret(&'a str),
    Token(&'a str),
}

impl<'a> Lease<'a> {
    fn from_response(response: &'a Value) -> Option<Self> {
        let text = |value: &'a Value| value.as_str().filter(|text| !text.is_empty());
        let (subject, terms) = match text(&response["auth"]["client_token"]) {
            Some(token) => (LeaseSubject::Token(token), &response["auth"]),
            None => (LeaseSubject::Secret(text(&response["lease_id"])?), response),
        };
        let duration = Duration::from_secs(terms["lease_duration"].as_u64().unwrap_or_default());
        Some(Self { subject, duration, is_renewable: terms["renewable"] == true })
    }
}

impl CurrentResponse {
    /// Whether the secret expires with the token that has read it.
    pub(super) fn has_lease(&self) -> bool {
        Lease::from_response(self.response.reveal()).is_some()
    }

    /// The response with a renewed lease; `None` if it has to be replaced.
    pub(super) async fn renewed(&self, client: &VaultClient, now: Timestamp) -> Result<Option<Self>, VaultError> {
        let Some(lease) = Lease::from_response(self.response.reveal()).filter(|lease| lease.is_renewable) else {
            return Ok(None);
        };
        let renewed = match lease.subject {
            LeaseSubject::Secret(id) => client.renew_lease(id, &self.token).await,
            LeaseSubject::Token(token) => {
                client.renew_token(&Secret::new(token.to_owned())).await.map(|renewed| renewed.lease)
            }
        };
        match renewed {
            // A shrinking lease says that the secret nears its longest life.
            Ok(renewed) if renewed.saturating_mul(2) >= lease.duration => {
                Ok(Some(Self { since: now, renewed_lease: Some(renewed.into()), ..self.clone() }))
            }
            Ok(_) | Err(VaultError::Refused { .. }) => Ok(None),
            Err(error @ VaultError::Unavailable(_)) => Err(error),
        }
    }

    /// When the secret is renewed or read again. `usual` is the interval for responses without an end.
    pub(super) fn due(&self, usual: Duration) -> Timestamp {
        self.since.plus(self.lifetime(usual).into())
    }

    fn lifetime(&self, usual: Duration) -> Duration {
        let response = self.response.reveal();
        let seconds = |path: &str| response.pointer(path).and_then(Value::as_i64).filter(|seconds| *seconds > 0);
        let nanos = |seconds: i64| seconds.saturating_mul(1_000_000_000);
        let rotation = seconds("/data/rotation_period").and_then(|_| seconds("/data/ttl"));
        if let Some(left) = rotation {
            // Wait one more second, so that Vault has rotated the password.
            return Nanos(nanos(left.saturating_add(1))).to_std();
        }
        let certificate = response.pointer("/data/certificate").and_then(|_| seconds("/data/expiration"));
        let certificate = certificate.map(|end| Timestamp(nanos(end)).since(self.since).to_std());
        let lease = Lease::from_response(response);
        let share = if lease.as_ref().is_some_and(|lease| lease.is_renewable) { 0.4..0.6 } else { 0.85..0.95 };
        let lease = lease.map(|lease| self.renewed_lease.map_or(lease.duration, Nanos::to_std));
        // Version 1 key-value engines pass on the `ttl` of a secret as a hint, and say 32 days without one.
        let hinted = seconds("/lease_duration").map_or(usual, |hint| Nanos(nanos(hint)).to_std().min(usual));
        let whole = lease.filter(|lease| !lease.is_zero()).or(certificate).unwrap_or(hinted);
        whole.mul_f64(rand::rng().random_range(share))
    }
}

/// Whether a new response would differ although nothing has changed.
pub(super) fn is_dynamic(request: &VaultRequest, current: &CurrentResponse) -> bool {
    matches!(request, VaultRequest::Write(..)) || current.has_lease()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::Ipv4Addr;

    use orch_vault::{VaultDouble, VaultSettings};

    use super::*;

    const NOW: Timestamp = Timestamp(1_000 * 1_000_000_000);
    const USUAL: Duration = Duration::from_secs(300);

    fn start() -> (VaultDouble, VaultClient) {
        let vault = VaultDouble::start(Ipv4Addr::LOCALHOST.into()).unwrap();
        let client = VaultClient::open(VaultSettings { address: vault.url(), ..VaultSettings::default() }).unwrap();
        (vault, client)
    }

    fn root() -> Secret<String> {
        Secret::new("root".into())
    }

    fn write(path: &str) -> VaultRequest {
        VaultRequest::Write(path.into(), BTreeMap::from([("a".into(), "1".into())]))
    }

    #[test]
    fn leases_certificates_and_rotations_decide_when_a_secret_is_read_again() {
        for (response, expected) in [
            (json!({ "lease_id": "", "lease_duration": 2_764_800, "data": {} }), 255..285),
            (json!({ "lease_id": "", "lease_duration": 20, "data": { "ttl": "20s" } }), 17..19),
            (json!({ "lease_id": "a", "lease_duration": 100, "renewable": true, "data": {} }), 40..60),
            (json!({ "lease_id": "a", "lease_duration": 100, "renewable": false, "data": {} }), 85..95),
            (json!({ "auth": { "client_token": "t", "lease_duration": 100, "renewable": true } }), 40..60),
            (json!({ "lease_id": "", "data": { "certificate": "x", "expiration": 2_000 } }), 850..950),
            (json!({ "lease_id": "", "data": { "rotation_period": 60, "ttl": 9 } }), 10..11),
            (Value::Null, 255..285),
        ] {
            let current = CurrentResponse {
                response: Secret::new(response.clone()),
                token: root(),
                since: NOW,
                renewed_lease: None,
            };
            assert!(expected.contains(&current.lifetime(USUAL).as_secs()), "{response}");
        }
    }

    #[tokio::test]
    async fn only_a_secret_that_does_not_exist_is_waited_for() {
        let (_vault, client) = start();
        for (request, is_answered) in [
            (VaultRequest::Read("secret/none".into()), false),
            (VaultRequest::List("secret/none".into()), true),
            (write("kv/without-a-response"), true),
            (write("secret/versioned"), true),
            (write("auth/token/create"), true),
        ] {
            assert_eq!(ask(&client, &request, root(), NOW).await.unwrap().is_some(), is_answered, "{request}");
        }
    }

    #[tokio::test]
    async fn a_shortened_lease_is_due_before_its_end_and_replaced_below_half() {
        for request in [VaultRequest::Read("database/creds/app".into()), write("auth/token/create")] {
            let (vault, client) = start();
            // The double gives leases of 1,800 s.
            let first = ask(&client, &request, root(), NOW).await.unwrap().unwrap();
            vault.cap_renewals(Duration::from_secs(900));
            let renewed = first.renewed(&client, NOW).await.unwrap().unwrap();
            assert_eq!(renewed.response, first.response, "{request}");
            assert!((360..540).contains(&renewed.lifetime(USUAL).as_secs()), "{request}");
            vault.cap_renewals(Duration::from_secs(899));
            assert_eq!(renewed.renewed(&client, NOW).await, Ok(None), "{request}");
        }
    }

    #[test]
    fn a_response_that_a_released_agent_has_stored_is_read() {
        let stored =
            r#"{"request":{"Read":"a"},"response":{"lease_id":"l"},"token":"t","since":1798299350000000001,"run":2}"#;
        let kept: KeptResponse = serde_json::from_str(stored).unwrap();
        assert_eq!((kept.current.since, kept.current.renewed_lease), (Timestamp(1_798_299_350_000_000_001), None));
        let renewed = CurrentResponse { renewed_lease: Some(Nanos::from_secs(9)), ..kept.current.clone() };
        let kept = KeptResponse { current: renewed, ..kept };
        assert_eq!(serde_json::from_str::<KeptResponse>(&serde_json::to_string(&kept).unwrap()).unwrap(), kept);
    }
}
