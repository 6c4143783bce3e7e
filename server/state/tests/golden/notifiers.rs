//! Rules 10: notifiers, faults of the leader's work, readers of a variable, and a join token for both roles.

use orch_model::enrolment::JoinToken;
use orch_model::notify::{Alert, FaultKind, NotifierScope, NotifierSettings};

use super::*;

/// `first` is the index of the first of them.
pub(super) fn commands(first: u64) -> Vec<Command> {
    let notifier = testing::notifier("team");
    let key = notifier.key;
    let change =
        |change| Command::ChangeNotifier(ChangeNotifier { key: key.clone(), change, is_by_operator: true }.into());
    let step = |step| {
        Command::AdvanceNotifier(AdvanceNotifier { key: key.clone(), configured: StateIndex(first), step }.into())
    };
    let alert = |subject: &str| Alert {
        kind: "JobUnhealthy".into(),
        namespace: "default".into(),
        subject: subject.into(),
        title: "Out of memory".into(),
        since: Timestamp(5),
        returns: 1,
        ..Alert::default()
    };
    let secret = Sealed { key_id: RootKeyId::from_uuid(uuid(4)), bytes: [9; 4].into() };
    let settings = NotifierSettings { url: secret.clone(), scope: NotifierScope::Cluster, ..notifier.settings };
    let readers = Some(["dump".to_owned()].into());
    let shared = VariableChange::Put { items: secret, check_index: None, lock: None, same_since: None, readers };
    let token = JoinToken {
        secret: [9; 32],
        for_servers: true,
        node_pool: String::new(),
        agent_name: String::new(),
        uses: 2,
        client_uses: Some(2),
        expires_at: Timestamp(i64::MAX),
    };
    vec![
        change(NotifierChange::Put { settings: settings.into(), has_same_url: false }),
        step(NotifierStep::Queue(vec![alert("web")])),
        step(NotifierStep::Delivered(StateIndex(first + 1))),
        step(NotifierStep::Queue(vec![alert("dump")])),
        step(NotifierStep::Failed("answers with status 500".into())),
        change(NotifierChange::Mute(Nanos::from_secs(60))),
        Command::ReportFaults(Box::new(ReportFaults {
            kind: FaultKind::Backup,
            errors: [(String::new(), "no room".into())].into(),
        })),
        Command::ChangeVariable(
            ChangeVariable { namespace: "default".into(), path: "shared".into(), change: shared }.into(),
        ),
        Command::CreateJoinToken(CreateJoinToken { token }),
    ]
}
