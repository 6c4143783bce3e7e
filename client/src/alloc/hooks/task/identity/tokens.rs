//! Tokens of a task: from the servers, and on disk for its next start.

use std::time::Duration;

use orch_api::identity::IdentityToken;
use orch_model::ids::Secret;
use orch_model::{Nanos, Timestamp};
use serde::{Deserialize, Serialize};

use super::super::private_file::PrivateFile;
use super::super::{PrepareError, TaskSetup};
use crate::clock::Clock;
use crate::session::ServerError;

/// Two times of the servers that are further apart have a step between them.
const SMALLEST_STEP: Nanos = Nanos::from_secs(30);

/// Time for a server to answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Size limit of an answer.
const MAX_BYTES: usize = 1 << 20;

/// A token that this node has got.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Token {
    /// The name of the identity.
    pub(super) name: String,
    pub(super) text: Secret<String>,
    /// When the token arrived, by this node's clock, which may differ from the servers' clocks.
    pub(super) received: Timestamp,
    /// When it was made, by the cluster's time. Older agents stored none.
    #[serde(default)]
    issued: Timestamp,
    /// Zero for a token that is valid as long as its allocation.
    pub(super) lifetime: Nanos,
}

impl Token {
    pub(super) fn is_valid(&self, now: Timestamp) -> bool {
        self.lifetime == Nanos::ZERO || now < self.received.plus(self.lifetime)
    }

    /// The time until `share` of its life is over, if it expires. None is left if a step of a clock has expired it, or has put
    /// it into the future.
    pub(super) fn time_until(&self, share: f64, clock: &Clock) -> Option<Duration> {
        if self.lifetime <= Nanos::ZERO {
            return None;
        }
        let own_age = clock.now().since(self.received);
        let age = match clock.of_cluster() {
            Some(now) if !self.issued.is_none() => now.since(self.issued),
            Some(_) | None => own_age,
        };
        // The claims have whole seconds, so only a step makes the servers' time the better one.
        let age = if (age.0 - own_age.0).abs() > SMALLEST_STEP.0 { age } else { own_age };
        if age.0 < -SMALLEST_STEP.0 {
            return Some(Duration::ZERO);
        }
        Some(self.lifetime.to_std().mul_f64(share).saturating_sub(age.to_std()))
    }

    pub(super) fn is_due(&self, share: f64, clock: &Clock) -> bool {
        self.time_until(share, clock) == Some(Duration::ZERO)
    }
}

/// Asks the servers for new tokens.
pub(super) async fn request(setup: &TaskSetup, names: &[String]) -> Result<Vec<Token>, ServerError> {
    let task = setup.task().map_err(|error| ServerError::Failed(error.into_message()))?;
    let query = form_urlencoded::Serializer::new(String::new())
        .append_pair("task", &task.name)
        .append_pair("names", &names.join(","))
        .finish();
    let (_, body) = setup.context.servers.get(setup.alloc.id, "identities", &query, MAX_BYTES, TIMEOUT).await?;
    // The error of the parser would show a part of the token.
    let tokens: Vec<IdentityToken> =
        serde_json::from_slice(&body).map_err(|_| ServerError::Failed("the answer is malformed".into()))?;
    let clock = &setup.context.clock;
    let received = clock.now();
    // The answer may be the first news of a step. Without it, the new token would be due at once.
    if let Some((token, known)) = tokens.first().zip(clock.of_cluster())
        && !token.issue_time.0.is_none()
        && known.since(token.issue_time.0).0.saturating_abs() > SMALLEST_STEP.0
    {
        clock.compare(token.issue_time.0);
    }
    let token = |token: IdentityToken| {
        let IdentityToken { name, token: text, issue_time, expiration_time } = token;
        let expires = Some(expiration_time.0).filter(|expires| !expires.is_none());
        let lifetime = expires.map_or(Nanos::ZERO, |expires| expires.since(issue_time.0));
        Token { name, text, received, issued: issue_time.0, lifetime }
    };
    Ok(tokens.into_iter().map(token).collect())
}

/// The file that keeps the tokens of a task.
#[derive(Debug)]
pub(super) struct TokenStore(PrivateFile);

impl TokenStore {
    pub(super) fn from_setup(setup: &TaskSetup) -> Result<Self, PrepareError> {
        PrivateFile::new(setup, "identities.json").map(Self)
    }

    /// The tokens of the last run; none if there are none that can be read.
    pub(super) async fn read(&self) -> Vec<Token> {
        self.0.read().await
    }

    pub(super) async fn write(&self, tokens: &[Token]) -> Result<(), PrepareError> {
        let written = self.0.write(tokens).await;
        written.map_err(|error| PrepareError::Setup(format!("cannot keep an identity token: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_token_is_due_after_a_step_of_the_cluster_but_not_after_one_of_the_node_alone() {
        const YEAR: i64 = 365 * 24 * 3600;
        for (of_cluster, of_node, is_due) in
            [(0, 0, false), (YEAR, 0, true), (-YEAR, 0, true), (-YEAR, -YEAR, true), (0, YEAR, false)]
        {
            let clock = Clock::start();
            let now = clock.now();
            let (text, lifetime) = (Secret::new(String::new()), Nanos::from_secs(3600));
            let token = Token { name: String::new(), text, received: now, issued: now, lifetime };
            clock.compare(now.plus(Nanos::from_secs(of_cluster)));
            clock.step(now, now.plus(Nanos::from_secs(of_node)));
            assert_eq!(token.is_due(0.5, &clock), is_due, "{of_cluster} {of_node}");
        }
    }
}
