//! Reading request bodies, with a size limit, and rendering JSON responses.

use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use orch_go_json::Layout;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::Body;
use crate::error::Error;
use crate::lenient;
use crate::limits;

/// Reads a body to its end.
pub(crate) async fn read(body: Body) -> Result<Bytes, Error> {
    let read = Limited::new(body, limits::BODY_BYTES).collect().await.map_err(|error| {
        if error.is::<LengthLimitError>() {
            Error::invalid(format!("the request's body is longer than {} bytes", limits::BODY_BYTES))
        } else {
            Error::invalid(format!("cannot read the request's body: {error}"))
        }
    })?;
    Ok(read.to_bytes())
}

/// Reads the first JSON value of a body; `None` if the body is empty.
pub(crate) async fn read_json(body: Body) -> Result<Option<Value>, Error> {
    let bytes = read(body).await?;
    let mut values = serde_json::Deserializer::from_slice(&bytes).into_iter::<Value>();
    match values.next() {
        None => Ok(None),
        Some(Err(error)) => Err(Error::invalid(format!("the request's body is not JSON: {error}"))),
        Some(Ok(value)) => Ok(Some(value)),
    }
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

fn unrenderable(error: serde_json::Error) -> Error {
    Error::internal(format!("cannot render the answer: {error}"))
}
