//! Groups in the mesh, its settings, intentions, and standalone services.

use orch_model::mesh::{
    Intention, IntentionAction, MeshName, MeshSettings, ServicePort, ServiceSelector, StandaloneService,
};
use orch_state::commands::{ChangeService, StandaloneChange};

use super::*;

impl Cluster {
    /// Gives each group one of few services, so that jobs share names, and updates drop them.
    pub(super) fn join_mesh(&mut self, job: &mut Job) {
        for group in &mut job.task_groups {
            group.services.push(testing::mesh_service(&format!("db-{}", self.seed.below(4))));
        }
    }

    pub(super) fn random_mesh_settings(&mut self) -> MeshSettings {
        // The second range is the upper half of the first, so its reserved addresses may have holders.
        let range = if self.chance(50) { "10.112.0.0/26" } else { "10.112.0.32/27" }.parse().unwrap();
        MeshSettings { range, isolates_namespaces: self.chance(50), closes_sidecar_ports: true, node_ports: None }
    }

    pub(super) fn maintain_mesh(&mut self) -> String {
        let settings = self.random_mesh_settings();
        self.propose(Command::MaintainMesh(MaintainMesh { settings }), Proposer::User);
        format!("configure {settings:?}")
    }

    pub(super) fn change_intentions(&mut self) -> Option<String> {
        let namespace = self.random_tenant();
        let source = MeshName::source(self.random_item(&["web", "*"])?, namespace.as_str());
        let destination = MeshName::destination(self.random_item(&["db-0", "*"])?, namespace.as_str());
        let action = self.random_item(&[IntentionAction::Allow, IntentionAction::Deny])?;
        let ports = Vec::from_iter(self.chance(40).then_some(5432));
        let intention = Intention { ports, ..Intention::new(action, source, destination.clone()) };
        let text = intention.to_string();
        let (verb, change) = match self.seed.below(8) {
            0..3 => ("create", IntentionChange::Create(intention)),
            3..5 => ("create -replace", IntentionChange::Put(intention)),
            5..7 => ("delete", IntentionChange::Delete(intention.key())),
            _ => ("apply", IntentionChange::Replace { destination, intentions: vec![intention] }),
        };
        self.propose(Command::ChangeIntentions(ChangeIntentions { namespace, change }.into()), Proposer::User);
        Some(format!("intention {verb} {text}"))
    }

    /// Few names and node ports, so that tenants compete for ports, and one name is also that of a job's service.
    pub(super) fn random_service(&mut self, jobs: &[String]) -> Option<StandaloneService> {
        let name = self.random_item(&["front", "back", "db-0"])?.to_owned();
        let node_port = self.random_item(&[0, 30_000, 30_001])?;
        let mut service = StandaloneService {
            name,
            ports: vec![ServicePort { name: "http".into(), port: 80, to: 8000, node_port }],
            ..StandaloneService::default()
        };
        if self.chance(20) {
            service.external = "db.test".into();
        } else {
            let job = self.random_item(&jobs.iter().collect::<Vec<_>>())?.clone();
            service.select = Some(ServiceSelector { job, index: self.chance(30).then_some(0), ..Default::default() });
        }
        Some(service)
    }

    pub(super) fn change_service(&mut self) -> Option<String> {
        let namespace = self.random_tenant();
        let jobs: Vec<_> = self.state.jobs_in(namespace.as_str()).map(|job| job.id.to_string()).collect();
        let service = StandaloneService { namespace: namespace.to_string(), ..self.random_service(&jobs)? };
        let name = service.name.clone();
        let change =
            if self.chance(25) { StandaloneChange::Delete(name) } else { StandaloneChange::Put(service.into()) };
        let text = format!("service {change:?}");
        self.propose(Command::ChangeService(ChangeService { namespace, change }), Proposer::User);
        Some(text)
    }
}
