//! An application: the rights that it acts with, its revisions, and how far the leader has got with it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::record::AppRecord;
use super::{AppKey, ManagedService, Rendering, ServiceRendering};
use crate::acl::SecretHash;
use crate::gitops::{GitSource, is_same_repository};
use crate::ids::{AclRoleId, AclTokenId};
use crate::{Namespace, StateIndex, Timestamp};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "AppRecord", into = "AppRecord")]
pub struct App {
    pub key: AppKey,
    /// Fetches its revisions. `None` if commands submit them.
    pub source: Option<GitSource>,
    /// `None` for a source that was applied without access control, and names no policies.
    pub grant: Option<Grant>,
    /// The token with which other regions authorise the rollouts of a submitted revision.
    pub author: Option<SecretHash>,
    /// The folder from which it was last submitted.
    pub folder: Option<Folder>,
    /// By namespace and name. Includes dropped services until they are deleted.
    pub services: Vec<ManagedService>,
    pub is_paused: bool,
    /// Whether no user has asked for that pause. Needs rules 11.
    pub is_paused_by_restore: bool,
    /// About the revision that is in force.
    pub warnings: Vec<String>,
    pub sync: Option<SyncRequest>,
    /// Index of the last change of its source's settings or grant. Work for other settings is rejected.
    pub configured: StateIndex,
    /// Index at which renderings were last accepted.
    pub accepted: StateIndex,
    /// The `accepted` of the last revision that may leave data behind.
    pub confirmed: StateIndex,
    /// Index of the last submission, `apply`, `sync`, `resume`, or new commit of a sibling.
    pub requested: StateIndex,
    /// The last request after which the leader has written what it could.
    pub settled: StateIndex,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}

/// The policies and roles of the token that has applied a source, or submitted a revision. They are stored by name, so
/// a change of a policy or role takes effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub policies: Vec<String>,
    pub roles: Vec<AclRoleId>,
    /// Whether an operator has chosen the URL and the credentials, so that neither is checked again.
    pub is_of_operator: bool,
    /// Never for a source, whose rights go to everyone who can push.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_management: bool,
}

/// A `sync` that the leader has yet to carry out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncRequest {
    /// Whether it may stop any number of jobs, and leave data behind.
    pub is_confirmed: bool,
}

/// Where the files of an application are. Two applications of one folder may be one that was renamed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Folder {
    /// Stays the same when the folder is moved.
    pub id: String,
    /// Empty in a repository.
    pub path: String,
}

/// One state of an application's files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Revision {
    pub app: AppKey,
    /// The first is 1.
    pub number: u64,
    pub time: Timestamp,
    /// Empty for a submission.
    pub commit: String,
    /// That of the commit, or the command that has submitted it.
    pub subject: String,
    /// The author of the commit, or the name of the token.
    pub author: String,
    pub accessor: Option<AclTokenId>,
    /// For a revert. A source has none, because git keeps its files.
    pub renderings: Vec<Arc<Rendering>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<Arc<ServiceRendering>>,
}

impl App {
    pub fn new(key: AppKey, index: StateIndex) -> Self {
        Self {
            source: key.kind.is_git().then(GitSource::default),
            key,
            grant: None,
            author: None,
            folder: None,
            services: Vec::new(),
            is_paused: false,
            is_paused_by_restore: false,
            warnings: Vec::new(),
            sync: None,
            configured: index,
            accepted: StateIndex(0),
            confirmed: StateIndex(0),
            requested: index,
            settled: StateIndex(0),
            create_index: index,
            modify_index: index,
        }
    }

    pub const fn is_submitted(&self) -> bool {
        self.source.is_none()
    }

    /// Whether a job is stopped when a revision no longer has it.
    pub fn prunes(&self) -> bool {
        self.source.as_ref().is_none_or(|source| source.settings.prune)
    }

    /// Whether changes by others are undone at once.
    pub fn heals(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.settings.heal)
    }

    /// Those that its jobs may be in besides its own.
    pub fn further_namespaces(&self) -> &[String] {
        self.source.as_ref().map_or(&[], |source| &source.settings.namespaces)
    }

    pub fn covers(&self, namespace: &Namespace) -> bool {
        self.key.namespace == *namespace || self.further_namespaces().iter().any(|name| name == namespace.as_str())
    }

    /// Why the last fetch has failed; empty if it has not.
    pub fn fetch_error(&self) -> &str {
        self.source.as_ref().map_or("", |source| &source.error)
    }

    /// The commit whose renderings are stored; empty if there is none.
    pub fn applied_commit(&self) -> &str {
        self.source.as_ref().map_or("", |source| &source.applied_commit)
    }

    /// Whether a fetch was asked for, which may bring other renderings.
    pub fn awaits_fetch(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.fetched < self.requested)
    }

    /// Whether the stored renderings are those of `commit`, with the present settings.
    pub fn has_rendered(&self, commit: &str) -> bool {
        self.applied_commit() == commit && self.accepted > self.configured
    }

    /// Whether its stored renderings are the newest that it knows of.
    pub fn is_up_to_date(&self) -> bool {
        self.source.as_ref().is_none_or(|source| source.error.is_empty() && self.has_rendered(&source.commit))
    }

    /// Whether both may follow one branch or tag for one namespace, so that a commit can move a job from one to the other.
    pub fn is_sibling_of(&self, other: &Self) -> bool {
        let (Some(own), Some(theirs)) = (&self.source, &other.source) else { return false };
        let branches = [own.branch(), theirs.branch()];
        self.key != other.key
            && self.key.namespace == other.key.namespace
            && (branches[0] == branches[1] || branches.contains(&"HEAD"))
            && is_same_repository(&own.settings.url, &theirs.settings.url)
    }

    /// Whether its renderings are those of a look at the repository that has begun after `index`.
    pub fn has_looked_since(&self, index: StateIndex) -> bool {
        let Some(source) = &self.source else { return true };
        source.fetched >= index.max(self.configured) && source.error.is_empty()
    }

    /// For a source it is the whole repository, in which a commit can move files anywhere.
    pub fn origin(&self) -> Option<Folder> {
        match &self.source {
            Some(source) => Some(Folder { id: source.settings.url.clone(), path: String::new() }),
            None => self.folder.clone(),
        }
    }
}
