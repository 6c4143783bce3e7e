//! Runs the simulator of nodes, `orch-fleet`, and checks a cluster whose jobs change and fail all the time.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::agent::RPC_PORT;
use crate::api::Api;
use crate::cluster::Cluster;
use crate::processes;
use crate::wait::try_wait_for;

/// Server configuration with frequent garbage collection, so that memory usage can be constant.
pub const FREQUENT_GC: &str = "  eval_gc_threshold = \"5s\"\n  batch_eval_gc_threshold = \"5s\"\n  deployment_gc_threshold = \"5s\"\n  job_gc_interval = \"5s\"\n";

/// A fleet of simulated nodes.
#[derive(Debug)]
pub struct Fleet {
    child: Child,
    commands: ChildStdin,
    responses: BufReader<ChildStdout>,
}

impl Fleet {
    /// Starts `nodes` simulated nodes and waits until all are connected to the servers of `cluster`. `binary` is
    /// `orch-fleet`.
    pub fn start(binary: &Path, cluster: &Cluster, nodes: usize) -> Result<Self> {
        Self::start_with(binary, cluster, nodes, &[])
    }

    /// The same with further options of `orch-fleet`.
    pub fn start_with(binary: &Path, cluster: &Cluster, nodes: usize, options: &[&str]) -> Result<Self> {
        let servers: Vec<String> = cluster.servers.iter().map(|server| format!("{}:{RPC_PORT}", server.ip)).collect();
        let mut child = Command::new(binary)
            .arg(format!("-servers={}", servers.join(",")))
            .arg(format!("-nodes={nodes}"))
            .args(options)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("starting {}", binary.display()))?;
        let commands = child.stdin.take().context("the fleet has no input")?;
        let responses = BufReader::new(child.stdout.take().context("the fleet has no output")?);
        let mut fleet = Self { child, commands, responses };
        try_wait_for(Duration::from_secs(60 + nodes as u64 / 20), || {
            let connected = fleet.command("count")?["connected"].as_u64().unwrap_or(0);
            ensure!(usize::try_from(connected)? == nodes, "{connected} of {nodes} nodes are connected");
            Ok(())
        })?;
        Ok(fleet)
    }

    /// Sends a command. Returns the numbers of nodes and allocations after it.
    pub fn command(&mut self, command: &str) -> Result<Value> {
        writeln!(self.commands, "{command}")?;
        let mut line = String::new();
        self.responses.read_line(&mut line)?;
        let response: Value = serde_json::from_str(&line).with_context(|| format!("the fleet responded {line:?}"))?;
        ensure!(response["error"].is_null(), "{response}");
        Ok(response)
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // Fails if the process has exited already.
        let _exited = self.child.kill();
        let _reaped = self.child.wait();
    }
}

/// Continuous changes and failures of jobs and nodes.
#[derive(Debug, Clone, Copy)]
pub struct Churn {
    /// Number of jobs.
    pub jobs: usize,
    /// Allocations per job.
    pub count: usize,
    pub duration: Duration,
    /// Allocations that fail per second.
    pub failing: usize,
    /// Nodes that disconnect every 20 seconds.
    pub losing: usize,
}

impl Churn {
    /// Runs the jobs under churn, then waits until the cluster has settled. Returns the resident memory of the server
    /// in KiB for each second.
    pub fn run(&self, cluster: &Cluster, fleet: &mut Fleet) -> Result<Vec<u64>> {
        let api = cluster.api().with_timeout(Duration::from_secs(60));
        for job in 0..self.jobs {
            api.register(&self.job(job, 0))?;
        }
        self.wait_settled(&api, fleet)?;
        let start = Instant::now();
        let server = cluster.servers.first().context("the cluster has no servers")?.pid();
        let mut memory = Vec::new();
        let mut round = 1;
        while start.elapsed() < self.duration {
            api.register(&self.job(round % self.jobs, round))?;
            fleet.command(&format!("fail {}", self.failing))?;
            match round % 20 {
                3 => drop(fleet.command(&format!("lose {}", self.losing))?),
                18 => drop(fleet.command("return")?),
                _ => {}
            }
            round += 1;
            memory.extend(processes::resident_kib(server));
            std::thread::sleep(Duration::from_secs(1));
        }
        fleet.command("return")?;
        self.wait_settled(&api, fleet)?;
        Ok(memory)
    }

    /// Waits until servers and nodes agree that every job runs exactly its count, and nothing is in progress.
    fn wait_settled(&self, api: &Api, fleet: &mut Fleet) -> Result<()> {
        try_wait_for(Duration::from_secs(180), || {
            std::thread::sleep(Duration::from_millis(200));
            let fleet = fleet.command("count")?;
            ensure!(fleet["connected"] == fleet["nodes"], "not all nodes are connected: {fleet}");
            for job in 0..self.jobs {
                let id = format!("churn-{job}");
                let running = fleet["jobs"][&id].as_u64().unwrap_or(0);
                ensure!(usize::try_from(running)? == self.count, "{running} allocations of {id} run on the nodes");
                let mut names: BTreeMap<String, usize> = BTreeMap::new();
                for alloc in api.allocs(&id)?.iter().filter(|alloc| alloc.desired == "run") {
                    ensure!(alloc.client == "running" || alloc.client == "failed", "{alloc}");
                    if alloc.client == "running" {
                        *names.entry(alloc.name.clone()).or_default() += 1;
                    }
                }
                ensure!(names.len() == self.count, "{} different allocations of {id} run", names.len());
                ensure!(names.values().all(|count| *count == 1), "two allocations of {id} with the same name run");
                let deployment = api.get(&format!("/v1/job/{id}/deployment"))?;
                ensure!(deployment["Status"] != "running", "{deployment}");
            }
            let pending = api.get("/v1/evaluations?status=pending")?;
            ensure!(pending.as_array().is_some_and(Vec::is_empty), "evaluations are pending: {pending}");
            Ok(())
        })
    }

    fn job(&self, number: usize, version: usize) -> Value {
        job(&format!("churn-{number}"), self.count, version)
    }
}

/// A service with `count` allocations for simulated nodes. Another `version` replaces them.
pub fn job(id: &str, count: usize, version: usize) -> Value {
    let parallel = count.div_ceil(4);
    json!({
        "ID": id, "Name": id, "Type": "service", "Datacenters": ["*"],
        "TaskGroups": [{
            "Name": "main", "Count": count,
            "EphemeralDisk": { "SizeMB": 10 },
            "Update": { "MaxParallel": parallel, "MinHealthyTime": 0, "HealthyDeadline": 30_000_000_000_u64, "ProgressDeadline": 60_000_000_000_u64 },
            "ReschedulePolicy": { "Unlimited": true, "Delay": 5_000_000_000_u64, "DelayFunction": "constant" },
            "Tasks": [{
                "Name": "main", "Driver": "mock_driver",
                "Config": { "run_for": "10h" },
                "Env": { "VERSION": version.to_string() },
                "Resources": { "CPU": 100, "MemoryMB": 100 },
                "LogConfig": { "MaxFiles": 1, "MaxFileSizeMB": 1 },
            }],
        }],
    })
}
