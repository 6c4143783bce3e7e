//! orch beside Nomad: the table of the README.
//!
//! `ORCH_PEERS` names the directory of Nomad, as with `make bench-nomad`. Without it, only orch is measured.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use orch_tests::nomad::Nomad;
use orch_tests::report::Times;
use orch_tests::writes::{registration, send_all, time_until_ready, time_until_running, wait_evaluated};
use orch_tests::{Agent, Api, Cluster, Role, address, jobs, processes, report, wait_for};

const STARTS: usize = 5;
const SUBMISSIONS: usize = 20;
const TASKS: usize = 100;
const JOBS: u32 = 5000;
const CONNECTIONS: usize = 64;
const LISTS: u32 = 200;
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
enum Program {
    Orch,
    Nomad,
}

/// A running agent of either program, which ends when it is dropped.
enum Started {
    Orch(Agent),
    Nomad(Nomad),
}

/// A row of the table. Less is better in all of them.
struct Figure {
    subject: String,
    value: f64,
    unit: &'static str,
}

fn main() -> Result<()> {
    let own = Program::Orch.measure()?;
    let theirs = orch_tests::nomad::peer("nomad").map(|_| Program::Nomad.measure()).transpose()?;
    report::line("| figure | orch | Nomad | Nomad ÷ orch |\n| --- | --- | --- | --- |");
    for (row, Figure { subject, value, unit }) in own.iter().enumerate() {
        let beside = theirs.as_ref().map_or("– | –".to_owned(), |figures| {
            let other = figures[row].value;
            format!("{other:.2} {unit} | {:.1}", other / value)
        });
        report::line(format!("| {subject} | {value:.2} {unit} | {beside} |"));
    }
    Ok(())
}

impl Program {
    fn measure(self) -> Result<Vec<Figure>> {
        let mut figures = vec![self.measure_start()?];
        figures.extend(self.measure_tasks()?);
        figures.extend(self.measure_server()?);
        Ok(figures)
    }

    fn measure_start(self) -> Result<Figure> {
        let times = (0..STARTS).map(|_| {
            let cluster = Cluster::empty();
            let start = Instant::now();
            let dev = self.spawn_dev(&cluster)?;
            time_until_ready(dev.api(), start)
        });
        let median = Times::new(times.collect::<Result<_>>()?).median();
        Ok(Figure::time("From the start of a dev agent to a ready node", median))
    }

    fn measure_tasks(self) -> Result<[Figure; 3]> {
        let cluster = Cluster::empty();
        let dev = self.spawn_dev(&cluster)?;
        let api = dev.api();
        api.wait_nodes(1, TIMEOUT);
        time_until_running(&api, "warm-up")?;
        let submissions = (0..SUBMISSIONS).map(|number| time_until_running(&api, &format!("job-{number}")));
        let submission = Times::new(submissions.collect::<Result<_>>()?).median();

        let start = Instant::now();
        api.register(&jobs::sleepers("many", TASKS))?;
        // The summary is small. A list of the allocations would take CPU time from the agent.
        wait_for("all tasks run", TIMEOUT, || {
            let summary = api.get("/v1/job/many/summary")?;
            ensure!(summary["Summary"]["main"]["Running"] == TASKS, "{summary}");
            Ok(())
        });
        let all_running = start.elapsed();
        let all = processes::of_directory(cluster.dir()).into_iter();
        let helpers = all.filter(|process| !process.command.starts_with("/bin/sleep"));
        let kib: u64 = helpers.filter_map(|process| processes::proportional_kib(process.pid)).sum();
        Ok([
            Figure::time("From the submission of a job to its running task", submission),
            Figure::time(&format!("From the submission of {TASKS} tasks until all run"), all_running),
            Figure {
                subject: format!("Memory of the agent and its helper processes with {TASKS} tasks"),
                value: f64::from(u32::try_from(kib)?) / 1024.0,
                unit: "MiB",
            },
        ])
    }

    fn measure_server(self) -> Result<[Figure; 2]> {
        let cluster = Cluster::empty();
        let server = self.spawn_server(&cluster)?;
        let api = server.api();
        wait_for("the server leads", TIMEOUT, || api.get("/v1/jobs"));
        let cpu = || processes::cpu_time(server.pid()).context("the server has exited");
        let started = cpu()?;
        send_all(&[api], CONNECTIONS, usize::try_from(JOBS)?, "", |id| registration(jobs::unplaceable(id)))?;
        wait_evaluated(&api, "")?;
        let registered = cpu()?;
        let mut connection = api.connect()?;
        for _ in 1..LISTS {
            ensure!(connection.send("GET", "/v1/jobs", b"")?.status == 200);
        }
        let last = connection.send("GET", "/v1/jobs", b"")?.json()?;
        ensure!(last.as_array().map(Vec::len) == usize::try_from(JOBS).ok(), "jobs are missing");
        let listed = cpu()?;
        Ok([
            Figure::time("CPU time of a registration and its evaluation", (registered - started) / JOBS),
            Figure::time(&format!("CPU time of a list of {JOBS} jobs"), (listed - registered) / LISTS),
        ])
    }

    fn spawn_dev(self, cluster: &Cluster) -> Result<Started> {
        self.spawn(cluster, Role::Dev, &["-dev"])
    }

    fn spawn_server(self, cluster: &Cluster) -> Result<Started> {
        self.spawn(cluster, Role::Server { expect: 1, join: Vec::new() }, &["-server", "-bootstrap-expect=1"])
    }

    fn spawn(self, cluster: &Cluster, role: Role, nomad_flags: &[&str]) -> Result<Started> {
        match self {
            Self::Orch => {
                let mut agent = cluster.agent("agent", address::claim(), role, "");
                // As Nomad's.
                agent.set_log_level("ERROR");
                agent.spawn();
                Ok(Started::Orch(agent))
            }
            Self::Nomad => Nomad::start(cluster, "agent", nomad_flags, "").map(Started::Nomad).context("no Nomad"),
        }
    }
}

impl Started {
    fn api(&self) -> Api {
        match self {
            Self::Orch(agent) => agent.api().with_timeout(TIMEOUT),
            Self::Nomad(nomad) => nomad.api(),
        }
    }

    fn pid(&self) -> i32 {
        match self {
            Self::Orch(agent) => agent.pid(),
            Self::Nomad(nomad) => nomad.pid(),
        }
    }
}

impl Figure {
    fn time(subject: &str, time: Duration) -> Self {
        Self { subject: subject.to_owned(), value: time.as_secs_f64() * 1000.0, unit: "ms" }
    }
}
