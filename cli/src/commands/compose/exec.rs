//! `orch compose exec`.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context as _, ensure};
use orch_api::client::ExecOptions;

use super::engine::LocalEngine;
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
    #[arg(short = 'T', long = "no-tty", aliases = ["no-TTY", "iT", "Ti"])]
    no_terminal: bool,
    /// Give the command a terminal also if this command has none
    #[arg(short = 't', long = "it", aliases = ["ti", "tty"], conflicts_with = "no_terminal")]
    terminal: bool,
    /// User to run as. This flag and the next three need the service to run on this machine
    #[arg(short = 'u', long, value_name = "name")]
    user: Option<String>,
    /// Directory to run in
    #[arg(short = 'w', long, value_name = "path")]
    workdir: Option<String>,
    /// Set an environment variable; repeatable
    #[arg(short = 'e', long = "env", value_name = "key=value")]
    environment: Vec<String>,
    /// Leave the command running in the background
    #[arg(short = 'd', long)]
    detach: bool,
}

impl ExecArgs {
    /// The flags that only the engine's own `exec` has.
    fn engine_flags(&self) -> Vec<String> {
        let mut flags = Vec::from_iter(self.user.iter().map(|user| format!("--user={user}")));
        flags.extend(self.workdir.iter().map(|path| format!("--workdir={path}")));
        flags.extend(self.environment.iter().map(|variable| format!("--env={variable}")));
        flags.extend(self.detach.then(|| "--detach".to_owned()));
        flags
    }
}

pub(super) async fn run(context: &Context, args: ExecArgs, flags: &ProjectFlags) -> CommandResult {
    let services = [args.service.clone()];
    let deployed = Deployed::expect(context, flags, &services).await?;
    let instances = deployed.instances(context, &services).await?;
    let mut running = instances.iter().filter(|instance| instance.is_running());
    let instance = running.find(|instance| args.index.is_none_or(|index| index == instance.number()));
    let instance = instance.with_context(|| format!("no such instance of service {:?} runs", args.service))?;
    let session = SessionOptions::with_input((args.terminal || args.no_terminal).then_some(args.terminal));
    let mut engine_flags = args.engine_flags();
    if !engine_flags.is_empty() {
        // A token that may run commands as the task's user must not become another user through the agent.
        let engine = deployed.engine().unwrap_or_default();
        let prefix = if args.service.starts_with(|first: char| first.is_ascii_alphanumeric()) { "" } else { "task" };
        let container = format!("{prefix}{}-{}", args.service, instance.alloc.id);
        ensure!(
            LocalEngine::has_container(engine, &container).await,
            "-u, -w, -e and -d need the engine of node {:?}: run this there, or use `orch compose run`",
            instance.alloc.node_name
        );
        engine_flags.extend((!args.detach).then(|| "--interactive".to_owned()));
        engine_flags.extend(session.tty.then(|| "--tty".to_owned()));
        let error = Command::new(engine.name()).arg("exec").args(engine_flags).arg(container).args(args.command).exec();
        return Err(error).with_context(|| format!("cannot run {}", engine.name()));
    }
    let options = ExecOptions { task: args.service, command: args.command, tty: session.tty };
    session.run(context.client.exec(&instance.alloc.id, &options).await?).await
}
