//! The headers that concern one connection, and that a proxy does not pass on.

use std::borrow::Cow;

use http::header::{CONNECTION, FORWARDED, HOST, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;

/// Headers that concern one connection, apart from `te`.
static HOP_BY_HOP: [HeaderName; 8] = [
    CONNECTION,
    http::header::PROXY_AUTHENTICATE,
    http::header::PROXY_AUTHORIZATION,
    http::header::TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];

/// Whether instances believe a header because a proxy has set it. CGI and its successors read `_` as `-`.
pub fn is_forwarding_header(name: &HeaderName) -> bool {
    let begins = |start: &str| {
        let name = name.as_str().bytes().map(|byte| if byte == b'_' { b'-' } else { byte });
        name.take(start.len()).eq(start.bytes())
    };
    name == FORWARDED || begins("x-forwarded-") || begins("x-real-ip")
}

fn is_hop_by_hop(name: &HeaderName) -> bool {
    HOP_BY_HOP.contains(name)
}

/// Whether a `Connection` value is a standard option, which names no further hop-by-hop header.
pub fn is_usual_connection(value: &HeaderValue) -> bool {
    [&b"keep-alive"[..], b"close", b"upgrade"].iter().any(|usual| value.as_bytes().eq_ignore_ascii_case(usual))
}

/// Whether a body has no transfer coding but `chunked`. Another would be passed on without the header that names it.
pub fn is_plainly_coded(headers: &HeaderMap) -> bool {
    let codings = headers.get_all(TRANSFER_ENCODING).iter().flat_map(|value| value.as_bytes().split(|b| *b == b','));
    let is_plain =
        |coding: &[u8]| [&b"chunked"[..], b"identity"].iter().any(|plain| coding.eq_ignore_ascii_case(plain));
    codings.map(<[u8]>::trim_ascii).all(is_plain)
}

pub fn remove_hop_by_hop(headers: &mut HeaderMap) {
    if !headers.get_all(CONNECTION).iter().all(is_usual_connection) {
        let values = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
        let names = values.flat_map(|names| names.split(',')).filter_map(|name| name.trim().parse().ok());
        // A client must not remove what the proxy says about it (CVE-2024-45410).
        let is_own = |name: &HeaderName| name == HOST || is_forwarding_header(name);
        let names: Vec<HeaderName> = names.filter(|name| !is_own(name)).collect();
        names.into_iter().for_each(|name| drop(headers.remove(name)));
    }
    // Most messages have one of them at most, and comparing a few names is cheaper than hashing all of these.
    while let Some(name) = headers.keys().find(|name| is_hop_by_hop(name)).cloned() {
        headers.remove(name);
    }
}

/// The headers of a request as an instance gets them. Most requests need no copy.
pub fn for_instance(headers: &HeaderMap, is_upgrade: bool) -> Cow<'_, HeaderMap> {
    if !headers.keys().any(|name| name == TE || is_hop_by_hop(name)) {
        return Cow::Borrowed(headers);
    }
    let mut headers = headers.clone();
    let protocol = headers.get(UPGRADE).filter(|_| is_upgrade).cloned();
    let takes_trailers = headers.get(TE).is_some_and(|te| te.as_bytes().eq_ignore_ascii_case(b"trailers"));
    remove_hop_by_hop(&mut headers);
    if headers.remove(TE).is_some() && takes_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if let Some(protocol) = protocol {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(UPGRADE, protocol);
    }
    Cow::Owned(headers)
}

/// The client's connection after a change of protocol, if the request asks for one.
pub fn take_upgrade(request: &mut Request<Incoming>) -> Option<OnUpgrade> {
    // Requests on a connection that has changed to HTTP/2 would reach the instance without any route.
    let is_h2c =
        |protocols: &HeaderValue| protocols.as_bytes().windows(3).any(|window| window.eq_ignore_ascii_case(b"h2c"));
    request.headers().get(UPGRADE).is_some_and(|protocols| !is_h2c(protocols)).then(|| hyper::upgrade::on(request))
}
