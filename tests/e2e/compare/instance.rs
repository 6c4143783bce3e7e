//! The web server behind both proxies. It answers with the request that it has got.
//!
//! | request | answer |
//! | --- | --- |
//! | `X-Respond: LINE` | has this line in its head; `\r\n` in it is a line break |
//! | `X-Status: LINE` | has this status line |
//! | path `/auth` | decides for `forwardauth`: 200 with `X-User` and `X-Other` if `X-Key` is `sesame`, else 401 |

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::{fs, thread};

use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

/// Begins the body of each answer.
pub(super) const MARK: &str = "instance got ";
/// The first byte of a connection with TLS.
const HANDSHAKE: u8 = 0x16;

pub(super) struct Request {
    pub(super) line: String,
    /// With names in lower case.
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: Vec<u8>,
}

impl Request {
    fn read(stream: &mut dyn Read) -> io::Result<Self> {
        let mut reader = BufReader::new(stream);
        if reader.fill_buf()?.first().is_none_or(|byte| *byte == HANDSHAKE) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let mut lines = lines.collect::<Vec<_>>().into_iter();
        let line = lines.next().unwrap_or_default();
        let split =
            |line: String| line.split_once(':').map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()));
        let headers: Vec<_> = lines.filter_map(split).collect();
        let length = headers.iter().find(|(name, _)| name == "content-length").and_then(|(_, it)| it.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;
        if headers.iter().any(|(name, _)| name == "transfer-encoding") {
            body = read_chunks(&mut reader)?;
        }
        Ok(Self { line, headers, body })
    }
}

fn read_chunks(reader: &mut dyn BufRead) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let size = usize::from_str_radix(line.trim(), 16).map_err(io::Error::other)?;
        // With the line break after it.
        let mut chunk = vec![0; size + 2];
        reader.read_exact(&mut chunk)?;
        if size == 0 {
            return Ok(body);
        }
        body.extend(&chunk[..size]);
    }
}

/// Starts the server, which ends with the test's process.
pub(super) fn start(ip: Ipv4Addr) -> SocketAddr {
    listen((ip, 0).into(), |mut stream| exchange(&mut stream, &answer))
}

/// Starts the same server with a self-signed certificate for `inner.test`, which it writes to `file`.
pub(super) fn start_with_tls(ip: Ipv4Addr, file: &Path) -> SocketAddr {
    let rcgen::CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed(["inner.test".into()]).unwrap();
    fs::write(file, cert.pem()).unwrap();
    let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let key = PrivatePkcs8KeyDer::from(signing_key.serialize_der());
    let config = Arc::new(builder.with_single_cert(vec![cert.der().clone()], key.into()).unwrap());
    listen((ip, 0).into(), move |stream| {
        let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
        exchange(&mut StreamOwned::new(connection, stream), &answer)
    })
}

/// Starts a server for health checks, which answers each with the status that `status` gives.
pub(super) fn start_for_checks(
    address: SocketAddr,
    status: impl Fn(&Request) -> u16 + Clone + Send + 'static,
) -> SocketAddr {
    listen(address, move |mut stream| exchange(&mut stream, &|request| empty_response(status(request))))
}

fn listen(address: SocketAddr, serve: impl Fn(TcpStream) -> io::Result<()> + Clone + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind(address).unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            // A proxy may close the connection at any time, as after a body that is too large.
            thread::spawn(move || serve(stream));
        }
    });
    address
}

fn exchange(stream: &mut (impl Read + Write), answer: &dyn Fn(&Request) -> String) -> io::Result<()> {
    let response = Request::read(stream).map_or_else(|_| empty_response(400), |request| answer(&request));
    stream.write_all(response.as_bytes()).and_then(|()| stream.flush())
}

fn empty_response(status: u16) -> String {
    format!("HTTP/1.1 {status} Status\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
}

fn answer(Request { line: request_line, headers, .. }: &Request) -> String {
    let values = |wanted: &'static str| headers.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value);
    let mut head = if !request_line.starts_with("GET /auth ") {
        let status = values("x-status").next().map_or("HTTP/1.1 200 OK", String::as_str);
        let asked: String = values("x-respond").map(|line| line.replace(r"\r\n", "\r\n") + "\r\n").collect();
        format!("{status}\r\n{asked}")
    } else if values("x-key").any(|key| key == "sesame") {
        "HTTP/1.1 200 OK\r\nX-User: ann\r\nX-Other: 1\r\n".to_owned()
    } else {
        "HTTP/1.1 401 Unauthorized\r\nX-Why: no key\r\n".to_owned()
    };
    let mut body = format!("{MARK}{}\n", request_line.trim_end_matches(" HTTP/1.1"));
    body.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\n")));
    head += &format!("Content-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    head + if request_line.starts_with("HEAD ") { "" } else { &body }
}
