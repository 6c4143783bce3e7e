//! The web server behind both proxies. It answers with the request that it has got.
//!
//! | request | answer |
//! | --- | --- |
//! | `X-Respond: LINE` | has this line in its head; `\r\n` in it is a line break |
//! | `X-Status: LINE` | has this status line |
//! | path `/auth` | decides for `forwardauth`: 200 with `X-User` and `X-Other` if `X-Key` is `sesame`, else 401 |

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;

/// Begins the body of each answer.
pub(super) const MARK: &str = "instance got ";

/// Starts the server, which ends with the test's process.
pub(super) fn start(ip: Ipv4Addr) -> SocketAddr {
    let listener = TcpListener::bind((ip, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // A proxy may close the connection at any time, as after a body that is too large.
            thread::spawn(move || answer(stream));
        }
    });
    address
}

fn answer(mut stream: TcpStream) -> io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let mut lines = lines.collect::<Vec<_>>().into_iter();
    let request_line = lines.next().unwrap_or_default();
    let split = |line: String| line.split_once(':').map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()));
    let headers: Vec<_> = lines.filter_map(split).collect();
    let values = |wanted: &'static str| headers.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value);
    let length = values("content-length").next().and_then(|length| length.parse().ok()).unwrap_or(0);
    reader.read_exact(&mut vec![0; length])?;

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
    stream.write_all((head + if request_line.starts_with("HEAD ") { "" } else { &body }).as_bytes())
}
