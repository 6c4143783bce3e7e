//! The instances of a service at one time, encoded for clients, and the frames that lead from one revision to another.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use orch_model::load::ServiceName;
use orch_model::mesh::{MeshTopic, StandaloneService};
use orch_model::service::ServiceRegistration;
use orch_model::{AllocId, Allocation, Namespace, NodeId, StateIndex, document};
use orch_proto::v1::{NamespaceNames, ServiceChange, ServiceChanges};
use orch_state::State;
use sha2::{Digest as _, Sha256};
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
    is_withdrawn: bool,
    /// The namespaces in which the name does not mean `default`.
    declared_in: Arc<BTreeSet<Namespace>>,
    /// In place of instances, for a topic of the mesh.
    mesh_record: Option<Bytes>,
}

/// The instances that one allocation has of a service.
#[derive(Debug, Clone)]
struct EncodedInstances {
    /// The last changes of the allocation's instances, and of the standalone service with this name.
    index: (StateIndex, u64),
    document: Bytes,
    /// The only node that gets them, if the service has `orch_local`.
    only_for: Option<NodeId>,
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
            let standalone = state.standalone_service(&ServiceName::new(namespace.as_str(), name)).map(Arc::as_ref);
            let service_index = standalone.map_or(0, |service| service.modify_index);
            for alloc in state.allocs_of_service(namespace, name) {
                present.push(alloc.id);
                let index = (alloc.services_index, service_index);
                if allocs.get(&alloc.id).is_none_or(|known| known.index != index) {
                    let instances = instances_in(state, alloc, name, standalone);
                    let only_for = instances.iter().all(ServiceRegistration::is_node_local).then_some(alloc.node_id);
                    let document = shared_document(&instances);
                    allocs.extend(document.map(|document| (alloc.id, EncodedInstances { index, document, only_for })));
                }
            }
            if let Some(service) = standalone.filter(|service| !service.external.is_empty())
                && let Some(document) = shared_document(&service.external_instances())
            {
                let index = (StateIndex(0), service_index);
                present.push(service.external_id());
                allocs.insert(service.external_id(), EncodedInstances { index, document, only_for: None });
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
        let is_withdrawn = version == WITHDRAWN;
        let declared_in = declaring_namespaces(state, name);
        let version = declared_in.iter().fold(version, |version, namespace| {
            version_of(&[&version.to_be_bytes(), namespace.as_str().as_bytes()].concat())
        });
        Self { version, allocs, is_withdrawn, declared_in: declared_in.into(), mesh_record: None }
    }

    /// Whether the same namespaces declare the service `name` in `state`.
    pub(super) fn has_declarations_of(&self, state: &State, name: &str) -> bool {
        *self.declared_in == declaring_namespaces(state, name)
    }

    /// The revision of a topic of the mesh. Its version is a hash, so an unchanged record is never sent again.
    pub(super) fn of_mesh(state: &State, topic: &MeshTopic) -> Self {
        let mesh_record = shared_document(&state.mesh_record(topic));
        Self { version: version_of(mesh_record.as_deref().unwrap_or_default()), mesh_record, ..Self::default() }
    }
}

fn version_of(bytes: &[u8]) -> u64 {
    let hash = Sha256::digest(bytes).first_chunk().copied().map_or(0, u64::from_be_bytes);
    hash.saturating_add(WITHDRAWN + 1)
}

fn declaring_namespaces(state: &State, name: &str) -> BTreeSet<Namespace> {
    let all = state.declared_services().namespaces(name);
    all.filter(|namespace| namespace.as_str() != Namespace::DEFAULT).cloned().collect()
}

/// `standalone` is the standalone service with this name.
fn instances_in(
    state: &State,
    alloc: &Allocation,
    name: &str,
    standalone: Option<&StandaloneService>,
) -> Vec<ServiceRegistration> {
    let own = alloc.service_instances().filter(|instance| instance.name().eq_ignore_ascii_case(name));
    let selected = standalone.into_iter().flat_map(|service| state.selected_instances(service, alloc));
    own.map(|instance| state.registration(&instance)).chain(selected).collect()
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
    /// Adds what `node` needs to get from `old` to `new`. Without `old`, that is everything.
    pub(super) fn add(&mut self, node: NodeId, name: &str, old: Option<&Revision>, new: &Revision) {
        if self.bytes >= FRAME_BYTES {
            self.end_frame();
        }
        let old = old.filter(|_| new.mesh_record.is_none());
        let is_for_node = |instances: &EncodedInstances| instances.only_for.is_none_or(|only| only == node);
        let empty = || ServiceChange {
            name: name.to_owned(),
            version: new.version,
            complete: old.is_none(),
            withdrawn: new.is_withdrawn,
            ..ServiceChange::default()
        };
        let mut change = ServiceChange { mesh_record: new.mesh_record.clone(), ..empty() };
        self.bytes += new.mesh_record.as_ref().map_or(0, Bytes::len);
        let mut is_news = old.is_none_or(|old| old.allocs.is_empty() || new.allocs.is_empty());
        if old.map_or(!new.declared_in.is_empty(), |old| old.declared_in != new.declared_in) {
            let names = new.declared_in.iter().map(ToString::to_string).collect();
            change.declared_in = Some(NamespaceNames { names });
            is_news = true;
        }
        let nothing = OrdMap::new();
        for difference in old.map_or(&nothing, |old| &old.allocs).diff(&new.allocs) {
            if self.bytes >= FRAME_BYTES {
                self.last.services.push(std::mem::replace(&mut change, empty()));
                self.end_frame();
            }
            let (replaced, added) = match difference {
                DiffItem::Add(_, added) => (None, Some(added)),
                DiffItem::Update { old, new: (_, added) } => (Some(old), Some(added)),
                DiffItem::Remove(id, old) => (Some((id, old)), None),
            };
            let replaced = replaced.filter(|(_, old)| is_for_node(old)).map(|(id, _)| id);
            let added = added.filter(|added| is_for_node(added));
            is_news |= replaced.is_some() || added.is_some();
            change.replaced_allocs.extend(replaced.map(|id| id.as_uuid().as_bytes().to_vec()));
            change.instances.extend(added.map(|added| added.document.clone()));
            self.bytes += size_of::<AllocId>() + added.map_or(0, |added| added.document.len());
        }
        // An edge node must not hear of each restart on each other node.
        self.last.services.extend(is_news.then_some(change));
    }

    fn end_frame(&mut self) {
        self.full.push(ServiceChanges { continued: true, ..std::mem::take(&mut self.last) });
        self.bytes = 0;
    }

    pub(super) fn set_list(&mut self, list: Bytes) {
        self.last.list = Some(list);
    }

    pub(super) fn set_held_hosts(&mut self, hosts: Bytes) {
        self.last.held_hosts = Some(hosts);
    }

    /// No frames if nothing was added.
    pub(super) fn finish(mut self) -> Vec<ServiceChanges> {
        if !self.full.is_empty() || self.last != ServiceChanges::default() {
            self.full.push(self.last);
        }
        self.full
    }
}
