//! `orch compose ps`.

use orch_model::allocation::DesiredStatus;
use serde_json::json;

use super::Services;
use super::project::ProjectFlags;
use super::running::{Deployed, Health, Instance, has_ended};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{Table, duration, now, short_id};
use crate::terminal;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ListFormat {
    Table,
    Json,
}

#[derive(Debug, clap::Args)]
pub(super) struct PsArgs {
    #[command(flatten)]
    only: Services,
    /// Also list the instances that have ended
    #[arg(short = 'a', long)]
    all: bool,
    /// Print only the IDs of their allocations
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Print only the names of their services
    #[arg(long, conflicts_with = "quiet")]
    services: bool,
    /// Format of the output; json prints an object on each line
    #[arg(long, value_name = "format", default_value = "table")]
    format: ListFormat,
}

pub(super) async fn run(context: &Context, args: &PsArgs, flags: &ProjectFlags) -> CommandResult {
    let deployed = Deployed::find(context, flags, &args.only.names).await?;
    let mut instances = deployed.instances(context, &args.only.names).await?;
    instances.retain(|instance| args.all || !has_ended(&instance.alloc));
    if args.quiet {
        instances.iter().for_each(|instance| terminal::line(&instance.alloc.id));
        return Ok(SUCCESS);
    }
    if args.services {
        instances.dedup_by(|one, other| one.service == other.service);
        instances.iter().for_each(|instance| terminal::line(&instance.service));
        return Ok(SUCCESS);
    }
    let mut table = Table::new(["NAME", "IMAGE", "SERVICE", "NODE", "ALLOCATION", "STATUS", "PORTS"]);
    for instance in &instances {
        let alloc = instance.read(context).await?;
        let Some(job) = &alloc.job else { continue };
        let mut tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
        let image =
            tasks.find(|task| task.name == instance.service).and_then(|task| task.config.get("image")?.as_str());
        let ports = instance.ports(&alloc);
        let name = format!("{}-{}", deployed.project.name(), instance.name());
        let health = instance.health(context, job).await;
        let (state, status) = status(instance, health);
        let mappings = ports.iter().map(|port| format!("{}:{}->{}", port.open_at, port.published, port.target));
        let mappings = mappings.collect::<Vec<_>>().join(", ");
        if args.format == ListFormat::Json {
            let publishers = ports
                .iter()
                .map(|port| json!({"URL": port.open_at, "PublishedPort": port.published, "TargetPort": port.target}));
            terminal::line(json!({
                "ID": instance.alloc.id, "Name": name, "Project": deployed.project.name(), "Service": instance.service,
                "Image": image, "Node": instance.alloc.node_name, "State": state, "Status": status,
                "Health": health.map(|health| format!("{health:?}").to_lowercase()).unwrap_or_default(),
                "ExitCode": instance.exit_code().filter(|_| !instance.is_running()).unwrap_or(0),
                "Ports": mappings, "Publishers": publishers.collect::<Vec<_>>(),
            }).to_string());
            continue;
        }
        table.row([
            name,
            image.unwrap_or_default().to_owned(),
            instance.service.clone(),
            instance.alloc.node_name.clone(),
            short_id(&instance.alloc.id).to_owned(),
            status,
            mappings,
        ]);
    }
    if args.format == ListFormat::Table {
        terminal::out(table.render(context.style));
    }
    Ok(SUCCESS)
}

/// The state as the engine would name it, and a text for people.
fn status(instance: &Instance, health: Option<Health>) -> (&'static str, String) {
    let Some(task) = instance.task().filter(|_| instance.is_running()) else {
        return match (has_ended(&instance.alloc), instance.exit_code()) {
            (true, Some(code)) => ("exited", format!("Exited ({code})")),
            (true, None) => ("exited", format!("Ended ({})", instance.alloc.client_status)),
            (false, Some(code)) => ("restarting", format!("Restarting ({code})")),
            (false, None) if instance.start_error().is_some() => ("created", "Failing to start".to_owned()),
            (false, None) => ("created", "Starting".to_owned()),
        };
    };
    if instance.alloc.desired_status != DesiredStatus::Run {
        return ("removing", "Stopping".to_owned());
    }
    let health = match health {
        None => "",
        Some(Health::Healthy) => " (healthy)",
        Some(Health::Starting) => " (health: starting)",
        Some(Health::Unhealthy) => " (unhealthy)",
    };
    ("running", format!("Up {}{health}", duration((now().0 - task.started_at.0.0) / 1_000_000_000)))
}
