//! The TCP segments that begin or refuse a connection, as packets of IPv4.

use std::net::SocketAddrV4;

use crate::packets::{TCP, checksum, ip_header};

/// The headers of IPv4 and of TCP, both with all options.
pub(super) const MAX_HEADER_BYTES: usize = 120;

/// The position of the flags in the header of TCP.
pub(super) const FLAGS_AT: u8 = 13;
pub(super) const SYN: u8 = 0x02;
pub(super) const RST: u8 = 0x04;
pub(super) const ACK: u8 = 0x10;

const CHECKSUM_AT: usize = 16;
const SHORTEST_HEADER: usize = 20;

/// A segment without data. If a SYN has had some, its sender repeats that after the handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) source: SocketAddrV4,
    pub(super) destination: SocketAddrV4,
    /// Of TCP, with at least [`SHORTEST_HEADER`] bytes.
    header: Vec<u8>,
}

impl Segment {
    pub(super) fn parse(packet: &[u8]) -> Option<Self> {
        let (ip, tcp) = packet.split_at_checked(usize::from(packet.first()? & 0xf) * 4)?;
        let length = usize::from(tcp.get(12)? >> 4) * 4;
        if length < SHORTEST_HEADER {
            return None;
        }
        let header = tcp.get(..length)?;
        let address = |ip_at: usize, port_at: usize| {
            let port = u16::from_be_bytes(*header.get(port_at..)?.first_chunk()?);
            Some(SocketAddrV4::new((*ip.get(ip_at..)?.first_chunk::<4>()?).into(), port))
        };
        Some(Self { source: address(12, 0)?, destination: address(16, 2)?, header: header.to_vec() })
    }

    pub(super) fn is_reset(&self) -> bool {
        self.header[usize::from(FLAGS_AT)] & RST != 0
    }

    /// The answer of a closed port to this SYN.
    pub(super) fn refusal(&self) -> Self {
        let sequence = u32::from_be_bytes([self.header[4], self.header[5], self.header[6], self.header[7]]);
        let mut header = vec![0; SHORTEST_HEADER];
        header[..2].copy_from_slice(&self.destination.port().to_be_bytes());
        header[2..4].copy_from_slice(&self.source.port().to_be_bytes());
        header[8..12].copy_from_slice(&sequence.wrapping_add(1).to_be_bytes());
        // The length of the header, in words of four bytes.
        header[12] = 5 << 4;
        header[usize::from(FLAGS_AT)] = RST | ACK;
        Self { source: self.destination, destination: self.source, header }
    }

    pub(super) fn to_packet(&self) -> Vec<u8> {
        let addresses = [self.source.ip().octets(), self.destination.ip().octets()];
        let length = u8::try_from(self.header.len()).unwrap_or(u8::MAX);
        // On loopback, the kernel leaves the checksum of its own segments unfinished.
        let mut header = self.header.clone();
        header[CHECKSUM_AT..][..2].fill(0);
        let sum = checksum(&[addresses.as_flattened(), &[0, TCP, 0, length], &header].concat());
        header[CHECKSUM_AT..][..2].copy_from_slice(&sum.to_be_bytes());
        [ip_header(TCP, *self.source.ip(), *self.destination.ip()), header].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From 10.112.0.4:40000 to 10.112.0.3:5432, with the last sequence number, an option, and three bytes of data.
    const SYN_PACKET: &[u8] = b"\x45\0\0\x2f\0\0\0\0\x40\x06\0\0\x0a\x70\0\x04\x0a\x70\0\x03\
        \x9c\x40\x15\x38\xff\xff\xff\xff\0\0\0\0\x60\x02\xff\xd7\x12\x34\0\0\x02\x04\xff\xd7abc";

    #[test]
    fn the_checksum_is_that_of_the_example_in_its_standard() {
        assert_eq!(checksum(b"\0\x01\xf2\x03\xf4\xf5\xf6\xf7"), !0xddf2);
    }

    #[test]
    fn a_syn_is_sent_again_with_its_options_and_without_its_data() {
        let packet = Segment::parse(SYN_PACKET).unwrap().to_packet();
        assert_eq!((&packet[12..36], &packet[38..]), (&SYN_PACKET[12..36], &SYN_PACKET[38..44]));
        assert_eq!(checksum(&[&packet[12..20], &[0, TCP, 0, 24], &packet[20..]].concat()), 0);
    }

    #[test]
    fn a_refusal_returns_to_the_caller_and_acknowledges_its_syn() {
        let refusal = Segment::parse(&Segment::parse(SYN_PACKET).unwrap().refusal().to_packet()).unwrap();
        assert_eq!(format!("{} {}", refusal.source, refusal.destination), "10.112.0.3:5432 10.112.0.4:40000");
        assert!(refusal.is_reset());
        assert_eq!(refusal.header[8..12], [0; 4]);
    }

    #[test]
    fn a_cut_header_is_no_segment() {
        assert!((0..44).all(|length| Segment::parse(&SYN_PACKET[..length]).is_none()));
    }
}
