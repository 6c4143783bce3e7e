//! `redirectscheme`, `redirectregex` and fabio's `redirect`. Each returns its redirect as the error.
//!
//! None redirects to the URL that was asked for, which would be a loop.

use ::http::header::LOCATION;
use ::http::{HeaderValue, Method, StatusCode};
use orch_ingress_tags::Pattern;

use crate::request::{ClientRequest, Outgoing};
use crate::response::{Reply, refusal, too_long};

pub(super) fn to_scheme(
    request: &ClientRequest,
    outgoing: &Outgoing<'_>,
    scheme: &str,
    port: Option<u16>,
    permanent: bool,
) -> Result<(), Box<Reply>> {
    let asked = outgoing.forwarded_scheme().unwrap_or(request.scheme);
    if scheme == asked && port.is_none_or(|port| port == request.port()) {
        return Ok(());
    }
    let port = port.filter(|port| ![80, 443].contains(port)).map(|port| format!(":{port}")).unwrap_or_default();
    let location = format!("{scheme}://{}{port}{}", request.host, outgoing.path);
    unless_same(&requested_url(request, outgoing), &location, status(&request.method, permanent))
}

pub(super) fn by_pattern(
    request: &ClientRequest,
    outgoing: &Outgoing<'_>,
    pattern: &Pattern,
    replacement: &str,
    permanent: bool,
) -> Result<(), Box<Reply>> {
    let url = requested_url(request, outgoing);
    unless_same(&url, &pattern.replace_all(&url, replacement).map_err(too_long)?, status(&request.method, permanent))
}

/// `$host` in `template` is the host of the request, and `$path` its path after `strip` and `prepend`.
pub(super) fn as_fabio(
    request: &ClientRequest,
    outgoing: &Outgoing<'_>,
    template: &str,
    code: u16,
) -> Result<(), Box<Reply>> {
    let with_host = |text: &str| text.replacen("$host", request.authority(), 1);
    let location = match template.split_once("$path") {
        Some((before, after)) => {
            // A query in the template replaces that of the request.
            let query = outgoing.path.query().filter(|_| !template.contains('?'));
            let before = with_host(before.strip_suffix('/').unwrap_or(before));
            let path = outgoing.path.path();
            format!("{before}{path}{after}{}", query.map(|query| format!("?{query}")).unwrap_or_default())
        }
        None => with_host(template),
    };
    let asked = format!("{}://{}{}", request.scheme, request.authority(), request.path);
    unless_same(&asked, &location, StatusCode::from_u16(code).unwrap_or(StatusCode::FOUND))
}

fn requested_url(request: &ClientRequest, outgoing: &Outgoing<'_>) -> String {
    format!("{}://{}{}", request.scheme, request.authority(), outgoing.path)
}

/// After 301 and 302, clients change the method to GET.
fn status(method: &Method, permanent: bool) -> StatusCode {
    match (method == Method::GET, permanent) {
        (true, true) => StatusCode::MOVED_PERMANENTLY,
        (true, false) => StatusCode::FOUND,
        (false, true) => StatusCode::PERMANENT_REDIRECT,
        (false, false) => StatusCode::TEMPORARY_REDIRECT,
    }
}

fn unless_same(asked: &str, location: &str, status: StatusCode) -> Result<(), Box<Reply>> {
    if asked == location {
        return Ok(());
    }
    // The request must not pass a middleware that should have sent it elsewhere.
    let location = HeaderValue::from_str(location).map_err(|_| refusal(StatusCode::INTERNAL_SERVER_ERROR))?;
    let mut reply = refusal(status);
    reply.headers_mut().insert(LOCATION, location);
    Err(reply)
}
