//! The proxy's own responses.

use ::http::{Response, StatusCode};
use bytes::Bytes;
pub(crate) use orch_proxy::response::{Content, Reply};

/// A response of the proxy itself, with the standard text of its status.
pub(crate) fn refusal(status: StatusCode) -> Box<Reply> {
    let body = match status {
        StatusCode::NOT_FOUND => "no service is served at this address\n",
        StatusCode::SERVICE_UNAVAILABLE => "the service has no instance that can answer\n",
        StatusCode::NOT_IMPLEMENTED => "the tags of the service ask for something that this proxy does not support\n",
        StatusCode::BAD_GATEWAY => "the service did not answer\n",
        StatusCode::TOO_MANY_REQUESTS => "too many requests\n",
        StatusCode::PAYLOAD_TOO_LARGE => "the request is too large\n",
        StatusCode::URI_TOO_LONG => "the request is too long for a pattern of its route\n",
        StatusCode::FORBIDDEN => "not allowed from this address\n",
        _ => "",
    };
    let mut reply = Response::new(Content::Own(Bytes::from_static(body.as_bytes())));
    *reply.status_mut() = status;
    Box::new(reply)
}

/// The response to a request that is too long for the pattern of a middleware.
pub(crate) fn too_long(_: orch_ingress_tags::TooLong) -> Box<Reply> {
    refusal(StatusCode::URI_TOO_LONG)
}
