//! Registrations of different jobs and dispatches of one per second, and the time until their evaluations are processed.
//!
//! The argument `open` or `closed` measures only registrations, in such clusters: 0.1.0 has no closed ones to compare with.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use orch_tests::report::{self, Times};
use orch_tests::{Api, Cluster, jobs};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const REGISTRATIONS: usize = 10_000;
const EVALUATED: usize = 1_000;
const DISPATCHES: usize = 5_000;

/// Path and body of a request.
type Write = (&'static str, Value);

fn main() -> Result<()> {
    let only = std::env::args().find(|argument| argument == "open" || argument == "closed");
    for servers in [1, 3] {
        for clients in [64, 256] {
            for kind in ["open", "closed"].into_iter().filter(|kind| only.as_deref().is_none_or(|only| only == *kind)) {
                registrations(servers, clients, kind == "closed")?;
            }
        }
    }
    if only.is_some() {
        return Ok(());
    }
    evaluations()?;
    dispatches()
}

/// Closes the cluster if `with_tokens`, so that each request is authorised by a token.
fn registrations(servers: usize, clients: usize, with_tokens: bool) -> Result<()> {
    let cluster = Cluster::builder().servers(servers).start();
    let token = if with_tokens { first_token(&cluster) } else { String::new() };
    let floor = report::disk_floor(cluster.dir())?;
    let apis: Vec<Api> =
        cluster.servers.iter().map(|server| server.api().with_timeout(Duration::from_secs(60))).collect();
    let start = Instant::now();
    let times = send_all(&apis, clients, REGISTRATIONS, &token, |id| registration(jobs::unplaceable(id)))?;
    let elapsed = start.elapsed();
    wait_evaluated(&apis[0], &token)?;
    let evaluated = start.elapsed();
    let rate = f64::from(u32::try_from(REGISTRATIONS)?) / elapsed.as_secs_f64();
    let p99 = Duration::from_millis(20).max(floor.percentile(99) * 2);
    let per_second = if servers == 1 { 8000 } else { 4000 };
    report::figure(
        &format!(
            "registrations{}, {servers} server(s), {clients} HTTP clients",
            if with_tokens { " with tokens" } else { "" }
        ),
        &format!("{rate:.0} /s, p99 {}", report::ms(times.percentile(99))),
        &format!("≥ {per_second} /s, p99 ≤ {}", report::ms(p99)),
    );
    report::line(format!("  all {REGISTRATIONS} evaluations were processed after {}", report::ms(evaluated)));
    Ok(())
}

/// Closes a cluster, and returns the token that permits everything.
fn first_token(cluster: &Cluster) -> String {
    let closed = cluster.cli().ok(["operator", "secure"]);
    let secret = closed.lines().find_map(|line| line.trim().strip_prefix("Secret ID"));
    secret.expect("a closed cluster has a token").trim_start_matches([' ', '=']).trim().to_owned()
}

fn evaluations() -> Result<()> {
    let cluster = Cluster::builder().servers(1).clients(1).client_hcl(jobs::LARGE_CLIENT).start();
    let apis = [cluster.api().with_timeout(Duration::from_secs(60))];
    let start = Instant::now();
    send_all(&apis, 64, EVALUATED, "", |id| registration(mock_job(id)))?;
    let registered = start.elapsed();
    wait_evaluated(&apis[0], "")?;
    report::figure(
        &format!("evaluations of {EVALUATED} registrations all processed"),
        &format!("{}, registered in {}", report::ms(start.elapsed()), report::ms(registered)),
        "≤ 1 s",
    );
    Ok(())
}

fn registration(job: Value) -> Write {
    ("/v1/jobs", json!({ "Job": job }))
}

/// Dispatches a parameterized job whose tasks end at once.
fn dispatches() -> Result<()> {
    let cluster = Cluster::builder().servers(1).clients(1).client_hcl(jobs::LARGE_CLIENT).start();
    let apis = [cluster.api().with_timeout(Duration::from_secs(60))];
    let mut job = mock_job("convert");
    job["Type"] = json!("batch");
    job["ParameterizedJob"] = json!({ "Payload": "optional" });
    job["TaskGroups"][0]["Tasks"][0]["Config"] = json!({ "run_for": "1ms" });
    apis[0].register(&job)?;
    let start = Instant::now();
    let times =
        send_all(&apis, 64, DISPATCHES, "", |_| ("/v1/job/convert/dispatch", json!({ "Payload": "aGVsbG8=" })))?;
    let elapsed = start.elapsed();
    let rate = f64::from(u32::try_from(DISPATCHES)?) / elapsed.as_secs_f64();
    report::figure(
        "dispatches, 1 server, 64 HTTP clients",
        &format!("{rate:.0} /s, p99 {}", report::ms(times.percentile(99))),
        "≥ 1000 /s",
    );
    loop {
        let children = apis[0].get("/v1/job/convert/summary")?["Children"].clone();
        if children["Dead"] == DISPATCHES {
            break;
        }
        ensure!(start.elapsed() < Duration::from_secs(180), "dispatched jobs have not ended: {children}");
        std::thread::sleep(Duration::from_millis(100));
    }
    report::line(format!("  all {DISPATCHES} dispatched jobs had ended after {}", report::ms(start.elapsed())));
    Ok(())
}

/// A job with the mock driver, which starts no process.
fn mock_job(id: &str) -> Value {
    let mut job = jobs::sleeper(id);
    job["TaskGroups"][0]["Tasks"][0]["Driver"] = json!("mock_driver");
    job["TaskGroups"][0]["Tasks"][0]["Config"] = json!({ "run_for": "1h" });
    job
}

/// Sends `count` writes over `clients` connections, one request at a time on each.
///
/// A single thread sends all of them. More threads would take CPU time from the servers.
fn send_all(apis: &[Api], clients: usize, count: usize, token: &str, write: fn(&str) -> Write) -> Result<Times> {
    let next = Arc::new(AtomicUsize::new(0));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut running = JoinSet::new();
        for api in apis.iter().cycle().take(clients) {
            let (address, next, token) = (api.address(), Arc::clone(&next), token.to_owned());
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
    write: fn(&str) -> Write,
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
fn wait_evaluated(api: &Api, token: &str) -> Result<()> {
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
