//! The web server behind both proxies. It answers with the request that it has got.
//!
//! | request | answer |
//! | --- | --- |
//! | `X-Respond: LINE` | has this line in its head; `\r\n` in it is a line break |
//! | `X-Status: LINE` | has this status line |
//! | path `/auth` | decides for `forwardauth`: 200 with `X-User` and `X-Other` if `X-Key` is `sesame`, else 401 |
//! | after a header of the PROXY protocol | has its version and client as the header `proxy-protocol` of the request |
//! | in HTTP/2 without TLS | status 204 |

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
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
    listen((ip, 0).into(), |mut stream| {
        let mut start = [0; 4];
        stream.peek(&mut start)?;
        let announced = match &start {
            b"PRI " => return answer_http2(&mut stream),
            b"PROX" => format!("proxy-protocol: version 1 from {}\n", read_proxy_line(&mut stream)?),
            b"\r\n\r\n" => format!("proxy-protocol: version 2 from {}\n", read_proxy_block(&mut stream)?),
            _ => String::new(),
        };
        exchange(&mut stream, &|request| answer(request, &announced))
    })
}

/// Starts a server that answers each datagram with its text, and with how many it has got from the same socket.
pub(super) fn start_for_datagrams(ip: Ipv4Addr) -> SocketAddr {
    let socket = UdpSocket::bind((ip, 0)).unwrap();
    let address = socket.local_addr().unwrap();
    thread::spawn(move || {
        let mut buffer = [0; 512];
        let mut senders = Vec::new();
        while let Ok((length, sender)) = socket.recv_from(&mut buffer) {
            senders.push(sender);
            let count = senders.iter().filter(|earlier| **earlier == sender).count();
            let reply = format!("{MARK}{} as datagram {count}", String::from_utf8_lossy(&buffer[..length]));
            socket.send_to(reply.as_bytes(), sender).unwrap();
        }
    });
    address
}

/// The client in a header of the PROXY protocol's version 1.
fn read_proxy_line(stream: &mut TcpStream) -> io::Result<String> {
    let mut line = String::new();
    // Byte by byte, so that the request stays unread.
    BufReader::with_capacity(1, stream).read_line(&mut line)?;
    Ok(line.split(' ').nth(2).unwrap_or_default().to_owned())
}

/// The client in a header of version 2, for IPv4 and without extensions.
fn read_proxy_block(stream: &mut TcpStream) -> io::Result<Ipv4Addr> {
    let mut header = [0; 28];
    stream.read_exact(&mut header)?;
    Ok(Ipv4Addr::new(header[16], header[17], header[18], header[19]))
}

fn answer_http2(stream: &mut TcpStream) -> io::Result<()> {
    const HEADERS: u8 = 1;
    const EMPTY_SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    /// `END_STREAM` and `END_HEADERS`.
    const COMPLETE: u8 = 5;
    /// An entry of HPACK's static table.
    const STATUS_204: u8 = 0x89;
    let mut preface = [0; 24];
    let mut head = [0; 9];
    stream.read_exact(&mut preface)?;
    stream.write_all(&EMPTY_SETTINGS)?;
    loop {
        stream.read_exact(&mut head)?;
        let [_, high, low, kind, _, stream_id @ ..] = head;
        stream.read_exact(&mut vec![0; u16::from_be_bytes([high, low]).into()])?;
        if kind == HEADERS {
            stream.write_all(&[&[0, 0, 1, HEADERS, COMPLETE][..], &stream_id, &[STATUS_204]].concat())?;
        }
    }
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
        exchange(&mut StreamOwned::new(connection, stream), &|request| answer(request, ""))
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

fn answer(Request { line: request_line, headers, .. }: &Request, announced: &str) -> String {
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
    let mut body = format!("{MARK}{}\n{announced}", request_line.trim_end_matches(" HTTP/1.1"));
    body.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\n")));
    head += &format!("Content-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    head + if request_line.starts_with("HEAD ") { "" } else { &body }
}
