//! Standalone services in revisions: their order beside the jobs, their owner, and their end.

use orch_model::job::{NetworkResource, Service};
use orch_model::load::ServiceName;
use orch_model::mesh::{Intention, IntentionAction, MeshName, ServicePort, ServiceSelector, StandaloneService};
use orch_state::commands::{ChangeService, StandaloneChange};

use super::submissions::{project, up};
use super::*;
use crate::{Submission, preview};

fn rendered(service: StandaloneService) -> ServiceRendering {
    let service = StandaloneService { namespace: "default".into(), ..service };
    ServiceRendering { file: format!("{}.service.hcl", service.name), service, intentions: Vec::new() }
}

fn external(name: &str, host: &str) -> ServiceRendering {
    rendered(StandaloneService { name: name.into(), external: host.into(), ..StandaloneService::default() })
}

fn selecting(name: &str, job: &str) -> ServiceRendering {
    let select = Some(ServiceSelector { job: job.into(), ..ServiceSelector::default() });
    rendered(StandaloneService { name: name.into(), select, ..StandaloneService::default() })
}

fn on_nodes(mut rendering: ServiceRendering, node_port: u16) -> ServiceRendering {
    rendering.service.ports = vec![ServicePort { name: "http".into(), port: 80, to: 80, node_port }];
    rendering
}

fn closed(name: &str) -> Intention {
    Intention::new(IntentionAction::Deny, MeshName::source("*", "default"), MeshName::destination(name, "default"))
}

/// A service job, which stays `progressing` here.
fn meshed(id: &str, service: &str) -> Job {
    let mut job = testing::job(id, 1);
    job.task_groups[0].networks = vec![NetworkResource { mode: "mesh".into(), ..NetworkResource::default() }];
    job.task_groups[0].services.push(Service { name: service.into(), port_label: "5432".into(), ..Service::default() });
    job
}

fn pruning() -> SourceSettings {
    SourceSettings { prune: true, ..SourceSettings::default() }
}

impl Leader {
    fn push_with(&mut self, jobs: Vec<Job>, services: Vec<ServiceRendering>) -> Vec<String> {
        self.commits += 1;
        self.fetch_with(SHOP, jobs.into_iter().map(file).collect(), services);
        self.settle(SHOP)
    }

    fn stored_service(&self, name: &str) -> Option<StandaloneService> {
        self.state.standalone_service(&ServiceName::new("default", name)).map(|stored| StandaloneService::clone(stored))
    }

    fn change_by_hand(&mut self, change: StandaloneChange) {
        self.write(Command::ChangeService(ChangeService { namespace: "default".into(), change }));
    }

    fn service_standing(&self, name: &str) -> (SourceJobStatus, String) {
        let service = self.report().services.into_iter().find(|service| service.name == name).unwrap();
        (service.status, service.reason)
    }
}

#[test]
fn a_service_is_written_before_the_jobs_and_changes_without_them() {
    let mut leader = Leader::new(pruning());
    let jobs = || vec![template("web", 1)];
    assert_eq!(leader.push_with(jobs(), vec![external("db", "a.test")]), ["Write service db", "Commit web"]);
    assert_eq!(leader.push_with(jobs(), vec![external("db", "a.test")]), NOTHING);
    assert_eq!(leader.push_with(jobs(), vec![external("db", "b.test")]), ["Write service db"]);
    assert_eq!(leader.stored_service("db").unwrap().external, "b.test");
    assert_eq!(leader.push_with(jobs(), Vec::new()), ["Prune service db"]);
    assert_eq!((leader.stored_service("db"), leader.report().status), (None, SourceStatus::Synced));
}

#[test]
fn a_switch_waits_for_a_ready_instance_and_goes_back_during_a_stuck_rollout() {
    let mut leader = Leader::new(pruning());
    leader.push_with(vec![template("web", 1)], vec![external("shop", "old.test")]);
    let jobs = || vec![template("web", 1), meshed("green", "green")];
    assert_eq!(leader.push_with(jobs(), vec![selecting("shop", "green")]), ["Commit green"]);
    let waiting =
        (SourceJobStatus::Waiting, "It is switched once an instance of the job \"green\" is ready".to_owned());
    assert_eq!(leader.service_standing("shop"), waiting);
    assert_eq!(leader.stored_service("shop").unwrap().external, "old.test");
    assert_eq!(leader.push_with(jobs(), vec![external("shop", "new.test")]), ["Write service shop"]);
}

#[test]
fn a_dropped_service_stays_until_the_changed_jobs_are_healthy() {
    let mut leader = Leader::new(pruning());
    leader.push_with(vec![template("web", 1)], vec![external("db", "a.test")]);
    assert_eq!(leader.push_with(vec![template("web", 1), meshed("api", "api")], Vec::new()), ["Commit api"]);
    assert_eq!(leader.service_standing("db").1, "It is deleted once the job \"api\" is healthy");
    assert_eq!(leader.push_with(vec![template("web", 1)], Vec::new()), ["Prune api", "Prune service db"]);
}

#[test]
fn a_service_does_not_wait_if_the_revision_needs_its_name_or_its_node_port() {
    let mut leader = Leader::new(pruning());
    leader.push_with(Vec::new(), vec![external("db", "a.test"), on_nodes(external("old", "a.test"), 30_080)]);
    let writes = leader.push_with(vec![meshed("pg", "db")], vec![on_nodes(external("new", "a.test"), 30_080)]);
    assert_eq!(writes, ["Prune service old", "Prune service db", "Write service new", "Commit pg"]);
}

#[test]
fn without_prune_a_dropped_service_is_an_orphan_until_somebody_deletes_it() {
    let mut leader = Leader::new(SourceSettings::default());
    leader.push_with(vec![template("web", 1)], vec![external("db", "a.test")]);
    assert_eq!(leader.push_with(vec![template("web", 1)], Vec::new()), NOTHING);
    assert_eq!(leader.service_standing("db").0, SourceJobStatus::Orphaned);
    leader.change_by_hand(StandaloneChange::Delete("db".into()));
    leader.settle(SHOP);
    assert_eq!((leader.report().services, leader.report().status), (Vec::new(), SourceStatus::Synced));
}

#[test]
fn a_commit_with_a_refused_service_writes_none_of_its_jobs() {
    let mut leader = Leader::new(pruning());
    let twins = vec![external("db", "a.test"), external("db", "b.test")];
    let foreign = Intention { destination: MeshName::new("other", "db"), ..closed("db") };
    let mut elsewhere = external("db", "a.test");
    elsewhere.service.namespace = "other".into();
    for (services, problem) in [
        (vec![on_nodes(external("db", "a.test"), 80)], "db.service.hcl: service \"db\": node port 80 is outside"),
        (twins, "is also in db.service.hcl"),
        (vec![ServiceRendering { intentions: vec![foreign], ..external("db", "a.test") }], "is not in the namespace"),
        (vec![elsewhere], "the namespace \"other\" is not the source's"),
    ] {
        assert_eq!(leader.push_with(vec![template("web", 1)], services), NOTHING);
        assert!(leader.report().error.contains(problem), "{}", leader.report().error);
    }
}

#[test]
fn a_change_by_hand_is_drift_that_diff_shows_and_sync_undoes() {
    let mut leader = Leader::new(pruning());
    leader.push_with(Vec::new(), vec![external("db", "a.test")]);
    leader.change_by_hand(StandaloneChange::Put(external("db", "b.test").service.into()));
    assert_eq!((leader.settle(SHOP), leader.report().status), (Vec::new(), SourceStatus::Drifted));
    let previewed = preview(&leader.state, leader.cluster(), &leader.source(SHOP), None).unwrap();
    assert_eq!(previewed.services[0].notes, ["It has external b.test", "It would get external a.test"]);
    assert_eq!(leader.sync(false), ["Write service db"]);
    assert_eq!(leader.stored_service("db").unwrap().external, "a.test");
}

#[test]
fn a_service_that_exists_and_differs_is_taken_only_with_adopt() {
    let mut leader = Leader::new(pruning());
    leader.change_by_hand(StandaloneChange::Put(external("db", "mine.test").service.into()));
    assert_eq!(leader.push_with(Vec::new(), vec![external("db", "a.test")]), NOTHING);
    assert_eq!(leader.service_standing("db").0, SourceJobStatus::Conflict);
    // One that it has never owned is not pruned either.
    assert_eq!(leader.push_with(vec![template("web", 1)], Vec::new()), ["Commit web"]);
    leader.apply_source(SHOP, SourceSettings { adopt: true, ..pruning() }, None);
    assert_eq!(leader.push_with(vec![template("web", 1)], vec![external("db", "a.test")]), ["Write service db"]);
}

#[test]
fn a_service_moves_between_sources_without_being_deleted() {
    let mut leader = Leader::new(pruning());
    leader.apply_source("data", pruning(), None);
    leader.fetch("data", vec![file(template("dump", 1))]);
    leader.settle("data");
    leader.push_with(vec![template("web", 1)], vec![external("db", "a.test")]);
    let created = leader.stored_service("db").unwrap();
    assert_eq!(leader.push_with(vec![template("web", 1)], Vec::new()), NOTHING);
    leader.fetch_with("data", vec![file(template("dump", 1))], vec![external("db", "a.test")]);
    assert_eq!(leader.settle(SHOP), NOTHING);
    assert_eq!(leader.settle("data"), ["Write service db"]);
    assert_eq!((leader.stored_service("db"), leader.report().services), (Some(created), Vec::new()));
}

#[test]
fn intentions_come_and_go_with_their_service() {
    let mut leader = Leader::new(pruning());
    let guarded = ServiceRendering { intentions: vec![closed("db")], ..external("db", "a.test") };
    leader.push_with(vec![template("web", 1)], vec![guarded]);
    assert!(leader.state.intention(&closed("db").key()).is_some());
    leader.push_with(vec![template("web", 1)], Vec::new());
    assert!(leader.state.intention(&closed("db").key()).is_none());
}

fn with_services(services: Vec<ServiceRendering>) -> Submission {
    Submission { services: services.into_iter().map(Arc::new).collect(), ..up([template("shop", 1)]) }
}

#[test]
fn a_submission_owns_its_services_until_a_whole_one_lacks_them() {
    let mut leader = Leader::without_source();
    let (shop, first) = (project("shop"), with_services(vec![external("db", "a.test")]));
    assert_eq!(leader.submit(&shop, &first).unwrap(), ["Write service db", "Commit shop"]);
    assert!(leader.check(&shop, &first).unwrap().command.is_none());
    assert_eq!(leader.state.revisions(&shop).next().unwrap().services, first.services);

    let rival =
        Submission { renderings: Vec::new(), takes_over: true, ..with_services(vec![external("db", "b.test")]) };
    assert!(leader.submit(&project("other"), &rival).unwrap_err().contains("belongs to the Compose project"));
    leader.change_by_hand(StandaloneChange::Delete("db".into()));
    assert_eq!(leader.submit(&shop, &first).unwrap(), ["Write service db"]);
    assert_eq!(leader.submit(&shop, &Submission { is_partial: true, ..up([]) }).unwrap(), NOTHING);
    assert_eq!(leader.submit(&shop, &up([])).unwrap(), ["Prune shop", "Prune service db"]);
    assert!(leader.state.app(&shop).is_none());
}

#[test]
fn a_submission_takes_a_service_without_an_application_only_on_request() {
    let mut leader = Leader::without_source();
    leader.change_by_hand(StandaloneChange::Put(external("db", "mine.test").service.into()));
    let submission = with_services(vec![external("db", "a.test")]);
    assert!(leader.submit(&project("shop"), &submission).unwrap_err().contains("exists, differs"));
    leader.submit(&project("shop"), &Submission { takes_over: true, ..submission }).unwrap();
    assert_eq!(leader.stored_service("db").unwrap().external, "a.test");
}

#[test]
fn the_intentions_of_a_submitted_job_are_written_and_withdrawn() {
    let mut leader = Leader::without_source();
    let shop = project("shop");
    let mut guarded = up([template("shop", 1)]);
    guarded.renderings[0].intentions.push(closed("shop"));
    leader.submit(&shop, &guarded).unwrap();
    assert!(leader.state.intention(&closed("shop").key()).is_some());
    assert!(leader.check(&shop, &guarded).unwrap().command.is_none());
    assert_eq!(leader.submit(&shop, &up([template("shop", 1)])).unwrap(), ["Commit shop"]);
    assert!(leader.state.intention(&closed("shop").key()).is_none());
}
