//! `orch operator secure` and `orch operator owner-token`.

use orch_api::client::QueryOptions;
use orch_api::mesh::MeshEdge;

use crate::commands::acl;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::DataFormat;
use crate::output::Table;
use crate::{retry, terminal};

pub(super) async fn close(context: &Context) -> CommandResult {
    let crossing = calls_between_namespaces(context).await;
    // Never repeated if the outcome is unknown: the token would be lost.
    let closed = retry::write(async || context.client.close_cluster().await).await?;
    let who = if closed.agents.is_empty() { "requests" } else { "requests and new agents" };
    terminal::line(format!("The cluster is closed: {who} need a token. This one may do everything:\n"));
    acl::token::print(context, &closed.token, &DataFormat::default())?;
    if closed.agents.is_empty() {
        terminal::line("\nAgents join with certificates of an external CA (`tls { rpc = true }`).");
    } else {
        terminal::line("\nAgents that belong to the cluster (`orch node revoke ID` removes a stranger):\n");
        let mut agents = Table::new(["ID", "Role", "Name", "Revoked"]);
        closed
            .agents
            .iter()
            .for_each(|agent| agents.row([&agent.id, &agent.role, &agent.name, &agent.revoked.to_string()]));
        terminal::out(agents.render(context.style));
    }
    if !closed.policies.is_empty() {
        terminal::line(
            "\nThese policies let jobs go on reading their variables (`orch acl policy delete NAME` ends that):",
        );
    }
    for policy in &closed.policies {
        terminal::line(format!(
            "\n# {} has the policy {}\n{}",
            policy.description,
            policy.name,
            policy.rules.trim_end()
        ));
    }
    for warning in &closed.warnings {
        terminal::err(format!("\nWarning: {warning}"));
    }
    if !crossing.is_empty() {
        terminal::err(
            "\nWarning: calls between namespaces need an intention now. Check these, from the last minute, with `orch intention check`:",
        );
    }
    for MeshEdge { source, destination, .. } in crossing {
        terminal::err(format!("  {source} => {destination}"));
    }
    warn_of_sources(context, closed.token.secret_id.reveal()).await;
    print_recovery_key(context, closed.token.secret_id.reveal()).await;
    Ok(SUCCESS)
}

/// A source without policies has no rights from now on. As below, a failure here is none of the command.
async fn warn_of_sources(context: &Context, token: &str) {
    let client = context.client.with_token(token).in_namespace("*");
    let (sources, _) = client.sources(&QueryOptions::default()).await.unwrap_or_default();
    for source in sources.iter().filter(|source| source.settings.policies.is_empty()) {
        terminal::err(format!(
            "\nWarning: the source {:?} of the namespace {:?} follows git again once you apply it with -policy",
            source.name, source.namespace
        ));
    }
}

/// Securing replaces the key that recovery keys open. A failure here must not look like a failure to secure the cluster.
async fn print_recovery_key(context: &Context, token: &str) {
    match context.client.with_token(token).create_recovery_key(true).await {
        Ok(key) => terminal::line(format!(
            "\nKeep this recovery key apart from the backups. They cannot restore secrets without it, and it is not shown \
             again:\n\n{key}"
        )),
        Err(error) => {
            terminal::err(format!("\nNo recovery key was made (`orch operator keyring recovery-key`): {error}"))
        }
    }
}

pub(super) async fn owner_token(context: &Context) -> CommandResult {
    terminal::line(context.client.owner_token().await?.secret_id.reveal());
    Ok(SUCCESS)
}

/// Empty if the servers cannot tell, as those of a release without the mesh.
async fn calls_between_namespaces(context: &Context) -> Vec<MeshEdge> {
    let mut edges = context.client.in_namespace("*").mesh_graph().await.map(|graph| graph.edges).unwrap_or_default();
    // The ingress is in no namespace.
    edges.retain(|edge| {
        edge.denials == 0 && !["", &edge.destination.namespace].contains(&edge.source.namespace.as_str())
    });
    edges
}
