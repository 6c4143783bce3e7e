//! The machines of the cluster, and the faults that strike them.

use std::fs;
use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use nix::sys::signal::Signal;

use super::RECOVERY_TIMEOUT;
use crate::agent::{Agent, RPC_PORT, Role};
use crate::cluster::Cluster;
use crate::lan::{Lan, Machine};
use crate::wait::wait_for;

const SERVERS: usize = 3;
pub(super) const CLIENTS: usize = 5;

/// Longer than the servers wait for the heartbeat of a node: a process that was paused for so long must do no harm
/// afterwards.
const LONG_PAUSE: Duration = Duration::from_secs(14);

/// Shorter than that: no node may be marked down.
const SHORT_PAUSE: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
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
    pub(super) fn is_restart(self) -> bool {
        matches!(
            self,
            Self::KillLeader | Self::KillFollower | Self::ReplaceFollower | Self::KillAllServers | Self::KillClient
        )
    }
}

pub(super) const FAULTS: [Fault; 10] = [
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

/// A cluster with a machine for each agent. On loopback, all connections come from one address, so that no filter can
/// tell them apart.
pub(super) struct Site {
    pub(super) cluster: Cluster,
    servers: Vec<Machine>,
    clients: Vec<Machine>,
}

impl Site {
    pub(super) fn start(lan: &Lan) -> Self {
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

    pub(super) fn inject(&mut self, fault: Fault, number: usize) {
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
