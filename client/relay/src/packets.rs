//! Parts of the IPv4 packets that the relay writes itself.

use std::net::Ipv4Addr;

/// Numbers of protocols.
pub(crate) const ICMP: u8 = 1;
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;

/// Types of ICMP, each with its code.
pub(crate) const ECHO_REPLY: [u8; 2] = [0, 0];
pub(crate) const PORT_UNREACHABLE: [u8; 2] = [3, 3];
pub(crate) const ECHO_REQUEST: [u8; 2] = [8, 0];

/// IPv4 without options, and a TTL of 64. The kernel fills in length, ID and checksum.
pub(crate) fn ip_header(protocol: u8, source: Ipv4Addr, destination: Ipv4Addr) -> Vec<u8> {
    [&[0x45, 0, 0, 0, 0, 0, 0, 0, 64, protocol, 0, 0][..], &source.octets(), &destination.octets()].concat()
}

/// The checksum of RFC 1071, for an even number of bytes.
pub(crate) fn checksum(bytes: &[u8]) -> u16 {
    let mut sum: u16 = 0;
    for pair in bytes.as_chunks().0 {
        let (wrapped, has_carry) = sum.overflowing_add(u16::from_be_bytes(*pair));
        sum = wrapped + u16::from(has_carry);
    }
    !sum
}
