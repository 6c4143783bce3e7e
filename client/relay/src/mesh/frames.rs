//! The frames on a link: a byte for the kind, two big-endian bytes for the length of the body, and the body.
//!
//! Relays of different versions exchange them, so these bytes change only with a new ALPN name. An unknown kind ends the link.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

const HEADER_BYTES: usize = 3;

/// The data of a frame that fills four TLS records.
pub(super) const DATA_BYTES: usize = (64 << 10) - HEADER_BYTES;

const OPEN: u8 = 1;
const ACCEPTED: u8 = 2;
const REFUSED: u8 = 3;
const DATA: u8 = 4;
const END: u8 = 5;
const CERTIFICATE: u8 = 6;
const DENIED: u8 = 7;
const BUSY: u8 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Frame<'a> {
    /// The caller asks for a connection to this port. Port 0 opens a channel for datagrams.
    Open(u16),
    Accepted,
    /// The port is closed. With the reason. The link can be used again.
    Refused(&'a str),
    /// Like `Refused`, with the rule that forbids the call.
    Denied(&'a str),
    /// Like `Refused`, but another attempt may succeed.
    Busy(&'a str),
    Data(&'a [u8]),
    /// The sender's task has closed its direction. A reset has no frame: it closes the link.
    End,
    /// The sender's renewed certificate, in PEM.
    Certificate(&'a str),
}

impl<'a> Frame<'a> {
    /// Not cancel safe.
    pub(super) async fn read(link: &mut (impl AsyncRead + Unpin), body: &'a mut Vec<u8>) -> io::Result<Self> {
        let mut header = [0; HEADER_BYTES];
        link.read_exact(&mut header).await?;
        let [kind, high, low] = header;
        body.resize(usize::from(u16::from_be_bytes([high, low])), 0);
        link.read_exact(body).await?;
        let body: &'a [u8] = body;
        let text = || str::from_utf8(body).map_err(io::Error::other);
        Ok(match (kind, body) {
            (OPEN, &[high, low]) => Self::Open(u16::from_be_bytes([high, low])),
            (ACCEPTED, []) => Self::Accepted,
            (REFUSED, _) => Self::Refused(text()?),
            (DENIED, _) => Self::Denied(text()?),
            (BUSY, _) => Self::Busy(text()?),
            (DATA, _) => Self::Data(body),
            (END, []) => Self::End,
            (CERTIFICATE, _) => Self::Certificate(text()?),
            _ => return Err(unexpected()),
        })
    }

    /// Writes and flushes the frame. Not cancel safe.
    pub(super) async fn write(self, link: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let (kind, body): (u8, &[u8]) = match self {
            Self::Open(port) => (OPEN, &port.to_be_bytes()),
            Self::Accepted => (ACCEPTED, &[]),
            Self::Refused(reason) => (REFUSED, reason.as_bytes()),
            Self::Denied(rule) => (DENIED, rule.as_bytes()),
            Self::Busy(reason) => (BUSY, reason.as_bytes()),
            Self::Data(data) => (DATA, data),
            Self::End => (END, &[]),
            Self::Certificate(chain) => (CERTIFICATE, chain.as_bytes()),
        };
        let [high, low] = u16::try_from(body.len()).map_err(io::Error::other)?.to_be_bytes();
        // In one vectored write, the header gets no TLS record of its own.
        link.write_all_buf(&mut bytes::Buf::chain([kind, high, low].as_slice(), body)).await?;
        link.flush().await
    }
}

pub(super) fn unexpected() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the other relay has sent an unexpected frame")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_have_the_bytes_that_other_versions_read() {
        for (frame, bytes) in [
            (Frame::Open(5432), &b"\x01\0\x02\x15\x38"[..]),
            (Frame::Accepted, b"\x02\0\0"),
            (Frame::Refused("no"), b"\x03\0\x02no"),
            (Frame::Denied("no"), b"\x07\0\x02no"),
            (Frame::Busy("no"), b"\x08\0\x02no"),
            (Frame::Data(b"\xff"), b"\x04\0\x01\xff"),
            (Frame::End, b"\x05\0\0"),
            (Frame::Certificate("pem"), b"\x06\0\x03pem"),
        ] {
            let mut written = Vec::new();
            frame.write(&mut written).await.unwrap();
            assert_eq!(written, bytes);
            assert_eq!(Frame::read(&mut &*bytes, &mut Vec::new()).await.unwrap(), frame);
        }
    }

    #[tokio::test]
    async fn unknown_and_cut_frames_are_errors() {
        for bytes in [&b"\x09\0\0"[..], b"\x01\0\x01\x15", b"\x04\0\x02x", b"\x03\0\x01\xff"] {
            assert!(Frame::read(&mut &*bytes, &mut Vec::new()).await.is_err(), "{bytes:?}");
        }
    }
}
