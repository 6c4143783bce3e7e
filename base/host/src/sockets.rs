//! The state of TCP connections, and the programs that hold the ports of this machine.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::fd::{AsRawFd as _, BorrowedFd, RawFd};
use std::time::Duration;

/// The state of listening sockets in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// The bytes that a TCP connection has carried in both directions, with retransmissions and the headers of TCP and IP;
/// `None` if the kernel does not say.
pub fn wire_bytes(socket: BorrowedFd<'_>, is_ipv6: bool) -> Option<u64> {
    // Offsets in `struct tcp_info` of linux/tcp.h, whose newer fields libc lacks. The kernel only ever appends to it.
    const BYTES_RECEIVED: usize = 128;
    const SEGMENTS_OUT: usize = 136;
    const SEGMENTS_IN: usize = 140;
    const BYTES_SENT: usize = 200;
    let mut buffer = [0; BYTES_SENT + 8];
    let info = tcp_info(socket, &mut buffer)?;
    let long = |at: usize| Some(u64::from_ne_bytes(*info.get(at..)?.first_chunk()?));
    let short = |at: usize| Some(u64::from(u32::from_ne_bytes(*info.get(at..)?.first_chunk()?)));
    // TCP's header has 32 bytes with timestamps, which Linux sends by default.
    let header = 32 + if is_ipv6 { 40 } else { 20 };
    Some(long(BYTES_SENT)? + long(BYTES_RECEIVED)? + (short(SEGMENTS_OUT)? + short(SEGMENTS_IN)?) * header)
}

/// Whether the other end of a TCP connection answers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Acknowledgements {
    /// The timeouts in a row of data that is not acknowledged.
    pub retransmissions: u8,
    /// The probes in a row, of an idle connection or of a full window.
    pub unanswered_probes: u8,
    pub since_last: Duration,
}

/// `None` if the kernel does not say.
pub fn acknowledgements(socket: BorrowedFd<'_>) -> Option<Acknowledgements> {
    const RETRANSMITS: usize = 2;
    const PROBES: usize = 3;
    const LAST_ACK_RECEIVED: usize = 56;
    let mut buffer = [0; LAST_ACK_RECEIVED + 4];
    let info = tcp_info(socket, &mut buffer)?;
    let millis = u32::from_ne_bytes(*info.get(LAST_ACK_RECEIVED..)?.first_chunk()?);
    Some(Acknowledgements {
        retransmissions: *info.get(RETRANSMITS)?,
        unanswered_probes: *info.get(PROBES)?,
        since_last: Duration::from_millis(millis.into()),
    })
}

/// The beginning of `struct tcp_info`, as far as `buffer` holds it.
fn tcp_info<'b>(socket: BorrowedFd<'_>, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
    let mut length = libc::socklen_t::try_from(buffer.len()).ok()?;
    // SAFETY: the kernel writes at most `length` bytes into `buffer`, and both outlive the call.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            buffer.as_mut_ptr().cast(),
            &raw mut length,
        )
    };
    if result != 0 {
        return None;
    }
    buffer.get(..usize::try_from(length).ok()?)
}

/// Whether the other end has closed or reset a connection, also if some of its bytes are still unread.
///
/// It takes the number of the descriptor, because an HTTP server owns the socket while its handler asks.
pub fn has_hung_up(socket: RawFd) -> bool {
    let mut asked = libc::pollfd { fd: socket, events: libc::POLLRDHUP, revents: 0 };
    // SAFETY: the kernel writes only into `asked`, which outlives the call. It checks the descriptor itself.
    unsafe { libc::poll(&raw mut asked, 1, 0) };
    asked.revents & libc::POLLRDHUP != 0
}

/// Makes closing a connection reset it. In HTTP/1.0, which nginx speaks by default, only that shows a body to be incomplete.
///
/// It takes the number of the descriptor, because an HTTP server owns the socket while it sends the body.
pub fn reset_on_close(socket: RawFd) {
    #[expect(clippy::cast_possible_truncation, reason = "two integers")]
    const LENGTH: libc::socklen_t = size_of::<libc::linger>() as libc::socklen_t;
    let linger = libc::linger { l_onoff: 1, l_linger: 0 };
    // SAFETY: the kernel only reads `linger`, which outlives the call. It checks the descriptor itself.
    unsafe { libc::setsockopt(socket, libc::SOL_SOCKET, libc::SO_LINGER, (&raw const linger).cast(), LENGTH) };
}

/// Makes a TCP socket of IPv4 ignore the packets with a lower TTL. Unlike a socket filter, that needs no privilege.
pub fn set_least_ttl(socket: BorrowedFd<'_>, ttl: u8) -> io::Result<()> {
    // SAFETY: the kernel reads one byte from `ttl`, which outlives the call.
    let result =
        unsafe { libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_IP, libc::IP_MINTTL, (&raw const ttl).cast(), 1) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Whether another socket listens on `addr`.
pub fn is_taken(addr: SocketAddr) -> bool {
    TcpListener::bind(addr).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// The process that listens on `addr`, such as `nginx (pid 812)`; `None` if there is none or it belongs to another
/// user.
pub fn listening_process(addr: SocketAddr) -> Option<String> {
    let inodes: Vec<String> = ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .flat_map(|table| table.lines().filter_map(|line| conflicting_inode(line, addr)).collect::<Vec<_>>())
        .collect();
    let processes = fs::read_dir("/proc").ok()?;
    for process in processes.flatten() {
        let name = process.file_name();
        let Some(pid) = name.to_str().filter(|name| name.bytes().all(|b| b.is_ascii_digit())) else { continue };
        let Ok(descriptors) = fs::read_dir(process.path().join("fd")) else { continue };
        for descriptor in descriptors.flatten() {
            let Ok(target) = fs::read_link(descriptor.path()) else { continue };
            let target = target.to_string_lossy();
            let inode = target.strip_prefix("socket:[").and_then(|rest| rest.strip_suffix(']'));
            if inode.is_some_and(|inode| inodes.iter().any(|known| known == inode)) {
                let command = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
                return Some(format!("{} (pid {pid})", command.trim()));
            }
        }
    }
    None
}

/// The inode of the socket in a line of `/proc/net/tcp` or `tcp6`, if it is a listener that conflicts with `addr`.
fn conflicting_inode(line: &str, addr: SocketAddr) -> Option<String> {
    let mut fields = line.split_whitespace();
    let local = fields.nth(1)?;
    let state = fields.nth(1)?;
    let inode = fields.nth(5)?;
    let (ip, port) = local.rsplit_once(':')?;
    let ip = parse_ip(ip)?;
    let conflicts = ip == addr.ip().to_canonical() || ip.is_unspecified() || addr.ip().is_unspecified();
    (state == LISTEN && u16::from_str_radix(port, 16) == Ok(addr.port()) && conflicts).then(|| inode.to_owned())
}

/// Parses an address as the kernel prints it: 32-bit words in native byte order.
fn parse_ip(hex: &str) -> Option<IpAddr> {
    let words = hex.as_bytes().chunks(8).map(|word| u32::from_str_radix(std::str::from_utf8(word).ok()?, 16).ok());
    let bytes: Vec<u8> = words.collect::<Option<Vec<_>>>()?.into_iter().flat_map(u32::to_ne_bytes).collect();
    match bytes.len() {
        4 => Some(IpAddr::from(<[u8; 4]>::try_from(bytes).ok()?)),
        _ => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listeners_on_the_same_address_and_port_conflict() {
        let line =
            "   0: 0100007F:1226 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 4711 1 0";
        let inode = |line: &str, addr: &str| conflicting_inode(line, addr.parse().unwrap());
        assert_eq!(inode(line, "127.0.0.1:4646").as_deref(), Some("4711"));
        assert_eq!(inode(line, "0.0.0.0:4646").as_deref(), Some("4711"));
        assert_eq!(inode(line, "127.0.0.2:4646"), None);
        assert_eq!(inode(line, "127.0.0.1:4647"), None);
        assert_eq!(inode(&line.replace(" 0A ", " 01 "), "127.0.0.1:4646"), None);
        let any = line.replace("0100007F:", "00000000000000000000000000000000:");
        assert_eq!(inode(&any, "127.0.0.2:4646").as_deref(), Some("4711"));
    }
}
