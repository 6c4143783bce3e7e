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

/// Time for which a leader commits the writes of a follower that gets no answers. The follower must not have given
/// them up when the next leader is elected.
const UNANSWERED: Duration = Duration::from_millis(1500);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    KillLeader,
    PauseLeader,
    /// The leader loses its connections to the other servers.
    IsolateLeader,
    /// The leader's packets to the other servers are lost, but theirs arrive.
    MuteLeader,
    /// The packets of the other servers to the leader are lost, but its own arrive.
    DeafenLeader,
    /// The leader's packets to one follower are lost, and then the leader loses its power. The follower cannot know
    /// which of its forwarded writes were committed.
    LoseFollowerThenPower,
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

pub(super) const FAULTS: [Fault; 13] = [
    Fault::PauseLeader,
    Fault::KillClient,
    Fault::IsolateLeader,
    Fault::KillLeader,
    Fault::MuteLeader,
    Fault::PauseClient,
    Fault::LoseFollowerThenPower,
    Fault::ReplaceFollower,
    Fault::CutClientFromLeader,
    Fault::KillAllServers,
    Fault::DeafenLeader,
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
        let others = || (0..SERVERS).filter(|other| *other != leader).map(|other| &self.servers[other]);
        let outbound = || others().map(|to| Direction { from: &self.servers[leader], to });
        let inbound = || outbound().map(Direction::reversed);
        let client = (number + cycle) % CLIENTS;
        match fault {
            Fault::KillLeader => self.restart(&[leader]),
            Fault::KillFollower => self.restart(&[follower]),
            Fault::KillAllServers => self.restart(&[0, 1, 2]),
            Fault::PauseLeader => pause(&self.cluster.servers[leader], || self.outlast(leader, follower)),
            Fault::PauseFollower => pause(&self.cluster.servers[follower], || sleep(LONG_PAUSE)),
            Fault::PauseClient => pause(&self.cluster.clients[client], || sleep(SHORT_PAUSE)),
            Fault::ReplaceFollower => self.replace(follower),
            Fault::KillClient => {
                self.cluster.clients[client].kill();
                self.clients[client].within(|| self.cluster.clients[client].start());
            }
            Fault::IsolateLeader => cut(outbound().chain(inbound()), || self.outlast(leader, follower)),
            Fault::MuteLeader => cut(outbound(), || self.wait_successor(leader, follower)),
            Fault::DeafenLeader => cut(inbound(), || self.wait_successor(leader, follower)),
            Fault::LoseFollowerThenPower => self.lose_follower_then_power(leader, follower),
            Fault::CutClientFromLeader => {
                let upstream = Direction { from: &self.clients[client], to: &self.servers[leader] };
                cut([upstream, upstream.reversed()], || sleep(LONG_PAUSE));
            }
        }
    }

    fn replace(&mut self, follower: usize) {
        // A cluster with variables admits no server without a token.
        let token =
            self.cluster.cli().ok(["node", "join-token", "-server", "-name", &self.cluster.servers[follower].name]);
        let server = &mut self.cluster.servers[follower];
        server.kill();
        let data = server.data_dir();
        fs::remove_dir_all(&data).unwrap_or_else(|error| panic!("removing {}: {error}", data.display()));
        server.wrap(&format!("env ORCH_JOIN_TOKEN={}", token.trim()));
        self.servers[follower].within(|| server.start());
    }

    /// Unlike a real loss of power, this keeps data that the leader has written but not synced.
    fn lose_follower_then_power(&mut self, leader: usize, follower: usize) {
        let machine = &self.servers[leader];
        cut([Direction { from: machine, to: &self.servers[follower] }], || {
            sleep(UNANSWERED);
            // First, because a machine without power does not close its connections.
            machine.unplug().expect("root can unplug a machine");
            self.cluster.servers[leader].kill();
        });
        self.wait_successor(leader, follower);
        machine.plug_in().expect("root can plug in a machine");
        machine.within(|| self.cluster.servers[leader].start());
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

    /// Lets a long pause pass, and checks that `follower` has got another leader than `leader`.
    fn outlast(&self, leader: usize, follower: usize) {
        sleep(LONG_PAUSE);
        self.wait_successor(leader, follower);
    }

    /// Waits until `follower` has another leader than `leader`.
    fn wait_successor(&self, leader: usize, follower: usize) {
        wait_for("the other servers have elected a leader", RECOVERY_TIMEOUT, || {
            let elected = self.cluster.servers[follower].api().leader()?;
            ensure!(elected != format!("{}:{RPC_PORT}", self.servers[leader].ip), "{elected} still leads");
            Ok(())
        });
    }
}

/// One direction between two machines.
#[derive(Clone, Copy)]
struct Direction<'a> {
    from: &'a Machine,
    to: &'a Machine,
}

impl Direction<'_> {
    fn reversed(self) -> Self {
        Self { from: self.to, to: self.from }
    }
}

/// Drops all packets in `directions` while `meanwhile` runs.
fn cut<'a>(directions: impl IntoIterator<Item = Direction<'a>>, meanwhile: impl FnOnce()) {
    let directions: Vec<_> = directions.into_iter().collect();
    let filter = |action: char| {
        for Direction { from, to } in &directions {
            // At the receiver, because a sender would be told of its own filter.
            let rule = format!("iptables -w -{action} INPUT -s {} -j DROP", from.ip);
            to.shell(&rule).expect("root can filter packets");
        }
    };
    filter('A');
    meanwhile();
    filter('D');
}

/// Stops the agent's process while `meanwhile` runs.
fn pause(agent: &Agent, meanwhile: impl FnOnce()) {
    agent.signal(Signal::SIGSTOP);
    meanwhile();
    agent.signal(Signal::SIGCONT);
}
