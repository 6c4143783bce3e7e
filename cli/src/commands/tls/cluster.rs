//! `orch tls ca show` and `rotate`: the authority that issues the certificates of agents.

use anyhow::ensure;
use clap::Subcommand;
use orch_api::client::QueryOptions;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::{retry, terminal};

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(in crate::commands) enum ClusterCaCommand {
    /// Print the certificate of the cluster's built-in CA, which issues the certificates of agents
    Show,
    /// Replace the cluster's built-in CA: all agents get new certificates by themselves
    Rotate,
}

pub(in crate::commands) async fn run(context: &Context, command: ClusterCaCommand) -> CommandResult {
    match command {
        ClusterCaCommand::Show => {
            let (certificates, _) = context.client.certificates(&QueryOptions::default()).await?;
            ensure!(
                !certificates.authorities.is_empty(),
                "the cluster has no certificate authority yet: try again once its servers have elected a leader"
            );
            certificates.authorities.iter().for_each(|authority| terminal::out(&authority.certificate));
        }
        ClusterCaCommand::Rotate => {
            let authority = retry::write(async || context.client.rotate_authority().await).await?;
            terminal::line(format!("New certificate authority: {}", authority.fingerprint));
            terminal::line("The former one is valid until all connected agents have new certificates.");
        }
    }
    Ok(SUCCESS)
}
