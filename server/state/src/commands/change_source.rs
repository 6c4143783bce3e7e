//! The requests of users about sources.

use orch_model::StateIndex;
use orch_model::gitops::{GitSource, Grant, MAX_SOURCES, SourceKey, SourceSettings, SyncRequest};
use serde::{Deserialize, Serialize};

use super::{Rejection, RejectionKind, Reply};
use crate::tx::Tx;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSource {
    pub key: SourceKey,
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
    /// Its jobs go on running.
    Delete,
}

impl ChangeSource {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let mut source = match (tx.state.source(&self.key), &self.change) {
            (Some(stored), _) => GitSource::clone(stored),
            (None, SourceChange::Put { .. }) if let Some(rejection) = self.creation_rejection(tx) => return rejection,
            (None, SourceChange::Put { .. }) => self.new_source(tx.index),
            (None, _) => return Reply::not_found("source not found"),
        };
        match &self.change {
            SourceChange::Put { settings, grant } => {
                if (&source.settings, &source.grant) != (settings, grant) {
                    // A confirmation was meant for the former settings.
                    source.sync = None;
                    source.settings = SourceSettings::clone(settings);
                    source.grant.clone_from(grant);
                    source.configured = tx.index;
                }
                source.requested = tx.index;
            }
            SourceChange::Pause => {
                source.is_paused = true;
                source.sync = None;
            }
            SourceChange::Resume => {
                source.is_paused = false;
                source.requested = tx.index;
            }
            SourceChange::Sync(_) if source.is_paused => {
                return Reply::conflict(format!("the source is paused: {}", self.key.command("resume")));
            }
            SourceChange::Sync(request) => {
                let is_confirmed = request.is_confirmed || source.sync.is_some_and(|earlier| earlier.is_confirmed);
                source.sync = Some(SyncRequest { is_confirmed });
                source.requested = tx.index;
            }
            SourceChange::Delete => {
                tx.remove_source(&self.key);
                return Reply::Done;
            }
        }
        tx.put_source(source);
        Reply::Done
    }

    fn creation_rejection(&self, tx: &Tx<'_>) -> Option<Reply> {
        let namespace = &self.key.namespace;
        if tx.state.namespace(namespace).is_none() {
            return Some(Reply::not_found(format!("namespace not found: {:?}", namespace.as_str())));
        }
        (tx.state.sources_in(namespace).count() >= MAX_SOURCES).then(|| {
            let message = format!("a namespace has at most {MAX_SOURCES} sources: one source can have many jobs");
            Reply::Rejected(Rejection { kind: RejectionKind::TooMany, message })
        })
    }

    fn new_source(&self, index: StateIndex) -> GitSource {
        GitSource {
            key: self.key.clone(),
            settings: SourceSettings::default(),
            grant: None,
            is_paused: false,
            commit: String::new(),
            applied_commit: String::new(),
            error: String::new(),
            warnings: Vec::new(),
            sync: None,
            configured: index,
            accepted: StateIndex(0),
            requested: index,
            fetched: StateIndex(0),
            settled: StateIndex(0),
            create_index: index,
            modify_index: index,
        }
    }
}
