//! The requests of users about sources.

use orch_model::apps::{App, AppKey, Grant, ManagedJob, SyncRequest};
use orch_model::gitops::{MAX_SOURCES, SourceSettings};
use serde::{Deserialize, Serialize};

use super::{Rejection, RejectionKind, Reply};
use crate::tx::Tx;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSource {
    pub key: AppKey,
    pub change: SourceChange,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceChange {
    /// Create the source, or replace its settings. The proposer has made them [canonical](SourceSettings::canonical).
    Put {
        settings: Box<SourceSettings>,
        grant: Option<Grant>,
    },
    Pause,
    Resume,
    Sync(SyncRequest),
    /// Look at the repository now, without undoing drift. Needs [`RULES_WITH_APPS`](crate::RULES_WITH_APPS).
    Fetch,
    /// Its jobs go on running.
    Delete,
}

impl ChangeSource {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let mut app = match (tx.state.app(&self.key), &self.change) {
            (Some(stored), _) => App::clone(stored),
            (None, SourceChange::Put { .. }) if let Some(rejection) = self.creation_rejection(tx) => return rejection,
            (None, SourceChange::Put { .. }) => App::new(self.key.clone(), tx.index),
            (None, _) => return Reply::not_found("source not found"),
        };
        let Some(source) = &mut app.source else { return Reply::not_found("source not found") };
        match &self.change {
            SourceChange::Put { settings, grant } => {
                if (&source.settings, &app.grant) != (settings, grant) {
                    // A confirmation was meant for the former settings.
                    app.sync = None;
                    source.settings = SourceSettings::clone(settings);
                    app.grant.clone_from(grant);
                    app.configured = tx.index;
                }
                app.requested = tx.index;
                for managed in self.jobs(tx).into_iter().filter(|managed| managed.is_displaced) {
                    tx.put_managed_job(ManagedJob { is_displaced: false, ..managed });
                }
            }
            SourceChange::Pause => {
                app.is_paused = true;
                app.is_paused_by_restore = false;
                app.sync = None;
            }
            SourceChange::Resume => {
                app.is_paused = false;
                app.is_paused_by_restore = false;
                app.requested = tx.index;
            }
            SourceChange::Sync(_) | SourceChange::Fetch if app.is_paused => {
                return Reply::conflict(format!("the source is paused: {}", self.key.command("resume")));
            }
            SourceChange::Sync(request) => {
                let is_confirmed = request.is_confirmed || app.sync.is_some_and(|earlier| earlier.is_confirmed);
                app.sync = Some(SyncRequest { is_confirmed });
                app.requested = tx.index;
            }
            SourceChange::Fetch => app.requested = tx.index,
            SourceChange::Delete => {
                for applied in self.jobs(tx).into_iter().filter_map(|managed| managed.applied) {
                    tx.note_left_data(&app, Some(&applied.job), None);
                }
                tx.remove_app(&self.key);
                return Reply::Done;
            }
        }
        tx.put_app(app);
        Reply::Done
    }

    fn jobs(&self, tx: &Tx<'_>) -> Vec<ManagedJob> {
        tx.state.managed_jobs(&self.key).map(|managed| ManagedJob::clone(managed)).collect()
    }

    fn creation_rejection(&self, tx: &Tx<'_>) -> Option<Reply> {
        let namespace = &self.key.namespace;
        if tx.state.namespace(namespace).is_none() {
            return Some(Reply::not_found(format!("namespace not found: {:?}", namespace.as_str())));
        }
        (tx.state.apps_in(namespace).filter(|app| !app.is_submitted()).count() >= MAX_SOURCES).then(|| {
            let message = format!("a namespace has at most {MAX_SOURCES} sources: one source can have many jobs");
            Reply::Rejected(Rejection::new(RejectionKind::TooMany, message))
        })
    }
}
