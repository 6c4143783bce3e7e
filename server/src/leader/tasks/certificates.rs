//! Creates the built-in CA, and retires former CAs after a rotation. Requires certificates once all servers
//! have one.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_model::RaftId;
use orch_model::enrolment::{AgentId, CertificateAuthority, CertificatesRequired, EnrolledAgent};
use orch_model::node::NodeStatus;
use orch_state::commands::{ChangeAuthority, EnrolAgent, RequireCertificates, RevokeAgent};
use orch_state::{Command, State, Table};
use tracing::info;

use super::{BUSY, Task};
use crate::consensus::{ConsensusError, MemberStatus};
use crate::enrolment::authorities;
use crate::leader::LeaderContext;

/// Time without a response after which the certificate of a server does not count.
const SILENCE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct MaintainCertificates {
    /// Servers that were missing in the cluster at the last run.
    removed: BTreeSet<RaftId>,
}

#[async_trait]
impl Task for MaintainCertificates {
    fn name(&self) -> &'static str {
        "maintain_certificates"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        BUSY
    }

    fn wakes_on(&self, context: &LeaderContext) -> &'static [Table] {
        // Only while a new cluster waits for its certificates: a run reads all nodes.
        let state = context.store.snapshot();
        let is_new = state.nodes().next().is_none() && state.certificates_required() < CertificatesRequired::All;
        if is_new { &[Table::RootKeys, Table::Enrolment] } else { &[] }
    }

    fn min_pause(&self) -> Duration {
        Duration::ZERO
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        if !context.keyring.is_usable() {
            return Ok(());
        }
        let Some(authority) = state.certificate_authority() else {
            return authorities::establish(&context.keyring, &*context.consensus).await;
        };
        cross_sign(context, authority).await?;
        retire_others(context, &state, authority).await?;
        self.follow_members(context, &state).await?;
        let has_certificate = |status: &MemberStatus| state.enrolled_agent(AgentId::Server(status.id)).is_some();
        let are_certified =
            context.config.uses_external_ca() || context.consensus.members().iter().all(has_certificate);
        let required = CertificatesRequired::All;
        if are_certified && state.certificates_required() < required {
            context.consensus.propose(Command::RequireCertificates(RequireCertificates { required })).await?;
            info!("connections without certificates are refused from now on");
        }
        Ok(())
    }
}

impl MaintainCertificates {
    /// Ends the certificates of servers that were removed from the cluster.
    async fn follow_members(&mut self, context: &LeaderContext, state: &State) -> Result<(), ConsensusError> {
        let members: BTreeSet<_> = context.consensus.members().into_iter().map(|status| status.id).collect();
        let servers = state.enrolled_agents().filter(|agent| !agent.is_revoked);
        let mut removed = BTreeSet::new();
        for agent in servers {
            let AgentId::Server(id) = agent.id else { continue };
            if members.contains(&id) == agent.has_joined {
                continue;
            }
            if members.contains(&id) {
                let agent = EnrolledAgent { has_joined: true, ..(**agent).clone() };
                let command = EnrolAgent { agent, replaces_key: false, join_token: None };
                context.consensus.propose(Command::EnrolAgent(command)).await?;
            } else if self.removed.contains(&id) {
                let command = RevokeAgent { id: agent.id, is_revoked: true };
                context.consensus.propose(Command::RevokeAgent(command)).await?;
                info!(raft_id = %id, name = agent.name, "revoked the certificate of a removed server");
            } else {
                // Not at once: a server that leaves is still waiting for the answer.
                removed.insert(id);
            }
        }
        self.removed = removed;
        Ok(())
    }
}

/// Cross-signs this cluster's CA with the CA of a restored backup, once the key of the backup's CA is usable.
async fn cross_sign(context: &LeaderContext, authority: &CertificateAuthority) -> Result<(), ConsensusError> {
    if authority.predecessors.iter().all(|former| former.cross_signed.is_some()) {
        return Ok(());
    }
    let predecessors = authorities::cross_sign(&context.keyring, &authority.certificate, &authority.predecessors);
    if predecessors == authority.predecessors {
        return Ok(());
    }
    let change = ChangeAuthority::CrossSign { authority: authority.create_index, predecessors };
    context.consensus.propose(Command::ChangeAuthority(change)).await?;
    info!("clients of the restored cluster can return: its certificate authority vouches for the present one");
    Ok(())
}

/// Retires the replaced CAs, once no connected agent has a certificate from them.
async fn retire_others(
    context: &LeaderContext,
    state: &State,
    authority: &CertificateAuthority,
) -> Result<(), ConsensusError> {
    let newest = authority.create_index;
    let has_renewed = |id: AgentId| state.enrolled_agent(id).is_none_or(|agent| agent.authority >= newest);
    let members = context.consensus.members();
    // Absent agents get a new certificate for their old key when they return.
    let mut servers = members.iter().filter(|status| status.leader || status.last_heard.is_some_and(is_recent));
    let mut nodes = state.nodes().filter(|node| node.status != NodeStatus::Down);
    if state.certificate_authorities().count() < 2
        || !servers.all(|status| has_renewed(AgentId::Server(status.id)))
        || !nodes.all(|node| has_renewed(AgentId::Client(node.id)))
    {
        return Ok(());
    }
    let change = ChangeAuthority::RetireOthers { authority: newest };
    context.consensus.propose(Command::ChangeAuthority(change)).await?;
    info!("retired the former certificate authority: all agents have new certificates");
    Ok(())
}

fn is_recent(heard: Instant) -> bool {
    heard.elapsed() < SILENCE
}
