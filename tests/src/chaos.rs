//! A real cluster under faults: servers and clients are killed, paused, cut off and replaced in turn, while jobs are
//! registered.
//!
//! After each fault the same task processes must still run. At the end, no acknowledged job may be missing.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::ensure;
use nix::sys::signal::Signal;
use serde_json::json;

use crate::agent::{Agent, RPC_PORT, Role};
use crate::api::{Api, text};
use crate::cluster::Cluster;
use crate::lan::{Lan, Machine};
use crate::wait::wait_for;
use crate::writer::JobWriter;
use crate::{jobs, processes, report};

const SERVERS: usize = 3;
const CLIENTS: usize = 5;

/// Number of instances of the service that must not be disturbed.
const INSTANCES: usize = 10;

/// Time that the cluster has to recover. Generous, for machines under load.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Longer than the servers wait for the heartbeat of a node: a process that was paused for so long must do no harm
/// afterwards.
const LONG_PAUSE: Duration = Duration::from_secs(14);

/// Shorter than that: no node may be marked down.
const SHORT_PAUSE: Duration = Duration::from_secs(4);

/// Time between two registrations at one server: some are in flight during each fault, and there are few enough to list
/// them at the end.
const WRITE_INTERVAL: Duration = Duration::from_millis(60);

/// Time after which a writer gives up a registration and sends the next.
const WRITE_TIMEOUT: Duration = Duration::from_secs(12);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    KillLeader,
    PauseLeader,
    /// The leader loses its connections to the other servers.
    IsolateLeader,
    KillFollower,
    PauseFollower,
    /// A follower restarts with an empty data directory.
    ReplaceFollower,
    KillAllServers,
    KillClient,
    PauseClient,
    /// A client loses its connection to the leader, but not to the other servers.
    CutClientFromLeader,
}

impl Fault {
    fn is_restart(self) -> bool {
        matches!(
            self,
            Self::KillLeader | Self::KillFollower | Self::ReplaceFollower | Self::KillAllServers | Self::KillClient
        )
    }
}

const FAULTS: [Fault; 10] = [
    Fault::PauseLeader,
    Fault::KillClient,
    Fault::IsolateLeader,
    Fault::KillLeader,
    Fault::PauseClient,
    Fault::ReplaceFollower,
    Fault::CutClientFromLeader,
    Fault::KillAllServers,
    Fault::PauseFollower,
    Fault::KillFollower,
];

/// Runs a cluster through `faults` faults.
///
/// Moves the calling thread into a [`Lan`], which needs root.
///
/// # Panics
///
/// If a write is lost, a task is disturbed, or the cluster does not recover.
pub fn run(faults: usize) {
    let lan = Lan::enter().expect("creating a network namespace needs root");
    let mut site = Site::start(&lan);
    let cluster = &site.cluster;
    cluster.run_job(&jobs::shell("steady", INSTANCES, "exec sleep 100000", ""));
    replace_half(&cluster.api());
    let allocs = cluster.api().wait_running("steady", INSTANCES, RECOVERY_TIMEOUT);
    let pids = || allocs.iter().flat_map(|alloc| processes::of_alloc(&alloc.id)).map(|process| process.pid);
    let before: BTreeSet<i32> = pids().collect();
    assert_eq!(before.len(), INSTANCES);

    let writer = JobWriter::default();
    let apis: Vec<Api> = cluster.servers.iter().map(|server| server.api().with_timeout(WRITE_TIMEOUT)).collect();
    let mut totals: BTreeMap<Fault, (usize, Duration)> = BTreeMap::new();
    std::thread::scope(|scope| {
        // With one writer for all, the count would depend on which server it happens to use when a fault strikes.
        for api in &apis {
            scope.spawn(|| writer.run(std::slice::from_ref(api), WRITE_INTERVAL));
        }
        let _stop = writer.stop_on_drop();
        for (number, fault) in FAULTS.into_iter().cycle().take(faults).enumerate() {
            let (begun, acknowledged) = (Instant::now(), writer.count());
            site.inject(fault, number);
            let (count, time) = totals.entry(fault).or_default();
            *count += writer.count() - acknowledged;
            *time += begun.elapsed();

            let cluster = &site.cluster;
            cluster.wait_all_up_to_date();
            cluster.api().wait_nodes(CLIENTS, RECOVERY_TIMEOUT);
            let running = cluster.api().wait_running("steady", INSTANCES, RECOVERY_TIMEOUT);
            assert_eq!(running, allocs, "fault {number}, {fault:?}, moved or restarted a task");
            assert_eq!(pids().collect::<BTreeSet<_>>(), before, "fault {number}, {fault:?}, ended a process");
        }
    });
    // A restart is over too soon for a rate.
    for (fault, (count, time)) in totals.into_iter().filter(|(fault, _)| !fault.is_restart()) {
        let rate = count as f64 / time.as_secs_f64();
        report::line(format!("registrations acknowledged during {fault:?}: {rate:.1}/s"));
    }
    report::line(format!("{} registrations were acknowledged during {faults} faults", writer.count()));
    writer.assert_nothing_lost(&site.cluster);
    assert_scaling_is_exact(&site.cluster);
}

/// Replaces half of the allocations. When a client restarts, it must restore replacements like any other allocation.
fn replace_half(api: &Api) {
    for alloc in api.wait_running("steady", INSTANCES, RECOVERY_TIMEOUT).iter().step_by(2) {
        let stopped = api.put(&format!("/v1/allocation/{}/stop", alloc.id), &json!({}));
        api.wait_eval(&text(&stopped.expect("the healthy cluster accepts writes")["EvalID"]), RECOVERY_TIMEOUT);
    }
}

/// A cluster with a machine for each agent. On loopback, all connections come from one address, so that no filter can
/// tell them apart.
struct Site {
    cluster: Cluster,
    servers: Vec<Machine>,
    clients: Vec<Machine>,
}

impl Site {
    fn start(lan: &Lan) -> Self {
        let mut machines = (2..).map(|number| lan.machine(number).expect("root can create a machine"));
        let servers: Vec<Machine> = machines.by_ref().take(SERVERS).collect();
        let clients: Vec<Machine> = machines.take(CLIENTS).collect();
        let ips: Vec<Ipv4Addr> = servers.iter().map(|machine| machine.ip).collect();
        let mut cluster = Cluster::empty();
        for (machine, number) in servers.iter().zip(1..) {
            let role = Role::Server { expect: SERVERS, join: ips.clone() };
            let mut server = cluster.agent(&format!("s{number}"), machine.ip, role, "");
            machine.within(|| server.start());
            cluster.servers.push(server);
        }
        for (machine, number) in clients.iter().zip(1..) {
            let mut client =
                cluster.agent(&format!("c{number}"), machine.ip, Role::Client { servers: ips.clone() }, "");
            machine.within(|| client.start());
            cluster.clients.push(client);
        }
        cluster.wait_leader();
        cluster.api().wait_nodes(CLIENTS, RECOVERY_TIMEOUT);
        Self { cluster, servers, clients }
    }

    fn inject(&mut self, fault: Fault, number: usize) {
        let leader = self.cluster.wait_leader();
        let cycle = number / FAULTS.len();
        let follower = (leader + 1 + cycle % (SERVERS - 1)) % SERVERS;
        let others: Vec<usize> = (0..SERVERS).filter(|other| *other != leader).collect();
        let client = (number + cycle) % CLIENTS;
        match fault {
            Fault::KillLeader => self.restart(&[leader]),
            Fault::KillFollower => self.restart(&[follower]),
            Fault::KillAllServers => self.restart(&[0, 1, 2]),
            Fault::PauseLeader => pause(&self.cluster.servers[leader], || self.outlast(leader, follower)),
            Fault::PauseFollower => pause(&self.cluster.servers[follower], || sleep(LONG_PAUSE)),
            Fault::PauseClient => pause(&self.cluster.clients[client], || sleep(SHORT_PAUSE)),
            Fault::ReplaceFollower => {
                let server = &mut self.cluster.servers[follower];
                server.kill();
                let data = server.data_dir();
                fs::remove_dir_all(&data).unwrap_or_else(|error| panic!("removing {}: {error}", data.display()));
                self.servers[follower].within(|| server.start());
            }
            Fault::KillClient => {
                self.cluster.clients[client].kill();
                self.clients[client].within(|| self.cluster.clients[client].start());
            }
            Fault::IsolateLeader => self.cut(&self.servers[leader], &others, || self.outlast(leader, follower)),
            Fault::CutClientFromLeader => self.cut(&self.clients[client], &[leader], || sleep(LONG_PAUSE)),
        }
    }

    /// Kills these servers, then starts all of them again.
    fn restart(&mut self, servers: &[usize]) {
        for server in servers {
            self.cluster.servers[*server].kill();
        }
        for server in servers {
            self.servers[*server].within(|| self.cluster.servers[*server].spawn());
        }
        for server in servers {
            self.cluster.servers[*server].wait_up();
        }
    }

    /// Drops all packets between `one` and these servers while `meanwhile` runs.
    fn cut(&self, one: &Machine, servers: &[usize], meanwhile: impl FnOnce()) {
        let filter = |action: char| {
            for other in servers.iter().map(|server| &self.servers[*server]) {
                // At the receiver, because a sender would be told of its own filter.
                for (from, to) in [(one, other), (other, one)] {
                    let rule = format!("iptables -w -{action} INPUT -s {} -j DROP", from.ip);
                    to.shell(&rule).expect("root can filter packets");
                }
            }
        };
        filter('A');
        meanwhile();
        filter('D');
    }

    /// Lets a long pause pass, and checks that `follower` has got another leader than `leader`.
    fn outlast(&self, leader: usize, follower: usize) {
        sleep(LONG_PAUSE);
        wait_for("the other servers have elected a leader", RECOVERY_TIMEOUT, || {
            let elected = self.cluster.servers[follower].api().leader()?;
            ensure!(elected != format!("{}:{RPC_PORT}", self.servers[leader].ip), "{elected} still leads");
            Ok(())
        });
    }
}

/// Stops the agent's process while `meanwhile` runs.
fn pause(agent: &Agent, meanwhile: impl FnOnce()) {
    agent.signal(Signal::SIGSTOP);
    meanwhile();
    agent.signal(Signal::SIGCONT);
}

/// Scales the service down, and checks that as many processes are left as instances.
#[track_caller]
fn assert_scaling_is_exact(cluster: &Cluster) {
    let count = INSTANCES / 2;
    let scaled = json!({ "Target": { "Group": "main" }, "Count": count });
    cluster.api().put("/v1/job/steady/scale", &scaled).expect("the healthy cluster accepts writes");
    let allocs = cluster.api().wait_running("steady", count, RECOVERY_TIMEOUT);
    wait_for("each instance has one process", RECOVERY_TIMEOUT, || {
        let mut processes = processes::of_directory(cluster.dir());
        processes.retain(|process| process.command == "sleep 100000");
        ensure!(processes.len() == count, "{} processes for {} allocations", processes.len(), allocs.len());
        Ok(())
    });
}
