//! A source: its settings, and the results of its fetches.

use orch_go_json::GoJson;

use super::url::{RepositoryUrl, without_http_user};
use crate::driver::{Description, Isolation};
use crate::namespace::NamespaceSpec;
use crate::naming::check_name;
use crate::{Nanos, StateIndex, variable};

const DEFAULT_INTERVAL: Nanos = Nanos::from_secs(60);
const MIN_INTERVAL: Nanos = Nanos::from_secs(1);
const MAX_INTERVAL: Nanos = Nanos::from_secs(24 * 3600);
const MAX_REFERENCE_BYTES: usize = 255;
const MAX_PATH_BYTES: usize = 1024;
/// Of the namespaces of a source, and of its policies.
const MAX_NAMES: usize = 100;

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

/// The fetcher of an application.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GitSource {
    pub settings: SourceSettings,
    /// The newest commit that was seen.
    pub commit: String,
    /// The newest valid commit, whose renderings are stored.
    pub applied_commit: String,
    /// Why the last round has failed.
    pub error: String,
    /// The last request of its application after which the leader has looked at the repository.
    pub fetched: StateIndex,
}

impl GitSource {
    /// The name of its branch or tag.
    pub(crate) fn branch(&self) -> &str {
        self.settings.reference.trim_start_matches("refs/heads/").trim_start_matches("refs/tags/")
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
