//! Creates the built-in CA, and retires former CAs after a rotation. Ends plain text once all agents have
//! certificates.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_model::RaftId;
use orch_model::enrolment::{AgentId, CertificateAuthority, CertificatesRequired, EnrolledAgent};
use orch_model::node::NodeStatus;
use orch_state::commands::{ChangeAuthority, EnrolAgent, RequireCertificates, RevokeAgent};
use orch_state::{Command, RULES_WITH_CERTIFICATES, State, Table};
use tracing::{info, warn};

use super::{BUSY, Task};
use crate::consensus::{ConsensusError, MemberStatus};
use crate::enrolment::authorities;
use crate::leader::LeaderContext;
use crate::metrics;

/// The most nodes that a warning names.
const NAMED_NODES: usize = 20;

/// Time without a response after which the certificate of a server does not count.
const SILENCE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct MaintainCertificates {
    /// The nodes without a certificate at the last run.
    uncertified: BTreeSet<String>,
    /// Servers that were missing in the cluster at the last run.
    removed: BTreeSet<RaftId>,
}

#[async_trait]
impl Task for MaintainCertificates {
    fn name(&self) -> &'static str {
        "maintain_certificates"
    }

    fn needs_rules(&self) -> u16 {
        RULES_WITH_CERTIFICATES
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
        if context.config.operator_certificate.is_none() {
            self.report_uncertified(&state);
        }
        let required = match context.config.uses_external_ca() {
            true => CertificatesRequired::All,
            false => required(&state, &context.consensus.members()),
        };
        if required > state.certificates_required() {
            context.consensus.propose(Command::RequireCertificates(RequireCertificates { required })).await?;
            info!(?required, "connections without certificates are refused from now on");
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

    /// Names the nodes that still connect in plain text, in a metric and once in the log.
    fn report_uncertified(&mut self, state: &State) {
        let is_accepted = state.certificates_required() < CertificatesRequired::All;
        let connected = state.nodes().filter(|node| is_accepted && node.status != NodeStatus::Down);
        let uncertified = connected.filter(|node| state.enrolled_agent(AgentId::Client(node.id)).is_none());
        let uncertified: BTreeSet<_> = uncertified.map(|node| node.described.name.to_string()).collect();
        self.uncertified.difference(&uncertified).for_each(|node| metrics::plain_text(node, false));
        uncertified.difference(&self.uncertified).for_each(|node| metrics::plain_text(node, true));
        if self.uncertified.is_empty() && !uncertified.is_empty() {
            let nodes: Vec<_> = uncertified.iter().take(NAMED_NODES).map(String::as_str).collect();
            warn!(
                count = uncertified.len(),
                nodes = nodes.join(", "),
                "nodes connect in plain text: upgrade orch there, or refuse them with `orch operator rpc require-tls`"
            );
        }
        self.uncertified = uncertified;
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

/// The agents that can be required to have certificates, because all of them do.
fn required(state: &State, members: &[MemberStatus]) -> CertificatesRequired {
    let has_certificate = |id: AgentId| state.enrolled_agent(id).is_some();
    if !members.iter().all(|status| has_certificate(AgentId::Server(status.id))) {
        return CertificatesRequired::None;
    }
    let mut nodes = state.nodes().filter(|node| node.status != NodeStatus::Down);
    match nodes.all(|node| has_certificate(AgentId::Client(node.id))) {
        true => CertificatesRequired::All,
        false => CertificatesRequired::Servers,
    }
}
