//! The workers that run the scheduler on this server.

use orch_api::Time;
use orch_api::agent::{SchedulerWorker, SchedulerWorkerConfig, SchedulerWorkers};
use orch_model::job::JobType;
use uuid::Uuid;

use crate::Response;
use crate::call::Call;
use crate::control::ControlPlane;
use crate::error::Error;
use crate::route::{Access, Level, Route};

/// As for the key `num_schedulers`.
const MAX_WORKERS: usize = 1024;

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Agent(Level::Read);
    const CONFIG: &str = "/v1/agent/schedulers/config";
    vec![
        Route::get("/v1/agent/schedulers", READ, "List the scheduler workers of this server", list)
            .of_every_agent()
            .answers::<SchedulerWorkers>(),
        Route::get(CONFIG, READ, "Read their number", read_config).of_every_agent().answers::<SchedulerWorkerConfig>(),
        Route::put(CONFIG, Access::Agent(Level::Write), "Change their number until the server restarts", write_config)
            .of_every_agent()
            .takes::<SchedulerWorkerConfig>()
            .answers::<SchedulerWorkerConfig>(),
    ]
}

async fn list(call: Call) -> Result<Response, Error> {
    let server = own_server(&call)?;
    let workers = server.schedulers();
    let leads = server.leads();
    let worker = |(number, id): (usize, u128)| {
        let (status, workload_status) = match (leads, number < workers.busy) {
            (false, _) => ("Paused", "Paused"),
            (true, true) => ("Started", "Scheduling"),
            (true, false) => ("Started", "WaitingToDequeue"),
        };
        SchedulerWorker {
            id: Uuid::from_u128(id).to_string(),
            enabled_schedulers: all_types(),
            started: Time(workers.started),
            status: status.into(),
            workload_status: workload_status.into(),
        }
    };
    let schedulers = (0..workers.count).zip(1..).map(worker).collect();
    call.answer(&SchedulerWorkers { server_id: server_id(&call), schedulers })
}

async fn read_config(call: Call) -> Result<Response, Error> {
    let num_schedulers = own_server(&call)?.schedulers().count;
    let enabled_schedulers = Some(all_types());
    call.answer(&SchedulerWorkerConfig { server_id: server_id(&call), num_schedulers, enabled_schedulers })
}

async fn write_config(mut call: Call) -> Result<Response, Error> {
    let wanted: SchedulerWorkerConfig = call.json().await?;
    if !(1..=MAX_WORKERS).contains(&wanted.num_schedulers) {
        return Err(Error::invalid(format!(
            "Invalid request: num_schedulers must be from 1 to {MAX_WORKERS}. To schedule nothing, pause the eval broker"
        )));
    }
    let enabled = wanted.enabled_schedulers.unwrap_or_default();
    if !enabled.is_empty() && !all_types().iter().all(|kind| enabled.contains(kind)) {
        return Err(Error::invalid("Invalid request: the leader schedules all types, so leave enabled_schedulers out"));
    }
    own_server(&call)?.set_schedulers(wanted.num_schedulers).await;
    read_config(call).await
}

fn own_server(call: &Call) -> Result<&dyn ControlPlane, Error> {
    call.agent.control.as_deref().ok_or_else(|| Error::invalid("Server only endpoint: this agent is not a server"))
}

fn server_id(call: &Call) -> String {
    format!("{}.{}", call.agent.info.name, call.agent.info.region)
}

/// `_core` is Nomad's name for garbage collection.
fn all_types() -> Vec<String> {
    JobType::ALL.iter().map(|kind| kind.as_str()).chain(["_core"]).map(str::to_owned).collect()
}
