//! `orch operator autopilot …`.

use clap::Subcommand;
use orch_api::operator::AutopilotHealth;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Style, Table, time};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum AutopilotCommand {
    /// Show which servers keep up with the leader, and how many more may fail
    Health {
        #[command(flatten)]
        format: DataFormat,
    },
}

pub(super) async fn run(context: &Context, command: AutopilotCommand) -> CommandResult {
    let AutopilotCommand::Health { format } = command;
    let health = context.client.autopilot_health().await?;
    terminal::out(if format.is_requested() { format.render(&health)? } else { render(&health, context.style) });
    Ok(SUCCESS)
}

fn render(health: &AutopilotHealth, style: Style) -> String {
    let headings = "ID Name Address SerfStatus Version Leader Voter Healthy LastContact LastTerm LastIndex StableSince";
    let mut table = Table::new(headings.split(' '));
    for server in &health.servers {
        table.row([
            server.id.clone(),
            server.name.clone(),
            server.address.clone(),
            server.serf_status.clone(),
            server.version.clone(),
            server.leader.to_string(),
            server.voter.to_string(),
            server.healthy.to_string(),
            server.last_contact.clone(),
            server.last_term.to_string(),
            server.last_index.to_string(),
            time(server.stable_since),
        ]);
    }
    let AutopilotHealth { healthy, failure_tolerance, leader, .. } = health;
    let voters: String = health.voters.iter().flat_map(|id| ["\n\t", id.as_str()]).collect();
    format!(
        "Healthy: {healthy}\nFailureTolerance: {failure_tolerance}\nLeader: {leader}\nVoters:{voters}\nServers:\n{}",
        table.render(style)
    )
}
