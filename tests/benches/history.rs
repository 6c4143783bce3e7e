//! What the history for charts costs a node, and how soon a day's chart of a job on 100 nodes is there.
//!
//! Clients start with a file that has a full week of history, with requests in each slot. Arguments choose among the parts
//! `memory`, `cpu` and `chart`.

use std::fs;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use orch_model::timeline::{Activity, GroupId, Latencies, Resolution, Series};
use orch_model::{Timestamp, document};
use orch_tests::report::{self, Times, ms};
use orch_tests::{Agent, Cluster, jobs, processes, wait_for};
use serde::Serialize;

const NODES: usize = 100;
const GROUPS: u64 = 1000;
const TASKS: usize = 100;
const PATIENCE: Duration = Duration::from_secs(300);
const IDLE_TIME: Duration = Duration::from_secs(180);

/// As in the client's file.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Record<'a> {
    Machine(&'a Series),
    Group(GroupId, &'a Series),
}

fn main() -> Result<()> {
    let chosen: Vec<_> = std::env::args().skip(1).filter(|argument| !argument.starts_with('-')).collect();
    let parts = [("memory", memory_and_disk as fn() -> Result<()>), ("cpu", cpu), ("chart", chart)];
    let is_chosen = |name: &str| chosen.is_empty() || chosen.iter().any(|wanted| wanted == name);
    parts.into_iter().filter(|(name, _)| is_chosen(name)).try_for_each(|(_, measure)| measure())
}

fn full_week() -> Result<Series> {
    let now = Resolution::Fine.slot_at(Timestamp(SystemTime::UNIX_EPOCH.elapsed()?.as_nanos().try_into()?));
    let mut latencies = Latencies::default();
    (1..=100).for_each(|millis| latencies.record(f64::from(millis) / 1000.0, 30));
    let requests = (0..3).map(|version| (Some(version), 7, latencies.clone())).collect();
    let activity = Activity { khz: 1_500_000, kib: 2_000_000, restarts: 1, requests };
    let mut series = Series::default();
    (now - 7 * 2880..now).for_each(|slot| series.add(slot, 30, &activity));
    Ok(series)
}

/// The client must not run.
fn write_history(client: &Agent, week: &Series, groups: impl Iterator<Item = GroupId>) -> Result<()> {
    let mut bytes = Vec::new();
    for record in [Record::Machine(week)].into_iter().chain(groups.map(|id| Record::Group(id, week))) {
        let encoded = document::encode(&record)?;
        bytes.extend(u32::try_from(encoded.len())?.to_le_bytes());
        bytes.extend(encoded);
    }
    Ok(fs::write(client.data_dir().join("client/timeline"), bytes)?)
}

fn memory_and_disk() -> Result<()> {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    let client = &mut cluster.clients[0];
    let file = client.data_dir().join("client/timeline");
    // After its first round, in which it has rewritten the file.
    let settled_kib = |client: &Agent| {
        let began = SystemTime::now();
        wait_for("the file is written", PATIENCE, || {
            ensure!(fs::metadata(&file)?.modified()? > began);
            Ok(())
        });
        processes::anonymous_kib(client.pid()).context("the client has ended")
    };
    let without = settled_kib(client)?;
    client.terminate();
    let group =
        |created| GroupId { namespace: "default".into(), job: format!("job-{created}"), created, name: "web".into() };
    write_history(client, &full_week()?, (0..GROUPS).map(group))?;
    client.start();
    let with = settled_kib(client)?;
    report::figure("memory for each of 1,000 groups", &format!("{} KiB", (with - without) / GROUPS), "≤ 32 KiB");
    report::figure(
        "their file after a rewrite",
        &format!("{} MiB", fs::metadata(&file)?.len().div_ceil(1 << 20)),
        "≤ 64 MiB",
    );
    Ok(())
}

fn cpu() -> Result<()> {
    let cluster = Cluster::builder().servers(1).clients(1).client_hcl(jobs::LARGE_CLIENT).start();
    let agent = cluster.clients[0].pid();
    let idle_share = || -> Result<f64> {
        let used = || processes::cpu_time(agent).context("the client has ended");
        let before = used()?;
        std::thread::sleep(IDLE_TIME);
        Ok((used()? - before).as_secs_f64() / IDLE_TIME.as_secs_f64() * 100.0)
    };
    let without = idle_share()?;
    for number in 0..TASKS {
        cluster.api().register(&jobs::sleeper(&format!("job-{number}")))?;
    }
    (0..TASKS).for_each(|number| drop(cluster.api().wait_running(&format!("job-{number}"), 1, PATIENCE)));
    // Until their deployments have ended.
    std::thread::sleep(Duration::from_secs(30));
    let measured = format!("{:.2} % of a core, {without:.2} % without tasks", idle_share()?);
    report::figure("all work of a client agent with 100 idle tasks", &measured, "history ≤ 0.1 %");
    Ok(())
}

fn chart() -> Result<()> {
    let mut cluster = Cluster::builder().servers(1).clients(0).start();
    let api = cluster.api();
    api.register(&jobs::unplaceable("shop"))?;
    let created = api.get("/v1/job/shop")?["CreateIndex"].as_u64().context("no index")?;
    let group = GroupId { namespace: "default".into(), job: "shop".into(), created, name: "web".into() };
    let week = full_week()?;
    for _ in 0..NODES {
        let mut client = cluster.next_client("");
        fs::create_dir_all(client.data_dir().join("client"))?;
        write_history(&client, &week, [group.clone()].into_iter())?;
        client.start();
        cluster.clients.push(client);
    }
    api.wait_nodes(NODES, PATIENCE);
    let mut times = Vec::new();
    for _ in 0..9 {
        let began = Instant::now();
        let stats = api.get("/v1/orch/job/shop/stats?since=24h")?;
        times.push(began.elapsed());
        ensure!(stats["Total"]["CPU"][10] == 1500.0 * f64::from(u32::try_from(NODES)?), "a node is missing: {stats}");
    }
    report::figure("a day's chart of 100 nodes, median of 9", &ms(Times::new(times).median()), "≤ 300 ms");
    Ok(())
}
