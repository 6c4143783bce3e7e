//! `orch setup`: prepares other services for the cluster.

mod consul;
mod vault;

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use clap::Subcommand;

use crate::context::Context;
use crate::exit::CommandResult;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum SetupCommand {
    /// Let services and tasks log in to Consul with their identities
    Consul(consul::SetupConsulArgs),
    /// Let tasks log in to Vault or OpenBao with their identities
    Vault(vault::SetupVaultArgs),
}

pub(super) async fn run(context: &Context, command: SetupCommand) -> CommandResult {
    match command {
        SetupCommand::Consul(args) => consul::run(context, args).await,
        SetupCommand::Vault(args) => vault::run(context, args).await,
    }
}

// Where the other service finds the keys that verify identities.
#[derive(Debug, clap::Args)]
struct PublicKeys {
    /// Where it fetches the cluster's public keys; default /.well-known/jwks.json of the agent
    #[arg(long, value_name = "url")]
    jwks_url: Option<String>,
    /// PEM file with the authority of the certificate at that address
    #[arg(long, value_name = "path")]
    jwks_ca_file: Option<PathBuf>,
}

impl PublicKeys {
    fn url(&self, context: &Context) -> anyhow::Result<String> {
        match (&self.jwks_url, context.client.config().address.to_string()) {
            (Some(url), _) => Ok(url.clone()),
            (None, address) if address.starts_with("http") => Ok(format!("{address}/.well-known/jwks.json")),
            (None, address) => {
                bail!("others cannot fetch the cluster's keys from {address}: name a URL with -jwks-url")
            }
        }
    }

    /// The authority as PEM; empty if none is named.
    fn authority(&self) -> anyhow::Result<String> {
        let Some(path) = &self.jwks_ca_file else { return Ok(String::new()) };
        std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
    }
}
