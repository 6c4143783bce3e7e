//! The applied objects of a namespace, each in a variable.

use std::collections::BTreeMap;

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use orch_api::Variable;
use orch_api::client::QueryOptions;
use orch_import::Engine;
use orch_kube::{Object, ObjectId, Settings};

use super::PARALLEL_REQUESTS;
use crate::commands::imported::secrets;
use crate::context::Context;
use crate::{retry, terminal};

/// The last submission of a workload's job. It outlives the job, so that a Job does not run again after garbage collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Submission {
    pub(super) object_hash: String,
    pub(super) text_hash: String,
    /// The job's modify index, by which `apply` sees that nobody has changed the job since.
    pub(super) index: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) object: Object,
    pub(super) json: String,
    pub(super) submission: Option<Submission>,
}

pub(super) type Entries = BTreeMap<ObjectId, Entry>;

impl Entry {
    pub(super) fn differs_from(&self, other: &Self) -> bool {
        self.json != other.json || self.object.settings != other.object.settings
    }

    pub(super) fn variable(&self) -> Variable {
        let Settings { app, engine, ignored, revision } = &self.object.settings;
        let submission =
            self.submission.as_ref().map(|last| format!("{} {} {}", last.object_hash, last.text_hash, last.index));
        let items = [
            ("object", self.json.clone()),
            ("app", app.clone()),
            ("driver", engine.name().to_owned()),
            ("ignore", ignored.join(" ")),
            ("revision", if *revision > 0 { revision.to_string() } else { String::new() }),
            ("submission", submission.unwrap_or_default()),
        ];
        let items =
            items.into_iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| (key.to_owned(), value));
        Variable { path: self.object.id.path(), items: items.collect(), ..Variable::default() }
    }

    /// `None` unless the variable has the object of its path.
    fn of(variable: &Variable) -> Option<Self> {
        let item = |key: &str| variable.items.get(key).map_or("", String::as_str);
        let settings = Settings {
            app: item("app").to_owned(),
            engine: if item("driver") == Engine::Podman.name() { Engine::Podman } else { Engine::Docker },
            ignored: item("ignore").split_whitespace().map(str::to_owned).collect(),
            revision: item("revision").parse().unwrap_or(0),
        };
        let object = Object::from_json(item("object"), settings).filter(|object| object.id.path() == variable.path)?;
        let submission = match item("submission").split(' ').collect::<Vec<_>>()[..] {
            [object_hash, text_hash, index] => Some(Submission {
                object_hash: object_hash.to_owned(),
                text_hash: text_hash.to_owned(),
                index: index.parse().ok()?,
            }),
            _ => None,
        };
        Some(Self { object, json: item("object").to_owned(), submission })
    }
}

/// The paths of the variables that begin with `prefix`.
pub(super) async fn paths(context: &Context, prefix: &str) -> Result<Vec<String>, orch_api::client::Error> {
    let options = QueryOptions { prefix: prefix.to_owned(), ..QueryOptions::default() };
    let (variables, _) = retry::read(async || context.client.variables(&options).await).await?;
    Ok(variables.into_iter().map(|variable| variable.path).collect())
}

pub(super) async fn read(context: &Context) -> anyhow::Result<Entries> {
    let paths = paths(context, "kube/").await.context("cannot list the variables below kube/")?;
    let variables = stream::iter(&paths).map(|path| secrets::read(context, path)).buffered(PARALLEL_REQUESTS);
    let mut entries = Entries::new();
    for variable in variables.try_collect::<Vec<_>>().await?.iter().filter(|variable| !variable.items.is_empty()) {
        match Entry::of(variable) {
            Some(entry) => drop(entries.insert(entry.object.id.clone(), entry)),
            None => terminal::err(format!(
                "warning: the variable {} has no object, and is skipped: `orch var purge` removes it",
                variable.path
            )),
        }
    }
    Ok(entries)
}

pub(super) async fn write(context: &Context, entries: impl Iterator<Item = &Entry>) -> anyhow::Result<()> {
    let write = async |entry: &Entry| secrets::write(context, &[entry.variable()]).await;
    stream::iter(entries).map(write).buffer_unordered(PARALLEL_REQUESTS).try_collect().await
}

pub(super) async fn delete(context: &Context, path: &str) -> anyhow::Result<()> {
    let deleted = retry::idempotent_write(async || context.client.delete_variable(path, None).await).await;
    deleted.map(drop).with_context(|| format!("cannot delete the variable {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_gives_back_its_entry_only_at_the_path_of_its_object() {
        let json = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a.b"}}"#;
        let settings = Settings {
            app: "shop".into(),
            engine: Engine::Podman,
            ignored: vec!["A".into(), "B.c".into()],
            revision: 2,
        };
        let submission = Some(Submission { object_hash: "1".into(), text_hash: "2".into(), index: 3 });
        let entry = Entry { object: Object::from_json(json, settings).unwrap(), json: json.into(), submission };
        let read = Entry::of(&entry.variable()).unwrap();
        assert!(!read.differs_from(&entry) && read.submission == entry.submission);
        assert!(Entry::of(&Variable { path: "kube/Pod/other".into(), ..entry.variable() }).is_none());
    }
}
