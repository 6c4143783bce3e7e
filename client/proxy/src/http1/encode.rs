//! Writes requests.

use std::io;

use bytes::{Buf as _, Bytes};
use futures::FutureExt as _;
use http::header::{CONTENT_LENGTH, HOST, TRANSFER_ENCODING};
use http::{HeaderMap, Method};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use tokio::io::AsyncWriteExt as _;

use super::pool::Writer;
use crate::body::RequestBody;
use crate::connect::Remote;

/// Kind of the errors that the client's body causes; all other errors come from the connection to the instance.
pub(super) const BAD_BODY: io::ErrorKind = io::ErrorKind::InvalidInput;

/// A request for one instance. The types of its parts allow no line breaks.
#[derive(Debug)]
pub struct InstanceRequest<'a> {
    pub remote: Remote<'a>,
    pub method: &'a Method,
    pub path: &'a http::uri::PathAndQuery,
    pub headers: &'a HeaderMap,
    pub body: &'a RequestBody,
}

impl InstanceRequest<'_> {
    pub(super) fn head(&self) -> Vec<u8> {
        let mut head = Vec::with_capacity(1024);
        let mut append = |parts: [&[u8]; 4]| parts.into_iter().for_each(|part| head.extend_from_slice(part));
        // In `http://host?query`, the path is empty.
        let separator = if self.path.as_str().starts_with('?') { " /" } else { " " };
        append([self.method.as_str(), separator, self.path.as_str(), " HTTP/1.1\r\n"].map(str::as_bytes));
        let mut field = |name: &str, value: &[u8]| append([name.as_bytes(), b": ", value, b"\r\n"]);
        let mut has_host = false;
        let mut has_length = false;
        for (name, value) in self.headers {
            has_host |= name == HOST;
            has_length |= name == CONTENT_LENGTH;
            // The body alone decides about its framing: middlewares can set any header.
            if name != CONTENT_LENGTH && name != TRANSFER_ENCODING {
                field(name.as_str(), value.as_bytes());
            }
        }
        if !has_host {
            // Optional in HTTP/1.0, required in HTTP/1.1.
            field(HOST.as_str(), self.remote.address.as_bytes());
        }
        match self.body.size_hint().exact() {
            Some(0) if !has_length && ![Method::POST, Method::PUT, Method::PATCH].contains(self.method) => {}
            Some(length) => field(CONTENT_LENGTH.as_str(), length.to_string().as_bytes()),
            None => field(TRANSFER_ENCODING.as_str(), b"chunked"),
        }
        head.extend_from_slice(b"\r\n");
        head
    }
}

pub(super) async fn write(writer: &mut Writer, bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}

/// Writes a request with its body, and gives the connection back. After an error it is shut down, so that the instance does not
/// wait for the rest.
pub(super) async fn upload(mut writer: Writer, head: Vec<u8>, body: RequestBody) -> io::Result<Writer> {
    let written = write_with_body(&mut writer, head, body).await;
    if written.is_err() {
        drop(writer.shutdown().now_or_never());
    }
    written.map(|()| writer)
}

async fn write_with_body(writer: &mut Writer, mut prefix: Vec<u8>, mut body: RequestBody) -> io::Result<()> {
    let mut left = body.size_hint().exact();
    while left != Some(0) {
        // The head travels with the first data if that is there already.
        let data = match next_data(&mut body).now_or_never() {
            Some(data) => data,
            None => {
                write(writer, &std::mem::take(&mut prefix)).await?;
                next_data(&mut body).await
            }
        };
        let Some(data) = data? else { break };
        let suffix = match &mut left {
            Some(left) => {
                let rest = u64::try_from(data.len()).ok().and_then(|length| left.checked_sub(length));
                *left = rest.ok_or_else(|| io::Error::new(BAD_BODY, "the body is longer than announced"))?;
                &b""[..]
            }
            None => {
                prefix.extend_from_slice(format!("{:x}\r\n", data.len()).as_bytes());
                b"\r\n"
            }
        };
        writer.write_all_buf(&mut prefix.as_slice().chain(data).chain(suffix)).await?;
        writer.flush().await?;
        prefix.clear();
    }
    match left {
        None => prefix.extend_from_slice(b"0\r\n\r\n"),
        Some(0) => {}
        Some(_) => return Err(io::Error::new(BAD_BODY, "the body is shorter than announced")),
    }
    write(writer, &prefix).await
}

/// The next data of a body. Trailers are left out, and so are empty frames: an empty chunk would end the body.
async fn next_data(body: &mut RequestBody) -> io::Result<Option<Bytes>> {
    while let Some(frame) = body.frame().await {
        let data = frame.map_err(|error| io::Error::new(BAD_BODY, error))?.into_data().unwrap_or_default();
        if !data.is_empty() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}
