//! Probes of timeouts, and of limits on concurrent connections and requests.

use std::io::{ErrorKind, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use orch_tests::wait::try_wait_for;

use crate::http2::{self, Connection};
use crate::target::{Outcome, TIMEOUT, Target, outcome, read_response};

const LEADER: &str = "/v1/status/leader";

fn seconds(count: usize) -> Duration {
    Duration::from_secs(count.try_into().unwrap_or(u64::MAX))
}

/// Stays silent for `pause` seconds unless the agent ends the connection, then sends the rest of a request.
pub(crate) fn pause_then_send(mut stream: TcpStream, pause: usize, rest: &str) -> Result<Outcome> {
    stream.set_read_timeout(Some(seconds(pause)))?;
    match stream.peek(&mut [0]) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => stream.write_all(rest.as_bytes())?,
        Ok(0) | Err(_) => return Ok(Outcome::Refused("closed".to_owned())),
        Ok(_) => {}
    }
    read_response(&stream).map(outcome)
}

/// Makes one request, and leaves the connection open.
fn use_once(mut stream: TcpStream) -> Result<TcpStream> {
    stream.write_all(format!("HEAD {LEADER} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes())?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        std::io::Read::read_exact(&mut stream, &mut byte)?;
        head.extend(byte);
    }
    Ok(stream)
}

pub(crate) fn first_request(target: &Target, pause: usize) -> Result<Outcome> {
    pause_then_send(target.connect()?, pause, &target.head("GET", LEADER, 0, ""))
}

pub(crate) fn idle(target: &Target, pause: usize) -> Result<Outcome> {
    pause_then_send(use_once(target.connect()?)?, pause, &target.head("GET", LEADER, 0, ""))
}

pub(crate) fn stalled_body(target: &Target, pause: usize) -> Result<Outcome> {
    let mut stream = target.connect()?;
    let rest = r#""Job": {}}"#;
    stream.write_all((target.head("PUT", "/v1/validate/job", 1 + rest.len(), "") + "{").as_bytes())?;
    pause_then_send(stream, pause, rest)
}

/// Accepted if the agent still has the connection so many seconds after the client's cable was pulled.
pub(crate) fn vanished(target: &Target, pause: usize) -> Result<Outcome> {
    let machine = target.lan.machine(2)?;
    let _stream = use_once(machine.within(|| target.connect())?)?;
    machine.unplug()?;
    let address = format!(" {:08X}:", u32::from_ne_bytes(machine.ip.octets()));
    let closed = try_wait_for(seconds(pause), || {
        ensure!(!std::fs::read_to_string("/proc/thread-self/net/tcp")?.contains(&address));
        Ok(Outcome::Refused("closed".to_owned()))
    });
    Ok(closed.unwrap_or(Outcome::Accepted))
}

pub(crate) fn from_one_address(target: &Target, count: usize) -> Result<Outcome> {
    let machine = target.lan.machine(2)?;
    machine.within(|| {
        let mut open = Vec::new();
        let mut last = Outcome::Accepted;
        for _ in 0..count {
            let mut stream = target.connect()?;
            stream.write_all(format!("GET {LEADER} HTTP/1.1\r\nHost: {}\r\n\r\n", target.agent.ip).as_bytes())?;
            let mut start = [0; 12];
            // Without an answer, too many refusals are under way.
            let length = stream.peek(&mut start).unwrap_or_default();
            if start.ends_with(b"200") {
                open.push(stream);
            } else {
                last =
                    if length == 0 { Outcome::Refused("closed".to_owned()) } else { outcome(read_response(&stream)?) };
            }
        }
        Ok(last)
    })
}

/// Sends headers of so many bytes, as HTTP/2 counts them.
pub(crate) fn http2_headers(target: &Target, bytes: usize) -> Result<Outcome> {
    let mut headers = http2::request("GET", LEADER);
    let others: usize = headers.iter().chain([&("x", "")]).map(|(name, value)| 32 + name.len() + value.len()).sum();
    let fill = "a".repeat(bytes - others);
    headers.push(("x", &fill));
    let mut connection = Connection::open(target)?;
    connection.send(&headers);
    Ok(match connection.flush().and_then(|()| connection.next_end()) {
        Ok(ended) if ended.text.contains(":4647") => Outcome::Accepted,
        Ok(ended) => Outcome::Refused(ended.text),
        Err(error) => Outcome::Refused(error.to_string()),
    })
}

/// Opens `count` responses that never end, until one is refused.
pub(crate) fn streams(target: &Target, path: &str, count: usize) -> Result<Outcome> {
    let mut open = Vec::new();
    for _ in 0..count {
        let mut stream = target.connect()?;
        stream.write_all(target.head("GET", path, 0, "").as_bytes())?;
        let mut start = [0; 12];
        stream.peek(&mut start)?;
        if !start.ends_with(b"200") {
            return Ok(outcome(read_response(&stream)?));
        }
        open.push(stream);
    }
    Ok(Outcome::Accepted)
}

pub(crate) fn blocking_queries(target: &Target, count: usize) -> Result<Outcome> {
    let release = || target.api().register(&crate::inputs::job()).map(drop);
    flood(target, count, ("GET", "/v1/jobs?stale&index=1"), "blocking queries already", release)
}

pub(crate) fn waiting_writes(target: &Target, count: usize) -> Result<Outcome> {
    let peer = target.peer.as_ref().context("there is no second server")?;
    // Without a quorum, writes wait.
    peer.signal(Signal::SIGSTOP);
    flood(target, count, ("DELETE", "/v1/namespace/absent"), "pending writes", || {
        peer.signal(Signal::SIGCONT);
        Ok(())
    })
}

/// Sends `count` requests that wait until `release` is called. Refused if a response has the text `refusal`.
fn flood(
    target: &Target,
    count: usize,
    (method, path): (&str, &str),
    refusal: &str,
    release: impl FnOnce() -> Result<()>,
) -> Result<Outcome> {
    // An agent allows 200 at a time.
    const PER_CONNECTION: usize = 190;
    let mut connections = vec![(Connection::open(target)?, 0)];
    let mut unsent = count;
    let mut result = Outcome::Accepted;
    let mut judge = |text: String| {
        if text.contains(refusal) {
            result = Outcome::Refused(text);
        }
    };
    while unsent > 0 {
        if connections.last().is_some_and(|(_, waiting)| *waiting == PER_CONNECTION) {
            connections.push((Connection::open(target)?, 0));
        }
        let (connection, waiting) = connections.last_mut().context("there is no connection")?;
        let batch = unsent.min(PER_CONNECTION - *waiting);
        for _ in 0..batch {
            connection.send(&http2::request(method, path));
        }
        (unsent, *waiting) = (unsent - batch, *waiting + batch);
        // Its response tells that the agent has read the batch.
        let last = connection.send(&http2::request("GET", LEADER));
        connection.flush()?;
        while let Some(ended) = Some(connection.next_end()?).filter(|ended| ended.id != last) {
            judge(ended.text);
            *waiting -= 1;
        }
    }
    wait_until_idle(target)?;
    release()?;
    for (mut connection, waiting) in connections {
        for _ in 0..waiting {
            judge(connection.next_end()?.text);
        }
    }
    Ok(result)
}

/// Waits until no thread of the agent runs, so that each request that it has read waits or is answered.
fn wait_until_idle(target: &Target) -> Result<()> {
    try_wait_for(TIMEOUT, || {
        for thread in std::fs::read_dir(format!("/proc/{}/task", target.agent.pid()))? {
            ensure!(!std::fs::read_to_string(thread?.path().join("stat"))?.contains(") R "), "a thread runs");
        }
        Ok(())
    })
}
