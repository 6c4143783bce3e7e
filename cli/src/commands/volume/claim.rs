//! `orch volume claim …`.

use clap::Subcommand;
use orch_api::client::QueryOptions;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Table, Verbose};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum VolumeClaimCommand {
    /// List the claims of jobs on host volumes
    List(VolumeClaimListArgs),
    /// Delete a claim, so that the allocation may use another volume
    Delete(VolumeClaimDeleteArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeClaimListArgs {
    /// Show only claims of this job
    #[arg(long, value_name = "job", default_value = "", hide_default_value = true)]
    job: String,
    /// Show only claims of this task group
    #[arg(long, value_name = "group", default_value = "", hide_default_value = true)]
    group: String,
    /// Show only claims on volumes with this name
    #[arg(long = "volume-name", value_name = "name", default_value = "", hide_default_value = true)]
    volume_name: String,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeClaimDeleteArgs {
    /// Full ID of the claim
    claim: String,
}

pub(super) async fn run(context: &Context, command: VolumeClaimCommand) -> CommandResult {
    match command {
        VolumeClaimCommand::List(args) => list(context, args).await,
        VolumeClaimCommand::Delete(args) => {
            context.client.delete_volume_claim(&args.claim).await?;
            terminal::line(format!("Successfully deleted claim {:?}", args.claim));
            Ok(SUCCESS)
        }
    }
}

async fn list(context: &Context, args: VolumeClaimListArgs) -> CommandResult {
    let params = [("job_id", &args.job), ("task_group", &args.group), ("volume_name", &args.volume_name)];
    let params = params.map(|(name, value)| (name, value.as_str()));
    let (claims, _) = context.client.volume_claims(&QueryOptions::default(), &params).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&claims)?);
    } else if claims.is_empty() {
        terminal::line("No volume claims");
    } else {
        let mut table = Table::new(["ID", "Namespace", "Job ID", "Volume ID", "Volume Name"]);
        for claim in claims {
            let volume = args.verbose.id(&claim.volume_id);
            table.row([claim.id, claim.namespace, claim.job_id, volume, claim.volume_name]);
        }
        terminal::out(table.render(context.style));
    }
    Ok(SUCCESS)
}
