//! Standalone services beside jobs and intentions.

use orch_model::job::Port;
use orch_model::mesh::{Intention, IntentionAction, MeshName, ServicePort, ServiceSelector, StandaloneService};

use super::mesh::mesh_job;
use super::*;

fn selecting(name: &str, node_port: u16) -> StandaloneService {
    StandaloneService {
        name: name.into(),
        namespace: "default".into(),
        select: Some(ServiceSelector { job: "shop".into(), ..ServiceSelector::default() }),
        ports: vec![ServicePort { name: "http".into(), port: 80, to: 8000, node_port }],
        ..StandaloneService::default()
    }
}

fn external(name: &str) -> StandaloneService {
    StandaloneService { select: None, external: "db.test".into(), ..selecting(name, 0) }
}

impl Log {
    fn accepts(&mut self, command: Command) -> bool {
        !matches!(self.apply(command).reply, Reply::Rejected(_))
    }

    fn accepts_service(&mut self, service: StandaloneService) -> bool {
        let change = StandaloneChange::Put(service.into());
        self.accepts(Command::ChangeService(ChangeService { namespace: "default".into(), change }))
    }

    fn accepts_job(&mut self, job: Job) -> bool {
        let eval_id = EvalId::from_uuid(uuid::Uuid::from_u128((1000 + self.state.last_index().0).into()));
        self.accepts(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))))
    }
}

#[test]
fn a_node_port_and_a_static_port_exclude_each_other_whichever_comes_first() {
    let mut log = Log::of_cluster(1, RULES);
    let mut job = mesh_job("shop", &[]);
    job.task_groups[0].networks[0].reserved_ports.push(Port { label: "http".into(), value: 30_080, ..Port::default() });
    assert!(log.accepts_job(job.clone()));
    assert!(!log.accepts_service(selecting("front", 30_080)), "although the job has no allocation");

    assert!(log.accepts_job(mesh_job("shop", &[])));
    assert!(log.accepts_service(selecting("front", 30_080)));
    assert!(!log.accepts_service(selecting("rival", 30_080)));
    assert!(!log.accepts_job(job.clone()));
    let eval_id = EvalId::from_uuid(uuid::Uuid::from_u128(999));
    let revert = RevertJob { key: job.key(), to_version: 0, enforce_prior: None, eval_id, submitter: None };
    assert!(!log.accepts(Command::RevertJob(revert)));
}

#[test]
fn an_external_host_shares_its_name_only_with_a_scoped_service() {
    let mut log = Log::of_cluster(1, RULES);
    assert!(log.accepts_job(mesh_job("shop", &["cache"])));
    assert!(!log.accepts_service(external("cache")));
    assert!(log.accepts_service(external("db")));

    let mut job = mesh_job("store", &["DB"]);
    assert!(!log.accepts_job(job.clone()));
    job.task_groups[0].services[0].meta.insert("orch_scope".into(), "store".into());
    assert!(log.accepts_job(job));
}

#[test]
fn the_version_to_which_a_job_may_revert_keeps_its_port_and_its_name() {
    let mut log = Log::of_cluster(1, RULES);
    let mut job = mesh_job("shop", &["db"]);
    job.task_groups[0].networks[0].reserved_ports.push(Port { label: "http".into(), value: 30_080, ..Port::default() });
    assert!(log.accepts_job(job.clone()));
    assert!(log.accepts(Command::SetJobStability(SetJobStability { key: job.key(), version: 0, stable: true })));
    assert!(log.accepts_job(mesh_job("shop", &[])));
    assert!(!log.accepts_service(selecting("front", 30_080)));
    assert!(!log.accepts_service(external("db")));
}

#[test]
fn an_intention_for_the_port_of_a_service_guards_the_port_of_its_instances() {
    let mut log = Log::of_cluster(1, RULES);
    let [source, destination] = ["web", "front"].map(|name| MeshName::new("default", name));
    let denial = Intention { ports: vec![80], ..Intention::new(IntentionAction::Deny, source, destination) };
    let change = ChangeIntentions { namespace: "default".into(), change: IntentionChange::Create(denial) };
    assert!(log.accepts(Command::ChangeIntentions(change.into())));
    assert!(log.accepts_service(selecting("front", 0)));
    assert_eq!(log.state.mesh_policy("default", ["front".to_owned()].into()).intentions[0].ports, [80, 8000]);
}
