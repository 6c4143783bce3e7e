//! `orch acl …`.

mod auth_method;
mod binding_rule;
mod policy;
mod role;
pub(super) mod token;

use std::path::PathBuf;

use clap::Subcommand;
use orch_api::acl::{AclBootstrapRequest, AclToken};
use orch_model::ids::Secret;

use super::spec_file;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::DataFormat;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum AclCommand {
    /// Create the first management token; run it on a server
    Bootstrap(BootstrapArgs),
    /// Manage policies, which grant capabilities
    Policy {
        #[command(subcommand)]
        command: policy::PolicyCommand,
    },
    /// Manage tokens, which requests are sent with
    Token {
        #[command(subcommand)]
        command: token::TokenCommand,
    },
    /// Manage roles, which are named sets of policies
    Role {
        #[command(subcommand)]
        command: role::RoleCommand,
    },
    /// Manage auth methods, which are ways to log in
    AuthMethod {
        #[command(subcommand)]
        command: auth_method::AuthMethodCommand,
    },
    /// Manage binding rules, which say what logins permit
    BindingRule {
        #[command(subcommand)]
        command: binding_rule::BindingRuleCommand,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct BootstrapArgs {
    /// File with the secret of the new token, a UUID (- for standard input); default: a random one
    path: Option<PathBuf>,
    #[command(flatten)]
    format: DataFormat,
}

/// Prints a token with its secret.
pub(super) fn print_token(context: &Context, token: &AclToken, format: &DataFormat) -> CommandResult {
    token::print(context, token, format)?;
    Ok(SUCCESS)
}

pub(crate) async fn run(context: &Context, command: AclCommand) -> CommandResult {
    match command {
        AclCommand::Bootstrap(args) => {
            let secret = args.path.as_deref().map(spec_file::read).transpose()?;
            let secret = secret.map(|source| source.text().trim().to_owned()).unwrap_or_default();
            let request = AclBootstrapRequest { bootstrap_secret: Secret::new(secret) };
            token::print(context, &context.client.acl_bootstrap(&request).await?, &args.format)?;
            Ok(SUCCESS)
        }
        AclCommand::Policy { command } => policy::run(context, command).await,
        AclCommand::Token { command } => token::run(context, command).await,
        AclCommand::Role { command } => role::run(context, command).await,
        AclCommand::AuthMethod { command } => auth_method::run(context, command).await,
        AclCommand::BindingRule { command } => binding_rule::run(context, command).await,
    }
}
