//! Callers of an agent that is no server: it asks one, and remembers the answer for a while.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use http::header;
use http_body_util::BodyExt as _;
use orch_acl::{Acl, Policy, Workload};
use orch_api::acl::CallerPermissions;
use orch_api::client::ErrorMessage;
use orch_model::Timestamp;
use orch_model::error_code::ErrorCode;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::caller::{Caller, TokenIdentity};
use super::private::FROM_PORT;
use super::resolve::{Credentials, hash_of};
use super::workload::TaskIdentity;
use super::{Attribution, denied};
use crate::clock::now;
use crate::error::{Error, Kind};
use crate::local::LocalNode;
use crate::{Body, Request};

/// Number of callers to remember. All are forgotten when there are more.
const KEPT_CALLERS: usize = 4096;

/// Time for a server to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The policy of the node's local token.
const LOCAL_POLICY: &str = r#"
namespace "*" {
  capabilities = ["list-jobs", "read-job", "read-logs"]
}
node {
  policy = "read"
}
agent {
  policy = "read"
}
"#;

/// A client's cache of the callers that servers have resolved.
#[derive(Debug)]
pub(crate) struct RemoteCallers {
    /// How long an answer is used without asking again.
    pub(super) ttl: Duration,
    known: Mutex<HashMap<[u8; 32], (Instant, Caller)>>,
}

impl RemoteCallers {
    pub(super) fn new(ttl: Duration) -> Self {
        Self { ttl, known: Mutex::default() }
    }

    /// The caller with this secret. While no server answers, the last answer counts until the token expires.
    pub(super) async fn caller(
        &self,
        local: &dyn LocalNode,
        credentials: &Credentials,
        secret: &str,
    ) -> Result<Caller, Error> {
        let key = match credentials {
            Credentials::Nothing => [0; 32],
            Credentials::Token(hash) => hash.0,
            Credentials::Identity(token) => hash_of(token.reveal()).0,
            // Nodes only ask servers.
            Credentials::Node(..) => return Err(denied()),
        };
        let known = self.known.lock().get(&key).cloned();
        let known = known.filter(|(_, caller)| !has_expired(caller));
        if let Some((asked, caller)) = &known
            && asked.elapsed() < self.ttl
        {
            return Ok(caller.clone());
        }
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, ask(local, secret)).await;
        match answer.unwrap_or_else(|_| Err(Error::new(Kind::Unavailable, "no server says what this token permits"))) {
            Ok((permissions, attribution)) => {
                let caller = caller_of(credentials, &permissions, attribution)?;
                let mut known = self.known.lock();
                if known.len() >= KEPT_CALLERS {
                    known.clear();
                }
                known.insert(key, (Instant::now(), caller.clone()));
                Ok(caller)
            }
            Err(error) if error.kind() == Kind::Forbidden => {
                self.known.lock().remove(&key);
                Err(error)
            }
            Err(error) => known.map_or_else(|| local_reader(local, credentials, error), |(_, caller)| Ok(caller)),
        }
    }
}

/// The caller, if it has the node's local token. `unanswered` is why no server has checked its token.
fn local_reader(local: &dyn LocalNode, credentials: &Credentials, unanswered: Error) -> Result<Caller, Error> {
    // Tasks ask again when the link is back.
    if matches!(credentials, Credentials::Identity(_)) {
        return Err(unanswered);
    }
    let Ok((token, path)) = local.local_token() else { return Err(unanswered) };
    if *credentials != Credentials::Token(hash_of(token.reveal())) {
        let advice = format!("{unanswered}; until a server can check tokens, use the one in {}", path.display());
        return Err(Error::new(unanswered.kind(), advice).with_code(ErrorCode::NeedsLocalToken));
    }
    let policy = Policy::parse("local", LOCAL_POLICY).map_err(|error| Error::internal(error.to_string()))?;
    Ok(Caller::anonymous(Arc::new(Acl::new(&[policy]))))
}

fn has_expired(caller: &Caller) -> bool {
    caller.expires().is_some_and(|expires| expires <= now())
}

/// Asks a server what a token permits, and whose it is.
async fn ask(local: &dyn LocalNode, secret: &str) -> Result<(CallerPermissions, Option<Attribution>), Error> {
    let mut request =
        http::Request::get("/v1/orch/acl/permissions").header(header::HOST, "orch").header(FROM_PORT, "1");
    if !secret.is_empty() {
        request = request.header("x-nomad-token", secret);
    }
    let mut request: Request = request.body(Body::empty()).map_err(|error| Error::internal(error.to_string()))?;
    Attribution::request(request.headers_mut());
    let mut response = local.tunnel(request).await?;
    let attribution = Attribution::take(response.headers_mut());
    let (status, headers) = (response.status(), std::mem::take(response.headers_mut()));
    let unavailable = |error: String| Error::new(Kind::Unavailable, error);
    let body = response.into_body().collect().await.map_err(|error| unavailable(error.to_string()))?.to_bytes();
    if status == http::StatusCode::FORBIDDEN {
        let refusal = ErrorMessage::of_response(status, &headers, &body);
        return Err(Error::new(Kind::Forbidden, refusal.text).with_code(refusal.code));
    }
    if !status.is_success() {
        return Err(unavailable(format!("a server cannot say what this token permits: {status}")));
    }
    let permissions = serde_json::from_slice(&body)
        .map_err(|error| Error::internal(format!("cannot read a server's answer: {error}")))?;
    Ok((permissions, attribution))
}

fn caller_of(
    credentials: &Credentials,
    permissions: &CallerPermissions,
    attribution: Option<Attribution>,
) -> Result<Caller, Error> {
    let merged = || {
        let policies = permissions.policies.iter().map(|policy| Policy::parse(&policy.name, &policy.rules));
        let policies = policies.collect::<Result<Vec<_>, _>>();
        Ok(Acl::new(&policies.map_err(|error| Error::internal(format!("cannot read an ACL policy: {error}")))?))
    };
    if let Credentials::Identity(_) = credentials {
        // A server that does not know identities would have refused the token.
        let task = permissions.task.as_ref().ok_or_else(denied)?;
        let workload = Workload {
            namespace: task.namespace.clone(),
            job_id: task.job_id.clone(),
            group: task.group.clone(),
            task: task.task.clone(),
        };
        let acl = merged()?.of_workload(workload.clone());
        return Ok(Caller::task(TaskIdentity { workload, has_own_token: false, expires: expiry(permissions) }, acl));
    }
    let acl = if permissions.management { Caller::unlimited() } else { Arc::new(merged()?) };
    let (Credentials::Token(secret), Ok(accessor)) = (credentials, permissions.accessor_id.parse()) else {
        return Ok(Caller::anonymous(acl));
    };
    let attribution = attribution.map(Arc::new);
    Ok(Caller::with_token(TokenIdentity { accessor, secret: *secret, expires: expiry(permissions), attribution }, acl))
}

fn expiry(permissions: &CallerPermissions) -> Option<Timestamp> {
    Some(permissions.expiration_time.0).filter(|expires| !expires.is_none())
}
