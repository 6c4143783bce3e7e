//! The keys that a task reads from variables: from the task's namespace, and otherwise from `default`.

use std::collections::{BTreeMap, BTreeSet};

use orch_acl::{Acl, VariableCapability};
use orch_model::variable::Items;
use orch_model::{Namespace, kv};

use crate::control::{Scope, Table, View};
use crate::error::Error;

/// Reads the items that a task is to see of a variable, if that exists.
pub(super) type ReadItems<'a> = dyn Fn(&Namespace, &str) -> Result<Option<Items>, Error> + 'a;

pub(super) struct WantedKeys<'a> {
    own: &'a Namespace,
    /// Paths of variables. The path of a folder ends with `*`.
    paths: Vec<&'a str>,
}

impl<'a> WantedKeys<'a> {
    /// `None` if the list is empty.
    pub(super) fn parse(list: &'a str, own: &'a Namespace) -> Option<Self> {
        (!list.is_empty()).then(|| Self { own, paths: list.split(',').collect() })
    }

    /// The task's own comes last, so that its values win.
    fn namespaces(&self) -> impl Iterator<Item = Namespace> {
        let shared = Some(Namespace::new(Namespace::DEFAULT)).filter(|shared| shared != self.own);
        shared.into_iter().chain([self.own.clone()])
    }

    pub(super) fn scopes(&self) -> impl Iterator<Item = Scope> {
        self.namespaces().flat_map(|namespace| {
            self.paths.iter().map(move |&path| match path.strip_suffix('*') {
                Some(_) => Scope::Namespace(Table::Variables, namespace.clone()),
                None => Scope::Variable(namespace.clone(), path.to_owned()),
            })
        })
    }

    /// The values by key, without those that `acl` hides.
    pub(super) fn read(
        &self,
        view: &View,
        acl: Option<&Acl>,
        read: &ReadItems<'_>,
    ) -> Result<BTreeMap<String, String>, Error> {
        let mut values = BTreeMap::new();
        for namespace in self.namespaces() {
            for path in self.paths_in(view, &namespace) {
                let name = namespace.as_str();
                let is_granted = acl.is_none_or(|acl| acl.allows_variable(name, &path, VariableCapability::Read));
                let is_own = namespace == *self.own && !acl.is_some_and(|acl| acl.denies_variable(name, &path));
                let Some(key) = kv::key_of(&path).filter(|_| is_granted || is_own) else { continue };
                let items = read(&namespace, &path)?.filter(|items| is_granted || kv::is_key(items));
                values.extend(items.and_then(|mut items| Some((key, items.remove(kv::VALUE)?))));
            }
        }
        Ok(values)
    }

    fn paths_in(&self, view: &View, namespace: &Namespace) -> BTreeSet<String> {
        let expand = |&path: &&str| match path.strip_suffix('*') {
            Some(folder) => view.variables_below(namespace, folder).map(|variable| variable.path.clone()).collect(),
            None => vec![path.to_owned()],
        };
        self.paths.iter().flat_map(expand).collect()
    }
}
