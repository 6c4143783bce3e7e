//! `orch region …`. `orch server join` joins regions.

use clap::Subcommand;
use orch_api::client::QueryOptions;
use orch_api::region::RegionTokenRequest;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Table, or_none};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum RegionCommand {
    /// List the regions that are joined to this one
    List(RegionListArgs),
    /// Create a token with which another region joins this one, by `orch server join`
    JoinToken(RegionTokenArgs),
    /// Remove a joined region, and refuse its servers from now on
    Remove(RegionRemoveArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct RegionListArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RegionTokenArgs {
    /// Name of the region that may join
    name: String,
    /// Time that the token is valid
    #[arg(long, value_name = "duration", default_value = "1h")]
    ttl: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RegionRemoveArgs {
    /// Name of the region
    name: String,
}

pub(crate) async fn run(context: &Context, command: RegionCommand) -> CommandResult {
    match command {
        RegionCommand::List(args) => list(context, &args).await?,
        RegionCommand::JoinToken(RegionTokenArgs { name, ttl }) => {
            terminal::line(context.client.create_region_token(&RegionTokenRequest { name, ttl }).await?.token);
        }
        RegionCommand::Remove(RegionRemoveArgs { name }) => {
            context.client.remove_region(&name).await?;
            terminal::line(format!("Region {name:?} removed"));
        }
    }
    Ok(SUCCESS)
}

async fn list(context: &Context, args: &RegionListArgs) -> anyhow::Result<()> {
    let (regions, _) = context.client.joined_regions(&QueryOptions::default()).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&regions)?);
    } else if regions.is_empty() {
        terminal::line("No other region is joined");
    } else {
        let mut table = Table::new(["Name", "Status", "Servers", "Replication", "Error"]);
        for region in &regions {
            let servers = region.servers.join(",");
            table.row([&*region.name, &region.status, &servers, or_none(&region.replication), or_none(&region.error)]);
        }
        terminal::out(table.render(context.style));
    }
    Ok(())
}
