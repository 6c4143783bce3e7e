//! Sends the requests of `tests/compare/traefik/cases.toml`, which explains their form.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::process::Command;

use orch_tests::cli::output;

use crate::SOON;

/// Requests from here are those of a proxy in front.
pub(super) const TRUSTED: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

pub(super) struct Request<'a> {
    method: &'a str,
    target: &'a str,
    /// The words after the target.
    flags: Vec<&'a str>,
    headers: Vec<&'a str>,
    body: &'a str,
}

impl<'a> Request<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let (head, body) = text.split_once("\n\n").unwrap_or((text, ""));
        let mut lines = head.lines();
        let words: Vec<_> = lines.next().unwrap().split(' ').collect();
        let [method, target, flags @ ..] = &words[..] else { panic!("{text:?} has no method and target") };
        Self { method, target, flags: flags.to_vec(), headers: lines.collect(), body }
    }

    pub(super) fn is_tls(&self) -> bool {
        self.flags.contains(&"tls")
    }

    /// The head and body of the response. It is empty if the proxy closes the connection without one.
    pub(super) fn send(&self, address: SocketAddr, host: &str) -> String {
        // A process for each request would take most of the test's time.
        if self.is_tls() { self.send_with_curl(address, host) } else { self.send_plain(address, host) }
    }

    fn source(&self) -> Ipv4Addr {
        if self.flags.contains(&"trusted") { TRUSTED } else { Ipv4Addr::LOCALHOST }
    }

    fn send_plain(&self, address: SocketAddr, host: &str) -> String {
        let mut lines = vec![format!("{} {} HTTP/1.1", self.method, self.target), "Connection: close".to_owned()];
        if self.flags.contains(&"proxied") {
            lines.insert(0, format!("PROXY TCP4 10.0.0.9 {} 1234 {}", address.ip(), address.port()));
        }
        let has_host = self.headers.iter().any(|header| header.starts_with("Host:"));
        lines.extend((!has_host).then(|| format!("Host: {host}")));
        lines.extend((!self.body.is_empty()).then(|| format!("Content-Length: {}", self.body.len())));
        lines.extend(self.headers.iter().map(|header| (*header).to_owned()));
        let mut stream = connect(self.source(), address).unwrap();
        let request = format!("{}\r\n\r\n{}", lines.join("\r\n"), self.body);
        let mut response = Vec::new();
        // A proxy that refuses a request may reset the connection, before or after its response.
        drop(stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_end(&mut response)));
        String::from_utf8_lossy(&response).into_owned()
    }

    fn send_with_curl(&self, address: SocketAddr, host: &str) -> String {
        let server_name = self.flags.iter().find_map(|flag| flag.strip_prefix("sni=")).unwrap_or(host);
        // For an address, no name is sent.
        let server_name = if server_name.is_empty() { "127.0.0.1" } else { server_name };
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--include", "--insecure", "--http1.1", "--noproxy", "*"]);
        curl.args(["--request", self.method, "--request-target", self.target]);
        curl.args(["--connect-to", &format!("::{address}"), &format!("https://{server_name}/")]);
        curl.args(["--interface", &self.source().to_string()]);
        // Of two headers `Host`, curl sends the first.
        for header in self.headers.iter().copied().chain(["User-Agent:", "Accept:", &format!("Host: {host}")]) {
            curl.args(["--header", header]);
        }
        curl.args((!self.body.is_empty()).then_some(["--data-raw", self.body]).into_iter().flatten());
        output(&mut curl).stdout
    }
}

fn connect(source: Ipv4Addr, address: SocketAddr) -> io::Result<TcpStream> {
    // The standard library cannot bind before it connects.
    let stream = tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind((source, 0).into())?;
        socket.connect(address).await?.into_std()
    })?;
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(SOON))?;
    Ok(stream)
}

/// Sends datagrams from one socket, and returns the reply to each.
pub(super) fn exchange_datagrams(address: SocketAddr, datagrams: &[String]) -> io::Result<Vec<String>> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    // Replies from any other address are dropped.
    socket.connect(address)?;
    socket.set_read_timeout(Some(SOON))?;
    let exchange = |datagram: &String| {
        let mut reply = [0; 512];
        socket.send(datagram.as_bytes())?;
        let length = socket.recv(&mut reply)?;
        Ok(String::from_utf8_lossy(&reply[..length]).into_owned())
    };
    datagrams.iter().map(exchange).collect()
}
