//! Just enough of HTTP/2 to send large headers, and more requests at a time than a process may open connections.

use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpStream;

use anyhow::Result;

use crate::target::Target;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const MAX_FRAME: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    unsent: Vec<u8>,
    next_id: u32,
}

/// The end of a response.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) id: u32,
    /// The last piece of the body, or what came instead.
    pub(crate) text: String,
}

/// The headers that every request has.
pub(crate) fn request<'a>(method: &'a str, path: &'a str) -> Vec<(&'a str, &'a str)> {
    vec![(":method", method), (":scheme", "http"), (":authority", "localhost"), (":path", path)]
}

impl Connection {
    pub(crate) fn open(target: &Target) -> Result<Self> {
        let unsent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        let mut connection = Self { stream: BufReader::new(target.connect()?), unsent, next_id: 1 };
        connection.frame(SETTINGS, 0, 0, &[]);
        connection.frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes());
        connection.flush()?;
        // The server's settings come first, and take effect when they are acknowledged.
        connection.read_frame()?;
        connection.frame(SETTINGS, 1, 0, &[]);
        Ok(connection)
    }

    /// Queues a request without a body, and returns its ID.
    pub(crate) fn send(&mut self, headers: &[(&str, &str)]) -> u32 {
        let mut block = Vec::new();
        for (name, value) in headers {
            // A literal that is not indexed.
            block.push(0);
            push_text(&mut block, name);
            push_text(&mut block, value);
        }
        let id = self.next_id;
        let count = block.len().div_ceil(MAX_FRAME);
        for (position, piece) in block.chunks(MAX_FRAME).enumerate() {
            let (kind, flags) = if position == 0 { (HEADERS, END_STREAM) } else { (CONTINUATION, 0) };
            self.frame(kind, if position + 1 == count { flags | END_HEADERS } else { flags }, id, piece);
        }
        self.next_id += 2;
        id
    }

    pub(crate) fn flush(&mut self) -> std::io::Result<()> {
        self.stream.get_mut().write_all(&std::mem::take(&mut self.unsent))
    }

    pub(crate) fn next_end(&mut self) -> std::io::Result<Ended> {
        loop {
            let (kind, flags, id, payload) = self.read_frame()?;
            let text = match kind {
                DATA if flags & END_STREAM != 0 => String::from_utf8_lossy(&payload).into_owned(),
                HEADERS if flags & END_STREAM != 0 => "a response without a body".to_owned(),
                RESET => "the stream was reset".to_owned(),
                GO_AWAY => return Err(std::io::Error::other("the agent has closed the connection")),
                _ => continue,
            };
            return Ok(Ended { id, text });
        }
    }

    fn frame(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        let length = u32::try_from(payload.len()).expect("frames are small").to_be_bytes();
        self.unsent.extend([&length[1..], &[kind, flags], &id.to_be_bytes(), payload].concat());
    }

    fn read_frame(&mut self) -> std::io::Result<(u8, u8, u32, Vec<u8>)> {
        let mut head = [0; 9];
        self.stream.read_exact(&mut head)?;
        let [_, high, low, kind, flags, id @ ..] = head;
        let mut payload = vec![0; u16::from_be_bytes([high, low]).into()];
        self.stream.read_exact(&mut payload)?;
        Ok((kind, flags, u32::from_be_bytes(id), payload))
    }
}

/// Appends a string of HPACK: its length with a prefix of 7 bits, then its bytes.
fn push_text(block: &mut Vec<u8>, text: &str) {
    let low_bits = |number: usize| number.to_le_bytes()[0] & 127;
    block.push(low_bits(text.len().min(127)));
    if let Some(mut rest) = text.len().checked_sub(127) {
        while rest > 127 {
            block.push(low_bits(rest) | 128);
            rest >>= 7;
        }
        block.push(low_bits(rest));
    }
    block.extend(text.as_bytes());
}
