//! What callers and callees see of a probe: each observation that `wasi:http` allows, as a server and as a client.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Time after which a request that a guest sends by itself is taken to be missing.
const LATE: Duration = Duration::from_secs(10);

/// By the name of the case.
pub(crate) type Observations = BTreeMap<String, String>;

/// Requests to the guest: the name of the case, the request line with further headers, and the body.
const REQUESTS: [(&str, &str, &str); 22] = [
    ("get", "GET /a/../b%2Fc?x=%20&y HTTP/1.1\r\nx-two: 1\r\nx-two: 2", ""),
    ("method", "PURGE / HTTP/1.1", ""),
    ("head", "HEAD /length HTTP/1.1", ""),
    ("body", "POST / HTTP/1.1\r\ncontent-length: 4", "data"),
    ("chunks", "POST / HTTP/1.1\r\ntransfer-encoding: chunked", "2\r\nda\r\n2\r\nta\r\n0\r\nx-sum: 7\r\n\r\n"),
    ("damaged body", "POST / HTTP/1.1\r\ntransfer-encoding: chunked", "4\r\ndata\r\nnonsense\r\n"),
    ("behind tls", "GET / HTTP/1.1\r\nx-forwarded-proto: https", ""),
    ("http 1.0", "GET /stream HTTP/1.0", ""),
    ("no content", "GET /no-content HTTP/1.1", ""),
    ("headers", "GET /headers HTTP/1.1", ""),
    ("length", "GET /length HTTP/1.1", ""),
    ("short body", "GET /short HTTP/1.1", ""),
    ("big", "GET /big HTTP/1.1", ""),
    ("stream", "GET /stream HTTP/1.1", ""),
    ("trailers", "GET /trailers HTTP/1.1\r\nte: trailers", ""),
    ("early trap", "GET /trap-early HTTP/1.1", ""),
    ("no response", "GET /no-response HTTP/1.1", ""),
    ("error", "GET /error HTTP/1.1", ""),
    ("late trap", "GET /trap-late HTTP/1.1", ""),
    ("late trap in http 1.0", "GET /trap-late HTTP/1.0", ""),
    ("dropped body", "GET /dropped HTTP/1.1", ""),
    ("unfinished body", "GET /unfinished HTTP/1.1", ""),
];

/// Requests of the guest: the name of the case, the path at the callee, and further orders.
const FETCHES: [(&str, &str, &str); 13] = [
    ("sent get", "/a/../b%2fc/'d'?x=%20&y='", ""),
    ("sent body", "/", "x-send: body\r\n"),
    ("sent trailers", "/", "x-send: trailers\r\n"),
    ("sent trap", "/", "x-send: trap\r\n"),
    ("got redirect", "/redirect", ""),
    ("got trailers", "/trailers", ""),
    ("got big", "/big", ""),
    ("got part", "/part", ""),
    ("got nothing", "/close", ""),
    ("got nonsense", "/nonsense", ""),
    ("got no head in time", "/slow-head", "x-impatient: 1\r\n"),
    ("got no body in time", "/slow-body", "x-impatient: 1\r\n"),
    ("got gzip", "/gzip", ""),
];

/// Puts all cases to the probe at `guest`.
pub(crate) fn observe(guest: SocketAddr, callee: &Callee) -> Observations {
    let mut seen = Observations::new();
    for (name, head, body) in REQUESTS {
        seen.insert(name.to_owned(), call(guest, "probe.test", head, body));
    }
    let order = |route: &str, authority: &str, path: &str, more: &str| {
        format!("GET {route} HTTP/1.1\r\n{more}x-authority: {authority}\r\nx-path: {path}")
    };
    let fetch = |authority: &str, path: &str, more: &str| {
        call(guest, "probe.test", &order("/fetch", authority, path, more), "")
    };
    let plain = callee.plain.to_string();
    for (name, path, more) in FETCHES {
        let answer = fetch(&plain, path, more);
        let request = callee.next_request();
        seen.insert(name.to_owned(), if name.starts_with("sent") { request } else { answer });
    }
    seen.insert("closed port".into(), fetch(&SocketAddr::new(callee.plain.ip(), 1).to_string(), "/", ""));
    // No resolver is asked for a label that is too long.
    seen.insert("unknown name".into(), fetch(&format!("{}.invalid", "x".repeat(64)), "/", ""));
    seen.insert("unknown ca".into(), fetch(&callee.tls.to_string(), "/", "x-scheme: https\r\n"));

    let answer = call(guest, "probe.test", &order("/fetch-afterwards", &plain, "/", ""), "");
    seen.insert("work after the response".into(), format!("{answer} {}", callee.next_request()));
    let leaving = send(guest, "probe.test", &order("/fetch-twice", &plain, "/", ""), "");
    callee.next_request();
    drop(leaving);
    seen.insert("work after the caller".into(), callee.next_request());
    seen
}

fn send(address: SocketAddr, host: &str, head: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(format!("{head}\r\nhost: {host}\r\nconnection: close\r\n\r\n{body}").as_bytes()).unwrap();
    stream
}

/// The response as a careful client sees it: `broken`, unless it is whole.
pub(crate) fn call(address: SocketAddr, host: &str, head: &str, body: &str) -> String {
    let mut bytes = Vec::new();
    let is_closed = send(address, host, head, body).read_to_end(&mut bytes).is_ok();
    let text = String::from_utf8_lossy(&bytes);
    let Some(response) = Message::parse(&text) else { return "broken".to_owned() };
    let status = response.start.split(' ').nth(1).unwrap_or_default();
    let has_no_body = head.starts_with("HEAD") || status == "204";
    let is_delimited = response.header("content-length").is_some() || response.header("transfer-encoding").is_some();
    match response.body() {
        // Each host has its own page.
        _ if status == "500" => "500".to_owned(),
        _ if has_no_body => format!("{status} {:?}", response.own_headers()),
        Some(body) if is_delimited => format!("{status} {:?} {body}", response.own_headers()),
        _ if !is_delimited && is_closed => format!("{status} {:?} {}", response.own_headers(), response.rest),
        _ => "broken".to_owned(),
    }
}

/// A request or response of HTTP/1.
struct Message<'a> {
    start: &'a str,
    headers: Vec<&'a str>,
    rest: &'a str,
}

impl<'a> Message<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (head, rest) = text.split_once("\r\n\r\n")?;
        let mut lines = head.split("\r\n");
        Some(Self { start: lines.next()?, headers: lines.collect(), rest })
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// Sorted by name, without those of the connection.
    fn own_headers(&self) -> Vec<&str> {
        let is_of_connection = |line: &&str| ["date:", "connection:"].iter().any(|name| line.starts_with(name));
        let mut own: Vec<&str> = self.headers.iter().copied().filter(|line| !is_of_connection(line)).collect();
        own.sort_by_key(|line| line.split(':').next());
        own
    }

    /// With its trailers; `None` while it is incomplete.
    fn body(&self) -> Option<String> {
        let brief = |body: &str| if body.len() > 1000 { format!("{} bytes", body.len()) } else { body.to_owned() };
        if self.header("transfer-encoding").is_none() {
            let length = self.header("content-length").map_or(0, |length| length.parse().unwrap());
            return self.rest.get(..length).map(brief);
        }
        let (mut rest, mut body) = (self.rest, String::new());
        loop {
            let (size, after) = rest.split_once("\r\n")?;
            let size = usize::from_str_radix(size, 16).ok()?;
            if size == 0 {
                let is_complete = after == "\r\n" || after.ends_with("\r\n\r\n");
                return is_complete.then(|| format!("{} {}", brief(&body), after.trim()).trim().to_owned());
            }
            body.push_str(after.get(..size)?);
            rest = after.get(size + 2..)?;
        }
    }
}

/// The server that guests call. The path selects its answer.
pub(crate) struct Callee {
    plain: SocketAddr,
    pub(crate) tls: SocketAddr,
    /// The CA of `tls`, in PEM.
    pub(crate) authority: String,
    requests: Receiver<String>,
}

impl Callee {
    pub(crate) fn start() -> Self {
        let [plain, tls] = [(); 2].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
        let (seen, requests) = mpsc::channel();
        let (authority, config) = certificates();
        let callee = Self { plain: plain.local_addr().unwrap(), tls: tls.local_addr().unwrap(), authority, requests };
        thread::spawn(move || {
            for mut stream in plain.incoming().flatten() {
                let seen = seen.clone();
                thread::spawn(move || {
                    let request = read_request(&mut stream);
                    drop(seen.send(request.replace(&stream.local_addr().unwrap().to_string(), "callee")));
                    answer(&mut stream, request.split(' ').nth(1).unwrap_or_default());
                });
            }
        });
        thread::spawn(move || {
            for stream in tls.incoming().flatten() {
                let mut stream = StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), stream);
                read_request(&mut stream);
                drop(stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nsecret"));
            }
        });
        callee
    }

    fn next_request(&self) -> String {
        self.requests.recv_timeout(LATE).unwrap_or_else(|_| "no request".to_owned())
    }
}

fn certificates() -> (String, Arc<ServerConfig>) {
    let mut authority = rcgen::CertificateParams::default();
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    authority.distinguished_name.push(rcgen::DnType::CommonName, "the callee's CA");
    let authority = rcgen::CertifiedIssuer::self_signed(authority, rcgen::KeyPair::generate().unwrap()).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let own = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let config = ServerConfig::builder().with_no_client_auth().with_single_cert(vec![own.der().clone()], key);
    (authority.pem(), Arc::new(config.unwrap()))
}

fn read_request(stream: &mut dyn std::io::Read) -> String {
    let mut text = String::new();
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut buffer) {
        text.push_str(&String::from_utf8_lossy(&buffer[..count]));
        if let Some(request) = Message::parse(&text)
            && let Some(body) = request.body()
        {
            return format!("{} {:?} {body}", request.start, request.own_headers());
        }
    }
    "broken".to_owned()
}

fn answer(stream: &mut TcpStream, path: &str) {
    let begin = "HTTP/1.1 200 OK\r\nconnection: close\r\n";
    let text = match path {
        "/redirect" => {
            "HTTP/1.1 302 Found\r\nconnection: close\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n".to_owned()
        }
        "/trailers" => format!("{begin}transfer-encoding: chunked\r\n\r\n4\r\ndata\r\n0\r\nx-sum: 7\r\n\r\n"),
        "/big" => format!("{begin}content-length: 3000000\r\n\r\n{}", "x".repeat(3_000_000)),
        "/gzip" => format!("{begin}content-encoding: gzip\r\ncontent-length: 6\r\n\r\npacked"),
        "/part" | "/slow-body" => format!("{begin}content-length: 50\r\n\r\npart"),
        "/close" | "/slow-head" => String::new(),
        "/nonsense" => "nonsense\r\n\r\n".to_owned(),
        _ => format!("{begin}content-length: 2\r\n\r\nok"),
    };
    drop(stream.write_all(text.as_bytes()));
    if path.starts_with("/slow") {
        // Until the guest gives up, or for a guest without timeouts until it is clear that it will not.
        stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        drop(stream.read(&mut [0]));
    }
}
