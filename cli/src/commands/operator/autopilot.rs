//! `orch operator autopilot …`.

use anyhow::ensure;
use clap::Subcommand;
use orch_api::operator::{AutopilotConfiguration, AutopilotHealth};
use serde_json::Value;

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
    /// Show the settings by which the leader adds and removes servers
    GetConfig {
        #[command(flatten)]
        format: DataFormat,
    },
    /// Change those settings; they then replace the `autopilot` blocks of all servers
    SetConfig(SetConfigArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct SetConfigArgs {
    /// Remove a dead server once another has replaced it
    #[arg(long, value_name = "bool", require_equals = true, num_args = 0..=1, default_missing_value = "true", hide_possible_values = true)]
    cleanup_dead_servers: Option<bool>,
    /// Number of voters that this removal leaves at least
    #[arg(long, value_name = "number")]
    min_quorum: Option<u16>,
    /// Number of log entries that a new server may lack when it gets its vote
    #[arg(long, value_name = "number")]
    max_trailing_logs: Option<u64>,
    /// Only for servers of Nomad: time without a response after which a server is unhealthy
    #[arg(long, value_name = "duration")]
    last_contact_threshold: Option<String>,
    /// Only for servers of Nomad: time that a new server must be healthy before it gets its vote
    #[arg(long, value_name = "duration")]
    server_stabilization_time: Option<String>,
}

pub(super) async fn run(context: &Context, command: AutopilotCommand) -> CommandResult {
    terminal::out(match command {
        AutopilotCommand::Health { format } => {
            let health = context.client.autopilot_health().await?;
            if format.is_requested() { format.render(&health)? } else { render(&health, context.style) }
        }
        AutopilotCommand::GetConfig { format } => {
            let config = context.client.autopilot_configuration().await?;
            if format.is_requested() { format.render(&config)? } else { render_config(&config) }
        }
        AutopilotCommand::SetConfig(args) => set_config(context, args).await?,
    });
    Ok(SUCCESS)
}

async fn set_config(context: &Context, args: SetConfigArgs) -> anyhow::Result<String> {
    let stored = context.client.autopilot_configuration().await?;
    let time = |given: Option<String>, stored: &Value| given.map_or_else(|| stored.clone(), Value::from);
    let wanted = AutopilotConfiguration {
        cleanup_dead_servers: args.cleanup_dead_servers.unwrap_or(stored.cleanup_dead_servers),
        min_quorum: args.min_quorum.unwrap_or(stored.min_quorum),
        max_trailing_logs: args.max_trailing_logs.unwrap_or(stored.max_trailing_logs),
        last_contact_threshold: time(args.last_contact_threshold, &stored.last_contact_threshold),
        server_stabilization_time: time(args.server_stabilization_time, &stored.server_stabilization_time),
        ..stored
    };
    let is_written = context.client.set_autopilot_configuration(&wanted).await?;
    ensure!(is_written, "the settings were changed by another request meanwhile: run the command again");
    Ok("Configuration updated!\n".to_owned())
}

fn render_config(config: &AutopilotConfiguration) -> String {
    let time = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let rows = [
        ("CleanupDeadServers", config.cleanup_dead_servers.to_string()),
        ("LastContactThreshold", time(&config.last_contact_threshold)),
        ("MaxTrailingLogs", config.max_trailing_logs.to_string()),
        ("MinQuorum", config.min_quorum.to_string()),
        ("ServerStabilizationTime", time(&config.server_stabilization_time)),
        ("EnableRedundancyZones", config.enable_redundancy_zones.to_string()),
        ("DisableUpgradeMigration", config.disable_upgrade_migration.to_string()),
        ("EnableCustomUpgrades", config.enable_custom_upgrades.to_string()),
    ];
    rows.map(|(name, value)| format!("{name} = {value}\n")).concat()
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
