//! The stored form of an [`App`]. Rules 10 have only sources, with the fields of fetcher and application in one record.

use serde::{Deserialize, Serialize};

use super::{App, AppKey, Folder, Grant, ManagedService, SyncRequest};
use crate::StateIndex;
use crate::acl::SecretHash;
use crate::gitops::{GitSource, SourceSettings};

#[derive(Serialize, Deserialize)]
pub(super) struct AppRecord {
    key: AppKey,
    settings: SourceSettings,
    grant: Option<Grant>,
    is_paused: bool,
    commit: String,
    applied_commit: String,
    error: String,
    warnings: Vec<String>,
    sync: Option<SyncRequest>,
    configured: StateIndex,
    accepted: StateIndex,
    requested: StateIndex,
    fetched: StateIndex,
    settled: StateIndex,
    create_index: StateIndex,
    modify_index: StateIndex,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    author: Option<SecretHash>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    folder: Option<Folder>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    confirmed: Option<StateIndex>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    services: Vec<ManagedService>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_paused_by_restore: bool,
}

impl From<App> for AppRecord {
    fn from(app: App) -> Self {
        let GitSource { settings, commit, applied_commit, error, fetched } = app.source.unwrap_or_default();
        Self {
            key: app.key,
            settings,
            grant: app.grant,
            is_paused: app.is_paused,
            is_paused_by_restore: app.is_paused_by_restore,
            commit,
            applied_commit,
            error,
            warnings: app.warnings,
            sync: app.sync,
            configured: app.configured,
            accepted: app.accepted,
            requested: app.requested,
            fetched,
            settled: app.settled,
            create_index: app.create_index,
            modify_index: app.modify_index,
            author: app.author,
            folder: app.folder,
            services: app.services,
            confirmed: (app.confirmed != StateIndex(0)).then_some(app.confirmed),
        }
    }
}

impl From<AppRecord> for App {
    fn from(record: AppRecord) -> Self {
        let AppRecord { key, settings, commit, applied_commit, error, fetched, .. } = record;
        Self {
            source: key.kind.is_git().then_some(GitSource { settings, commit, applied_commit, error, fetched }),
            key,
            grant: record.grant,
            author: record.author,
            folder: record.folder,
            services: record.services,
            is_paused: record.is_paused,
            is_paused_by_restore: record.is_paused_by_restore,
            warnings: record.warnings,
            sync: record.sync,
            configured: record.configured,
            accepted: record.accepted,
            confirmed: record.confirmed.unwrap_or_default(),
            requested: record.requested,
            settled: record.settled,
            create_index: record.create_index,
            modify_index: record.modify_index,
        }
    }
}
