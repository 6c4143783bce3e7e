//! The parts of the state that blocking queries wait for.
//!
//! A scope is a table, a namespace, a job, a node or one record.

use std::collections::BTreeSet;

use orch_model::csi::VolumeKey;
use orch_model::{AllocId, DeploymentId, EvalId, HostVolumeId, JobKey, Namespace, NodeId};

pub use crate::table_list::Table;

/// A part of the state. A change wakes the blocking queries of its scopes, and no others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    Table(Table),
    /// Rows of a table in a namespace.
    Namespace(Table, Namespace),
    /// Rows of a table that belong to a job; with [`Table::Jobs`], the job itself.
    Job(Table, JobKey),
    /// Allocations on a node; with [`Table::Nodes`], the node itself.
    Node(Table, NodeId),
    Eval(EvalId),
    Alloc(AllocId),
    Deployment(DeploymentId),
    /// A dynamic host volume.
    HostVolume(HostVolumeId),
    /// A CSI volume, with its users and attachments.
    CsiVolume(VolumeKey),
    /// The variable at a path.
    Variable(Namespace, String),
    /// The instances of a service, whose name is in lower case.
    Service(Namespace, String),
}

impl Scope {
    /// The instances of a service.
    pub fn service(namespace: &Namespace, name: &str) -> Self {
        Self::Service(namespace.clone(), name.to_ascii_lowercase())
    }
}

/// The scopes that entries have changed.
#[derive(Debug, Clone, Default)]
pub struct Scopes {
    /// Scopes of tables, namespaces, jobs and so on, without duplicates.
    sorted: BTreeSet<Scope>,
    /// Scopes of nodes, evaluations and allocations, with duplicates. A plan has thousands, which are costly to sort.
    unsorted: Vec<Scope>,
}

impl Scopes {
    pub fn insert(&mut self, scope: Scope) {
        if is_numerous(&scope) {
            self.unsorted.push(scope);
        } else {
            self.sorted.insert(scope);
        }
    }

    pub(crate) fn append(&mut self, mut later: Self) {
        // Most batches have one entry, whose scopes need not be sorted again.
        if self.is_empty() {
            *self = later;
            return;
        }
        self.sorted.extend(later.sorted);
        self.unsorted.append(&mut later.unsorted);
    }

    pub fn contains(&self, scope: &Scope) -> bool {
        if is_numerous(scope) { self.unsorted.contains(scope) } else { self.sorted.contains(scope) }
    }

    pub fn is_empty(&self) -> bool {
        self.sorted.is_empty() && self.unsorted.is_empty()
    }

    /// May yield duplicates.
    pub fn iter(&self) -> impl Iterator<Item = &Scope> {
        self.sorted.iter().chain(&self.unsorted)
    }
}

const fn is_numerous(scope: &Scope) -> bool {
    matches!(scope, Scope::Node(..) | Scope::Eval(_) | Scope::Alloc(_))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_scopes_of_later_entries_are_added_to_the_earlier_ones() {
        let alloc = |id| Scope::Alloc(AllocId::from_uuid(Uuid::from_u128(id)));
        let entries = [[Scope::Table(Table::Jobs), alloc(1)], [Scope::Table(Table::Allocs), alloc(2)]];
        let mut all = Scopes::default();
        for entry in entries.clone() {
            let mut scopes = Scopes::default();
            for scope in entry {
                scopes.insert(scope);
            }
            all.append(scopes);
        }
        assert_eq!(all.iter().collect::<BTreeSet<_>>(), entries.iter().flatten().collect());
        assert!(entries.iter().flatten().all(|scope| all.contains(scope)));
        assert!(!all.contains(&alloc(3)) && !all.contains(&Scope::Table(Table::Nodes)));
    }
}
