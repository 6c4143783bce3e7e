//! Faults and their repair.

use super::*;
use crate::scenario::Fault;

impl Cluster {
    /// Returns a line for the story, or `None` if nothing can have this fault now.
    pub(super) fn inject(&mut self, fault: Fault) -> Option<String> {
        let seconds = self.between(1, 60);
        let duration = seconds * 1000;
        let until = self.now_ms + duration;
        let mut victim = String::new();
        match fault {
            Fault::ClientCrash | Fault::Partition | Fault::RebootWithoutLink => {
                let client = self.random_reachable_client()?;
                victim = format!(" of node-{}", self.clients[client].number);
                if fault != Fault::ClientCrash {
                    self.partition(client, duration);
                }
                if fault != Fault::Partition {
                    self.clients[client].crash();
                    let downtime = if fault == Fault::ClientCrash { duration } else { duration / 4 };
                    self.after(downtime, Event::Repair(Damage::ClientDown(client)));
                }
            }
            Fault::ClientLoss => return self.lose_client(),
            Fault::TaskFailure => return self.fail_task(),
            Fault::FullPartition => {
                for client in 0..self.clients.len() {
                    let duration = duration + self.between(0, 3000);
                    self.partition(client, duration);
                }
            }
            Fault::ClientJoin if self.clients.len() < 9 => {
                self.add_client();
                return Some(format!("node-{} joins", self.clients.len()));
            }
            Fault::RegionsCut if self.has(Feature::Regions) => self.cut_off_until = until,
            Fault::ClientJoin | Fault::RegionsCut => return None,
            Fault::LeaderChange => {
                self.change_leader();
                return Some("a new leader is elected".into());
            }
            Fault::ServerDown => {
                let server = self.spare_server()?;
                self.servers[server] = Server::default();
                if server == self.leader_server {
                    self.change_leader();
                }
                self.after(duration, Event::Repair(Damage::ServerDown(server)));
            }
            Fault::ClockStep => return self.step_clock(),
            Fault::FullDisk => {
                let client = self.random_reachable_client()?;
                victim = format!(" of node-{}", self.clients[client].number);
                self.fill_disk(client, duration);
            }
            Fault::Blackout => self.black_out(until)?,
            Fault::NoQuorum => self.no_quorum_until = until,
            Fault::ServerPause => {
                let server = self.spare_server()?;
                self.servers[server].paused = (self.now_ms, until);
                // Either the other servers elect a new leader, or all are paused and the old one remains.
                if server == self.leader_server && self.chance(50) {
                    self.change_leader();
                } else if server == self.leader_server {
                    self.servers.iter_mut().for_each(|server| server.paused = (self.now_ms, until));
                    self.detector_paused_until = until;
                }
            }
            // The process of its server may be suspended for longer.
            Fault::SlowDetector => self.detector_paused_until = self.detector_paused_until.max(until),
            Fault::Overload => self.overloaded_until = until,
            Fault::MissedChanges => {
                self.leader.rebuild(&self.state, self.now());
                return Some("the leader misses changes".into());
            }
        }
        Some(format!("{fault:?}{victim} for {seconds} s"))
    }

    fn random_reachable_client(&mut self) -> Option<usize> {
        let reachable: Vec<_> = (0..self.clients.len()).filter(|client| self.clients[*client].is_reachable()).collect();
        self.random_item(&reachable)
    }

    /// A server without which the others still have a quorum.
    pub(super) fn spare_server(&mut self) -> Option<usize> {
        self.random_item(&[0, 1, 2]).filter(|_| self.servers.iter().all(|server| server.is_running(self.now_ms)))
    }

    fn partition(&mut self, client: usize, duration: u64) {
        self.clients[client].is_partitioned = true;
        self.after(duration, Event::Repair(Damage::Partition(client)));
    }

    fn lose_client(&mut self) -> Option<String> {
        let remaining = self.clients.iter().filter(|client| !client.is_lost).count();
        let client = self.random_reachable_client().filter(|_| remaining > 2)?;
        let client = &mut self.clients[client];
        client.crash();
        client.is_lost = true;
        let purge = PurgeNode { node_id: client.node_id, seed: self.seed.next_u64() };
        let line = format!("node-{} is lost for good", client.number);
        if self.chance(70) {
            return Some(line);
        }
        self.propose(Command::PurgeNode(purge), Proposer::User);
        Some(line + ", and purged")
    }

    fn fail_task(&mut self) -> Option<String> {
        let runs = self.clients.iter().enumerate().flat_map(|(client, node)| {
            node.runs.values().filter(|run| run.phase == Phase::Running).map(move |run| (client, run.alloc.id))
        });
        let (client, id) = self.random_item(&runs.collect::<Vec<_>>())?;
        self.end_tasks(client, id, ClientStatus::Failed);
        Some(format!("{} fails", self.clients[client].runs[&id].alloc.name()))
    }

    pub(super) fn repair(&mut self, damage: Damage) {
        let now = self.client_time();
        match damage {
            Damage::ClientDown(client) => self.clients[client].boot(now),
            Damage::Partition(client) => self.clients[client].is_partitioned = false,
            Damage::FullDisk(client) => self.set_disk_full(client, false),
            Damage::ServerDown(server) => self.servers[server].is_up = true,
        }
    }
}
