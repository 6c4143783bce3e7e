//! The `/v1` API of one agent, as JSON.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use crate::http::{Connection, Response};
use crate::wait::{try_wait_for, wait_for};

/// The HTTP port of all agents. Each has an address of its own.
pub const HTTP_PORT: u16 = 4646;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The API of one agent. Each call opens a new connection.
#[derive(Debug, Clone, Copy)]
pub struct Api {
    address: SocketAddr,
    timeout: Duration,
    /// Sent with each request, unless it is empty.
    token: &'static str,
}

/// The properties of an allocation that tests check.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alloc {
    pub id: String,
    /// `job.group[index]`
    pub name: String,
    pub node_id: String,
    /// `run`, `stop` or `evict`.
    pub desired: String,
    /// The status that the client reported last.
    pub client: String,
    /// Total restarts of its tasks.
    pub restarts: u64,
}

impl fmt::Display for Alloc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, name, node_id, desired, client, restarts } = self;
        write!(f, "{id} {name} on {node_id}: desired {desired}, {client}, {restarts} restarts")
    }
}

impl Alloc {
    /// Whether the allocation runs and is supposed to.
    pub fn runs(&self) -> bool {
        self.desired == "run" && self.client == "running"
    }

    pub fn of(stub: &Value) -> Self {
        let states = stub["TaskStates"].as_object().into_iter().flatten();
        Self {
            id: text(&stub["ID"]),
            name: text(&stub["Name"]),
            node_id: text(&stub["NodeID"]),
            desired: text(&stub["DesiredStatus"]),
            client: text(&stub["ClientStatus"]),
            restarts: states.map(|(_, state)| state["Restarts"].as_u64().unwrap_or(0)).sum(),
        }
    }
}

/// The properties of a node that tests check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    pub id: String,
    pub name: String,
    pub status: String,
}

impl Node {
    pub fn is_ready(&self) -> bool {
        self.status == "ready"
    }
}

impl Api {
    /// The API of the agent at `ip`.
    pub fn new(ip: Ipv4Addr) -> Self {
        Self { address: SocketAddr::from((ip, HTTP_PORT)), timeout: DEFAULT_TIMEOUT, token: "" }
    }

    /// The same API with another timeout for responses.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The same API with an ACL token for all requests.
    #[must_use]
    pub fn with_token(self, token: &'static str) -> Self {
        Self { token, ..self }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Opens a connection for several requests.
    pub fn connect(&self) -> Result<Connection> {
        Ok(Connection::open(self.address, self.timeout)?.with_token(self.token))
    }

    /// Sends a request. A `null` body is left out.
    pub fn send(&self, method: &str, path: &str, body: &Value) -> Result<Response> {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        self.connect()?.send(method, path, &body)
    }

    /// Sends a GET request to `path`, which starts with `/v1`.
    pub fn get(&self, path: &str) -> Result<Value> {
        self.send("GET", path, &Value::Null)?.json().with_context(|| format!("GET {path}"))
    }

    /// The response to a GET request as text, whatever its status.
    pub fn get_text(&self, path: &str) -> Result<String> {
        Ok(self.send("GET", path, &Value::Null)?.text())
    }

    pub fn put(&self, path: &str, body: &Value) -> Result<Value> {
        self.send("PUT", path, body)?.json().with_context(|| format!("PUT {path}"))
    }

    /// Registers a job. Returns the evaluation ID once the registration is acknowledged.
    pub fn register(&self, job: &Value) -> Result<String> {
        Ok(text(&self.put("/v1/jobs", &serde_json::json!({ "Job": job }))?["EvalID"]))
    }

    /// All allocations of a job, sorted by name.
    pub fn allocs(&self, job: &str) -> Result<Vec<Alloc>> {
        let stubs = self.get(&format!("/v1/job/{job}/allocations?all=true"))?;
        let mut allocs: Vec<Alloc> = stubs.as_array().into_iter().flatten().map(Alloc::of).collect();
        allocs.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
        Ok(allocs)
    }

    /// Waits until `job` has exactly `count` allocations with the desired status `run`, and all of them are running.
    #[track_caller]
    pub fn wait_running(&self, job: &str, count: usize, timeout: Duration) -> Vec<Alloc> {
        let running = try_wait_for(timeout, || {
            let allocs = self.allocs(job)?;
            let desired: Vec<Alloc> = allocs.iter().filter(|alloc| alloc.desired == "run").cloned().collect();
            ensure!(desired.len() == count && desired.iter().all(Alloc::runs), "{}", list(&allocs));
            Ok(desired)
        });
        match running {
            Ok(running) => running,
            Err(error) => {
                panic!("job {job} does not have {count} running allocations: {error:#}\n{}", self.describe(job))
            }
        }
    }

    /// Allocations and evaluations of a job, for the messages of failed tests.
    fn describe(&self, job: &str) -> String {
        let read = |path: String| self.get_text(&path).unwrap_or_else(|error| format!("{error:#}"));
        let allocs = read(format!("/v1/job/{job}/allocations"));
        let evals = read(format!("/v1/job/{job}/evaluations"));
        format!("allocations: {allocs}\nevaluations: {evals}")
    }

    /// The address of the port `label` of an allocation.
    pub fn port(&self, alloc_id: &str, label: &str) -> Result<SocketAddr> {
        let alloc = self.get(&format!("/v1/allocation/{alloc_id}"))?;
        let ports = alloc["AllocatedResources"]["Shared"]["Ports"].as_array().context("the allocation has no ports")?;
        let port = ports.iter().find(|port| port["Label"] == label).with_context(|| format!("no port {label}"))?;
        let address = format!("{}:{}", text(&port["HostIP"]), port["Value"]);
        address.parse().with_context(|| format!("invalid address {address}"))
    }

    /// The standard output of a task.
    pub fn stdout(&self, alloc_id: &str, task: &str) -> Result<String> {
        let path = format!("/v1/client/fs/logs/{alloc_id}?task={task}&type=stdout&plain=true");
        let response = self.send("GET", &path, &Value::Null)?;
        ensure!(response.status == 200, "{} {}", response.status, response.text());
        Ok(response.text())
    }

    pub fn nodes(&self) -> Result<Vec<Node>> {
        let nodes = self.get("/v1/nodes")?;
        let node =
            |stub: &Value| Node { id: text(&stub["ID"]), name: text(&stub["Name"]), status: text(&stub["Status"]) };
        Ok(nodes.as_array().into_iter().flatten().map(node).collect())
    }

    /// Waits until exactly `count` nodes are ready.
    #[track_caller]
    pub fn wait_nodes(&self, count: usize, timeout: Duration) {
        wait_for(&format!("{count} nodes are ready"), timeout, || {
            let nodes = self.nodes()?;
            ensure!(nodes.iter().filter(|node| node.is_ready()).count() == count, "{nodes:?}");
            Ok(())
        });
    }

    /// The RPC address of the leader, `ip:port`.
    pub fn leader(&self) -> Result<String> {
        let leader = text(&self.get("/v1/status/leader")?);
        ensure!(!leader.is_empty(), "there is no leader");
        Ok(leader)
    }

    /// Waits until an evaluation is no longer pending, and returns it.
    #[track_caller]
    pub fn wait_eval(&self, id: &str, timeout: Duration) -> Value {
        wait_for(&format!("evaluation {id} is processed"), timeout, || {
            let eval = self.get(&format!("/v1/evaluation/{id}"))?;
            if eval["Status"] == "pending" {
                bail!("{eval}");
            }
            Ok(eval)
        })
    }
}

/// The content of a JSON string; empty for other values.
pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// One line for each item.
pub fn list<T: fmt::Display>(items: &[T]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}
