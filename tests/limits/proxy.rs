//! Probes of the limits on requests that the proxy passes on.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

use anyhow::{Result, ensure};
use orch_tests::wait::try_wait_for;
use serde_json::json;

use crate::connections::pause_then_send;
use crate::inputs::{letters, pattern, tagged};
use crate::target::{Outcome, TIMEOUT, Target, outcome, read_response};

/// Ends each body.
const END: u8 = b'!';

/// Publishes an instance by `rule`. It answers once it has read the body.
fn publish(target: &Target, rule: &str) -> Result<()> {
    let listener = TcpListener::bind((target.agent.ip, 0))?;
    let mut job = tagged([format!("routers.r.rule={rule}")]);
    let group = &mut job["TaskGroups"][0];
    group["Tasks"][0]["Config"] = json!({ "run_for": "1h" });
    group["Services"][0]["Address"] = json!(target.agent.ip);
    group["Services"][0]["PortLabel"] = json!(listener.local_addr()?.port().to_string());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            if BufReader::new(&stream).skip_until(END).is_ok() {
                drop(stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"));
            }
        }
    });
    target.register(&job)?;
    try_wait_for(TIMEOUT, || {
        let answer = put(target, "/")?;
        ensure!(matches!(answer, Outcome::Accepted), "{answer:?}");
        Ok(())
    })
}

/// Sends a request up to the last byte of its body.
fn begin(target: &Target, path: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect((target.agent.ip, 80))?;
    stream.write_all(
        format!("PUT {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 2\r\n\r\na").as_bytes(),
    )?;
    Ok(stream)
}

fn put(target: &Target, path: &str) -> Result<Outcome> {
    let mut stream = begin(target, path)?;
    stream.write_all(&[END])?;
    read_response(&stream).map(outcome)
}

pub(crate) fn stalled_body(target: &Target, pause: usize) -> Result<Outcome> {
    publish(target, "Path(`/`)")?;
    pause_then_send(begin(target, "/")?, pause, &char::from(END).to_string())
}

/// Sends a path of so many bytes to a route whose pattern has 20,000 states.
pub(crate) fn path_for_pattern(target: &Target, bytes: usize) -> Result<Outcome> {
    publish(target, &format!("PathRegexp(`{}`)", pattern(20_000, 0)))?;
    put(target, &format!("/{}", letters(bytes - 1)))
}
