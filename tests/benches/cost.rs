//! Instructions of the hot operations. Unlike times, they do not depend on what else the machine does.
//!
//! `ORCH_BESIDE` names a second binary to compare with. Arguments select `server`, `client` or `proxy`. The profiles
//! stay in the directory that the last line names.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use orch_tests::callgrind::{Callgrind, Profile};
use orch_tests::http::Connection;
use orch_tests::wait::try_wait_for;
use orch_tests::{Api, Cluster, Role, address, cli, jobs, processes, report, routes};
use serde_json::{Value, json};

const JOBS: u64 = 200;
const LISTS: u64 = 10;
const TASKS: u64 = 20;
const REQUESTS: u64 = 1000;
/// Callgrind slows a program down some fifty times.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Nodes that are slow or paused stay ready.
const PATIENT_SERVER: &str = "heartbeat_grace = \"1h\"";

/// What one operation costs.
struct Cost {
    operation: &'static str,
    instructions: u64,
}

/// The measurements of one binary.
struct Run {
    binary: PathBuf,
    profiles: PathBuf,
    costs: Vec<Cost>,
}

fn main() -> Result<()> {
    let profiles = Path::new(env!("CARGO_TARGET_TMPDIR")).join("cost");
    let own = Run::measure(cli::binary(), profiles.clone())?;
    let beside = std::env::var_os("ORCH_BESIDE").filter(|path| !path.is_empty());
    let beside = beside.map(|binary| Run::measure(binary.into(), profiles.join("beside"))).transpose()?;
    let further_columns = if beside.is_some() { "        beside  ratio" } else { "" };
    report::line(format!("{:<24}{:>14}{further_columns}", "operation", "instructions"));
    for (row, Cost { operation, instructions }) in own.costs.iter().enumerate() {
        let comparison = beside.as_ref().map(|run| {
            let other = run.costs[row].instructions;
            format!("{other:>14}{:>7.2}", *instructions as f64 / other as f64)
        });
        report::line(format!("{operation:<24}{instructions:>14}{}", comparison.unwrap_or_default()));
    }
    report::line(format!("profiles for callgrind_annotate: {}", profiles.display()));
    Ok(())
}

impl Run {
    fn measure(binary: PathBuf, profiles: PathBuf) -> Result<Self> {
        fs::create_dir_all(&profiles)?;
        let mut run = Self { binary, profiles, costs: Vec::new() };
        if report::is_selected("server") {
            run.measure_server()?;
        }
        if report::is_selected("client") {
            run.measure_client()?;
        }
        if report::is_selected("proxy") {
            run.measure_proxy()?;
        }
        Ok(run)
    }

    /// The server's share of registrations, of their evaluations with one placement each, and of lists of these jobs.
    fn measure_server(&mut self) -> Result<()> {
        let (mut cluster, callgrind) = self.prepare_cluster()?;
        callgrind.wrap(&mut cluster.servers[0]);
        start(&mut cluster);
        let server = cluster.servers[0].pid();
        let api = cluster.api().with_timeout(TIMEOUT);
        // The node takes the placements, but its reports would count as part of the evaluations.
        cluster.clients[0].signal(Signal::SIGSTOP);
        api.wait_eval(&api.register(&jobs::sleeper("warm-up"))?, TIMEOUT);

        pause_evaluations(api, true)?;
        let mut connection = api.connect()?;
        let registrations = callgrind.count(server, || {
            (0..JOBS).try_for_each(|number| {
                let body = json!({ "Job": jobs::sleeper(&format!("job-{number}")) }).to_string();
                connection.send("PUT", "/v1/jobs", body.as_bytes())?.json().map(drop)
            })
        })?;
        self.record("registration", &registrations, JOBS)?;

        let evaluations = callgrind.count(server, || {
            pause_evaluations(api, false)?;
            wait_idle(server)
        })?;
        let placed = api.get("/v1/allocations")?.as_array().map_or(0, Vec::len);
        ensure!(u64::try_from(placed)? == JOBS + 1, "only {placed} allocations were placed");
        self.record("evaluation", &evaluations, JOBS)?;

        let mut connection = api.connect()?;
        let lists = callgrind
            .count(server, || (0..LISTS).try_for_each(|_| connection.send("GET", "/v1/jobs", b"")?.json().map(drop)))?;
        self.record("list of 200 jobs", &lists, LISTS)
    }

    /// The client agent's share of the start of `raw_exec` tasks.
    fn measure_client(&mut self) -> Result<()> {
        let (mut cluster, callgrind) = self.prepare_cluster()?;
        start(&mut cluster);
        let api = cluster.api();
        let run_one = |job: &str| api.register(&jobs::sleepers(job, 1)).map(|_| api.wait_running(job, 1, TIMEOUT));
        // The first task starts the supervisor, which the counted agent then finds running.
        run_one("first")?;
        cluster.clients[0].kill();
        callgrind.wrap(&mut cluster.clients[0]);
        cluster.clients[0].spawn();
        run_one("warm-up")?;
        let tasks = usize::try_from(TASKS)?;
        let starts = callgrind.count(cluster.clients[0].pid(), || {
            api.register(&jobs::sleepers("many", tasks))?;
            api.wait_running("many", tasks, TIMEOUT);
            Ok(())
        })?;
        self.record("start of a task", &starts, TASKS)
    }

    /// The proxy's share of requests over one connection, which it passes on over another.
    fn measure_proxy(&mut self) -> Result<()> {
        let (mut cluster, callgrind) = self.prepare_cluster()?;
        let entry_point = cluster.clients[0].add_ingress();
        cluster.servers[0].start();
        callgrind.start_with_proxy(&mut cluster.clients[0])?;
        cluster.api().register(&routes::job(0, routes::instance()?))?;
        let request = |connection: &mut Connection| {
            let response = connection.send("GET", "/", b"")?;
            ensure!(response.status == 200, "{} {}", response.status, response.text());
            Ok(())
        };
        // The agent starts the next proxy when one has ended. Two lives differ only in the number of their requests.
        let live = |requests: u64| {
            let mut connection = try_wait_for(TIMEOUT, || {
                let mut connection = Connection::open(entry_point, TIMEOUT)?.with_host(&routes::host(0));
                request(&mut connection).map(|()| connection)
            })?;
            (0..requests).try_for_each(|_| request(&mut connection))?;
            drop(connection);
            callgrind.count_until_end(processes::proxy_of(&cluster.clients[0].dir).context("no proxy runs")?.pid)
        };
        let overhead = live(0)?.instructions;
        let mut requests = live(REQUESTS)?;
        requests.instructions = requests.instructions.saturating_sub(overhead);
        self.record("proxied request", &requests, REQUESTS)
    }

    /// A server and a client of this binary, which do not run yet.
    fn prepare_cluster(&self) -> Result<(Cluster, Callgrind)> {
        let mut cluster = Cluster::empty();
        let callgrind = Callgrind::new(cluster.dir())?;
        let ip = address::claim();
        let server = cluster.agent("s1", ip, Role::Server { expect: 1, join: vec![ip] }, PATIENT_SERVER);
        cluster.servers.push(server);
        let client = cluster.next_client(jobs::LARGE_CLIENT);
        cluster.clients.push(client);
        for agent in cluster.servers.iter_mut().chain(&mut cluster.clients) {
            agent.binary.clone_from(&self.binary);
            agent.set_log_level("INFO");
        }
        Ok((cluster, callgrind))
    }

    fn record(&mut self, operation: &'static str, profile: &Profile, repetitions: u64) -> Result<()> {
        fs::copy(&profile.file, self.profiles.join(operation.replace(' ', "-")))?;
        self.costs.push(Cost { operation, instructions: profile.instructions / repetitions });
        Ok(())
    }
}

fn start(cluster: &mut Cluster) {
    for agent in cluster.servers.iter_mut().chain(&mut cluster.clients) {
        agent.spawn();
    }
    cluster.api().wait_nodes(1, TIMEOUT);
}

fn pause_evaluations(api: Api, is_paused: bool) -> Result<()> {
    let path = "/v1/operator/scheduler/configuration";
    let mut settings = api.get(path)?["SchedulerConfig"].take();
    settings["PauseEvalBroker"] = Value::Bool(is_paused);
    api.put(path, &settings).map(drop)
}

/// Waits until the process has hardly computed for a second. Asking its API would add to the count.
fn wait_idle(pid: i32) -> Result<()> {
    let cpu_time = || processes::cpu_time(pid).context("the server has exited");
    try_wait_for(TIMEOUT, || {
        let before = cpu_time()?;
        std::thread::sleep(Duration::from_secs(1));
        let used = cpu_time()? - before;
        ensure!(used < Duration::from_millis(100), "the server still uses {used:?} a second");
        Ok(())
    })
}
