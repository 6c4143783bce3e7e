//! The parts of the state that blocking queries wait for.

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
    /// Those that most writes of an entry have in common.
    shared: BTreeSet<Scope>,
    /// Those with an ID, once for each write. A plan has thousands, which are costly to sort and seldom repeat.
    with_ids: Vec<Scope>,
}

impl Scopes {
    pub fn insert(&mut self, scope: Scope) {
        if has_id(&scope) {
            self.with_ids.push(scope);
        } else {
            self.shared.insert(scope);
        }
    }

    pub(crate) fn append(&mut self, mut later: Self) {
        self.shared.extend(later.shared);
        self.with_ids.append(&mut later.with_ids);
    }

    pub fn contains(&self, scope: &Scope) -> bool {
        if has_id(scope) { self.with_ids.contains(scope) } else { self.shared.contains(scope) }
    }

    pub fn is_empty(&self) -> bool {
        self.shared.is_empty() && self.with_ids.is_empty()
    }

    /// Each scope at least once.
    pub fn iter(&self) -> impl Iterator<Item = &Scope> {
        self.shared.iter().chain(&self.with_ids)
    }
}

const fn has_id(scope: &Scope) -> bool {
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
