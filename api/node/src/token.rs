//! The token that a request identifies its sender with.

use http::{HeaderMap, HeaderName, header};

/// Header with a token. It takes precedence over `Authorization`.
const TOKEN: HeaderName = HeaderName::from_static("x-nomad-token");

/// A browser cannot add headers to a websocket. It offers the subprotocols `orch` and this with its token appended.
const TOKEN_PROTOCOL: &str = "orch.token.";

/// The token in the headers of a request, or "".
pub fn token_of(headers: &HeaderMap) -> &str {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).map(str::trim).unwrap_or_default();
    let bearer = || text(header::AUTHORIZATION).split_once(' ').filter(|(kind, _)| kind.eq_ignore_ascii_case("bearer"));
    let offered = || {
        text(header::SEC_WEBSOCKET_PROTOCOL)
            .split(',')
            .find_map(|protocol| protocol.trim().strip_prefix(TOKEN_PROTOCOL))
    };
    match text(TOKEN) {
        "" => bearer().map(|(_, token)| token.trim()).or_else(offered).unwrap_or_default(),
        token => token,
    }
}
