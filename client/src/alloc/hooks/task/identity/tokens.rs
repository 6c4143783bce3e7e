//! Tokens of a task: from the servers, and on disk for its next start.

use std::time::Duration;

use orch_api::identity::IdentityToken;
use orch_model::ids::Secret;
use orch_model::{Nanos, Timestamp};
use serde::{Deserialize, Serialize};

use super::super::private_file::PrivateFile;
use super::super::{PrepareError, TaskSetup};
use crate::session::ServerError;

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
    /// Zero for a token that is valid as long as its allocation.
    pub(super) lifetime: Nanos,
}

impl Token {
    pub(super) fn is_valid(&self, now: Timestamp) -> bool {
        self.lifetime == Nanos::ZERO || now < self.received.plus(self.lifetime)
    }

    /// When the token should be replaced, if ever.
    pub(super) fn renewal(&self) -> Option<Timestamp> {
        (self.lifetime > Nanos::ZERO).then(|| self.received.plus(Nanos(self.lifetime.0 / 2)))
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
    let received = setup.context.clock.now();
    let token = |token: IdentityToken| {
        let IdentityToken { name, token: text, issue_time, expiration_time } = token;
        let expires = Some(expiration_time.0).filter(|expires| !expires.is_none());
        let lifetime = expires.map_or(Nanos::ZERO, |expires| expires.since(issue_time.0));
        Token { name, text, received, lifetime }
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
