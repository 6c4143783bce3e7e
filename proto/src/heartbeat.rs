//! The protocol of the connection that carries a client's heartbeats. It uses the same port as the session.
//!
//! The client sends [`ENCRYPTED`] and speaks TLS from then on. It sends a [`Preamble`], which identifies its session, then
//! one byte per heartbeat; the server answers each with a byte. Without the cost of HTTP/2, one thread can serve thousands
//! of these connections.

/// The first byte of the connection. It distinguishes heartbeats from other connections, which begin with TLS.
pub const FIRST_BYTE: u8 = MAGIC[0];

/// The length of the preamble.
pub const PREAMBLE_BYTES: usize = 40;

/// Announces that the connection goes on with a TLS handshake, and the preamble behind it.
pub const ENCRYPTED: [u8; MAGIC_BYTES] = *b"orch-hbs";

/// The length of [`ENCRYPTED`] and of the beginning of a preamble.
pub const MAGIC_BYTES: usize = 8;

const MAGIC: [u8; MAGIC_BYTES] = *b"orch-hb1";

/// The first message of a heartbeat connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Preamble {
    /// The id of the node.
    pub node_id: [u8; 16],
    /// The heartbeat token from the session's `Welcome`.
    pub token: [u8; 16],
}

impl Preamble {
    /// Encodes the preamble.
    pub fn to_bytes(self) -> [u8; PREAMBLE_BYTES] {
        let mut bytes = [0; PREAMBLE_BYTES];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..24].copy_from_slice(&self.node_id);
        bytes[24..].copy_from_slice(&self.token);
        bytes
    }

    /// Decodes a preamble; `None` if the bytes are something else.
    pub fn from_bytes(bytes: &[u8; PREAMBLE_BYTES]) -> Option<Self> {
        let (magic, rest) = bytes.split_first_chunk::<8>()?;
        let (node_id, rest) = rest.split_first_chunk::<16>()?;
        let (token, _) = rest.split_first_chunk::<16>()?;
        (*magic == MAGIC).then_some(Self { node_id: *node_id, token: *token })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preamble_survives_encoding_and_http_2_is_not_taken_for_one() {
        let preamble = Preamble { node_id: [1; 16], token: [2; 16] };
        let mut bytes = preamble.to_bytes();
        assert_eq!(Preamble::from_bytes(&bytes), Some(preamble));
        assert_ne!(FIRST_BYTE, b"PRI * HTTP/2.0"[0]);
        bytes[0] = b'P';
        assert_eq!(Preamble::from_bytes(&bytes), None);
    }
}
