//! `orch job why`.

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Verbose};
use crate::views::{autoscaling, reasons, sizes};
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct JobWhyArgs {
    /// ID of the job, or a unique prefix of it
    job: String,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

pub(super) async fn run(context: &Context, args: JobWhyArgs) -> CommandResult {
    let found = resolve::job(context, &args.job).await?;
    let why = context.in_namespace(&found.namespace).job_reasons(&found.id).await?;
    terminal::out(if args.format.is_requested() {
        args.format.render(&why)?
    } else {
        reasons::render_job(&why, args.verbose, context.style)
    });
    if !args.format.is_requested() {
        terminal::out(autoscaling::render_job(context, &found.namespace, &found.id, None).await);
        terminal::out(sizes::render_job(&context.in_namespace(&found.namespace), &found.id, &|_| true).await);
    }
    Ok(SUCCESS)
}
