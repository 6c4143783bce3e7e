//! Autopilot: the health of the servers, and the settings by which the leader adds and removes them.

use http::StatusCode;
use orch_api::operator::{AutopilotConfiguration, AutopilotHealth};
use orch_model::operator::{AutopilotConfig, StoredAutopilot};
use orch_model::{Nanos, StateIndex};
use orch_state::Command;
use orch_state::commands::SetAutopilot;
use serde_json::Value;

use crate::Response;
use crate::call::{Call, query};
use crate::control::{Scope, Table};
use crate::error::{Error, Kind};
use crate::route::{Access, Level, Route, number};

/// A time that orch does not let operators change.
struct FixedTime {
    field: &'static str,
    value: &'static str,
    /// Accepted, too: scripts for Nomad send every field.
    default_of_nomad: &'static str,
}

const DEAD_AFTER: FixedTime = FixedTime { field: "LastContactThreshold", value: "30s", default_of_nomad: "200ms" };
const STABILIZATION: FixedTime = FixedTime { field: "ServerStabilizationTime", value: "0s", default_of_nomad: "10s" };

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Operator(Level::Read);
    const PATH: &str = "/v1/operator/autopilot/configuration";
    vec![
        Route::get(
            "/v1/operator/autopilot/health",
            READ,
            "Health of the servers; status 429 if one is unhealthy",
            health,
        )
        .answers::<AutopilotHealth>()
        .of_leader(),
        Route::get(PATH, READ, "Read the settings of autopilot", read).reads::<AutopilotConfiguration>(),
        Route::put(PATH, Access::Operator(Level::Write), "Change the settings of autopilot", write)
            .params(&[number("cas", "Only if the settings were last changed at this index")])
            .takes::<AutopilotConfiguration>()
            .answers::<bool>(),
    ]
}

async fn health(call: Call) -> Result<Response, Error> {
    let health = call.agent.control()?.autopilot_health()?;
    let mut response = call.answer(&health)?;
    if !health.healthy {
        *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
    }
    Ok(response)
}

async fn read(call: Call) -> Result<Response, Error> {
    let configured = StoredAutopilot { config: call.agent.control()?.configured_autopilot(), ..Default::default() };
    query::object(&call, &[Scope::Table(Table::SchedulerConfig)], |view| {
        let StoredAutopilot { config, create_index, modify_index } = view.meta().autopilot.unwrap_or(configured);
        Ok(AutopilotConfiguration {
            cleanup_dead_servers: config.cleanup_dead_servers,
            last_contact_threshold: DEAD_AFTER.value.into(),
            max_trailing_logs: config.max_trailing_logs,
            min_quorum: u16::try_from(config.min_quorum).unwrap_or(u16::MAX),
            server_stabilization_time: STABILIZATION.value.into(),
            create_index: create_index.0,
            modify_index: modify_index.0,
            ..AutopilotConfiguration::default()
        })
    })
    .await
}

async fn write(mut call: Call) -> Result<Response, Error> {
    let wanted: AutopilotConfiguration = call.json().await?;
    DEAD_AFTER.check(&wanted.last_contact_threshold)?;
    STABILIZATION.check(&wanted.server_stabilization_time)?;
    if wanted.enable_redundancy_zones || wanted.enable_custom_upgrades {
        return Err(Error::invalid("EnableRedundancyZones and EnableCustomUpgrades are not supported: leave them out"));
    }
    let AutopilotConfiguration { cleanup_dead_servers, min_quorum, max_trailing_logs, .. } = wanted;
    let config = AutopilotConfig { cleanup_dead_servers, min_quorum: min_quorum.into(), max_trailing_logs };
    let check_index = call.params.number("cas")?.map(StateIndex);
    match call.propose(Command::SetAutopilot(SetAutopilot { config, check_index })).await {
        Ok(committed) => call.written(&true, committed.index),
        Err(error) if error.kind() == Kind::Conflict => call.answer(&false),
        Err(error) => Err(error),
    }
}

impl FixedTime {
    /// `given` is a text such as `10s`, or nanoseconds.
    fn check(&self, given: &Value) -> Result<(), Error> {
        let time = match given {
            Value::Null => Some(Nanos::ZERO),
            Value::String(text) => text.parse().ok(),
            other => other.as_i64().map(Nanos),
        };
        if ["0s", self.value, self.default_of_nomad].iter().any(|text| text.parse().ok() == time) {
            return Ok(());
        }
        Err(Error::invalid(format!("{} is fixed at {}: leave it out", self.field, self.value)))
    }
}
