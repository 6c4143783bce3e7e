//! An allocation whose client reports its services.

use orch_model::allocation::{AllocServices, ServiceKey, ServiceReport, ServiceStatus};
use orch_model::job::Service;

use super::*;

/// `created` is the index of the first of them.
pub(super) fn commands(created: u64) -> Vec<Command> {
    let service = Service { name: "shop-${NOMAD_ALLOC_INDEX}".into(), port_label: "http".into(), ..Service::default() };
    let mut job = testing::job("shop", 1);
    job.task_groups[0].services = vec![service.clone()];
    let version = JobVersionKey { job: key("shop"), created: StateIndex(created), version: 0 };
    let plan = Plan::new(PlanId::from_uuid(uuid(90)), EvalId::from_uuid(uuid(70)), version, StateIndex(created));
    let mut placing = placement(70, 2);
    (placing.index, placing.usage) = (0, Usage::default());
    let report = ServiceReport {
        is_restarting: false,
        key: ServiceKey::of(None, &service),
        status: ServiceStatus::Passing,
        address: "10.0.0.2".into(),
        port: 8080,
    };
    let services = AllocServices {
        services: vec![report],
        addresses: Vec::new(),
        variables: [("NOMAD_ALLOC_INDEX".into(), "0".into())].into(),
    };
    let mut running = update(70, ClientStatus::Running);
    if let Command::UpdateAllocs(update) = &mut running {
        update.updates[0].1.services = Some(Arc::new(services));
    }
    vec![
        register(job, 70),
        Command::ApplyPlans(ApplyPlans { plans: vec![Plan { placements: vec![placing], ..plan }] }),
        running,
    ]
}
