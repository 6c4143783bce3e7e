//! Cost of raw_exec tasks on their node: CPU time to start them, private memory, and time to stop them.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use orch_tests::report;
use orch_tests::{Api, Cluster, jobs, processes, wait};
use serde_json::Value;

const START_TIMEOUT: Duration = Duration::from_secs(120);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

fn main() -> Result<()> {
    for count in [100, 300, 1000] {
        tasks(count)?;
    }
    Ok(())
}

fn tasks(count: usize) -> Result<()> {
    let cluster = Cluster::builder().servers(1).clients(1).client_hcl(jobs::LARGE_CLIENT).start();
    let client = &cluster.clients[0];
    let api = cluster.api().with_timeout(Duration::from_secs(60));
    // The supervisor starts with the first task.
    api.register(&jobs::sleepers("first", 1))?;
    wait_count(&api, "first", "Running", 1, START_TIMEOUT)?;
    let supervisor = client.supervisor().context("the client has no supervisor")?;
    let before = Cost::of(client.pid(), supervisor)?;
    let groups_before = processes::cgroups(cluster.cgroup_parent()).len();
    let server = cluster.servers[0].pid();
    let server_before = cpu(server)?;

    let start = Instant::now();
    api.register(&jobs::sleepers("many", count))?;
    wait_count(&api, "many", "Running", count, START_TIMEOUT)?;
    let start_time = start.elapsed();
    let after = Cost::of(client.pid(), supervisor)?;
    let server_cost = cpu(server)? - server_before;
    let directory = client.data_dir();
    let tasks = processes::of_directory(&directory);
    let tasks = tasks.iter().filter(|process| process.command.starts_with("/bin/sleep"));
    let program: Duration = tasks.map(|process| run_time(process.pid)).sum();
    let cost = after.cpu - before.cpu + program;
    let each = u32::try_from(count)?;
    report::figure(
        &format!("CPU to start one of {count} raw_exec tasks"),
        &format!("{}, all running in {}", report::ms(cost / each), report::ms(start_time)),
        "≤ 3 ms, flat",
    );
    report::line(format!(
        "  for one of {count}: agent {}, supervisor with its forks {}",
        report::ms((after.agent_cpu - before.agent_cpu) / each),
        report::ms((after.cpu - before.cpu - (after.agent_cpu - before.agent_cpu)) / each),
    ));
    report::line(format!("  CPU of the server for all {count}: {}", report::ms(server_cost)));
    report::floor("CPU of the program itself", &report::ms(program / each));
    let share = |kib: u64| f64::from(u32::try_from(kib).unwrap_or(u32::MAX)) / f64::from(each);
    report::figure(
        &format!("private memory per task, {count} tasks"),
        &format!(
            "agent {:.1} KiB, supervisor {:.1} KiB",
            share(after.agent_kib.saturating_sub(before.agent_kib)),
            share(after.supervisor_kib.saturating_sub(before.supervisor_kib)),
        ),
        "≤ 64 KiB together",
    );
    report::figure(
        "private memory of the supervisor with one task",
        &format!("{} KiB", before.supervisor_kib),
        "≤ 5120 KiB",
    );

    let start = Instant::now();
    api.send("DELETE", "/v1/job/many", &Value::Null)?;
    wait_count(&api, "many", "Complete", count, STOP_TIMEOUT)?;
    report::figure(&format!("{count} tasks stopped"), &report::ms(start.elapsed()), "≤ 5 s");
    let left = processes::of_directory(&directory).iter().filter(|process| process.command.contains("100000")).count();
    ensure!(left == 1, "{left} tasks are running instead of one");
    // Those of the first job's task remain.
    let groups = wait::try_wait_for(STOP_TIMEOUT, || {
        let groups = processes::cgroups(cluster.cgroup_parent()).len();
        ensure!(groups <= groups_before, "{groups} cgroups are left, {groups_before} were there before");
        Ok(groups)
    })?;
    report::line(format!("  left: 1 task (the first job's), {groups} cgroups in all hierarchies"));
    Ok(())
}

/// CPU time and memory that the agent and the supervisor have used so far.
#[derive(Debug, Clone, Copy)]
struct Cost {
    cpu: Duration,
    agent_cpu: Duration,
    agent_kib: u64,
    supervisor_kib: u64,
}

impl Cost {
    fn of(agent: i32, supervisor: i32) -> Result<Self> {
        let agent_cpu = cpu(agent)?;
        let supervisor_kib = private(supervisor)?;
        Ok(Self { cpu: agent_cpu + cpu(supervisor)?, agent_cpu, agent_kib: private(agent)?, supervisor_kib })
    }
}

/// CPU time of a process and its reaped children. That of the children advances in steps of 10 ms.
fn cpu(pid: i32) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, rest) = stat.rsplit_once(')').context("invalid /proc/<pid>/stat")?;
    // `rest` begins with field 3, the state. Fields 16 and 17 are cutime and cstime.
    let ticks: u64 = rest.split_whitespace().skip(13).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    Ok(processes::cpu_time(pid).context("the process has ended")? + Duration::from_millis(ticks * 10))
}

fn private(pid: i32) -> Result<u64> {
    processes::private_kib(pid).with_context(|| format!("cannot read the memory usage of process {pid}"))
}

/// CPU time of the main thread of a process.
fn run_time(pid: i32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{pid}/schedstat")).unwrap_or_default();
    Duration::from_nanos(stat.split(' ').next().and_then(|field| field.parse().ok()).unwrap_or(0))
}

/// Polls the summary: listing the allocations takes a core from the agents.
fn wait_count(api: &Api, job: &str, status: &str, count: usize, timeout: Duration) -> Result<()> {
    wait::try_wait_for(timeout, || {
        let summary = api.get(&format!("/v1/job/{job}/summary"))?;
        let found = summary["Summary"]["main"][status].as_u64().unwrap_or(0);
        ensure!(usize::try_from(found)? == count, "{status}: {found} of {count}");
        Ok(())
    })
}
