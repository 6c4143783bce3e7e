//! `orch compose …`. The crate `orch-compose` reads and translates the files; these commands act on the result.

mod config;
mod convert;
mod engine;
mod exec;
mod exits;
mod home;
mod input;
mod lifecycle;
mod logs;
mod prepare;
mod progress;
mod project;
mod ps;
mod rivals;
mod run;
mod running;
mod submit;
mod up;
mod volumes;

use anyhow::ensure;
use clap::Subcommand;
use orch_api::client::Error;
use orch_model::Namespace;

use self::project::{FileFlag, ProjectFlags};
use super::with_context;
use crate::context::{Context, GeneralOptions};
use crate::exit::CommandResult;
use crate::terminal;

#[derive(Debug, clap::Args)]
#[command(disable_help_subcommand = true)]
pub(crate) struct ComposeArgs {
    #[command(flatten)]
    project: ProjectFlags,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create and start the services, or update those that have changed, and follow their logs
    Up(WithFiles<up::UpArgs>),
    /// Stop and remove the services; their volumes stay
    Down(WithFiles<lifecycle::DownArgs>),
    /// List the instances of the services
    Ps(WithFiles<ps::PsArgs>),
    /// Show the output of the services
    Logs(logs::LogsArgs),
    /// Run a command in a running service
    Exec(WithFiles<exec::ExecArgs>),
    /// Run a command in a new container of a service, and exit with its code
    Run(WithFiles<run::RunArgs>),
    /// Restart the containers of services, one after the other
    Restart(WithFiles<Services>),
    /// Stop services, without removing them
    Stop(WithFiles<lifecycle::StopArgs>),
    /// Start stopped services again
    Start(WithFiles<Services>),
    /// Build the images of services on this machine; the next up replaces the services whose image has changed
    Build(WithFiles<engine::BuildArgs>),
    /// Pull the images of services on this machine; the next up replaces the services whose image has changed
    Pull(WithFiles<Services>),
    /// Push the images that were built on this machine, so that other nodes can run them after the next up
    Push(WithFiles<Services>),
    /// Print the project with its files merged and its variables replaced
    Config(WithFiles<config::ConfigArgs>),
    /// Print the job files that up would submit
    Convert(WithFiles<convert::ConvertArgs>),
}

// `-f` cannot be a flag of all verbs, because after `logs` it means follow.
#[derive(Debug, clap::Args)]
struct WithFiles<T: clap::Args> {
    #[command(flatten)]
    files: FileFlag,
    #[command(flatten)]
    args: T,
}

impl<T: clap::Args> WithFiles<T> {
    fn add_to(self, flags: &mut ProjectFlags) -> T {
        flags.add_files(self.files);
        self.args
    }
}

#[derive(Debug, Default, clap::Args)]
struct Services {
    /// Only these services
    #[arg(value_name = "service")]
    names: Vec<String>,
}

pub(super) fn run(general: &GeneralOptions, ComposeArgs { mut project, verb }: ComposeArgs) -> CommandResult {
    // Lets the linker drop the translation from the small binaries.
    ensure!(cfg!(feature = "server"), "this edition of orch has no `compose`: use the whole one");
    match verb {
        Verb::Config(verb) => config::run(&verb.add_to(&mut project), &project),
        Verb::Convert(verb) => convert::run(&verb.add_to(&mut project), &project),
        verb => with_context(general, async |context| dispatch(context, project, verb).await).map_err(suggest_agent),
    }
}

async fn dispatch(context: &Context, mut flags: ProjectFlags, verb: Verb) -> CommandResult {
    let namespace = context.namespace();
    ensure!(namespace != "*", "a project is in one namespace: name it with -namespace");
    flags.namespace = if namespace == Namespace::DEFAULT { String::new() } else { namespace.to_owned() };
    match verb {
        Verb::Up(verb) => Box::pin(up::run(context, &verb.add_to(&mut flags), &flags)).await,
        Verb::Down(verb) => lifecycle::down(context, &verb.add_to(&mut flags), &flags).await,
        Verb::Ps(verb) => ps::run(context, &verb.add_to(&mut flags), &flags).await,
        Verb::Logs(args) => logs::run(context, &args, &flags).await,
        Verb::Exec(verb) => exec::run(context, verb.add_to(&mut flags), &flags).await,
        Verb::Run(verb) => run::run(context, verb.add_to(&mut flags), &flags).await,
        Verb::Restart(verb) => lifecycle::restart(context, &verb.add_to(&mut flags).names, &flags).await,
        Verb::Stop(verb) => lifecycle::stop(context, &verb.add_to(&mut flags), &flags).await,
        Verb::Start(verb) => lifecycle::start(context, &verb.add_to(&mut flags).names, &flags).await,
        Verb::Build(verb) => engine::build(context, &verb.add_to(&mut flags), &flags).await,
        Verb::Pull(verb) => engine::pull(context, &verb.add_to(&mut flags).names, &flags).await,
        Verb::Push(verb) => engine::push(context, &verb.add_to(&mut flags).names, &flags).await,
        Verb::Config(_) | Verb::Convert(_) => unreachable!("`run` handles these"),
    }
}

/// Users of Compose expect no cluster, so they are told how to get one.
fn suggest_agent(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(Error::Unreachable { address, .. }) => anyhow::anyhow!(
            "No agent answers at {address}. To start one on this machine: sudo orch agent -dev -data-dir /var/lib/orch-dev"
        ),
        _ => error,
    }
}

/// Prints one line of progress, in the columns of Compose.
fn report(context: &Context, kind: &str, name: &str, state: &str) {
    terminal::err(format!(" {} {kind:7} {name}  {}", context.style.green("✔"), state));
}
