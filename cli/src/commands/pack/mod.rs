//! `orch pack …`: the verbs of Nomad Pack.

mod cache;
mod deployed;
mod download;
mod info;
mod input;
mod registry;
mod render;
mod run;

use anyhow::ensure;
use clap::Subcommand;

use super::with_context;
use crate::context::GeneralOptions;
use crate::exit::CommandResult;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum PackCommand {
    /// Print the files that a pack gives, or write them to a directory; needs no agent
    Render(render::RenderArgs),
    /// Show what running a pack would change; the exit code is 0 for nothing, 1 for something, and 255 for an error
    Plan(run::PlanArgs),
    /// Run or update the jobs of a pack, and stop those that it no longer has
    Run(run::RunArgs),
    /// List the packs that are deployed, or the jobs of one
    Status(deployed::StatusArgs),
    /// Stop the jobs of a pack
    Stop(deployed::StopArgs),
    /// Stop and purge the jobs of a pack
    Destroy(deployed::DestroyArgs),
    /// Show the description and the variables of a pack
    Info(info::InfoArgs),
    /// List the packs of the registries that were added
    List(registry::ListArgs),
    /// Write files for a pack
    Generate {
        #[command(subcommand)]
        command: info::GenerateCommand,
    },
    /// Add, list, update and delete registries: git repositories with packs
    Registry {
        #[command(subcommand)]
        command: registry::RegistryCommand,
    },
    /// Fetch the packs that a pack depends on
    Deps {
        #[command(subcommand)]
        command: registry::DepsCommand,
    },
}

pub(super) fn run(general: &GeneralOptions, command: PackCommand) -> CommandResult {
    // Lets the linker drop packs from the small binaries.
    ensure!(cfg!(feature = "server"), "this edition of orch has no `pack`: use the whole one");
    match command {
        PackCommand::Render(args) => render::run(&args),
        PackCommand::Plan(args) => with_context(general, async |context| Ok(run::plan(context, &args).await)),
        PackCommand::Run(args) => with_context(general, async |context| run::run(context, &args).await),
        PackCommand::Status(args) => with_context(general, async |context| deployed::status(context, &args).await),
        PackCommand::Stop(args) => with_context(general, async |context| deployed::stop(context, &args).await),
        PackCommand::Destroy(args) => with_context(general, async |context| deployed::destroy(context, args).await),
        PackCommand::Info(args) => info::run(&args),
        PackCommand::List(args) => registry::list_packs(&args),
        PackCommand::Generate { command } => info::generate(&command),
        PackCommand::Registry { command } => registry::run(&command),
        PackCommand::Deps { command } => registry::vendor(&command),
    }
}
