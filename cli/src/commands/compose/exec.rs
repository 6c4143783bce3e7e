//! `orch compose exec`.

use anyhow::Context as _;
use orch_api::client::ExecOptions;

use super::project::ProjectFlags;
use super::running::Deployed;
use crate::context::Context;
use crate::exit::CommandResult;
use crate::interactive::SessionOptions;

#[derive(Debug, clap::Args)]
pub(super) struct ExecArgs {
    /// Name of the service
    service: String,
    /// Command to run and its arguments, which may include flags
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
    /// Number of the instance, from 1 [default: the first that runs]
    #[arg(long, value_name = "n")]
    index: Option<u32>,
    /// Give the command no terminal
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY")]
    no_terminal: bool,
    /// Give the command a terminal also if this command has none
    #[arg(short = 't', long = "it", aliases = ["ti", "tty"], conflicts_with = "no_terminal")]
    terminal: bool,
}

pub(super) async fn run(context: &Context, args: ExecArgs, flags: &ProjectFlags) -> CommandResult {
    let services = [args.service.clone()];
    let instances = Deployed::expect(context, flags, &services).await?.instances(context, &services).await?;
    let mut running = instances.iter().filter(|instance| instance.is_running());
    let instance = running.find(|instance| args.index.is_none_or(|index| index == instance.number()));
    let instance = instance.with_context(|| format!("no such instance of service {:?} runs", args.service))?;
    let session = SessionOptions::with_input((args.terminal || args.no_terminal).then_some(args.terminal));
    let options = ExecOptions { task: args.service, command: args.command, tty: session.tty };
    session.run(context.client.exec(&instance.alloc.id, &options).await?).await
}
