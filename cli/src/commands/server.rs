//! `orch server …`.

use std::collections::BTreeSet;

use anyhow::bail;
use clap::Subcommand;
use orch_api::region::RegionJoinRequest;
use orch_model::ids::Secret;

use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::env::env;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Table};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum ServerCommand {
    /// List the servers
    #[command(aliases = ["list", "ls"])]
    Members(ServerMembersArgs),
    /// Join the agent's server to other servers, or its region to another region
    Join(ServerJoinArgs),
    /// Remove a failed server from the members
    ForceLeave(ServerForceLeaveArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct ServerMembersArgs {
    /// Also show protocol versions and tags
    #[arg(long, visible_alias = "detailed")]
    verbose: bool,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    ui: UiFlag,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ServerJoinArgs {
    /// RPC addresses of the servers to join, host:port
    #[arg(required = true)]
    addresses: Vec<String>,
    /// Token of `orch region join-token` in the other region [env: ORCH_REGION_TOKEN]
    #[arg(long, value_name = "token")]
    region_token: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ServerForceLeaveArgs {
    /// Name of the server, as in `orch server members`
    node: String,
    /// No effect: the server is always removed completely
    #[arg(long)]
    prune: bool,
}

pub(crate) async fn run(context: &Context, command: ServerCommand) -> CommandResult {
    match command {
        ServerCommand::Members(args) => members(context, args).await,
        ServerCommand::Join(args) => join(context, args).await,
        ServerCommand::ForceLeave(args) => force_leave(context, args).await,
    }
}

pub(crate) async fn members(context: &Context, args: ServerMembersArgs) -> CommandResult {
    let members = context.client.agent_members().await?;
    args.ui.open(context, Page::Servers);
    if args.format.is_requested() {
        terminal::out(args.format.render(&members.members)?);
        return Ok(SUCCESS);
    }
    // The list is useful without a leader, too.
    let leader = context.client.leader().await.unwrap_or_default();
    let alive = members.members.iter().filter(|member| member.status == "alive");
    let others: BTreeSet<_> = alive
        .filter_map(|member| member.tags.get("region"))
        .filter(|region| **region != members.server_region)
        .collect();
    let of_others = others.into_iter().map(async |region| context.in_region(region).client.leader().await);
    let mut leaders: Vec<_> = futures::future::join_all(of_others).await.into_iter().flatten().collect();
    leaders.push(leader.clone());
    let mut heading = vec!["Name", "Address", "Port", "Status", "Leader"];
    if args.verbose {
        heading.push("Protocol");
    }
    heading.extend(["Raft Version", "Build", "Datacenter", "Region"]);
    if args.verbose {
        heading.push("Tags");
    }
    let mut table = Table::new(heading);
    for member in &members.members {
        let tag = |name: &str| member.tags.get(name).cloned().unwrap_or_default();
        let rpc = match tag("rpc_addr").as_str() {
            "" => member.addr.clone(),
            addr => addr.to_owned(),
        };
        let port = match tag("port").as_str() {
            "" => member.port.to_string(),
            port => port.to_owned(),
        };
        let is_leader =
            leaders.iter().any(|leader| !leader.is_empty() && (*leader == format!("{rpc}:{port}") || *leader == rpc));
        let mut row = vec![
            member.name.clone(),
            member.addr.clone(),
            member.port.to_string(),
            member.status.clone(),
            is_leader.to_string(),
        ];
        if args.verbose {
            row.push(member.protocol_cur.to_string());
        }
        row.extend([tag("raft_vsn"), tag("build"), tag("dc"), tag("region")]);
        if args.verbose {
            let tags: Vec<String> = member.tags.iter().map(|(name, value)| format!("{name}={value}")).collect();
            row.push(tags.join(","));
        }
        table.row(row);
    }
    terminal::out(table.render(context.style));
    let agent = context.client.agent_self().await?;
    let problem = agent.stats.get("nomad").and_then(|stats| stats.get("membership_problem"));
    match problem.filter(|problem| !problem.is_empty()) {
        Some(problem) => terminal::err(problem),
        None if leader.is_empty() => {
            terminal::err("There is no leader: a majority of the servers must run and reach each other");
        }
        None => {}
    }
    Ok(SUCCESS)
}

pub(crate) async fn join(context: &Context, args: ServerJoinArgs) -> CommandResult {
    if let Some(token) = args.region_token.or_else(|| env("REGION_TOKEN")) {
        let request = RegionJoinRequest { addresses: args.addresses, token: Secret::new(token) };
        terminal::line(format!("Joined region {:?}", context.client.join_region(&request).await?.name));
        return Ok(SUCCESS);
    }
    let response = context.client.join(&args.addresses).await?;
    if response.num_joined == 0 {
        bail!("no server joined: {}\nA server of another region needs -region-token", response.error);
    }
    if !response.error.is_empty() {
        terminal::err(&response.error);
    }
    terminal::line(format!("Joined {} servers successfully", response.num_joined));
    Ok(SUCCESS)
}

pub(crate) async fn force_leave(context: &Context, args: ServerForceLeaveArgs) -> CommandResult {
    // The API accepts any name. A token need not be permitted to list the members.
    let is_named = |name: &str| name == args.node || name.rsplit_once('.').is_some_and(|(own, _)| own == args.node);
    if context.client.agent_members().await.is_ok_and(|all| {
        !all.members
            .iter()
            .any(|member| member.tags.get("region") == Some(&all.server_region) && is_named(&member.name))
    }) {
        anyhow::bail!("there is no server named {:?}: `orch server members` lists them", args.node);
    }
    context.client.force_leave(&args.node, args.prune).await?;
    Ok(SUCCESS)
}
