//! Names of other zones: their questions go to the name servers of the machine, as they came.

use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

/// The file with the name servers that programs of the machine ask.
pub(crate) const AS_HOST: &[&str] = &["/etc/resolv.conf"];

/// The resolver files for a server to which systemd-resolved may forward questions, and which therefore must not ask
/// it. The first file has the name servers behind systemd-resolved, but not which of them it asks for which domain.
pub(crate) const PAST_RESOLVED: &[&str] = &["/run/systemd/resolve/resolv.conf", "/etc/resolv.conf"];

/// Response codes after which glibc asks the next name server: SERVFAIL, NOTIMP and REFUSED.
const FAILURES: [u8; 3] = [2, 4, 5];

/// How often the file is read at most.
const READ_INTERVAL: Duration = Duration::from_secs(5);

/// Time for one name server to answer.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The name servers of the machine.
#[derive(Debug, Default)]
pub(crate) struct Upstream {
    /// Our own addresses, which may be in the machine's configuration as well.
    pub(crate) own: Vec<SocketAddr>,
    /// The first of these files that exists lists the name servers.
    files: &'static [&'static str],
    known: Mutex<Option<(Instant, Vec<SocketAddr>)>>,
}

impl Upstream {
    pub(crate) fn new(own: Vec<SocketAddr>, files: &'static [&'static str]) -> Self {
        Self { own, files, known: Mutex::default() }
    }

    fn servers(&self) -> Vec<SocketAddr> {
        let mut known = self.known.lock();
        if let Some((read, servers)) = &*known
            && read.elapsed() < READ_INTERVAL
        {
            return servers.clone();
        }
        let text = self.files.iter().find_map(|file| std::fs::read_to_string(file).ok());
        let mut servers = name_servers(&text.unwrap_or_default());
        servers.retain(|server| !self.own.contains(server));
        *known = Some((Instant::now(), servers.clone()));
        servers
    }

    /// Forwards a question, and returns the answer of the first name server that has one, or else the last failure.
    pub(crate) async fn ask(&self, question: &[u8], by_udp: bool) -> Option<Vec<u8>> {
        let mut failure = None;
        for server in self.servers() {
            let answer =
                async { if by_udp { ask_by_udp(server, question).await } else { ask_by_tcp(server, question).await } };
            let Ok(Ok(answer)) = tokio::time::timeout(TIMEOUT, answer).await else { continue };
            // The code is in the lower half of the header's fourth byte.
            match answer.get(3).map(|flags| FAILURES.contains(&(flags & 15))) {
                Some(false) => return Some(answer),
                Some(true) => failure = Some(answer),
                None => {}
            }
        }
        failure
    }
}

fn name_servers(text: &str) -> Vec<SocketAddr> {
    let servers = text.lines().filter_map(|line| line.trim().strip_prefix("nameserver"));
    servers.filter_map(|rest| name_server(rest.trim_start().split([' ', '\t', '#', ';']).next()?)).collect()
}

/// Reads an address. A link-local one is followed by the name or number of its interface: `fe80::1%eth0`.
fn name_server(word: &str) -> Option<SocketAddr> {
    let (address, interface) = word.split_once('%').unwrap_or((word, "0"));
    let by_name = || std::fs::read_to_string(format!("/sys/class/net/{interface}/ifindex")).ok()?.trim().parse().ok();
    Some(match address.parse::<IpAddr>().ok()? {
        IpAddr::V4(address) => (address, 53).into(),
        IpAddr::V6(address) => SocketAddrV6::new(address, 53, 0, interface.parse().ok().or_else(by_name)?).into(),
    })
}

async fn ask_by_udp(server: SocketAddr, question: &[u8]) -> std::io::Result<Vec<u8>> {
    let any: SocketAddr = if server.is_ipv4() { ([0; 4], 0).into() } else { ([0; 16], 0).into() };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    socket.send(question).await?;
    let mut answer = vec![0; 65_535];
    loop {
        let length = socket.recv(&mut answer).await?;
        // Only the answer to this question has its ID.
        if length >= 2 && answer.get(..2) == question.get(..2) {
            answer.truncate(length);
            return Ok(answer);
        }
    }
}

async fn ask_by_tcp(server: SocketAddr, question: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut connection = TcpStream::connect(server).await?;
    let length = u16::try_from(question.len()).map_err(std::io::Error::other)?;
    connection.write_all(&[&length.to_be_bytes(), question].concat()).await?;
    let mut answer = vec![0; usize::from(connection.read_u16().await?)];
    connection.read_exact(&mut answer).await?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_are_read_from_the_machines_configuration() {
        let text = "# nameserver 9.9.9.9\nsearch example.org\nnameserver 10.0.0.2 # office\nnameserver 10.0.0.3;old\n \
                    nameserver\tfe80::1%lo\nnameserver fe80::2%7\nnameserver fd00::3\nnameserver x\n";
        let found: Vec<_> = name_servers(text).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["10.0.0.2:53", "10.0.0.3:53", "[fe80::1%1]:53", "[fe80::2%7]:53", "[fd00::3]:53"]);
    }

    /// A name server that answers one question with this code.
    async fn answering(code: u8) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut header = [0; 12];
            let (_, asker) = socket.recv_from(&mut header).await.unwrap();
            header[3] = 0x80 | code;
            socket.send_to(&header, asker).await.unwrap();
        });
        address
    }

    #[tokio::test]
    async fn the_next_name_server_is_asked_after_a_failure_but_not_after_an_unknown_name() {
        for (first, second, expected) in [(5, 0, 0), (2, 3, 3), (3, 0, 3), (2, 5, 5)] {
            let servers = vec![answering(first).await, answering(second).await];
            let upstream = Upstream { known: Mutex::new(Some((Instant::now(), servers))), ..Upstream::default() };
            assert_eq!(upstream.ask(&[7; 12], true).await.unwrap()[3] & 15, expected, "{first} {second}");
        }
    }
}
