//! `orch job inspect`.

use anyhow::bail;
use orch_api::client::QueryOptions;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, to_json};
use crate::resolve;
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct JobInspectArgs {
    /// ID of the job, or a unique prefix of it; with -json, lists all jobs if omitted
    job: Option<String>,
    /// Print this version instead of the newest one
    #[arg(long, value_name = "n")]
    version: Option<u64>,
    #[command(flatten)]
    format: DataFormat,
    /// Print the original job file
    #[arg(long, conflicts_with = "DataFormat")]
    hcl: bool,
    /// With -hcl: also print the variables, on standard error
    #[arg(long, requires = "hcl")]
    with_vars: bool,
}

pub(crate) async fn run(context: &Context, args: JobInspectArgs) -> CommandResult {
    let Some(given) = &args.job else {
        if !args.format.is_requested() {
            bail!("This command takes one argument: <job>");
        }
        let (jobs, _) = context.client.jobs(&QueryOptions::default()).await?;
        terminal::out(args.format.render(&jobs)?);
        return Ok(SUCCESS);
    };
    let found = resolve::job(context, given).await?;
    let context = context.in_namespace(&found.namespace);
    let options = QueryOptions::default();
    let job = match args.version {
        None => context.client.job(&found.id, &options).await?.0,
        Some(version) => {
            let (response, _) = context.client.job_versions(&found.id, false, &options).await?;
            match response.versions.into_iter().find(|job| job.version == version) {
                Some(job) => std::sync::Arc::unwrap_or_clone(job),
                None => bail!("job {:?} has no version {version}", found.id),
            }
        }
    };
    if args.hcl {
        let (submission, _) = context.client.job_submission(&found.id, job.version, &options).await?;
        if args.with_vars {
            for (name, value) in &submission.variable_flags {
                terminal::err(format!("{name}={value}"));
            }
            if !submission.variables.is_empty() {
                terminal::err(&submission.variables);
            }
        }
        terminal::raw(format!("{}\n", submission.source.trim_end()));
    } else if args.format.is_requested() {
        terminal::out(args.format.render(&job)?);
    } else {
        terminal::out(to_json(&serde_json::json!({ "Job": job }))?);
    }
    Ok(SUCCESS)
}
