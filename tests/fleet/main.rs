//! Simulates nodes for load tests: each registers, sends heartbeats and reports allocations like a client agent, but
//! runs no tasks.
//!
//! Reads one command per line from standard input and responds to each with one line of JSON, the counts after it:
//!
//! - `count`: changes nothing.
//! - `fail N`: N running allocations of services fail, spread evenly over the nodes.
//! - `complete N`: N running allocations of batch jobs complete, likewise.
//! - `lose N`: N more nodes disconnect. Their allocations go on, as during a network partition.
//! - `return`: all disconnected nodes reconnect.
//! - `swap N`: the N nodes that are disconnected longest reconnect, and the next N of the first 60 % disconnect.
//! - `break N`: the connections of the next N nodes break, and they connect again at once.
//!
//! Exits at the end of standard input. `ulimit -n` must allow two connections per node.

#![allow(clippy::print_stdout, reason = "responses go to standard output")]

mod node;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use orch_model::allocation::ClientStatus;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use uuid::Uuid;

use node::{Node, NodeCommand};
use state::NodeState;

/// Command-line options, `-name=value` each.
#[derive(Debug)]
struct Options {
    servers: Vec<String>,
    nodes: usize,
    /// MHz per node.
    cpu: u32,
    /// MiB per node.
    memory: u64,
    /// The `heartbeat_interval` of all nodes.
    interval: Option<Duration>,
}

impl Options {
    fn parse(args: impl Iterator<Item = String>) -> Result<Self> {
        let mut options = Self { servers: Vec::new(), nodes: 10, cpu: 100_000, memory: 1_000_000, interval: None };
        for arg in args {
            let (name, value) = arg.split_once('=').with_context(|| format!("{arg} is not -name=value"))?;
            match name {
                "-servers" => options.servers = value.split(',').map(str::to_owned).collect(),
                "-nodes" => options.nodes = value.parse().context("-nodes")?,
                "-cpu" => options.cpu = value.parse().context("-cpu")?,
                "-memory" => options.memory = value.parse().context("-memory")?,
                "-interval" => options.interval = Some(Duration::from_secs(value.parse().context("-interval")?)),
                _ => bail!("unknown option {name}; there are -servers, -nodes, -cpu, -memory and -interval"),
            }
        }
        if options.servers.is_empty() {
            bail!("-servers=host:port,... is missing");
        }
        Ok(options)
    }
}

struct Fleet {
    nodes: Vec<NodeHandle>,
    /// Positions of the nodes that are disconnected by command, in that order.
    disconnected: Vec<usize>,
    /// Number of connections that were broken.
    broken: usize,
}

/// Controls and observes the task of one node.
struct NodeHandle {
    commands: mpsc::Sender<NodeCommand>,
    state: Arc<NodeState>,
}

#[tokio::main]
async fn main() -> Result<()> {
    let options = Options::parse(std::env::args().skip(1))?;
    let mut fleet = Fleet { nodes: Vec::new(), disconnected: Vec::new(), broken: 0 };
    let mut tasks = JoinSet::new();
    for number in 0..options.nodes {
        let state = Arc::<NodeState>::default();
        let (commands, receiver) = mpsc::channel(4);
        let id = Uuid::from_u128(0x0f1e_e700_0000_4000_8000_0000_0000_0000 + number as u128);
        // Spreads the sessions over the servers.
        let mut servers = options.servers.clone();
        servers.rotate_left(number % options.servers.len());
        let node = Node::new(id, number, servers, options.cpu, options.memory, Arc::clone(&state))?;
        tasks.spawn(node.with_interval(options.interval).run(receiver));
        fleet.nodes.push(NodeHandle { commands, state });
    }
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let response = fleet.execute(&line).await.unwrap_or_else(|error| json!({ "error": format!("{error:#}") }));
        println!("{response}");
    }
    tasks.shutdown().await;
    Ok(())
}

impl Fleet {
    /// Executes a line of standard input.
    async fn execute(&mut self, line: &str) -> Result<Value> {
        let mut words = line.split_whitespace();
        let command = words.next().unwrap_or_default();
        let number: usize = words.next().unwrap_or("0").parse().context("the command's argument must be a number")?;
        match command {
            "count" => {}
            "fail" => self.end_allocs(ClientStatus::Failed, number).await?,
            "complete" => self.end_allocs(ClientStatus::Complete, number).await?,
            "lose" => {
                let next = self.disconnected.last().map_or(0, |last| last + 1);
                for position in next..(next + number).min(self.nodes.len()) {
                    self.send(position, NodeCommand::Disconnect).await?;
                    self.disconnected.push(position);
                }
            }
            "return" => {
                for position in std::mem::take(&mut self.disconnected) {
                    self.send(position, NodeCommand::Reconnect).await?;
                }
            }
            "swap" => self.swap(number).await?,
            "break" => self.break_links(number).await?,
            _ => bail!("unknown command {command}; there are count, fail, complete, lose, return, swap and break"),
        }
        Ok(self.counts())
    }

    async fn send(&self, position: usize, command: NodeCommand) -> Result<()> {
        let node = self.nodes.get(position).with_context(|| format!("there is no node {position}"))?;
        node.commands.send(command).await.context("the node's task has ended")
    }

    async fn swap(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            let last = self.disconnected.last().context("no node is disconnected")?;
            let leaving = (last + 1) % (self.nodes.len() * 3 / 5).max(1);
            self.disconnected.push(leaving);
            self.send(leaving, NodeCommand::Disconnect).await?;
            let returning = self.disconnected.remove(0);
            self.send(returning, NodeCommand::Reconnect).await?;
        }
        Ok(())
    }

    async fn break_links(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            self.broken += 1;
            // From the last, which `swap` leaves alone.
            let position = self.nodes.len() - 1 - self.broken % self.nodes.len();
            if !self.disconnected.contains(&position) {
                self.send(position, NodeCommand::Disconnect).await?;
                self.send(position, NodeCommand::Reconnect).await?;
            }
        }
        Ok(())
    }

    async fn end_allocs(&self, status: ClientStatus, count: usize) -> Result<()> {
        let share = count.div_ceil(self.nodes.len().max(1));
        let mut left = count;
        for (position, node) in self.nodes.iter().enumerate() {
            let ending = share.min(left).min(node.state.allocs().may_end_as(status).count());
            if ending > 0 {
                self.send(position, NodeCommand::EndAllocs(status, ending)).await?;
                left -= ending;
            }
        }
        Ok(())
    }

    fn counts(&self) -> Value {
        let mut jobs: BTreeMap<String, usize> = BTreeMap::new();
        let mut connected = 0;
        let mut completed = 0;
        for node in &self.nodes {
            connected += usize::from(node.state.is_connected());
            completed += node.state.add_running(&mut jobs);
        }
        let running: usize = jobs.values().sum();
        json!({ "nodes": self.nodes.len(), "connected": connected, "running": running, "completed": completed, "jobs": jobs })
    }
}
