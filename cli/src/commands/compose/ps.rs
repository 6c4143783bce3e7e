//! `orch compose ps`.

use orch_model::allocation::DesiredStatus;

use super::Services;
use super::project::ProjectFlags;
use super::running::{Deployed, Instance, has_ended};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{Table, duration, now, short_id};
use crate::terminal;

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
}

pub(super) async fn run(context: &Context, args: &PsArgs, flags: &ProjectFlags) -> CommandResult {
    let deployed = Deployed::find(context, flags, &args.only.names).await?;
    let mut instances = deployed.instances(context, &args.only.names).await?;
    // Of the ended ones, only the newest is the instance's present state.
    let present: Vec<(String, u64)> =
        instances.iter().map(|instance| (instance.name(), instance.alloc.create_index)).collect();
    let is_newest = |instance: &Instance| {
        !present.iter().any(|(name, index)| *index > instance.alloc.create_index && *name == instance.name())
    };
    instances.retain(|instance| !has_ended(&instance.alloc) || args.all && is_newest(instance));
    if args.quiet {
        instances.iter().for_each(|instance| terminal::line(&instance.alloc.id));
        return Ok(SUCCESS);
    }
    let mut table = Table::new(["NAME", "IMAGE", "SERVICE", "NODE", "ALLOCATION", "STATUS", "PORTS"]);
    for instance in &instances {
        let mut tasks = deployed.jobs.iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.tasks);
        let image =
            tasks.find(|task| task.name == instance.service).and_then(|task| task.config.get("image")?.as_str());
        let ports = if has_ended(&instance.alloc) { Vec::new() } else { instance.ports(context).await? };
        table.row([
            format!("{}-{}", deployed.project.name(), instance.name()),
            image.unwrap_or_default().to_owned(),
            instance.service.clone(),
            instance.alloc.node_name.clone(),
            short_id(&instance.alloc.id).to_owned(),
            status(context, instance).await,
            ports.into_iter().map(|port| port.mapping).collect::<Vec<_>>().join(", "),
        ]);
    }
    terminal::out(table.render(context.style));
    Ok(SUCCESS)
}

async fn status(context: &Context, instance: &Instance) -> String {
    let Some(task) = instance.task().filter(|_| instance.is_running()) else {
        return match (has_ended(&instance.alloc), instance.exit_code()) {
            (true, Some(code)) => format!("Exited ({code})"),
            (true, None) => format!("Ended ({})", instance.alloc.client_status),
            (false, Some(code)) => format!("Restarting ({code})"),
            (false, None) if instance.start_error().is_some() => "Failing to start".to_owned(),
            (false, None) => "Starting".to_owned(),
        };
    };
    if instance.alloc.desired_status != DesiredStatus::Run {
        return "Stopping".to_owned();
    }
    // The node may be out of reach.
    let checks = context.client.allocation_checks(&instance.alloc.id).await.unwrap_or_default();
    let health = match checks.values().map(|check| check.status.as_str()).max_by_key(|status| *status != "success") {
        None => "",
        Some("success") => " (healthy)",
        Some("pending") => " (health: starting)",
        Some(_) => " (unhealthy)",
    };
    format!("Up {}{health}", duration((now().0 - task.started_at.0.0) / 1_000_000_000))
}
