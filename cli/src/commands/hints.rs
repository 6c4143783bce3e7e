//! Hints for the errors of agents that do not name their remedy.

use orch_api::client::{Error, ErrorCode};

use crate::terminal;

pub(super) fn add(error: anyhow::Error, has_token: bool) -> anyhow::Error {
    match error.chain().find_map(|cause| hint(cause.downcast_ref()?, has_token)) {
        Some(hint) => anyhow::anyhow!("{}: {hint}", terminal::describe(&error)),
        None => error,
    }
}

/// Other errors, such as those of a quota or a missing job, name their cause.
fn hint(error: &Error, has_token: bool) -> Option<&'static str> {
    match error.code() {
        ErrorCode::PermissionDenied if !has_token => Some("set ORCH_TOKEN or -token to a token of this cluster"),
        ErrorCode::UnknownRoute => {
            Some("an agent may be too old for this command; `orch server members` lists the servers' versions")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    fn text(status: StatusCode, message: &str, has_token: bool) -> String {
        terminal::describe(&add(Error::status(status, &http::HeaderMap::new(), message.as_bytes()).into(), has_token))
    }

    #[test]
    fn only_a_missing_permission_asks_for_a_token() {
        assert!(text(StatusCode::FORBIDDEN, "Permission denied", false).contains("set ORCH_TOKEN"));
        assert_eq!(text(StatusCode::FORBIDDEN, "Permission denied", true), "Permission denied (HTTP 403)");
        assert_eq!(text(StatusCode::FORBIDDEN, "the quota has run out", false), "the quota has run out (HTTP 403)");
    }

    #[test]
    fn only_an_unknown_route_points_to_older_agents() {
        assert!(text(StatusCode::NOT_FOUND, "", true).contains("may be too old"));
        assert_eq!(text(StatusCode::NOT_FOUND, "job not found", true), "job not found (HTTP 404)");
    }
}
