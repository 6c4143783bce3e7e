//! The token that a request identifies its sender with.

use http::{HeaderMap, HeaderName, header};

/// Header with a token. It takes precedence over `Authorization`.
const TOKEN: HeaderName = HeaderName::from_static("x-nomad-token");

/// The token in the headers of a request, or "".
pub fn token_of(headers: &HeaderMap) -> &str {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).map(str::trim).unwrap_or_default();
    let bearer = || text(header::AUTHORIZATION).split_once(' ').filter(|(kind, _)| kind.eq_ignore_ascii_case("bearer"));
    match text(TOKEN) {
        "" => bearer().map_or("", |(_, token)| token.trim()),
        token => token,
    }
}
