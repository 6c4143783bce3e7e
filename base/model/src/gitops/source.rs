//! A source: its settings, the rights that it acts with, and how far the leader has got with it.

use std::fmt;

use orch_go_json::GoJson;
use serde::{Deserialize, Serialize};

use super::url::{RepositoryUrl, is_same_repository, without_http_user};
use crate::driver::{Description, Isolation};
use crate::ids::AclRoleId;
use crate::namespace::NamespaceSpec;
use crate::naming::check_name;
use crate::{Namespace, Nanos, StateIndex, variable};

const DEFAULT_INTERVAL: Nanos = Nanos::from_secs(60);
const MIN_INTERVAL: Nanos = Nanos::from_secs(1);
const MAX_INTERVAL: Nanos = Nanos::from_secs(24 * 3600);
const MAX_REFERENCE_BYTES: usize = 255;
const MAX_PATH_BYTES: usize = 1024;
/// Of the namespaces of a source, and of its policies.
const MAX_NAMES: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SourceKey {
    pub namespace: Namespace,
    pub name: String,
}

impl SourceKey {
    pub fn check(&self) -> Result<(), String> {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
        check_name("source", &self.name, is_plain, "letters, digits, `-` and `_`")
    }

    /// `orch gitops VERB NAME`, as it can be pasted into a shell.
    pub fn command(&self, verb: &str) -> String {
        let Self { namespace, name } = self;
        if namespace.as_str() == Namespace::DEFAULT {
            return format!("orch gitops {verb} {name}");
        }
        format!("orch gitops {verb} -namespace={namespace} {name}")
    }
}

impl fmt::Display for SourceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// Where the files of a source are, and what the cluster may do to follow them.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
#[json(never_null)]
pub struct SourceSettings {
    /// The repository: an `https`, `ssh`, `http` or `git` URL, or `USER@HOST:PATH`.
    #[json(rename = "URL")]
    pub url: String,
    /// A branch, a tag or the whole ID of a commit; default: `HEAD`, the repository's default branch.
    #[json(rename = "Ref")]
    pub reference: String,
    /// The folder in the repository; default: all of it.
    pub path: String,
    /// Time between two looks at the repository; default: a minute.
    pub interval: Nanos,
    /// Whether a job is stopped when its file is gone.
    pub prune: bool,
    /// Whether changes by others are undone.
    pub heal: bool,
    /// Whether a job is replaced that exists, differs and has no source.
    pub adopt: bool,
    /// Path of the variable with the login for the repository.
    pub credentials: String,
    /// `docker` (default) or `podman`, for Compose projects and manifests.
    pub driver: String,
    /// Further namespaces that jobs may be in. Only a management token can set them.
    pub namespaces: Vec<String>,
    /// The ACL policies that the source acts with. A management token must set them, and no other can.
    pub policies: Vec<String>,
}

impl SourceSettings {
    /// Checks submitted settings, and returns them in the form in which they are stored.
    pub fn canonical(mut self) -> Result<Self, String> {
        self.url = without_http_user(&self.url);
        RepositoryUrl::parse(&self.url)?;
        if self.reference.is_empty() {
            "HEAD".clone_into(&mut self.reference);
        }
        check_reference(&self.reference)?;
        let folders: Vec<&str> = self.path.split('/').filter(|folder| !["", "."].contains(folder)).collect();
        if folders.contains(&"..") || self.path.len() > MAX_PATH_BYTES || self.path.contains(char::is_control) {
            return Err(format!(
                "the path must be a folder of the repository, without `..`, in {MAX_PATH_BYTES} bytes"
            ));
        }
        self.path = folders.join("/");
        if self.interval == Nanos::ZERO {
            self.interval = DEFAULT_INTERVAL;
        }
        if !(MIN_INTERVAL..=MAX_INTERVAL).contains(&self.interval) {
            return Err("the interval must be between 1s and 24h".to_owned());
        }
        if !self.credentials.is_empty() {
            variable::check_path(&self.credentials).map_err(|problem| format!("credentials: {problem}"))?;
        }
        let runs_containers =
            Description::of(&self.driver).is_some_and(|driver| driver.isolation == Isolation::Container);
        if !self.driver.is_empty() && !runs_containers {
            return Err("the driver must be docker or podman".to_owned());
        }
        for names in [&mut self.namespaces, &mut self.policies] {
            if names.len() > MAX_NAMES {
                return Err(format!("a source can name {MAX_NAMES} namespaces, and as many policies"));
            }
            names.sort();
            names.dedup();
        }
        self.namespaces.iter().try_for_each(|name| NamespaceSpec::named(&name.as_str().into()).check())?;
        self.policies.iter().try_for_each(|name| check_name("policy", name, |_| true, "characters"))?;
        Ok(self)
    }
}

/// Refuses what git would take for an option, a pattern or a range.
pub fn check_reference(reference: &str) -> Result<(), String> {
    let is_special = |letter: char| letter.is_control() || " ~^:?*[\\".contains(letter);
    let is_valid = (1..=MAX_REFERENCE_BYTES).contains(&reference.len())
        && !reference.starts_with(['-', '+', '/'])
        && !reference.contains(is_special)
        && !reference.contains("..");
    if is_valid { Ok(()) } else { Err("the ref must be a branch, a tag or the whole ID of a commit".to_owned()) }
}

/// The policies and roles of the token that applied a source. They are stored by name, so a change of a policy or role takes effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub policies: Vec<String>,
    pub roles: Vec<AclRoleId>,
    /// Whether an operator has chosen the URL and the credentials, so that neither is checked again.
    pub is_of_operator: bool,
}

/// A `sync` that the leader has yet to carry out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncRequest {
    /// Whether it may stop any number of jobs.
    pub is_confirmed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GitSource {
    pub key: SourceKey,
    pub settings: SourceSettings,
    /// `None` if it was applied without access control, and names no policies.
    pub grant: Option<Grant>,
    pub is_paused: bool,
    /// The newest commit that was seen.
    pub commit: String,
    /// The newest valid commit, whose renderings are stored.
    pub applied_commit: String,
    /// Why the last round has failed.
    pub error: String,
    /// About the applied commit.
    pub warnings: Vec<String>,
    pub sync: Option<SyncRequest>,
    /// Index of the last change of its settings or its grant. Work for other settings is rejected.
    pub configured: StateIndex,
    /// Index at which renderings were last accepted.
    pub accepted: StateIndex,
    /// Index of the last `apply`, `sync`, `resume`, or new commit of a sibling. Each asks for a look at the repository.
    pub requested: StateIndex,
    /// The last request after which the leader has looked.
    pub fetched: StateIndex,
    /// The last request after which the leader has also written what it could.
    pub settled: StateIndex,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}

impl GitSource {
    /// Whether the stored renderings are those of `commit`, with the present settings.
    pub fn has_rendered(&self, commit: &str) -> bool {
        self.applied_commit == commit && self.accepted > self.configured
    }

    /// Whether both may follow one branch or tag for one namespace, so that a commit can move a job from one to the other.
    pub fn is_sibling_of(&self, other: &Self) -> bool {
        let branches = [self, other]
            .map(|source| source.settings.reference.trim_start_matches("refs/heads/").trim_start_matches("refs/tags/"));
        self.key != other.key
            && self.key.namespace == other.key.namespace
            && (branches[0] == branches[1] || branches.contains(&"HEAD"))
            && is_same_repository(&self.settings.url, &other.settings.url)
    }

    /// Whether its renderings are those of a look at the repository that has begun after `index`.
    pub fn has_looked_since(&self, index: StateIndex) -> bool {
        self.fetched >= index.max(self.configured) && self.error.is_empty()
    }

    pub fn covers(&self, namespace: &Namespace) -> bool {
        self.key.namespace == *namespace || self.settings.namespaces.iter().any(|name| name == namespace.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_in_a_url_for_https_is_not_stored() {
        let stored =
            |url: &str| SourceSettings { url: url.into(), ..SourceSettings::default() }.canonical().map(|s| s.url);
        assert_eq!(
            stored("https://ada@bitbucket.org/shop/deploy.git").unwrap(),
            "https://bitbucket.org/shop/deploy.git"
        );
        for unchanged in ["ssh://git@a/x", "https://a/x@y"] {
            assert_eq!(stored(unchanged).unwrap(), unchanged);
        }
        assert!(stored("https://ada:hunter@a/x").unwrap_err().contains("credentials"));
    }

    #[test]
    fn settings_get_their_defaults_and_cannot_leave_the_repository() {
        let usual = SourceSettings { url: "https://git.example.com/a".into(), ..SourceSettings::default() };
        let stored = SourceSettings { path: "./prod//eu/".into(), ..usual.clone() }.canonical().unwrap();
        assert_eq!((&*stored.reference, &*stored.path, stored.interval), ("HEAD", "prod/eu", DEFAULT_INTERVAL));
        for refused in [
            SourceSettings { path: "a/../..".into(), ..usual.clone() },
            SourceSettings { reference: "--upload-pack=sh".into(), ..usual.clone() },
            SourceSettings { reference: "a:b".into(), ..usual.clone() },
            SourceSettings { interval: Nanos(1), ..usual.clone() },
            SourceSettings { namespaces: vec!["*".into()], ..usual },
        ] {
            assert!(refused.clone().canonical().is_err(), "{refused:?}");
        }
    }
}
