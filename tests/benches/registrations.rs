//! Registrations of different jobs and dispatches of one per second, and the time until their evaluations are processed.
//!
//! Arguments select parts: `evaluations`, `dispatches`, `open`, `closed`, or one case, as in `closed-3-64` for three servers
//! and 64 clients. 0.1.0 has no closed clusters to compare with.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_tests::report;
use orch_tests::writes::{registration, send_all, wait_evaluated};
use orch_tests::{Api, Cluster, jobs, wait_for};
use serde_json::{Value, json};

const REGISTRATIONS: usize = 10_000;
const EVALUATED: usize = 1_000;
const DISPATCHES: usize = 5_000;

fn main() -> Result<()> {
    for servers in [1, 3] {
        for clients in [64, 256] {
            for kind in ["open", "closed"]
                .into_iter()
                .filter(|kind| report::is_selected(&format!("{kind}-{servers}-{clients}")))
            {
                registrations(servers, clients, kind == "closed")?;
            }
        }
    }
    if report::is_selected("evaluations") {
        evaluations()?;
    }
    if report::is_selected("dispatches") {
        dispatches()?;
    }
    Ok(())
}

/// Closes the cluster if `with_tokens`, so that each request is authorised by a token.
fn registrations(servers: usize, clients: usize, with_tokens: bool) -> Result<()> {
    let cluster = Cluster::builder().servers(servers).start();
    let token = if with_tokens { first_token(&cluster) } else { String::new() };
    let floor = report::disk_floor(cluster.dir())?;
    let apis: Vec<Api> =
        cluster.servers.iter().map(|server| server.api().with_timeout(Duration::from_secs(60))).collect();
    // Returns once each server reaches the leader.
    send_all(&apis, servers, servers, &token, |id| registration(jobs::unplaceable(&format!("first-{id}"))))?;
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
    // Closing replaces the CA. When the old one is retired, servers connect anew, and writes stall once.
    wait_for("the former CA is retired", Duration::from_secs(60), || {
        ensure!(cluster.servers.iter().any(|server| server.log().contains("retired the former certificate authority")));
        Ok(())
    });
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
