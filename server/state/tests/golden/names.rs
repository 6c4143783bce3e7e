//! The commands and fields of rules 11.

use orch_model::mesh::{ServicePort, ServiceSelector, StandaloneService};
use orch_model::service::RoutedHost;
use orch_state::commands::{
    ChangeQueue, ChangeService, HoldHosts, HolderChange, QueueChange, RaiseVersion, StandaloneChange, StepClock,
};

use super::*;

pub(super) fn commands() -> Vec<Command> {
    let hold = |host| HolderChange { host, from: None, to: Some(("default".into(), StateIndex(5))) };
    let freed = || RoutedHost::Literal("old.example.com".into());
    let hosts = [RoutedHost::Literal("shop.example.com".into()), RoutedHost::OfService("shop".into()), freed()];
    let free = HolderChange { host: freed(), from: Some("default".into()), to: None };
    let task = TaskState { guesses_namespaces: true, request_limit: 16, ..TaskState::default() };
    let guessing = AllocUpdate {
        id: AllocId::from_uuid(uuid(10)),
        client_status: ClientStatus::Running,
        tasks: Arc::from([task]),
        health: None,
        services: None,
    };
    let named = |name: &str| StandaloneService { name: name.into(), namespace: "default".into(), ..Default::default() };
    let meta = [("color".to_owned(), "blue".to_owned())].into();
    let selecting = StandaloneService {
        select: Some(ServiceSelector { meta, job: "meshed".into(), group: "web".into(), index: Some(0) }),
        ports: vec![ServicePort { name: "http".into(), port: 80, to: 8000, node_port: 30_080 }],
        headless: true,
        tags: vec!["public".into()],
        ..named("front")
    };
    let external =
        |name| StandaloneChange::Put(Box::new(StandaloneService { external: "db.test".into(), ..named(name) }));
    let change = |change| Command::ChangeService(ChangeService { namespace: "default".into(), change });
    vec![
        Command::RaiseVersion(RaiseVersion { version: 11 }),
        Command::HoldHosts(HoldHosts { chosen_at: StateIndex(216), changes: hosts.map(hold).into() }),
        Command::HoldHosts(HoldHosts { chosen_at: StateIndex(217), changes: vec![free] }),
        Command::UpdateAllocs(UpdateAllocs { updates: vec![(node_id(5), guessing)], seed: 111 }),
        Command::StepClock(StepClock { from: Timestamp(9_000_000_000_000), to: Timestamp(1_000_000_000_000) }),
        Command::ChangeQueue(ChangeQueue { namespace: "default".into(), change: QueueChange::Hold("convert".into()) }),
        change(StandaloneChange::Put(Box::new(selecting))),
        change(external("legacy")),
        change(external("gone")),
        change(StandaloneChange::Delete("gone".into())),
    ]
}
