//! `orch acl token …`.

use anyhow::Context as _;
use clap::Subcommand;
use orch_api::Time;
use orch_api::acl::{AclToken, AclTokenListStub, AclTokenRoleLink, TextDuration};
use orch_api::client::QueryOptions;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, now, time};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum TokenCommand {
    /// List tokens
    List(OutputArgs),
    /// Create a token
    Create(TokenCreateArgs),
    /// Show a token
    Info(TokenInfoArgs),
    /// Show the token in use
    #[command(name = "self")]
    Own(OutputArgs),
    /// Change name, type, policies or roles of a token
    Update(TokenUpdateArgs),
    /// Delete a token
    Delete(TokenDeleteArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct OutputArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct TokenInfoArgs {
    /// Accessor ID of the token
    accessor: String,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct TokenDeleteArgs {
    /// Accessor ID of the token
    accessor: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Grants {
    /// Name of a policy; may be repeated
    #[arg(long, value_name = "name")]
    policy: Vec<String>,
    /// ID of a role; may be repeated
    #[arg(long, value_name = "id")]
    role_id: Vec<String>,
    /// Name of a role; may be repeated
    #[arg(long, value_name = "name")]
    role_name: Vec<String>,
}

impl Grants {
    fn roles(&self) -> Vec<AclTokenRoleLink> {
        let by_id = self.role_id.iter().map(|id| AclTokenRoleLink { id: id.clone(), ..AclTokenRoleLink::default() });
        let by_name =
            self.role_name.iter().map(|name| AclTokenRoleLink { name: name.clone(), ..AclTokenRoleLink::default() });
        by_id.chain(by_name).collect()
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct TokenCreateArgs {
    /// Name of the token
    #[arg(long, value_name = "text", default_value = "", hide_default_value = true)]
    name: String,
    /// `client`, whose policies say what it may do, or `management`, which may do everything
    #[arg(long, value_name = "type", default_value = "client")]
    r#type: String,
    /// Make the token valid in all regions
    #[arg(long)]
    global: bool,
    /// Time until the token expires, such as `8h`; default: never
    #[arg(long, value_name = "duration")]
    ttl: Option<String>,
    /// Accessor ID of the token, a UUID; default: a random one
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    accessor: String,
    #[command(flatten)]
    grants: Grants,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct TokenUpdateArgs {
    /// Accessor ID of the token
    accessor: String,
    /// New name
    #[arg(long, value_name = "text")]
    name: Option<String>,
    /// New type, `client` or `management`
    #[arg(long, value_name = "type")]
    r#type: Option<String>,
    #[command(flatten)]
    grants: Grants,
}

pub(super) async fn run(context: &Context, command: TokenCommand) -> CommandResult {
    let client = &context.client;
    match command {
        TokenCommand::List(args) => {
            let (tokens, _) = client.acl_tokens(&QueryOptions::default()).await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&tokens)?
            } else {
                table(&tokens).render(context.style)
            });
        }
        TokenCommand::Create(args) => {
            let format = args.format.clone();
            print(context, &client.create_acl_token(&new_token(args)?).await?, &format)?;
        }
        TokenCommand::Info(args) => print(context, &client.acl_token(&args.accessor).await?, &args.format)?,
        TokenCommand::Own(args) => print(context, &client.acl_own_token().await?, &args.format)?,
        TokenCommand::Update(args) => {
            let mut token = client.acl_token(&args.accessor).await?;
            token.name = args.name.unwrap_or(token.name);
            token.r#type = args.r#type.unwrap_or(token.r#type);
            if !args.grants.policy.is_empty() {
                token.policies.clone_from(&args.grants.policy);
            }
            let roles = args.grants.roles();
            if !roles.is_empty() {
                token.roles = roles;
            }
            print(context, &client.update_acl_token(&token).await?, &DataFormat::default())?;
        }
        TokenCommand::Delete(args) => {
            client.delete_acl_token(&args.accessor).await?;
            terminal::line(format!("Token {} successfully deleted", args.accessor));
        }
    }
    Ok(SUCCESS)
}

fn new_token(args: TokenCreateArgs) -> anyhow::Result<AclToken> {
    let ttl = args.ttl.as_deref().map(str::parse).transpose().context("-ttl must be a duration such as 8h")?;
    Ok(AclToken {
        accessor_id: args.accessor,
        name: args.name,
        r#type: args.r#type,
        global: args.global,
        roles: args.grants.roles(),
        policies: args.grants.policy,
        expiration_ttl: TextDuration(ttl.unwrap_or_default()),
        ..AclToken::default()
    })
}

fn table(tokens: &[AclTokenListStub]) -> Table {
    let mut table = Table::new(["Name", "Type", "Global", "Accessor ID", "Expired"]);
    for token in tokens {
        let has_expired = !token.expiration_time.0.is_none() && token.expiration_time.0 <= now();
        let flags = (token.global.to_string(), has_expired.to_string());
        table.row([&token.name, &token.r#type, &flags.0, &token.accessor_id, &flags.1]);
    }
    table
}

/// Prints a token with its secret.
pub(in crate::commands) fn print(context: &Context, token: &AclToken, format: &DataFormat) -> anyhow::Result<()> {
    if format.is_requested() {
        terminal::out(format.render(token)?);
        return Ok(());
    }
    let expiry =
        if token.expiration_time == Time::default() { "<none>".to_owned() } else { time(token.expiration_time) };
    let mut pairs = Pairs::new();
    pairs
        .add("Accessor ID", &token.accessor_id)
        .add("Secret ID", token.secret_id.reveal())
        .add("Name", &token.name)
        .add("Type", &token.r#type)
        .add("Global", token.global)
        .add("Create Time", time(token.create_time))
        .add("Expiry Time", expiry)
        .add("Create Index", token.create_index)
        .add("Modify Index", token.modify_index);
    let is_client = token.r#type == "client";
    pairs.add("Policies", if is_client { format!("[{}]", token.policies.join(" ")) } else { "n/a".to_owned() });
    if !is_client {
        pairs.add("Roles", "n/a");
    }
    let mut text = pairs.render();
    if is_client {
        let mut roles = Table::new(["ID", "Name"]);
        token.roles.iter().for_each(|role| roles.row([&role.id, &role.name]));
        let roles = if token.roles.is_empty() { "<none>\n".to_owned() } else { roles.render(context.style) };
        text.push_str(&format!("\n{}\n{roles}", context.style.bold("Roles")));
    }
    terminal::out(text);
    Ok(())
}
