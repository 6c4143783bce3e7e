//! The instances of a service at one time, encoded for clients, and the frames that lead from one revision to another.

use bytes::Bytes;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use orch_model::{AllocId, Allocation, StateIndex, document};
use orch_proto::v1::{ServiceChange, ServiceChanges};
use orch_state::State;
use tracing::error;

/// Approximate size limit of a frame.
const FRAME_BYTES: usize = 1 << 20;

/// Versions of a service without instances. Version 0 means that a client knows nothing about the service.
const EMPTY: u64 = 1;
const WITHDRAWN: u64 = 2;

/// The instances of the services with one name, in all namespaces.
///
/// Revisions share what they have in common. So an instance is encoded once for all clients, and comparing two revisions
/// takes time for the differences alone.
#[derive(Debug, Clone, Default)]
pub(super) struct Revision {
    pub(super) version: u64,
    allocs: OrdMap<AllocId, EncodedInstances>,
}

/// The instances that one allocation has of a service.
#[derive(Debug, Clone)]
struct EncodedInstances {
    index: StateIndex,
    document: Bytes,
}

impl PartialEq for EncodedInstances {
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index
    }
}

impl Revision {
    /// The revision of the service `name` in `state`.
    pub(super) fn updated(&self, state: &State, name: &str) -> Self {
        let mut allocs = self.allocs.clone();
        let mut present = Vec::new();
        let mut hash = 0_u64;
        for namespace in state.namespaces().map(|namespace| &namespace.name) {
            let Some(index) = state.service_index(namespace, name) else { continue };
            // Not the highest index: it stays the same when another namespace loses its last instance.
            hash = hash.wrapping_mul(0x0000_0100_0000_01b3).wrapping_add(index.0);
            for alloc in state.allocs_of_service(namespace, name) {
                present.push(alloc.id);
                if allocs.get(&alloc.id).is_none_or(|known| known.index != alloc.services_index) {
                    allocs.extend(encode(state, alloc, name).map(|encoded| (alloc.id, encoded)));
                }
            }
        }
        present.sort_unstable();
        for id in self.allocs.keys().filter(|id| present.binary_search(id).is_err()) {
            allocs.remove(id);
        }
        let version = match (present.is_empty(), hash.saturating_add(WITHDRAWN + 1)) {
            (false, version) => version,
            (true, _) if state.offers_service(name) => EMPTY,
            (true, _) => WITHDRAWN,
        };
        Self { version, allocs }
    }
}

fn encode(state: &State, alloc: &Allocation, name: &str) -> Option<EncodedInstances> {
    let instances = alloc.service_instances().filter(|instance| instance.name().eq_ignore_ascii_case(name));
    let registrations: Vec<_> = instances.map(|instance| state.registration(&instance)).collect();
    Some(EncodedInstances { index: alloc.services_index, document: shared_document(&registrations)? })
}

/// Encodes a document that is kept for long. Failures are logged.
pub(super) fn shared_document<T: serde::Serialize>(value: &T) -> Option<Bytes> {
    let encoded = document::encode(value).inspect_err(|error| error!(%error, "cannot encode services for clients"));
    encoded.ok().map(|bytes| bytes.into_boxed_slice().into())
}

/// Collects changes into frames that a client applies together.
#[derive(Debug, Default)]
pub(super) struct FrameBuilder {
    full: Vec<ServiceChanges>,
    last: ServiceChanges,
    /// Size of `last`.
    bytes: usize,
}

impl FrameBuilder {
    /// Adds what a client needs to get from `old` to `new`. Without `old`, that is everything.
    pub(super) fn add(&mut self, name: &str, old: Option<&Revision>, new: &Revision) {
        let empty = || ServiceChange {
            name: name.to_owned(),
            version: new.version,
            complete: old.is_none(),
            withdrawn: new.version == WITHDRAWN,
            ..ServiceChange::default()
        };
        let mut change = empty();
        let nothing = OrdMap::new();
        for difference in old.map_or(&nothing, |old| &old.allocs).diff(&new.allocs) {
            if self.bytes >= FRAME_BYTES {
                self.last.services.push(std::mem::replace(&mut change, empty()));
                self.full.push(ServiceChanges { continued: true, ..std::mem::take(&mut self.last) });
                self.bytes = 0;
            }
            let (replaced, added) = match difference {
                DiffItem::Add(_, added) => (None, Some(added)),
                DiffItem::Update { new: (id, added), .. } => (Some(id), Some(added)),
                DiffItem::Remove(id, _) => (Some(id), None),
            };
            change.replaced_allocs.extend(replaced.map(|id| id.as_uuid().as_bytes().to_vec()));
            change.instances.extend(added.map(|added| added.document.clone()));
            self.bytes += size_of::<AllocId>() + added.map_or(0, |added| added.document.len());
        }
        self.last.services.push(change);
    }

    pub(super) fn set_list(&mut self, list: Bytes) {
        self.last.list = Some(list);
    }

    /// No frames if nothing was added.
    pub(super) fn finish(mut self) -> Vec<ServiceChanges> {
        if !self.last.services.is_empty() || self.last.list.is_some() {
            self.full.push(self.last);
        }
        self.full
    }
}
