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
    pub(super) response: Secret<Value>,
    /// The token that has read it. Its lease ends with that.
    pub(super) token: Secret<String>,
    /// When it arrived, or when its lease was renewed, by this node's clock.
    pub(super) since: Timestamp,
    /// The run of the task that it was read for.
    pub(super) run: u32,
}

/// Sends a request. `None` if there is nothing at its path.
pub(super) async fn ask(
    client: &VaultClient,
    request: &VaultRequest,
    token: &Secret<String>,
) -> Result<Option<Value>, VaultError> {
    let response = match request {
        VaultRequest::Read(path) => client.read(path, false, token).await,
        VaultRequest::List(path) => client.read(path, true, token).await,
        VaultRequest::Write(path, values) => {
            client.call(http::Method::PUT, path, Some(token), Some(&json!(values))).await
        }
    };
    match response {
        // The latest version of a secret may be deleted.
        Ok(response) if response.pointer("/data").is_none_or(Value::is_null) => Ok(None),
        Ok(response) => Ok(Some(response)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Its lease, if Vault can renew that.
pub(super) fn renewable_lease(response: &Value) -> Option<&str> {
    let id = lease_id(response)?;
    response.get("renewable").and_then(Value::as_bool).unwrap_or(false).then_some(id)
}

/// A secret with a lease ends with the token that has read it.
pub(super) fn lease_id(response: &Value) -> Option<&str> {
    response.get("lease_id").and_then(Value::as_str).filter(|id| !id.is_empty())
}

/// How long after its arrival at `since` a response is renewed or read again. `usual` holds for those without an end.
pub(super) fn lifetime(response: &Value, since: Timestamp, usual: Duration) -> Duration {
    let seconds = |path: &str| response.pointer(path).and_then(Value::as_i64).filter(|seconds| *seconds > 0);
    let rotation = seconds("/data/rotation_period").and_then(|_| seconds("/data/ttl"));
    if let Some(left) = rotation {
        // Wait one more second, so that Vault has rotated the password.
        return Nanos(left.saturating_add(1).saturating_mul(1_000_000_000)).to_std();
    }
    let certificate = response.pointer("/data/certificate").and_then(|_| seconds("/data/expiration"));
    let certificate = certificate.map(|end| Timestamp(end.saturating_mul(1_000_000_000)).since(since).to_std());
    let lease = lease_id(response).and_then(|_| seconds("/lease_duration"));
    let lease = lease.map(|seconds| Nanos(seconds.saturating_mul(1_000_000_000)).to_std());
    let whole = lease.or(certificate).unwrap_or(usual);
    let share = if renewable_lease(response).is_some() { 0.4..0.6 } else { 0.85..0.95 };
    whole.mul_f64(rand::rng().random_range(share))
}

/// Whether a new response would differ although nothing has changed.
pub(super) fn is_dynamic(request: &VaultRequest, response: &Value) -> bool {
    matches!(request, VaultRequest::Write(..)) || lease_id(response).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_certificates_and_rotations_decide_when_a_secret_is_read_again() {
        let now = Timestamp(1_000 * 1_000_000_000);
        let after = |response: Value| lifetime(&response, now, Duration::from_secs(300)).as_secs();
        for (response, expected) in [
            // The lease of version 1 key-value engines means nothing.
            (json!({ "lease_id": "", "lease_duration": 2_764_800, "data": {} }), 255..285),
            (json!({ "lease_id": "a", "lease_duration": 100, "renewable": true, "data": {} }), 40..60),
            (json!({ "lease_id": "a", "lease_duration": 100, "renewable": false, "data": {} }), 85..95),
            (json!({ "lease_id": "", "data": { "certificate": "x", "expiration": 2_000 } }), 850..950),
            (json!({ "lease_id": "", "data": { "rotation_period": 60, "ttl": 9 } }), 10..11),
        ] {
            assert!(expected.contains(&after(response.clone())), "{response}");
        }
    }
}
