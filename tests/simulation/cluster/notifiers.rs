//! Users who change notifiers, and the leader's loop that sends their messages.

use orch_model::notify::{Notifier, NotifierKey, NotifierScope, NotifierSettings};
use orch_notify::Watch;

use super::*;
use crate::scenario::NotifierAction;

impl Cluster {
    pub(super) fn act_on_notifier(&mut self, action: NotifierAction) -> String {
        let key = NotifierKey { namespace: self.random_tenant(), name: "team".to_owned() };
        let change = match action {
            NotifierAction::Add => {
                let scope = if self.chance(50) { NotifierScope::Cluster } else { NotifierScope::Namespace };
                let settings =
                    NotifierSettings { scope, delay: Nanos::from_secs(3), ..testing::notifier("team").settings };
                NotifierChange::Put { settings: Box::new(settings), has_same_url: true }
            }
            NotifierAction::Mute => NotifierChange::Mute(Nanos::from_secs(15)),
            NotifierAction::Delete => NotifierChange::Delete,
        };
        let line = format!("notify {action:?} in {}", key.namespace);
        self.propose(
            Command::ChangeNotifier(ChangeNotifier { key, change, is_by_operator: true }.into()),
            Proposer::User,
        );
        line
    }

    pub(super) fn send_notifications(&mut self) {
        let notifiers: Vec<_> = self.state.notifiers().cloned().collect();
        if notifiers.is_empty() {
            return;
        }
        let now = self.now().wall;
        let problems = orch_notify::survey(&self.state, now);
        for notifier in notifiers {
            let watch = self.leader.watches.entry(notifier.create_index).or_insert_with(|| Watch::new(now));
            let mut due = watch.observe(&notifier, &problems, now);
            orch_notify::mark_removed(&self.state, &mut due);
            let step = if due.is_empty() { self.deliver(&notifier) } else { Some(NotifierStep::Queue(due)) };
            let Some(step) = step else { continue };
            let command = AdvanceNotifier { key: notifier.key.clone(), configured: notifier.configured, step };
            self.propose_for(LeaderTask::Notifications, Command::AdvanceNotifier(command.into()));
        }
    }

    fn deliver(&mut self, notifier: &Notifier) -> Option<NotifierStep> {
        let now = self.now().wall;
        let message = orch_notify::Message::of_queue(
            notifier,
            orch_notify::Sender { cluster: Default::default(), region: "global" },
            now,
        );
        if message.is_empty() || notifier.is_muted(now) {
            return None;
        }
        if self.injects_faults && self.chance(30) {
            return Some(NotifierStep::Failed("answers with status 500".to_owned()));
        }
        self.ledger.messages.receive(notifier, &message.body(""));
        Some(NotifierStep::Delivered(message.index()))
    }
}
