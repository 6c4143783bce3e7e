//! The commands and fields of rules 11.

use orch_model::service::RoutedHost;
use orch_state::commands::{ChangeQueue, HoldHosts, HolderChange, QueueChange, RaiseVersion, StepClock};

use super::*;

pub(super) fn commands() -> Vec<Command> {
    let hold = |host| HolderChange { host, from: None, to: Some(("default".into(), StateIndex(5))) };
    let freed = || RoutedHost::Literal("old.example.com".into());
    let hosts = [RoutedHost::Literal("shop.example.com".into()), RoutedHost::OfService("shop".into()), freed()];
    let free = HolderChange { host: freed(), from: Some("default".into()), to: None };
    let task = TaskState { guesses_namespaces: true, ..TaskState::default() };
    let guessing = AllocUpdate {
        id: AllocId::from_uuid(uuid(10)),
        client_status: ClientStatus::Running,
        tasks: Arc::from([task]),
        health: None,
        services: None,
    };
    vec![
        Command::RaiseVersion(RaiseVersion { version: 11 }),
        Command::HoldHosts(HoldHosts { chosen_at: StateIndex(216), changes: hosts.map(hold).into() }),
        Command::HoldHosts(HoldHosts { chosen_at: StateIndex(217), changes: vec![free] }),
        Command::UpdateAllocs(UpdateAllocs { updates: vec![(node_id(5), guessing)], seed: 111 }),
        Command::StepClock(StepClock { from: Timestamp(9_000_000_000_000), to: Timestamp(1_000_000_000_000) }),
        Command::ChangeQueue(ChangeQueue { namespace: "default".into(), change: QueueChange::Hold("convert".into()) }),
    ]
}
