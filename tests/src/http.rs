//! A blocking HTTP/1.1 client, without retries or a connection pool that could hide failures from a test.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection for any number of requests.
#[derive(Debug)]
pub struct Connection {
    address: SocketAddr,
    stream: BufReader<TcpStream>,
    /// Sent with each request, unless it is empty.
    token: String,
    host: String,
}

#[derive(Debug, Clone)]
pub struct Response {
    pub status: u16,
    /// The state index from `X-Nomad-Index`, or 0.
    pub index: u64,
    pub body: Vec<u8>,
}

impl Response {
    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as JSON. Fails unless the status is 2xx.
    pub fn json(&self) -> Result<serde_json::Value> {
        ensure!((200..300).contains(&self.status), "{} {}", self.status, self.text().trim());
        serde_json::from_slice(&self.body).with_context(|| format!("the response is not JSON: {}", self.text()))
    }
}

/// Sends a GET request on a new connection. Returns the body; fails unless the status is 200.
pub fn get(address: SocketAddr, path: &str, timeout: Duration) -> Result<String> {
    let response = Connection::open(address, timeout)?.send("GET", path, b"")?;
    ensure!(response.status == 200, "{} {}", response.status, response.text());
    Ok(response.text())
}

impl Connection {
    /// Connects to `address`. Requests fail if the response pauses for longer than `timeout`.
    pub fn open(address: SocketAddr, timeout: Duration) -> Result<Self> {
        Self::open_within(address, CONNECT_TIMEOUT, timeout)
    }

    /// Like [`Self::open`], for a call in the mesh: its `connect()` lasts until an instance has started and accepted.
    pub fn open_held(address: SocketAddr, timeout: Duration) -> Result<Self> {
        Self::open_within(address, timeout, timeout)
    }

    fn open_within(address: SocketAddr, connect_timeout: Duration, timeout: Duration) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address, connect_timeout)
            .with_context(|| format!("connecting to {address}"))?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        stream.set_nodelay(true)?;
        Ok(Self { address, stream: BufReader::new(stream), token: String::new(), host: address.to_string() })
    }

    /// Sends `token` with all requests.
    #[must_use]
    pub fn with_token(self, token: &str) -> Self {
        Self { token: token.to_owned(), ..self }
    }

    /// Asks for this host instead of the address.
    #[must_use]
    pub fn with_host(self, host: &str) -> Self {
        Self { host: host.to_owned(), ..self }
    }

    /// Sends a request and reads the whole response.
    pub fn send(&mut self, method: &str, path: &str, body: &[u8]) -> Result<Response> {
        let token = &self.token;
        let token = if token.is_empty() { String::new() } else { format!("X-Nomad-Token: {token}\r\n") };
        let mut request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\n{token}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            self.host,
            body.len()
        )
        .into_bytes();
        request.extend_from_slice(body);
        self.exchange(&request).with_context(|| format!("{method} http://{}{path}", self.address))
    }

    fn exchange(&mut self, request: &[u8]) -> Result<Response> {
        self.stream.get_mut().write_all(request)?;
        let status_line = self.read_line()?;
        let status = status_line.split(' ').nth(1).and_then(|code| code.parse().ok());
        let status = status.with_context(|| format!("invalid status line: {status_line:?}"))?;
        let mut response = Response { status, index: 0, body: Vec::new() };
        let mut length = None;
        let mut is_chunked = false;
        loop {
            let line = self.read_line()?;
            let Some((name, value)) = line.split_once(':') else { break };
            let value = value.trim();
            match name.to_ascii_lowercase().as_str() {
                "content-length" => length = Some(value.parse::<usize>()?),
                "transfer-encoding" => is_chunked = value.eq_ignore_ascii_case("chunked"),
                "x-nomad-index" => response.index = value.parse()?,
                _ => {}
            }
        }
        if is_chunked {
            self.read_chunks(&mut response.body)?;
        } else if let Some(length) = length {
            self.read_exactly(length, &mut response.body)?;
        } else if status != 204 {
            self.stream.read_to_end(&mut response.body)?;
        }
        Ok(response)
    }

    fn read_chunks(&mut self, body: &mut Vec<u8>) -> Result<()> {
        loop {
            let line = self.read_line()?;
            let length = usize::from_str_radix(line.trim(), 16).with_context(|| format!("chunk length {line:?}"))?;
            self.read_exactly(length, body)?;
            self.read_line()?;
            if length == 0 {
                return Ok(());
            }
        }
    }

    fn read_exactly(&mut self, length: usize, body: &mut Vec<u8>) -> Result<()> {
        let start = body.len();
        body.resize(start + length, 0);
        self.stream.read_exact(&mut body[start..])?;
        Ok(())
    }

    fn read_line(&mut self) -> Result<String> {
        let mut line = String::new();
        if self.stream.read_line(&mut line)? == 0 {
            bail!("the connection was closed");
        }
        Ok(line.trim_end().to_owned())
    }
}
