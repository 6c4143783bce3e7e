//! The socket filters of the gate, in classic BPF.

use std::io;
use std::net::Ipv4Addr;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::RcvBufForce;
use orch_model::mesh::{Ipv4Net, RELAY_MARK};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};

use super::segment::{ACK, FLAGS_AT, RST, SYN};

/// Room for the SYNs of a burst of about 10,000 connections. Further ones wait a second for their repetition.
const RECEIVE_BUFFER: usize = 4 << 20;

const LOAD_WORD: u16 = 0x20;
const LOAD_BYTE: u16 = 0x30;
/// These two count from the end of the header of IP, after [`SKIP_IP_HEADER`].
const LOAD_TCP_HALF: u16 = 0x48;
const LOAD_TCP_BYTE: u16 = 0x50;
const SKIP_IP_HEADER: u16 = 0xb1;
const AND: u16 = 0x54;
const JUMP_IF_EQUAL: u16 = 0x15;
const JUMP_IF_ANY_BIT: u16 = 0x45;
const RETURN: u16 = 0x06;

/// The position at which the kernel shows a packet's mark.
const MARK_AT: u32 = 0xffff_f014;
const DESTINATION_AT: u32 = 16;
const DESTINATION_PORT_AT: u32 = 2;

const KEEP: SockFilter = step(RETURN, u32::MAX);
const DROP: SockFilter = step(RETURN, 0);

/// The addresses whose callers a listener gets.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Called {
    /// All ports in the range of the mesh, except at the allocation's own address, which this is.
    Range(Ipv4Net),
    Port(Ipv4Addr, u16),
}

/// Makes `listener` ignore the SYNs of tasks. Returns the raw socket that reads and answers them. Needs root.
pub(crate) fn close_gate(listener: &Socket, called: Called) -> io::Result<Socket> {
    let raw = Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(Protocol::TCP))?;
    raw.attach_filter(&handshakes_to(called))?;
    raw.bind_device(Some(b"lo"))?;
    raw.set_header_included_v4(true)?;
    raw.set_mark(RELAY_MARK)?;
    setsockopt(&raw, RcvBufForce, &RECEIVE_BUFFER)?;
    // It has read all segments of the namespace before it had its filter.
    while io::Read::read(&mut &raw, &mut [0]).is_ok() {}
    listener.attach_filter(&all_but_unmarked_syns())?;
    Ok(raw)
}

/// For a TCP socket, whose filter sees a packet from the header of TCP on. Accepted connections inherit it.
fn all_but_unmarked_syns() -> Vec<SockFilter> {
    let mut program = vec![step(LOAD_BYTE, FLAGS_AT.into())];
    program.extend(unless(JUMP_IF_ANY_BIT, SYN.into(), KEEP));
    program.push(step(LOAD_WORD, MARK_AT));
    program.extend(unless(JUMP_IF_EQUAL, RELAY_MARK, DROP));
    program.push(KEEP);
    program
}

/// For a raw socket: the first SYNs and the resets that tasks send to `called`.
fn handshakes_to(called: Called) -> Vec<SockFilter> {
    let mut program = vec![step(SKIP_IP_HEADER, 0), step(LOAD_TCP_BYTE, FLAGS_AT.into())];
    program.extend(unless(JUMP_IF_ANY_BIT, (SYN | RST).into(), DROP));
    program.push(step(AND, (SYN | ACK).into()));
    program.extend(when(JUMP_IF_EQUAL, (SYN | ACK).into(), DROP));
    program.push(step(LOAD_WORD, MARK_AT));
    program.extend(when(JUMP_IF_EQUAL, RELAY_MARK, DROP));
    program.push(step(LOAD_WORD, DESTINATION_AT));
    match called {
        Called::Range(own) => {
            program.extend(when(JUMP_IF_EQUAL, own.addr().to_bits(), DROP));
            program.push(step(AND, own.netmask().to_bits()));
            program.extend(unless(JUMP_IF_EQUAL, own.network().to_bits(), DROP));
        }
        Called::Port(address, port) => {
            program.extend(unless(JUMP_IF_EQUAL, address.to_bits(), DROP));
            program.push(step(LOAD_TCP_HALF, DESTINATION_PORT_AT));
            program.extend(unless(JUMP_IF_EQUAL, port.into(), DROP));
        }
    }
    program.push(KEEP);
    program
}

const fn step(code: u16, value: u32) -> SockFilter {
    SockFilter::new(code, 0, 0, value)
}

const fn when(test: u16, value: u32, then: SockFilter) -> [SockFilter; 2] {
    [SockFilter::new(test, 0, 1, value), then]
}

const fn unless(test: u16, value: u32, then: SockFilter) -> [SockFilter; 2] {
    [SockFilter::new(test, 1, 0, value), then]
}
