//! Reading request bodies, with a size limit, and rendering JSON responses.

use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Body as _;
use orch_go_json::Layout;
use orch_node_api::read_body;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::lenient;
use crate::error::Error;
use crate::{Body, limits};

/// Refuses a large body if its length is announced. Otherwise, reading it fails at the limit.
pub(crate) fn limit_without_token(body: &mut Body) -> Result<(), Error> {
    const MAX_BYTES: usize = limits::OPEN_BODY_BYTES;
    let reason = || format!("longer than {MAX_BYTES} bytes, the limit without a token");
    if body.size_hint().lower() > MAX_BYTES as u64 {
        return Err(Error::invalid(format!("the request's body is {}", reason())));
    }
    let limited = Limited::new(std::mem::take(body), MAX_BYTES);
    *body = Body::new(limited.map_err(move |error| -> axum::BoxError {
        if error.is::<LengthLimitError>() { format!("it is {}", reason()).into() } else { error }
    }));
    Ok(())
}

/// Reads the first JSON value of a body; `None` if the body is empty.
pub(crate) async fn read_json(body: Body, max_bytes: usize) -> Result<Option<Value>, Error> {
    parse(&read_body(body, max_bytes).await?)
}

/// The first JSON value in `bytes`; `None` if there is none.
pub(crate) fn parse(bytes: &[u8]) -> Result<Option<Value>, Error> {
    if bytes.trim_ascii().is_empty() {
        return Ok(None);
    }
    let value = orch_documents::first_json(bytes, limits::PARSED_BODY_BYTES);
    value.map(Some).map_err(|error| Error::invalid(format!("the request's body {error}")))
}

/// The field of an object, whose name is case-insensitive as in Go; `null` if there is none.
pub(crate) fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let in_other_case =
        || object.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value);
    object.get(name).or_else(in_other_case).unwrap_or(&Value::Null)
}

/// Decodes a request body.
///
/// Field names are case-insensitive unless another field matches exactly, as in Go. Errors name the field.
pub(crate) fn decode<T: DeserializeOwned>(value: Value) -> Result<T, Error> {
    lenient::from_value(value).map_err(|error| Error::invalid(format!("cannot read the request's body: {error}")))
}

/// Renders `value` as JSON; `pretty` indents by four spaces and ends with a newline.
pub(crate) fn render<T: Serialize + ?Sized>(value: &T, pretty: bool) -> Result<Vec<u8>, Error> {
    orch_go_json::to_vec(value, if pretty { Layout::Indented } else { Layout::Compact }).map_err(unrenderable)
}

pub(crate) fn unrenderable(error: serde_json::Error) -> Error {
    Error::internal(format!("cannot render the answer: {error}"))
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, stream};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_body_that_stalls_is_given_up() {
        let half = stream::iter([Ok::<_, std::io::Error>("{")]).chain(stream::pending());
        let error = read_json(Body::from_stream(half), limits::BODY_BYTES).await.unwrap_err();
        assert!(error.to_string().contains("has stalled for 30s"), "{error}");
    }

    #[tokio::test]
    async fn a_body_of_many_small_objects_is_refused() {
        let objects = format!("[{}0]", r#"{"a":0},"#.repeat(100_000));
        let error = read_json(Body::from(objects), limits::BODY_BYTES).await.unwrap_err();
        assert!(error.to_string().contains("has too many elements"), "{error}");
    }
}
