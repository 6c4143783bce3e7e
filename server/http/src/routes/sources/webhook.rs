//! The webhook by which a git host says that it has a new commit. Its secret permits nothing but a fetch.

use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http_body_util::{BodyExt as _, Limited};
use orch_state::commands::{ChangeSource, SourceChange, TooNew};
use orch_state::{Command, RULES_WITH_APPS};

use super::key;
use crate::call::Call;
use crate::control::Consistency;
use crate::error::{Error, Kind};
use crate::forward::{Answerer, to_keyring};
use crate::routes::variables::opened_items;
use crate::{Body, Response};

/// In the variable with the source's credentials.
const SECRET_ITEM: &str = "webhook_secret";
/// The most that GitHub sends. The body is hashed as it arrives, and not kept.
const MAX_BODY_BYTES: usize = 25 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// How a request shows that its sender has the secret.
#[derive(Debug, PartialEq, Eq)]
enum Proof {
    /// The HMAC of the body, from GitHub, Gitea, Forgejo and Bitbucket.
    Signature(Vec<u8>),
    /// The secret itself, from GitLab and Azure DevOps.
    Secret(Vec<u8>),
}

impl Proof {
    fn of(headers: &HeaderMap) -> Option<Self> {
        let text = |name: &str| headers.get(name)?.to_str().ok();
        for name in ["x-hub-signature-256", "x-hub-signature"] {
            if let Some(digits) = text(name).and_then(|value| value.strip_prefix("sha256=")) {
                return hex::decode(digits).ok().map(Self::Signature);
            }
        }
        if let Some(token) = headers.get("x-gitlab-token") {
            return Some(Self::Secret(token.as_bytes().to_vec()));
        }
        let login = STANDARD.decode(text("authorization")?.strip_prefix("Basic ")?).ok()?;
        Some(Self::Secret(login.splitn(2, |byte| *byte == b':').nth(1)?.to_vec()))
    }

    async fn holds(&self, secret: &str, body: Body) -> Result<bool, Error> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        // Each comparison goes through `verify`, which takes the same time wherever two values differ.
        let is_equal = |own: &[u8], sent: &[u8]| hmac::verify(&key, sent, hmac::sign(&key, own).as_ref()).is_ok();
        match self {
            Self::Secret(sent) => Ok(is_equal(secret.as_bytes(), sent)),
            Self::Signature(sent) => {
                let signed = tokio::time::timeout(BODY_TIMEOUT, sign(&key, body)).await.ok().flatten();
                let own = signed.ok_or_else(|| {
                    Error::invalid(format!(
                        "the body has at most {} MiB, within {BODY_TIMEOUT:?}",
                        MAX_BODY_BYTES >> 20
                    ))
                })?;
                Ok(is_equal(own.as_ref(), sent))
            }
        }
    }
}

async fn sign(key: &hmac::Key, body: Body) -> Option<hmac::Tag> {
    let mut body = Limited::new(body, MAX_BODY_BYTES);
    let mut context = hmac::Context::with_key(key);
    while let Some(frame) = body.frame().await {
        context.update(frame.ok()?.data_ref().map_or(&[], |data| data));
    }
    Some(context.sign())
}

/// The same for a missing source, so that a stranger learns no names.
fn denied() -> Error {
    let message = format!("Permission denied: the request lacks the item `{SECRET_ITEM}` of the source's credentials");
    Error::new(Kind::Forbidden, message)
}

pub(super) async fn receive(call: Call, name: String) -> Result<Response, Error> {
    let mut call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let proof = call.inspect_request(|request| Proof::of(request.headers()));
    let proof = proof
        .ok_or_else(|| Error::invalid("the request has neither a signature nor a secret: give the webhook one"))?;
    let key = key(&call, name);
    let control = call.agent.control()?;
    let view = control.view(Consistency::Stale).await?;
    let path = &view.app(&key).and_then(|app| app.source.as_ref()).ok_or_else(denied)?.settings.credentials;
    let variable = view.variable(&key.namespace, path).ok_or_else(denied)?;
    let secret =
        opened_items(&**control, &key.namespace, path, &variable.items)?.remove(SECRET_ITEM).unwrap_or_default();
    let rules = view.rules();
    drop(view);
    // A file that the item was read from ends with a newline.
    let secret = secret.trim();
    if secret.is_empty() || !proof.holds(secret, std::mem::take(call.request_mut().body_mut())).await? {
        return Err(denied());
    }
    if rules < RULES_WITH_APPS {
        return Err(Error::invalid(TooNew.to_string()));
    }
    call.write_plain(Command::ChangeSource(Box::new(ChangeSource { key, change: SourceChange::Fetch }))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn is_accepted(header: &'static str, value: &str, body: &'static str) -> bool {
        let headers = HeaderMap::from_iter([(header.parse().unwrap(), value.parse().unwrap())]);
        let Some(proof) = Proof::of(&headers) else { return false };
        proof.holds("It's a Secret to Everybody", Body::from(body)).await.unwrap()
    }

    #[tokio::test]
    async fn each_host_proves_the_secret_in_its_own_way() {
        // The example in GitHub's "Validating webhook deliveries".
        let signature = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
        for header in ["x-hub-signature-256", "x-hub-signature"] {
            assert!(is_accepted(header, signature, "Hello, World!").await);
            assert!(!is_accepted(header, signature, "Hello, World?").await);
        }
        assert!(is_accepted("x-gitlab-token", "It's a Secret to Everybody", "").await);
        assert!(!is_accepted("x-gitlab-token", "It's a Secret", "").await);
        let basic = |login: &str| format!("Basic {}", STANDARD.encode(login));
        assert!(is_accepted("authorization", &basic("azure:It's a Secret to Everybody"), "").await);
        assert!(!is_accepted("authorization", &basic("It's a Secret to Everybody:"), "").await);
    }
}
