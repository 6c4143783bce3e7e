//! One server with 10,000 blocking queries and 1,000 subscribers of events: their cost while idle, and the time until
//! they hear of a change. One more subscriber never reads.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use orch_tests::report::{self, Times};
use orch_tests::writes::{registration, send_all, wait_evaluated};
use orch_tests::{Api, Cluster, jobs, processes, wait_for};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const JOBS: usize = 100;
/// Blocking queries for each job.
const QUERIES: usize = 100;
const SUBSCRIBERS: usize = 1000;
const CHANGES: usize = 20;
const IDLE: Duration = Duration::from_secs(20);
/// Changes of 64 KiB each, which only the subscriber that never reads has asked for.
const UNREAD: usize = 2000;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let (_, most_files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most_files, most_files)?;
    let cluster = Cluster::builder().servers(1).start();
    let api = cluster.api();
    let server = cluster.servers[0].pid();
    let mib = || processes::resident_kib(server).unwrap_or(0) / 1024;
    write(api, JOBS, jobs::unplaceable).await?;
    let empty = mib();

    let index = api.send("GET", "/v1/jobs", &Value::Null)?.index;
    let mut queries = Vec::new();
    for number in 0..JOBS * QUERIES {
        queries.push(open(api.address(), &format!("/v1/job/job-{}?index={index}&wait=10m", number / QUERIES)).await?);
    }
    let topics: Vec<_> = (0..JOBS).map(|job| format!("topic=Job:job-{job}")).take(2 * CHANGES).collect();
    let mut subscribers = Vec::new();
    for _ in 0..SUBSCRIBERS {
        subscribers.push(open(api.address(), &format!("/v1/event/stream?{}", topics.join("&"))).await?);
    }
    wait_for("all queries wait", Duration::from_secs(60), || {
        let waiting = api.get("/v1/agent/self")?["stats"]["nomad"]["blocking_queries"].take();
        ensure!(waiting.as_str().and_then(|count| count.parse().ok()) >= Some(JOBS * QUERIES), "{waiting} wait");
        Ok(())
    });

    let cpu = || processes::cpu_time(server).context("the server has exited");
    let before = cpu()?;
    tokio::time::sleep(IDLE).await;
    let percent = (cpu()? - before).div_duration_f64(IDLE) * 100.0;
    report::figure("CPU of the server while all wait", &format!("{percent:.1} % of a core"), "none");
    report::figure("its memory without them, and with them", &format!("{empty} MiB, {} MiB", mib()), "none");

    let (first, second) = queries.split_at_mut(CHANGES * QUERIES);
    measure("", api, 0, first, &mut subscribers).await?;
    let _stalled = open(api.address(), "/v1/event/stream?topic=Job").await?;
    write(api, UNREAD, large_job).await?;
    measure(", beside one that never reads", api, CHANGES, second, &mut subscribers).await
}

/// Changes [`CHANGES`] jobs from `first_job` on, and reports when the last reader has each.
async fn measure(
    situation: &str,
    api: Api,
    first_job: usize,
    queries: &mut [TcpStream],
    subscribers: &mut [TcpStream],
) -> Result<()> {
    let mut of_queries = Vec::new();
    let mut of_subscribers = Vec::new();
    for (job, queries) in (first_job..).zip(queries.chunks_mut(QUERIES)).take(CHANGES) {
        let mut changed = jobs::unplaceable(&format!("job-{job}"));
        let marker = format!("change {job}.");
        changed["Meta"] = json!({ "marker": marker });
        let start = Instant::now();
        api.register(&changed)?;
        try_join_all(queries.iter_mut().map(|stream| read_until(stream, &marker))).await?;
        of_queries.push(start.elapsed());
        try_join_all(subscribers.iter_mut().map(|stream| read_until(stream, &marker))).await?;
        of_subscribers.push(start.elapsed());
    }
    for (readers, times) in
        [(format!("{QUERIES} queries"), of_queries), (format!("{SUBSCRIBERS} subscribers"), of_subscribers)]
    {
        let times = Times::new(times);
        let measured = times.median_and_longest();
        report::figure(&format!("a change → the last of {readers}{situation}"), &measured, "none");
    }
    Ok(())
}

fn large_job(id: &str) -> Value {
    let mut job = jobs::unplaceable(&format!("large-{id}"));
    job["Meta"] = json!({ "text": "x".repeat(64 << 10) });
    job
}

/// Registers `count` jobs, and waits for their evaluations.
async fn write(api: Api, count: usize, job: fn(&str) -> Value) -> Result<()> {
    let work =
        move || send_all(&[api], 8, count, "", move |id| registration(job(id))).and_then(|_| wait_evaluated(&api, ""));
    tokio::task::spawn_blocking(work).await?
}

async fn open(address: SocketAddr, path: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    Ok(stream)
}

async fn read_until(stream: &mut TcpStream, marker: &str) -> Result<()> {
    let mut read = Vec::with_capacity(8192);
    while !String::from_utf8_lossy(&read).contains(marker) {
        ensure!(stream.read_buf(&mut read).await? > 0, "closed after {}", String::from_utf8_lossy(&read));
    }
    Ok(())
}
