//! Timed writes to the API: many over parallel connections, or one until it has its effect.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::api::Node;
use crate::report::Times;
use crate::{Api, jobs};

/// Path and body of a request.
pub type Write = (&'static str, Value);

pub fn registration(job: Value) -> Write {
    ("/v1/jobs", json!({ "Job": job }))
}

/// Sends `count` writes over `clients` connections, one request at a time on each.
///
/// A single thread sends all of them. More threads would take CPU time from the servers.
pub fn send_all(
    apis: &[Api],
    clients: usize,
    count: usize,
    token: &str,
    write: impl Fn(&str) -> Write + Copy + Send + 'static,
) -> Result<Times> {
    let next = Arc::new(AtomicUsize::new(0));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut running = JoinSet::new();
        for api in apis.iter().cycle().take(clients) {
            let address = api.address();
            let next = Arc::clone(&next);
            let token = token.to_owned();
            running.spawn(async move { send_some(address, &next, count, &token, write).await });
        }
        let mut all = Vec::with_capacity(count);
        while let Some(times) = running.join_next().await {
            all.append(&mut times??);
        }
        Ok(Times::new(all))
    })
}

async fn send_some(
    address: SocketAddr,
    next: &AtomicUsize,
    count: usize,
    token: &str,
    write: impl Fn(&str) -> Write,
) -> Result<Vec<Duration>> {
    let mut stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let mut response = Vec::with_capacity(4096);
    let mut times = Vec::new();
    let token = if token.is_empty() { String::new() } else { format!("X-Nomad-Token: {token}\r\n") };
    loop {
        let n = next.fetch_add(1, Ordering::Relaxed);
        if n >= count {
            return Ok(times);
        }
        let (path, body) = write(&format!("job-{n}"));
        let body = body.to_string();
        let request = format!(
            "PUT {path} HTTP/1.1\r\nHost: {address}\r\n{token}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let start = Instant::now();
        stream.write_all(request.as_bytes()).await?;
        response.clear();
        while !is_complete(&response)? {
            ensure!(stream.read_buf(&mut response).await? > 0, "the connection was closed");
        }
        times.push(start.elapsed());
        ensure!(response.starts_with(b"HTTP/1.1 200 "), "{}", String::from_utf8_lossy(&response));
    }
}

/// Whether `response` has its whole body.
fn is_complete(response: &[u8]) -> Result<bool> {
    let Some(end) = response.windows(4).position(|window| window == b"\r\n\r\n") else { return Ok(false) };
    let head = std::str::from_utf8(&response[..end])?.to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length:"));
    let length: usize = length.context("the response has no content-length")?.trim().parse()?;
    Ok(response.len() >= end + 4 + length)
}

/// Waits until no evaluation is pending.
pub fn wait_evaluated(api: &Api, token: &str) -> Result<()> {
    let start = Instant::now();
    loop {
        let mut connection = api.connect()?.with_token(token);
        let pending = connection.send("GET", "/v1/evaluations?status=pending&per_page=1", b"")?.json()?;
        if pending.as_array().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        anyhow::ensure!(start.elapsed() < Duration::from_secs(120), "evaluations are still pending: {pending}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The time from the registration of a job with one task until that is reported as running. Purges the job.
pub fn time_until_running(api: &Api, id: &str) -> Result<Duration> {
    let start = Instant::now();
    api.register(&jobs::sleeper(id))?;
    let mut connection = api.connect()?;
    let mut index = 0;
    loop {
        let path = format!("/v1/job/{id}/allocations?index={index}&wait=5s");
        let response = connection.send("GET", &path, b"")?;
        let allocs = response.json()?;
        if allocs.as_array().is_some_and(|allocs| allocs.iter().any(|alloc| alloc["ClientStatus"] == "running")) {
            let took = start.elapsed();
            api.send("DELETE", &format!("/v1/job/{id}?purge=true"), &Value::Null)?.json()?;
            return Ok(took);
        }
        index = response.index;
        ensure!(start.elapsed() < Duration::from_secs(20), "{id} does not run: {allocs}");
    }
}

/// The time from `start` until an agent has a ready node.
pub fn time_until_ready(api: Api, start: Instant) -> Result<Duration> {
    while !api.nodes().is_ok_and(|nodes| nodes.iter().any(Node::is_ready)) {
        ensure!(start.elapsed() < Duration::from_secs(60), "the agent has no ready node");
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(start.elapsed())
}
