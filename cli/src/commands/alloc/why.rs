//! `orch alloc why`.

use super::target;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Verbose};
use crate::terminal;
use crate::views::reasons;

#[derive(Debug, clap::Args)]
pub(crate) struct AllocWhyArgs {
    /// ID of the allocation, or a unique prefix of it
    allocation: String,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

pub(super) async fn run(context: &Context, args: AllocWhyArgs) -> CommandResult {
    let (context, alloc) = target::allocation(context, &args.allocation, false, None).await?;
    let why = context.allocation_reasons(&alloc.id).await?;
    terminal::out(if args.format.is_requested() {
        args.format.render(&why)?
    } else {
        reasons::render_alloc(&why, args.verbose, context.style)
    });
    Ok(SUCCESS)
}
