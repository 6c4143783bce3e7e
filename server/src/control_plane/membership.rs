//! The servers of the region: listing, joining and removing them, and transferring the leadership.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_api::operator::AutopilotHealth;
use orch_api::{AgentMember, RaftConfiguration, RaftServer, TransferLeadership};
use orch_http::control::{Joined, LeadershipTarget, ServerMembership};
use orch_http::{Consistency, Kind};
use orch_model::RaftId;
use orch_model::operator::AutopilotConfig;
use orch_proto::v1::StatusReply;

use super::{HttpResult, ServerControlPlane, to_http_error};
use crate::clock::wall_clock;
use crate::cluster::request_status;
use crate::consensus::{Consensus as _, MemberStatus};
use crate::federation::describe_server;

/// Default RPC port.
const RPC_PORT: u16 = 4647;

/// Time without a response after which a server counts as failed. Raft heartbeats are sent ten times per second.
const SILENCE: Duration = Duration::from_secs(2);

/// Time for a server to win the election that a transfer of the leadership begins.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long `force-leave` waits for a server to fall silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for another server to respond before `server members` shows it as failed.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

#[async_trait]
impl ServerMembership for ServerControlPlane {
    async fn raft_configuration(&self, consistency: Consistency) -> HttpResult<RaftConfiguration> {
        if consistency == Consistency::Linearizable {
            self.node.read_barrier().await.map_err(to_http_error)?;
        }
        Ok(RaftConfiguration {
            servers: self.node.members().iter().map(raft_server).collect(),
            index: self.node.store().snapshot().last_index().0,
        })
    }

    fn autopilot_health(&self) -> HttpResult<AutopilotHealth> {
        let leadership = self.node.leadership().borrow().clone();
        if !leadership.is_self {
            return Err(orch_http::Error::no_leader());
        }
        Ok(self.server_health.observe(&self.node.members(), leadership.term, wall_clock()))
    }

    fn configured_autopilot(&self) -> AutopilotConfig {
        self.config.autopilot
    }

    async fn remove_peer(&self, id: &str) -> HttpResult<()> {
        let found = self
            .find_member(|status| status.id.to_string() == id)
            .ok_or_else(|| orch_http::Error::invalid(format!("id {id:?} was not found in the Raft configuration")))?;
        self.node.remove(found.id).await.map_err(to_http_error)
    }

    async fn transfer_leadership(&self, to: LeadershipTarget) -> HttpResult<TransferLeadership> {
        let from = self.find_member(|status| status.leader).ok_or_else(orch_http::Error::no_leader)?;
        let target = match &to {
            LeadershipTarget::Any => self.find_member(|status| status.voter && !status.leader),
            LeadershipTarget::Id(id) => self.find_member(|status| status.voter && status.id.to_string() == *id),
            LeadershipTarget::Address(addr) => {
                self.find_member(|status| status.voter && status.member.rpc_addr == *addr)
            }
        };
        let target = target.ok_or_else(|| {
            orch_http::Error::invalid(match &to {
                LeadershipTarget::Any => "there is no other voter".to_owned(),
                LeadershipTarget::Id(name) | LeadershipTarget::Address(name) => {
                    format!("voter {name:?} was not found in the Raft configuration")
                }
            })
        })?;
        let noop = target.id == from.id;
        if !noop {
            self.node.transfer_leadership(target.id).await.map_err(to_http_error)?;
            self.await_leader(&target).await?;
        }
        Ok(TransferLeadership { from: raft_server(&from), to: raft_server(&target), noop, err: None })
    }

    async fn members(&self) -> HttpResult<Vec<AgentMember>> {
        let members = self.node.members();
        let requests = members.iter().map(async |status| {
            let is_alive = status.id == self.identity.raft_id() || self.responds(status).await;
            self.member(status, is_alive)
        });
        Ok(futures::future::join_all(requests).await)
    }

    async fn force_leave(&self, name: &str) -> HttpResult<()> {
        let id = self.failed_member(name).await?;
        self.node.remove(id).await.map_err(to_http_error)
    }

    /// Requests the status of servers, and adds those that can form a cluster with this one to the known ones.
    async fn join(&self, addresses: Vec<String>) -> HttpResult<Joined> {
        let addresses: Vec<_> = addresses.into_iter().map(with_port).collect();
        let requests = addresses.iter().map(|addr| request_status(&self.channels, addr));
        let responses = futures::future::join_all(requests).await;
        let mut joined = Joined::default();
        for (addr, response) in addresses.into_iter().zip(responses) {
            match response.and_then(|reply| self.check_compatible(&reply)) {
                Ok(()) => {
                    self.discovery.add_addr(addr);
                    joined.joined += 1;
                }
                Err(reason) => joined.errors.push(format!("{addr}: {reason}")),
            }
        }
        Ok(joined)
    }

    async fn leader(&self) -> Option<String> {
        let addr = self.node.leadership().borrow().leader_addr.clone();
        addr.filter(|_| self.node.leader_contact().known)
    }

    async fn peers(&self) -> HttpResult<Vec<String>> {
        Ok(self.node.members().into_iter().map(|status| status.member.rpc_addr).collect())
    }
}

impl ServerControlPlane {
    /// Waits until `target` leads. A server that has died never does, and then any other may win the election.
    async fn await_leader(&self, target: &MemberStatus) -> HttpResult<()> {
        let mut leadership = self.node.leadership();
        let elected = leadership.wait_for(|now| now.leader == Some(target.id));
        if tokio::time::timeout(TRANSFER_TIMEOUT, elected).await.is_ok_and(|seen| seen.is_ok()) {
            return Ok(());
        }
        let leader = self.find_member(|status| status.leader);
        let instead = leader.map_or_else(|| "no server".to_owned(), |status| status.member.name);
        let message = format!("{} has not taken the leadership, and {instead} leads", target.member.name);
        Err(orch_http::Error::new(Kind::Conflict, message))
    }

    pub(super) fn find_member(&self, found: impl Fn(&MemberStatus) -> bool) -> Option<MemberStatus> {
        self.node.members().into_iter().find(found)
    }

    /// Whether another server responds. Raft knows that only on the leader, and not right after an election.
    async fn responds(&self, status: &MemberStatus) -> bool {
        let addr = self.node.addresses().get(status.id.0).unwrap_or_else(|| status.member.rpc_addr.clone());
        let response = tokio::time::timeout(STATUS_TIMEOUT, request_status(&self.channels, &addr)).await;
        matches!(response, Ok(Ok(reply)) if reply.raft_id == status.id.0)
    }

    fn member(&self, status: &MemberStatus, is_alive: bool) -> AgentMember {
        let mut member = AgentMember::of(&describe_server(status), &status.member.region, is_alive);
        let expected = self.config.bootstrap_expect;
        member.tags.insert(if expected == 1 { "bootstrap" } else { "expect" }.to_owned(), expected.to_string());
        member
    }

    /// Id of the server `name`, once it has failed. Returns an error if it still responds. Only on the leader.
    async fn failed_member(&self, name: &str) -> HttpResult<RaftId> {
        let deadline = Instant::now() + SILENCE_TIMEOUT;
        loop {
            let found = self.find_member(|status| {
                status.member.name == name || format!("{}.{}", status.member.name, status.member.region) == name
            });
            let found = found.ok_or_else(|| {
                orch_http::Error::not_found(format!("there is no server named {name:?}: see `orch server members`"))
            })?;
            // A new leader has not heard from any server yet.
            let is_expired = Instant::now() >= deadline;
            let is_silent = found.last_heard.map_or(is_expired, |at| at.elapsed() > SILENCE);
            if is_silent && !found.leader {
                return Ok(found.id);
            }
            if found.leader || is_expired {
                let message = format!(
                    "server {name:?} is alive: stop it first, or remove it with `orch operator raft remove-peer`"
                );
                return Err(orch_http::Error::new(Kind::Conflict, message));
            }
            tokio::time::sleep(SILENCE / 10).await;
        }
    }

    fn check_compatible(&self, reply: &StatusReply) -> Result<(), String> {
        if reply.region != self.config.region {
            return Err(format!("it belongs to region {:?}, this server to {:?}", reply.region, self.config.region));
        }
        let own = self.identity.cluster_id_text();
        if own.is_empty() || own == reply.cluster_id {
            Ok(())
        } else if reply.cluster_id.is_empty() {
            Err("it belongs to no cluster yet: run `orch server join` there to join this one".into())
        } else {
            Err(format!("it belongs to cluster {}, this server to {own}", reply.cluster_id))
        }
    }
}

fn raft_server(status: &MemberStatus) -> RaftServer {
    RaftServer {
        id: status.id.to_string(),
        node: format!("{}.{}", status.member.name, status.member.region),
        address: status.member.rpc_addr.clone(),
        leader: status.leader,
        voter: status.voter,
        raft_protocol: "3".into(),
    }
}

/// Appends the default RPC port if `addr` has none.
pub(super) fn with_port(addr: String) -> String {
    let has_port = addr
        .rsplit_once(':')
        .is_some_and(|(host, port)| port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']')));
    match addr {
        addr if has_port => addr,
        addr if addr.contains(':') && !addr.starts_with('[') => format!("[{addr}]:{RPC_PORT}"),
        addr => format!("{addr}:{RPC_PORT}"),
    }
}

#[cfg(test)]
mod tests {
    use super::with_port;

    #[test]
    fn an_address_without_a_port_gets_the_default_one() {
        for (given, full) in [
            ("10.0.0.1", "10.0.0.1:4647"),
            ("10.0.0.1:5000", "10.0.0.1:5000"),
            ("server.example", "server.example:4647"),
            ("fd00::1", "[fd00::1]:4647"),
            ("[fd00::1]", "[fd00::1]:4647"),
            ("[fd00::1]:5000", "[fd00::1]:5000"),
        ] {
            assert_eq!(with_port(given.into()), full);
        }
    }
}
