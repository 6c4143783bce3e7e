//! The names of the services that stored jobs declare, whether they run or not.
//!
//! A name without a namespace means `default` only where the caller's namespace does not declare it. The index is derived
//! from the current versions of jobs, and is not part of snapshots.

use std::collections::BTreeSet;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use orch_model::load::{ServiceName, fixed_variables};
use orch_model::{Job, Namespace};

/// The number of jobs and standalone services for each name, in lower case, and namespace.
type JobCounts = OrdMap<(String, Namespace), u32>;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct DeclaredServices {
    names: JobCounts,
    /// Names with variables that differ between allocations, such as `db-${NOMAD_ALLOC_INDEX}`.
    patterns: JobCounts,
}

impl DeclaredServices {
    /// The namespaces that declare `name`, which is in lower case.
    pub fn namespaces<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Namespace> {
        let from_name = self.names.range((name.to_owned(), Namespace::from(""))..).map(|(key, _)| key);
        let exact = from_name.take_while(move |(declared, _)| declared == name);
        let by_pattern = self.patterns.keys().filter(move |(pattern, _)| may_become(pattern, name));
        exact.chain(by_pattern).map(|(_, namespace)| namespace)
    }

    pub fn contains(&self, namespace: &Namespace, name: &str) -> bool {
        self.namespaces(&name.to_ascii_lowercase()).any(|declaring| declaring == namespace)
    }

    /// Whether `job` keeps the callers in its namespace from a service of `default` with the same name.
    pub fn hides_default(&self, job: &Job) -> bool {
        let default = Namespace::from(Namespace::DEFAULT);
        job.namespace != default && declarations(job).iter().any(|(name, _)| self.contains(&default, name))
    }

    /// The names whose namespaces differ from those in `old`.
    pub fn changed_names<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = &'a str> {
        old.names.diff(&self.names).filter_map(|difference| match difference {
            DiffItem::Add((name, _), _) | DiffItem::Remove((name, _), _) => Some(name.as_str()),
            DiffItem::Update { .. } => None,
        })
    }

    /// Whether any name may have changed beyond the [`Self::changed_names`].
    pub fn has_other_patterns(&self, old: &Self) -> bool {
        old.patterns.diff(&self.patterns).any(|difference| !matches!(difference, DiffItem::Update { .. }))
    }

    /// Replaces the declarations of one version of a job by those of another.
    pub(crate) fn replace(&mut self, old: Option<&Job>, new: Option<&Job>) {
        let old = old.map(declarations).unwrap_or_default();
        let new = new.map(declarations).unwrap_or_default();
        for key in old.symmetric_difference(&new) {
            if new.contains(key) {
                self.add(key.clone());
            } else {
                self.remove(key.clone());
            }
        }
    }

    pub(crate) fn add_standalone(&mut self, service: &ServiceName) {
        self.add((service.name.clone(), service.namespace.as_str().into()));
    }

    pub(crate) fn remove_standalone(&mut self, service: &ServiceName) {
        self.remove((service.name.clone(), service.namespace.as_str().into()));
    }

    fn counts_of(&mut self, name: &str) -> &mut JobCounts {
        if name.contains("${") { &mut self.patterns } else { &mut self.names }
    }

    fn add(&mut self, key: (String, Namespace)) {
        *self.counts_of(&key.0).entry(key).or_default() += 1;
    }

    fn remove(&mut self, key: (String, Namespace)) {
        let counts = self.counts_of(&key.0);
        if let Some(count @ 2..) = counts.remove(&key) {
            counts.insert(key, count - 1);
        }
    }
}

fn declarations(job: &Job) -> BTreeSet<(String, Namespace)> {
    let mut found = BTreeSet::new();
    for group in &job.task_groups {
        for (task, service) in group.all_services() {
            let name = fixed_variables(job, group, task)(&service.name);
            found.insert((name.to_ascii_lowercase(), job.namespace.clone()));
        }
    }
    found
}

/// Whether some values of the variables in `pattern` make it `name`.
fn may_become(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split("${");
    let Some(mut rest) = name.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let mut literals: Vec<_> = parts.map(|part| part.split_once('}').map_or("", |(_, literal)| literal)).collect();
    let last = literals.pop().unwrap_or_default();
    for literal in literals {
        let Some((_, after)) = rest.split_once(literal) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_stands_for_any_text() {
        for (pattern, name, expected) in [
            ("db-${index}", "db-7", true),
            ("db-${index}", "db", false),
            ("${dc}-db", "dc1-db", true),
            ("${dc}-db", "dc1-web", false),
            ("a${x}-${y}a", "a-a", true),
            ("a${x}-${y}a", "aa", false),
            ("a${x}a", "a", false),
        ] {
            assert_eq!(may_become(pattern, name), expected, "{pattern} and {name}");
        }
    }
}
