//! `orch compose config`.

use clap::ValueEnum;
use orch_compose::{Format, Project};

use super::Services;
use super::project::ProjectFlags;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, Clone, Copy, ValueEnum)]
enum OutputFormat {
    Yaml,
    Json,
}

#[derive(Debug, clap::Args)]
pub(super) struct ConfigArgs {
    #[command(flatten)]
    only: Services,
    /// Format of the output
    #[arg(long, value_name = "format", default_value = "yaml")]
    format: OutputFormat,
    /// Only check the files
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Print the names of the services
    #[arg(long)]
    services: bool,
    /// Print the names of the volumes
    #[arg(long)]
    volumes: bool,
    /// Print the names of the networks
    #[arg(long)]
    networks: bool,
    /// Print the names of the profiles
    #[arg(long)]
    profiles: bool,
    /// Print the image of each service
    #[arg(long)]
    images: bool,
}

type List = fn(&Project) -> Vec<String>;

pub(super) fn run(args: &ConfigArgs, flags: &ProjectFlags) -> CommandResult {
    let project = flags.load(&args.only.names)?;
    let lists: [(bool, List); 5] = [
        (args.services, Project::services),
        (args.volumes, Project::volumes),
        (args.networks, Project::networks),
        (args.profiles, Project::profiles),
        (args.images, Project::images),
    ];
    if let Some((_, list)) = lists.iter().find(|(is_asked, _)| *is_asked) {
        list(&project).iter().for_each(terminal::line);
    } else if !args.quiet {
        terminal::out(project.print(match args.format {
            OutputFormat::Yaml => Format::Yaml,
            OutputFormat::Json => Format::Json,
        }));
    }
    Ok(SUCCESS)
}
