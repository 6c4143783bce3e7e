//! Tokens with which tasks identify themselves.

use orch_go_json::GoJson;
use orch_model::ids::Secret;

use crate::json::Time;

/// The token of one identity of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct IdentityToken {
    /// Name of the identity.
    pub name: String,
    /// The token, a JWT.
    pub token: Secret<String>,
    /// When it was issued.
    pub issue_time: Time,
    /// When it expires, if it does.
    pub expiration_time: Time,
}
