//! The options of `headers` for cross-origin resource sharing (CORS).

use ::http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD,
    ORIGIN,
};
use ::http::{HeaderValue, Method, StatusCode};
use orch_ingress_tags::Cors;

use crate::request::{Outgoing, ResponseChange};
use crate::response::{Reply, refusal};

/// Answers a preflight request, as the error. To other requests it adds the headers that let a page read the response.
pub(super) fn apply(method: &Method, cors: &Cors, outgoing: &mut Outgoing<'_>) -> Result<(), Box<Reply>> {
    let origin = outgoing.headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
    let listed = cors.origins.iter().map(String::as_str).find(|allowed| *allowed == "*" || *allowed == origin);
    let allows = |pattern: &orch_ingress_tags::Pattern| {
        pattern.for_length(origin.len()).is_ok_and(|regex| regex.is_match(origin))
    };
    let matching = || cors.origin_patterns.iter().any(allows).then_some(origin);
    let mut headers = vec![
        (ACCESS_CONTROL_ALLOW_ORIGIN, listed.or_else(matching).unwrap_or_default()),
        (ACCESS_CONTROL_ALLOW_CREDENTIALS, if cors.with_credentials { "true" } else { "" }),
    ];
    let is_preflight =
        method == Method::OPTIONS && !origin.is_empty() && outgoing.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    let max_age = cors.max_age.to_string();
    if is_preflight {
        headers.push((ACCESS_CONTROL_ALLOW_METHODS, &cors.methods));
        headers.extend([(ACCESS_CONTROL_ALLOW_HEADERS, &*cors.headers), (ACCESS_CONTROL_MAX_AGE, &max_age)]);
    } else {
        headers.push((ACCESS_CONTROL_EXPOSE_HEADERS, &cors.exposed_headers));
    }
    let valid = headers.into_iter().filter_map(|(name, text)| Some((name, HeaderValue::from_str(text).ok()?)));
    let headers: Vec<_> = valid.filter(|(_, value)| !value.is_empty()).collect();
    if is_preflight {
        let mut reply = refusal(StatusCode::OK);
        reply.headers_mut().extend(headers);
        return Err(reply);
    }
    outgoing.response.extend(headers.into_iter().map(|(name, value)| ResponseChange::Set(name, value)));
    outgoing.response.extend(cors.varies.then_some(ResponseChange::VaryByOrigin));
    Ok(())
}
