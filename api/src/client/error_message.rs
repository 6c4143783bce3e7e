//! The text and the code of an error response.

use std::fmt;
use std::ops::Deref;

use http::{HeaderMap, StatusCode};
use orch_model::error_code::{ErrorCode, HEADER};

/// What an agent says about a failed request. It dereferences to the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorMessage {
    pub code: ErrorCode,
    pub text: String,
}

impl ErrorMessage {
    /// Reads a response whose status is no success.
    pub fn of_response(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Self {
        let text = String::from_utf8_lossy(body).trim().to_owned();
        let code = match headers.get(HEADER) {
            Some(name) => ErrorCode::of_name(name.as_bytes()),
            None => code_of_nomad(status, &text),
        };
        if text.is_empty() {
            return Self { code, text: status.canonical_reason().unwrap_or("the agent gave no reason").to_owned() };
        }
        Self { code, text }
    }
}

/// Nomad sends no code, and has status 500 for most refusals. Its clients know them by their first words.
fn code_of_nomad(status: StatusCode, text: &str) -> ErrorCode {
    const FIRST_WORDS: [(&str, ErrorCode); 5] = [
        ("No cluster leader", ErrorCode::NoLeader),
        ("Enforcing job modify index", ErrorCode::Conflict),
        ("ACL support disabled", ErrorCode::AclDisabled),
        ("Permission denied", ErrorCode::PermissionDenied),
        ("No path to node", ErrorCode::NoPathToNode),
    ];
    if status == StatusCode::NOT_FOUND && text.is_empty() {
        return ErrorCode::UnknownRoute;
    }
    // A failed validation begins like `2 errors occurred:`.
    let first_line = text.lines().next().unwrap_or_default();
    if first_line.starts_with(char::is_numeric) && first_line.ends_with(" occurred:") {
        return ErrorCode::Invalid;
    }
    FIRST_WORDS.iter().find(|(words, _)| text.starts_with(words)).map_or(ErrorCode::Unknown, |(_, code)| *code)
}

impl Deref for ErrorMessage {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for ErrorMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
