//! `orch job tag …`.

use clap::Subcommand;
use orch_api::job::TagVersionRequest;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::{resolve, terminal};

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum JobTagCommand {
    /// Name a version of a job, so that it is kept and can be compared with and reverted to by that name
    Apply(JobTagApplyArgs),
    /// Remove the name of a version
    Unset(JobTagUnsetArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct JobTagApplyArgs {
    /// ID of the job, or a unique prefix of it
    job: String,
    /// Name of the tag
    #[arg(long, value_name = "name")]
    name: String,
    /// Description of the tag
    #[arg(long, value_name = "text", default_value = "", hide_default_value = true)]
    description: String,
    /// Number of the version [default: the newest]
    #[arg(long, value_name = "n")]
    version: Option<u64>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct JobTagUnsetArgs {
    /// ID of the job, or a unique prefix of it
    job: String,
    /// Name of the tag
    #[arg(long, value_name = "name")]
    name: String,
}

pub(super) async fn run(context: &Context, command: JobTagCommand) -> CommandResult {
    match command {
        JobTagCommand::Apply(args) => {
            let found = resolve::job(context, &args.job).await?;
            let request = TagVersionRequest { version: args.version, description: args.description };
            context.in_namespace(&found.namespace).client.tag_job_version(&found.id, &args.name, &request).await?;
            let version = args.version.map_or("the newest version".to_owned(), |version| format!("version {version}"));
            terminal::line(format!("Tagged {version} of job {:?} as {:?}", found.id, args.name));
        }
        JobTagCommand::Unset(args) => {
            let found = resolve::job(context, &args.job).await?;
            context.in_namespace(&found.namespace).client.untag_job_version(&found.id, &args.name).await?;
            terminal::line(format!("Removed tag {:?} from job {:?}", args.name, found.id));
        }
    }
    Ok(SUCCESS)
}
