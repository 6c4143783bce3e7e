//! Streams of frames: JSON objects without separators.

use bytes::{Buf as _, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;

use super::{Connection, Error};
use crate::fs::StreamFrame;

/// A stream of frames of a file or log.
#[derive(Debug)]
pub struct Frames {
    path: String,
    body: Option<Body>,
    unread: BytesMut,
}

#[derive(Debug)]
struct Body {
    connection: Connection,
    incoming: Incoming,
}

impl Frames {
    pub(super) fn new(path: &str, connection: Connection, incoming: Incoming) -> Self {
        Self { path: path.to_owned(), body: Some(Body { connection, incoming }), unread: BytesMut::new() }
    }

    pub(super) fn ended(path: &str) -> Self {
        Self { path: path.to_owned(), body: None, unread: BytesMut::new() }
    }

    /// The next frame, heartbeats included; `None` at the end of the stream.
    ///
    /// It is cancel-safe.
    pub async fn next(&mut self) -> Result<Option<StreamFrame>, Error> {
        self.next_value().await
    }

    /// The next JSON value of the stream.
    pub(super) async fn next_value<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        loop {
            if let Some(frame) = self.take_frame()? {
                return Ok(Some(frame));
            }
            let Some(body) = &mut self.body else { return Ok(None) };
            match body.incoming.frame().await {
                Some(Ok(frame)) => {
                    if let Some(data) = frame.data_ref() {
                        self.unread.extend_from_slice(data);
                    }
                }
                Some(Err(source)) => return Err(Error::Broken { address: body.connection.address().clone(), source }),
                None => self.body = None,
            }
        }
    }

    /// Takes the first frame from the buffer, if it is complete.
    fn take_frame<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        let mut frames = serde_json::Deserializer::from_slice(&self.unread).into_iter::<T>();
        match frames.next() {
            None => Ok(None),
            Some(Ok(frame)) => {
                let read = frames.byte_offset();
                self.unread.advance(read);
                Ok(Some(frame))
            }
            Some(Err(error)) if error.is_eof() && self.body.is_some() => Ok(None),
            Some(Err(source)) => Err(Error::Decode { path: self.path.clone(), source }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_decoded_without_separators() {
        let mut frames = Frames::ended("x");
        frames.unread.extend_from_slice(br#"{"Offset":6,"Data":"aGVsbG8K","File":"a"}{}{"FileEvent":"file deleted"}"#);
        let first: StreamFrame = frames.take_frame().unwrap().unwrap();
        assert_eq!((first.offset, &first.data.0[..], first.file.as_str()), (6, &b"hello\n"[..], "a"));
        assert!(frames.take_frame::<StreamFrame>().unwrap().unwrap().is_heartbeat());
        assert_eq!(frames.take_frame::<StreamFrame>().unwrap().unwrap().file_event, StreamFrame::DELETED);
        assert_eq!(frames.take_frame::<StreamFrame>().unwrap(), None);
        frames.unread.extend_from_slice(b"{\"Offset\":");
        let cut = frames.take_frame::<StreamFrame>();
        assert!(matches!(cut, Err(Error::Decode { .. })), "a stream must not end inside a frame");
    }
}
