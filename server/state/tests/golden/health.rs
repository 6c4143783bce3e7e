//! Rules 11: heartbeats, labels, alerts of removed jobs, faults of servers, and the codes of events.

use orch_model::allocation::{Diagnosis, EventCode, EventKind, TaskEvent};
use orch_model::notify::{Alert, FaultKind, NotifierFormat, NotifierSettings};

use super::*;

/// `first` is the index of the first of them.
pub(super) fn commands(first: u64) -> Vec<Command> {
    let put = |name: &str, format, labels| {
        let notifier = testing::notifier(name);
        let settings = NotifierSettings { format, labels, ..notifier.settings }.into();
        let change = NotifierChange::Put { settings, has_same_url: false };
        Command::ChangeNotifier(ChangeNotifier { key: notifier.key, change, is_by_operator: true }.into())
    };
    let removed = Alert { kind: "JobUnhealthy".into(), job: "gone".into(), is_removed: true, ..Alert::default() };
    let queue = AdvanceNotifier {
        key: testing::notifier("labelled").key,
        configured: StateIndex(first),
        step: NotifierStep::Queue(vec![removed]),
    };
    let fault =
        |kind| Command::ReportFaults(Box::new(ReportFaults { kind, errors: [("s2".into(), "so".into())].into() }));
    let awaited = Diagnosis { name: "db".into(), ..Diagnosis::new(EventCode::AwaitsVariable, "variable db") };
    let event = TaskEvent {
        time: Timestamp(5),
        kind: EventKind::Template("Missing: nomad.var.block(db)".into()),
        diagnosis: Some(Box::new(awaited.because("reading fails"))),
    };
    let waiting = AllocUpdate {
        id: AllocId::from_uuid(uuid(11)),
        client_status: ClientStatus::Pending,
        tasks: Arc::from([TaskState {
            events: vec![event],
            faults: vec![Diagnosis::new(EventCode::StaleSecret, "A secret")],
            ..TaskState::default()
        }]),
        health: None,
        services: None,
    };
    vec![
        put("labelled", NotifierFormat::Json, [("cluster".to_owned(), "prod".to_owned())].into()),
        Command::AdvanceNotifier(queue.into()),
        put("alive", NotifierFormat::Heartbeat, [].into()),
        fault(FaultKind::Server),
        fault(FaultKind::ServerDisk),
        fault(FaultKind::Autoscaler),
        Command::UpdateAllocs(UpdateAllocs { updates: vec![(node_id(5), waiting)], seed: 112 }),
    ]
}
