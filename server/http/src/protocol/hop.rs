//! Hop-by-hop headers of requests that agents forward.

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{StatusCode, Version};

use crate::{Request, Response};

/// Hop-by-hop headers, also if `Connection` does not list them.
const HOP_BY_HOP: [HeaderName; 7] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// Removes hop-by-hop headers from a request, except for an upgrade. Returns whether there is one.
///
/// Forwarding `Connection: close` would make the other agent close the tunnel before its response has arrived.
pub(crate) fn prepare_request(request: &mut Request) -> bool {
    let protocol = request.headers().get(header::UPGRADE).filter(|_| names(request.headers(), "upgrade")).cloned();
    end_hop(request.headers_mut());
    // With HTTP/1.0 the other agent would close the connection after its response.
    *request.version_mut() = Version::HTTP_11;
    let Some(protocol) = protocol else { return false };
    request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    request.headers_mut().insert(header::UPGRADE, protocol);
    true
}

/// Removes hop-by-hop and CORS headers from a forwarded response: they describe the connection to the other agent.
pub(crate) fn finish_response(mut response: Response) -> Response {
    *response.version_mut() = Version::HTTP_11;
    let headers = response.headers_mut();
    headers.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
    headers.remove(header::ACCESS_CONTROL_ALLOW_METHODS);
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        end_hop(response.headers_mut());
    }
    response
}

fn end_hop(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = options(headers).filter_map(|name| name.parse().ok()).collect();
    for name in named.iter().filter(|name| !is_end_to_end(name)).chain(&HOP_BY_HOP) {
        headers.remove(name);
    }
}

/// Whether a header is forwarded even if `Connection` lists it. Otherwise a caller could show two agents different
/// tokens, or keep its name out of the audit log.
fn is_end_to_end(name: &HeaderName) -> bool {
    matches!(name.as_str(), "x-nomad-token" | "authorization" | "sec-websocket-protocol")
        || name.as_str().starts_with("x-orch-")
}

/// The options in all `Connection` headers.
fn options(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let values = headers.get_all(header::CONNECTION).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

fn names(headers: &HeaderMap, wanted: &str) -> bool {
    options(headers).any(|name| name.eq_ignore_ascii_case(wanted))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Body;

    fn request(headers: &[(&str, &str)]) -> Request {
        let request = http::Request::get("/").version(Version::HTTP_10);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        request.body(Body::empty()).unwrap()
    }

    fn shown(headers: &HeaderMap) -> Vec<String> {
        let mut shown: Vec<_> =
            headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        shown.sort();
        shown
    }

    #[test]
    fn hop_by_hop_headers_of_a_request_are_not_forwarded() {
        let mut incoming = request(&[
            ("host", "a"),
            ("connection", "close, X-Mine"),
            ("connection", "Keep-Alive"),
            ("x-mine", "1"),
            ("keep-alive", "timeout=5"),
            ("te", "trailers"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "websocket"),
            ("x-other", "2"),
        ]);
        assert!(!prepare_request(&mut incoming), "`Connection` does not name the upgrade");
        assert_eq!(incoming.version(), Version::HTTP_11);
        assert_eq!(shown(incoming.headers()), ["host: a", "x-other: 2"]);
    }

    #[test]
    fn upgrade_headers_are_forwarded_both_ways() {
        let mut incoming =
            request(&[("connection", "keep-alive, Upgrade"), ("upgrade", "websocket"), ("te", "trailers")]);
        assert!(prepare_request(&mut incoming));
        let upgrade = ["connection: upgrade", "upgrade: websocket"];
        assert_eq!(shown(incoming.headers()), upgrade);
        let mut switched = Response::default();
        *switched.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        *switched.headers_mut() = incoming.headers().clone();
        assert_eq!(shown(finish_response(switched).headers()), upgrade);
    }

    #[test]
    fn hop_by_hop_and_cors_headers_of_a_response_are_not_forwarded() {
        let mut answer = Response::default();
        for (name, value) in [
            ("connection", "close"),
            ("transfer-encoding", "chunked"),
            ("access-control-allow-origin", "*"),
            ("access-control-allow-methods", "HEAD, GET"),
            ("content-type", "text/plain"),
        ] {
            answer.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        assert_eq!(shown(finish_response(answer).headers()), ["content-type: text/plain"]);
    }
}
