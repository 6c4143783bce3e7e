//! How a program finds the secret for a TCP port of its own machine, without knowing the data directory of the agent behind it.
//!
//! The agent listens on an abstract Unix socket that is named after the port's address, and answers each connection with the
//! path of a file. Such a socket belongs to the same network namespace as the port, and ends with the agent, so the secret
//! is never sent to a later holder of the port. The socket gives no secret away: the file's permissions decide who reads it.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::net::{self, UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nix::sys::socket::{Shutdown, getsockopt, shutdown, sockopt};

/// Time for an agent to name its file. One that is stopped must not hold up a command for longer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed accept. Without free descriptors the next one would fail at once.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// The most bytes of a path, and of a secret.
const MAX_BYTES: u64 = 4096;

/// Returns the file with the secret for a port; `None` while the port has none.
pub type SecretFile = Box<dyn Fn() -> Option<PathBuf> + Send>;

/// Names the secret of one port until it is dropped.
#[derive(Debug)]
pub struct Announcement {
    listener: Arc<UnixListener>,
    thread: Option<JoinHandle<()>>,
}

impl Announcement {
    /// Begins to answer for the TCP listener `port`, which is bound to `address`.
    pub fn start(port: BorrowedFd<'_>, address: SocketAddr, file: SecretFile) -> io::Result<Self> {
        let has_both_families = address.ip() == Ipv6Addr::UNSPECIFIED && !getsockopt(&port, sockopt::Ipv6V6Only)?;
        let ip = if has_both_families { None } else { Some(address.ip()) };
        let listener = Arc::new(UnixListener::bind_addr(&socket_name(ip, address.port())?)?);
        let served = Arc::clone(&listener);
        let thread = thread::Builder::new().name("local-secret".into()).spawn(move || serve(&served, &file))?;
        Ok(Self { listener, thread: Some(thread) })
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        // Makes the thread's `accept` fail with EINVAL.
        if shutdown(self.listener.as_raw_fd(), Shutdown::Both).is_ok()
            && let Some(thread) = self.thread.take()
        {
            drop(thread.join());
        }
    }
}

fn serve(listener: &UnixListener, file: &SecretFile) {
    loop {
        match listener.accept() {
            // A path fits into the buffer of a new socket, so a caller that does not read blocks nothing.
            Ok((mut stream, _)) => drop(stream.write_all(file().unwrap_or_default().as_os_str().as_bytes())),
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
            Err(_) => thread::sleep(ACCEPT_RETRY),
        }
    }
}

/// `None` stands for all addresses of both families.
fn socket_name(ip: Option<IpAddr>, port: u16) -> io::Result<net::SocketAddr> {
    let host = ip.map_or_else(|| "*".to_owned(), |ip| ip.to_canonical().to_string());
    net::SocketAddr::from_abstract_name(format!("orch/secret/{host}/{port}"))
}

/// The secret for a port.
pub struct LocalSecret {
    pub text: String,
    pub file: PathBuf,
}

impl std::fmt::Debug for LocalSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LocalSecret").field("file", &self.file).finish_non_exhaustive()
    }
}

/// The secret of the agent at `address`; `None` unless that is on this machine, and this process may read its file. Blocks.
pub fn find(address: SocketAddr) -> Option<LocalSecret> {
    let ip = address.ip().to_canonical();
    if !is_own_address(ip) {
        return None;
    }
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // In the order in which the kernel chooses a listener for a connection.
    let connect = |ip| UnixStream::connect_addr(&socket_name(ip, address.port()).ok()?).ok();
    let agent = [Some(ip), Some(any), None].into_iter().find_map(connect)?;
    read_named_file(&agent).ok()
}

/// Whether connections to `ip` stay on this machine. That it can be bound proves nothing: see `ip_nonlocal_bind`.
fn is_own_address(ip: IpAddr) -> bool {
    let source = || {
        let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        // Only chooses a route: nothing is sent.
        socket.connect((ip, 9))?;
        socket.local_addr()
    };
    ip.is_loopback() || source().is_ok_and(|source| source.ip() == ip)
}

fn read_named_file(agent: &UnixStream) -> io::Result<LocalSecret> {
    agent.set_read_timeout(Some(TIMEOUT))?;
    let mut path = Vec::new();
    agent.take(MAX_BYTES).read_to_end(&mut path)?;
    let path = PathBuf::from(OsString::from_vec(path));
    let user = getsockopt(agent, sockopt::PeerCredentials)?.uid();
    // Any user can announce a port, and must not make this process open a device, or send it the file of another user.
    let is_of_agent = |found: std::fs::Metadata| found.is_file() && found.uid() == user;
    if !is_of_agent(path.symlink_metadata()?) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let file = File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(&path)?;
    if !is_of_agent(file.metadata()?) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let mut text = String::new();
    file.take(MAX_BYTES).read_to_string(&mut text)?;
    Ok(LocalSecret { text: text.trim().to_owned(), file: path })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::fd::AsFd as _;
    use std::path::Path;

    use super::*;

    fn announced(bind: &str, file: &Path) -> (TcpListener, Announcement) {
        let port = TcpListener::bind(bind).unwrap();
        let file = file.to_owned();
        let file = Box::new(move || Some(file.clone()));
        let announcement = Announcement::start(port.as_fd(), port.local_addr().unwrap(), file).unwrap();
        (port, announcement)
    }

    fn secret_file() -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        writeln!(file, "s3cret").unwrap();
        file
    }

    #[test]
    fn the_secret_is_found_only_for_the_announced_port_and_while_its_agent_runs() {
        let file = secret_file();
        let (port, announcement) = announced("127.0.0.1:0", file.path());
        let address = port.local_addr().unwrap();
        assert_eq!(find(address).unwrap().text, "s3cret");
        assert!(find(SocketAddr::new([127, 0, 0, 2].into(), address.port())).is_none());
        drop(announcement);
        assert!(find(address).is_none());
    }

    #[test]
    fn a_port_on_all_addresses_does_not_stand_for_another_machine_or_family() {
        let file = secret_file();
        let (port, _announcement) = announced("0.0.0.0:0", file.path());
        let at = |ip: &str| find(SocketAddr::new(ip.parse().unwrap(), port.local_addr().unwrap().port()));
        assert!(at("127.0.0.9").is_some());
        assert!(at("192.0.2.77").is_none() && at("::1").is_none());
    }

    #[test]
    fn the_file_of_another_user_is_not_read() {
        let file = secret_file();
        // Root can give a file away. For others, root's files are those of another user.
        let given_away = std::os::unix::fs::chown(file.path(), Some(65_534), None).is_ok();
        let is_own = file.path().metadata().unwrap().uid() == nix::unistd::geteuid().as_raw();
        let foreign = if given_away && !is_own { file.path() } else { Path::new("/etc/passwd") };
        let (port, _announcement) = announced("127.0.0.1:0", foreign);
        assert!(find(port.local_addr().unwrap()).is_none());
    }
}
