//! The client's decoder over recorded bytes, for the fuzzer.

use std::io;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};

use super::decode::{self, BodyDecoder, Head};

/// A response to `GET`, as far as it was complete.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    pub head: Option<(StatusCode, HeaderMap)>,
    pub body: Vec<u8>,
    /// The bytes after its end; `None` if it has not ended.
    pub rest: Option<Bytes>,
}

/// Decodes a response that arrives in pieces of `piece` bytes.
///
/// # Errors
///
/// The response is malformed or exceeds a limit. The proxy would answer 502, or abort the body.
pub fn replay_response(bytes: &[u8], piece: usize) -> io::Result<Replayed> {
    let mut replayed = Replayed::default();
    let mut body_decoder = None;
    let mut unread = Bytes::new();
    for piece in bytes.chunks(piece) {
        unread = [&unread, piece].concat().into();
        if body_decoder.is_none()
            && let Some(Head { response, decoder, keeps_alive: _ }) = decode::head(&mut unread, &Method::GET)?
        {
            (replayed.head, body_decoder) = (Some((response.status(), response.headers().clone())), Some(decoder));
        }
        while let Some(frame) = body_decoder.as_mut().map(|decoder| decoder.next(&mut unread)).transpose()?.flatten() {
            replayed.body.extend(frame.into_data().unwrap_or_default());
        }
    }
    replayed.rest = (body_decoder == Some(BodyDecoder::Done)).then_some(unread);
    Ok(replayed)
}
