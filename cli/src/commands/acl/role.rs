//! `orch acl role …`.

use clap::Subcommand;
use orch_api::acl::{AclRole, AclRolePolicyLink};
use orch_api::client::QueryOptions;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, or_none};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum RoleCommand {
    /// List roles
    List(RoleListArgs),
    /// Create a role
    Create(RoleCreateArgs),
    /// Show a role
    Info(RoleInfoArgs),
    /// Change a role; policies are added to those that it has
    Update(RoleUpdateArgs),
    /// Delete a role
    Delete(RoleDeleteArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct RoleListArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RoleCreateArgs {
    /// Name of the role
    #[arg(long, value_name = "name")]
    name: String,
    /// Description of the role
    #[arg(long, value_name = "text", default_value = "", hide_default_value = true)]
    description: String,
    /// Name of a policy; may be repeated
    #[arg(long, value_name = "name", required = true)]
    policy: Vec<String>,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RoleInfoArgs {
    /// ID of the role
    role: String,
    /// Find the role by its name instead
    #[arg(long)]
    by_name: bool,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RoleUpdateArgs {
    /// ID of the role
    role: String,
    /// New name
    #[arg(long, value_name = "name")]
    name: Option<String>,
    /// New description
    #[arg(long, value_name = "text")]
    description: Option<String>,
    /// Name of a policy; may be repeated
    #[arg(long, value_name = "name")]
    policy: Vec<String>,
    /// Replace the whole role by what the flags say
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RoleDeleteArgs {
    /// ID of the role
    role: String,
}

fn links(names: &[String]) -> impl Iterator<Item = AclRolePolicyLink> {
    names.iter().map(|name| AclRolePolicyLink { name: name.clone() })
}

pub(super) async fn run(context: &Context, command: RoleCommand) -> CommandResult {
    let client = &context.client;
    let (role, format) = match command {
        RoleCommand::List(args) => {
            let (roles, _) = client.acl_roles(&QueryOptions::default()).await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&roles)?
            } else {
                table(&roles).render(context.style)
            });
            return Ok(SUCCESS);
        }
        RoleCommand::Delete(args) => {
            client.delete_acl_role(&args.role).await?;
            terminal::line(format!("ACL role {} successfully deleted", args.role));
            return Ok(SUCCESS);
        }
        RoleCommand::Create(args) => {
            let policies = links(&args.policy).collect();
            let role = AclRole { name: args.name, description: args.description, policies, ..AclRole::default() };
            (client.put_acl_role(&role).await?, args.format)
        }
        RoleCommand::Info(args) if args.by_name => (client.acl_role_named(&args.role).await?, args.format),
        RoleCommand::Info(args) => (client.acl_role(&args.role).await?, args.format),
        RoleCommand::Update(args) => {
            let stored = client.acl_role(&args.role).await?;
            let mut role = if args.no_merge { AclRole { id: stored.id, ..AclRole::default() } } else { stored };
            role.name = args.name.unwrap_or(role.name);
            role.description = args.description.unwrap_or(role.description);
            role.policies.extend(links(&args.policy));
            (client.put_acl_role(&role).await?, args.format)
        }
    };
    terminal::out(if format.is_requested() { format.render(&role)? } else { detail(&role) });
    Ok(SUCCESS)
}

fn policies(role: &AclRole) -> String {
    role.policies.iter().map(|policy| policy.name.as_str()).collect::<Vec<_>>().join(",")
}

fn table(roles: &[AclRole]) -> Table {
    let mut table = Table::new(["ID", "Name", "Description", "Policies"]);
    for role in roles {
        table.row([role.id.as_str(), &role.name, or_none(&role.description), &policies(role)]);
    }
    table
}

fn detail(role: &AclRole) -> String {
    let mut pairs = Pairs::new();
    pairs
        .add("ID", &role.id)
        .add("Name", &role.name)
        .add("Description", or_none(&role.description))
        .add("Policies", policies(role))
        .add("Create Index", role.create_index)
        .add("Modify Index", role.modify_index);
    pairs.render()
}
