//! The identity of an application.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::naming::check_name;
use crate::{Job, Namespace, marks};

/// Of the name of a Compose project or of a pack's deployment.
const MAX_NAME_BYTES: usize = 512;

/// Where the revisions of an application come from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AppKind {
    /// A source fetches them.
    #[default]
    Git,
    /// `orch compose` submits them.
    Compose,
    /// `orch pack` submits them.
    Pack,
    /// A job that belongs to no other application. Its versions are its revisions.
    Job,
}

orch_go_json::plain_fields!(AppKind);

impl AppKind {
    pub const ALL: [Self; 4] = [Self::Git, Self::Compose, Self::Pack, Self::Job];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Git => "git",
            Self::Compose => "compose",
            Self::Pack => "pack",
            Self::Job => "job",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == text)
    }

    pub const fn is_git(&self) -> bool {
        matches!(self, Self::Git)
    }

    /// What messages call an application of this kind.
    pub const fn noun(self) -> &'static str {
        match self {
            Self::Git => "source",
            Self::Compose => "Compose project",
            Self::Pack => "pack deployment",
            Self::Job => "job",
        }
    }
}

impl fmt::Display for AppKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The kind is part of it, because a source often has the name of the Compose project that it takes over.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AppKey {
    pub namespace: Namespace,
    pub name: String,
    #[serde(default, skip_serializing_if = "AppKind::is_git")]
    pub kind: AppKind,
}

impl AppKey {
    pub fn new(namespace: &Namespace, kind: AppKind, name: &str) -> Self {
        Self { namespace: namespace.clone(), name: name.to_owned(), kind }
    }

    pub fn of_source(namespace: &Namespace, name: &str) -> Self {
        Self::new(namespace, AppKind::Git, name)
    }

    /// `[REGISTRY/]PACK[:DEPLOYMENT]`. Two packs can each have a deployment `prod`.
    pub fn name_of_pack(registry: &str, pack: &str, deployment: &str) -> String {
        let mut name = if registry == marks::NO_REGISTRY { pack.to_owned() } else { format!("{registry}/{pack}") };
        if deployment != pack {
            name = format!("{name}:{deployment}");
        }
        name
    }

    /// The application that the `meta` of a job names, or else the job itself. A record of ownership takes precedence.
    pub fn marked_in(job: &Job) -> Self {
        let mark = |key: &str| job.meta.get(key).map(String::as_str);
        let id = job.id.as_str();
        if let Some(project) = mark(marks::PROJECT) {
            // Global services have a job of their own. Each `compose run` is an application by itself.
            let name = if id.strip_suffix("-global") == Some(project) { project } else { id };
            return Self::new(&job.namespace, AppKind::Compose, name);
        }
        if let (Some(pack), Some(deployment)) = (mark(marks::PACK), mark(marks::DEPLOYMENT)) {
            let name = Self::name_of_pack(mark(marks::REGISTRY).unwrap_or(marks::NO_REGISTRY), pack, deployment);
            return Self::new(&job.namespace, AppKind::Pack, &name);
        }
        Self::new(&job.namespace, AppKind::Job, id)
    }

    pub fn check(&self) -> Result<(), String> {
        if self.kind.is_git() {
            let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
            return check_name("source", &self.name, is_plain, "letters, digits, `-` and `_`");
        }
        // A URL cannot have a part of only dots.
        let is_blank = self.name.trim_matches([' ', '.']).is_empty();
        if is_blank || self.name.len() > MAX_NAME_BYTES || self.name.contains(char::is_control) {
            return Err(format!(
                "the name of an application has at most {MAX_NAME_BYTES} bytes, more than dots, and no control character"
            ));
        }
        Ok(())
    }

    /// As in `the Compose project "shop"`.
    pub fn described(&self) -> String {
        format!("the {} {:?}", self.kind.noun(), self.name)
    }

    /// The command `verb` for a source, as it can be pasted into a shell.
    pub fn command(&self, verb: &str) -> String {
        let Self { namespace, name, .. } = self;
        if namespace.as_str() == Namespace::DEFAULT {
            return format!("orch gitops {verb} {name}");
        }
        format!("orch gitops {verb} -namespace={namespace} {name}")
    }
}

impl fmt::Display for AppKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn owner(id: &str, meta: &[(&str, &str)]) -> String {
        let meta = meta.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let key = AppKey::marked_in(&Job { meta, ..testing::job(id, 1) });
        format!("{} {}", key.kind, key.name)
    }

    #[test]
    fn the_meta_of_a_job_names_its_application() {
        let project = [(marks::PROJECT, "shop")];
        assert_eq!(owner("web", &[]), "job web");
        assert_eq!(owner("shop", &project), "compose shop");
        assert_eq!(owner("shop-global", &project), "compose shop");
        assert_eq!(owner("shop-run-1", &project), "compose shop-run-1");
        let pack = |registry, deployment| {
            owner("web", &[(marks::PACK, "redis"), (marks::REGISTRY, registry), (marks::DEPLOYMENT, deployment)])
        };
        assert_eq!(pack(marks::NO_REGISTRY, "redis"), "pack redis");
        assert_eq!(pack(marks::NO_REGISTRY, "prod"), "pack redis:prod");
        assert_eq!(pack("community", "prod"), "pack community/redis:prod");
    }
}
