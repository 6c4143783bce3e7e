//! Rules 10: the settings, addresses and intentions of the mesh.

use orch_model::mesh::IntentionAction::{Allow, Deny};
use orch_model::mesh::{Intention, MeshName, MeshSettings};

use super::*;

/// `first` is the index of the first of them.
pub(super) fn commands(first: u64) -> Vec<Command> {
    let range = "10.9.0.0/16".parse().unwrap();
    let settings = MeshSettings { range, isolates_namespaces: true, closes_sidecar_ports: true, node_ports: None };
    let mut job = testing::job("meshed", 1);
    job.task_groups[0].services = vec![testing::mesh_service("db")];
    let created = StateIndex(first + 1);
    let version = JobVersionKey { job: job.key(), created, version: 0 };
    let mut plan = Plan::new(PlanId::from_uuid(uuid(990)), EvalId::from_uuid(uuid(990)), version, created);
    plan.placements = vec![Placement { index: 0, usage: Usage::default(), ..placement(990, 11) }];
    let db = || MeshName::new("default", "db");
    let rule = |action, source| Intention {
        ports: vec![5432],
        description: "for the shop".into(),
        ..Intention::new(action, MeshName::source(source, "default"), db())
    };
    let change = |change| Command::ChangeIntentions(ChangeIntentions { namespace: "default".into(), change }.into());
    vec![
        Command::MaintainMesh(MaintainMesh { settings }),
        register(job, 990),
        Command::ApplyPlans(ApplyPlans { plans: vec![plan] }),
        // Without the service, whose address becomes idle.
        register(testing::job("meshed", 1), 991),
        change(IntentionChange::Replace { destination: db(), intentions: vec![rule(Allow, "old"), rule(Allow, "*")] }),
        change(IntentionChange::Create(rule(Allow, "apps/web"))),
        change(IntentionChange::Put(rule(Deny, "*"))),
        change(IntentionChange::Delete(rule(Allow, "old").key())),
    ]
}
