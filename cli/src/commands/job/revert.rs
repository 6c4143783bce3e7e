//! `orch job revert`.

use anyhow::{Context as _, bail};
use orch_api::client::QueryOptions;

use super::{follow, print_warnings};
use crate::context::Context;
use crate::exit::CommandResult;
use crate::output::Verbose;
use crate::resolve;

#[derive(Debug, clap::Args)]
pub(crate) struct JobRevertArgs {
    /// ID of the job, or a unique prefix of it
    job: String,
    /// Number or tag of the version
    version: String,
    /// Do not wait for the deployment; print the evaluation ID and exit
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    verbose: Verbose,
}

pub(crate) async fn run(context: &Context, args: JobRevertArgs) -> CommandResult {
    let found = resolve::job(context, &args.job).await?;
    let context = context.in_namespace(&found.namespace);
    let version = match args.version.parse() {
        Ok(version) => version,
        Err(_) => tagged(&context, &found.id, &args.version).await?,
    };
    let reverted = context.client.revert_job(&found.id, version, None).await;
    let response = reverted.with_context(|| format!("cannot revert job {:?}", found.id))?;
    print_warnings(context.style, &response.warnings);
    follow(&context, &response.eval_id, args.detach, args.verbose).await
}

/// The number of the version with this tag.
async fn tagged(context: &Context, job: &str, tag: &str) -> anyhow::Result<u64> {
    let (response, _) = context.client.job_versions(job, false, &QueryOptions::default()).await?;
    let has_tag = |job: &&std::sync::Arc<orch_model::Job>| {
        job.version_tag.as_ref().is_some_and(|version_tag| version_tag.name == tag)
    };
    match response.versions.iter().find(has_tag) {
        Some(job) => Ok(job.version),
        None => {
            bail!("job {job:?} has no version with the tag {tag:?}; see `{}`", context.command("job history", &[job]))
        }
    }
}
