//! Ports of this machine, and the programs that hold them.

use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::fd::{AsRawFd as _, BorrowedFd};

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
    let mut info = [0_u8; BYTES_SENT + 8];
    let mut length = libc::socklen_t::try_from(info.len()).ok()?;
    // SAFETY: the kernel writes at most `length` bytes into `info`, and both outlive the call.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            info.as_mut_ptr().cast(),
            &raw mut length,
        )
    };
    let info = info.get(..usize::try_from(length).ok()?).filter(|_| result == 0)?;
    let long = |at: usize| Some(u64::from_ne_bytes(*info.get(at..)?.first_chunk()?));
    let short = |at: usize| Some(u64::from(u32::from_ne_bytes(*info.get(at..)?.first_chunk()?)));
    // TCP's header has 32 bytes with timestamps, which Linux sends by default.
    let header = 32 + if is_ipv6 { 40 } else { 20 };
    Some(long(BYTES_SENT)? + long(BYTES_RECEIVED)? + (short(SEGMENTS_OUT)? + short(SEGMENTS_IN)?) * header)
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
