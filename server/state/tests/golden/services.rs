//! An allocation whose client reports its services.

use orch_model::allocation::{AllocServices, ServiceKey, ServiceReport, ServiceStatus};
use orch_model::job::Service;

use super::*;

/// `created` is the index of the first of them.
pub(super) fn commands(created: u64) -> Vec<Command> {
    let mut job = testing::job("shop", 1);
    job.task_groups[0].services = vec![service()];
    let version = JobVersionKey { job: key("shop"), created: StateIndex(created), version: 0 };
    let plan = Plan::new(PlanId::from_uuid(uuid(90)), EvalId::from_uuid(uuid(70)), version, StateIndex(created));
    let mut placing = placement(70, 2);
    (placing.index, placing.usage) = (0, Usage::default());
    let running = report(ServiceReport { status: ServiceStatus::Passing, ..ServiceReport::default() });
    vec![
        register(job, 70),
        Command::ApplyPlans(ApplyPlans { plans: vec![Plan { placements: vec![placing], ..plan }] }),
        running,
    ]
}

pub(super) fn commands_of_rules_9() -> Vec<Command> {
    let details = ServiceReport {
        status: ServiceStatus::Critical,
        variables: [("NOMAD_ALLOC_INDEX".into(), "own".into())].into(),
        failure: "check GET /health: 404".into(),
        ..ServiceReport::default()
    };
    vec![Command::RaiseVersion(RaiseVersion { version: 9 }), report(details)]
}

fn service() -> Service {
    Service { name: "shop-${NOMAD_ALLOC_INDEX}".into(), port_label: "http".into(), ..Service::default() }
}

fn report(status: ServiceReport) -> Command {
    let report =
        ServiceReport { key: ServiceKey::of(None, &service()), address: "10.0.0.2".into(), port: 8080, ..status };
    let services = AllocServices {
        services: vec![report],
        outlives_update: false,
        stands_in: false,
        addresses: Vec::new(),
        variables: [("NOMAD_ALLOC_INDEX".into(), "0".into())].into(),
    };
    let mut running = update(70, ClientStatus::Running);
    if let Command::UpdateAllocs(update) = &mut running {
        update.updates[0].1.services = Some(Arc::new(services));
    }
    running
}
