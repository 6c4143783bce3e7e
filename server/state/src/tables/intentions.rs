//! The table of intentions. They outlast the jobs that they name, and end with a namespace that they name.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::job::{ConsulUpstream, Service};
use orch_model::load::ServiceName;
use orch_model::mesh::{Intention, IntentionAction, IntentionKey, MeshIdentity, MeshName, MeshPolicy, Verdict};
use orch_model::{Job, Namespace};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// All intentions, by destination and source.
    pub fn intentions(&self) -> impl Iterator<Item = &Arc<Intention>> {
        self.intentions.values()
    }

    pub fn intention(&self, key: &IntentionKey) -> Option<&Arc<Intention>> {
        self.intentions.get(key)
    }

    /// The intentions whose destination is in a namespace.
    pub fn intentions_in(&self, namespace: &str) -> impl Iterator<Item = &Arc<Intention>> {
        let from = self.intentions_from(MeshName::new(namespace, ""));
        from.take_while(move |intention| intention.destination.namespace == namespace)
    }

    /// The intentions with exactly this destination.
    pub fn intentions_for(&self, destination: MeshName) -> impl Iterator<Item = &Arc<Intention>> {
        self.intentions_from(destination.clone()).take_while(move |intention| intention.destination == destination)
    }

    fn intentions_from(&self, destination: MeshName) -> impl Iterator<Item = &Arc<Intention>> {
        self.intentions.range(IntentionKey { destination, ..IntentionKey::default() }..).map(|(_, intention)| intention)
    }

    /// The rules for groups with these names.
    pub fn mesh_policy(&self, namespace: &str, mut names: BTreeSet<String>) -> MeshPolicy {
        names.insert(MeshName::ANY.to_owned());
        self.policy_of(names.iter().flat_map(|name| self.intentions_for(MeshName::new(namespace, name))))
    }

    /// Descriptions and indexes are left out, because nodes do not need them.
    pub(crate) fn policy_of<'a>(&self, stored: impl Iterator<Item = &'a Arc<Intention>>) -> MeshPolicy {
        let bare = stored.map(|stored| Intention {
            ports: self.guarded_ports(stored),
            ..Intention::new(stored.action, stored.source.clone(), stored.destination.clone())
        });
        let isolates_namespaces = self.mesh.settings.isolates_namespaces;
        MeshPolicy { intentions: bare.collect(), isolates_namespaces, selectors: Vec::new() }
    }

    /// Nodes judge a call by the port of the instance, but users also name the port of a standalone service.
    fn guarded_ports(&self, Intention { destination, ports, .. }: &Intention) -> Vec<u16> {
        let mut guarded = ports.clone();
        if let Some(service) = self.standalone_service(&ServiceName::new(&destination.namespace, &destination.name)) {
            let named = service.ports.iter().filter(|port| ports.contains(&port.port) && !ports.contains(&port.to));
            guarded.extend(named.map(|port| port.to));
        }
        guarded
    }

    /// The namespace to which an upstream leads, chosen as nodes do; `None` if it leads to no service.
    fn upstream_namespace(&self, job: &Job, upstream: &ConsulUpstream) -> Option<Namespace> {
        if !upstream.destination_namespace.is_empty() {
            return Some(upstream.destination_namespace.as_str().into());
        }
        let name = &upstream.destination_name;
        let meant = self.namespace_of_service(&job.namespace, name);
        // Older entries must replay as they were applied: the job's namespace, else `default`, else the oldest.
        let is_candidate =
            |namespace: &&Namespace| self.rules() < crate::RULES_WITH_EXACT_NAMES || **namespace == meant;
        let offering = self.namespaces.keys().filter(is_candidate).filter_map(|namespace| {
            let oldest = self.allocs_of_service(namespace, name).map(|alloc| alloc.create_index).min();
            let is_offered = self.mesh.is_offered(&ServiceName::new(namespace.as_str(), name));
            let rank =
                (*namespace != job.namespace, namespace.as_str() != Namespace::DEFAULT, oldest.is_none(), oldest);
            (oldest.is_some() || is_offered).then_some((rank, namespace))
        });
        offering.min().map(|(_, namespace)| namespace.clone())
    }

    /// The intention that an upstream lacks, because it leads to another namespace.
    fn missing_allow(&self, job: &Job, caller: &MeshIdentity, upstream: &ConsulUpstream) -> Option<Intention> {
        let namespace =
            self.upstream_namespace(job, upstream).filter(|namespace| self.namespaces.contains_key(namespace))?;
        let destination = MeshName::new(namespace.as_str(), &upstream.destination_name);
        let name = ServiceName::new(namespace.as_str(), &destination.name);
        // An allow must not override a denial that is less exact.
        let is_only_foreign = |callee: &MeshIdentity, port| {
            self.mesh_policy(&callee.namespace, callee.names().collect()).decide(caller, callee, port)
                == Verdict::OtherNamespace
        };
        let named = MeshIdentity {
            namespace: name.namespace.clone(),
            services: vec![name.name.clone()],
            ..MeshIdentity::default()
        };
        let is_missing = is_only_foreign(&named, 0)
            && self.mesh_offers(&name).iter().all(|offer| is_only_foreign(&offer.identity, offer.port));
        let description = "this upstream existed when access control began".to_owned();
        let allow = Intention { description, ..Intention::new(IntentionAction::Allow, caller.label(), destination) };
        allow.canonical().ok().filter(|_| is_missing)
    }
}

impl Tx<'_> {
    /// Writes nothing if the intention is stored as it is.
    pub(crate) fn put_intention(&mut self, mut intention: Intention) {
        let key = intention.key();
        let old = self.state.intentions.get(&key);
        if old.is_some_and(|old| old.action == intention.action && old.description == intention.description) {
            return;
        }
        intention.create_index = old.map_or(self.index.0, |old| old.create_index);
        intention.modify_index = self.index.0;
        self.record_intention(DigestTag::Intention, &intention);
        self.state.intentions.insert(key, Arc::new(intention));
    }

    pub(crate) fn remove_intention(&mut self, key: &IntentionKey) {
        if let Some(removed) = self.state.intentions.remove(key) {
            self.record_intention(DigestTag::Gone, &removed);
        }
    }

    fn record_intention(&mut self, tag: DigestTag, intention: &Intention) {
        let Intention { source, destination, action, .. } = intention;
        self.digest.name(tag, &source.name, &[(*action == IntentionAction::Allow).into()]);
        self.digest.name(tag, &destination.name, &[]);
        self.touch(Table::Intentions, Some(&destination.namespace.as_str().into()));
    }

    /// A later tenant with the same name must not inherit the permissions of a namespace.
    pub(super) fn remove_intentions_of(&mut self, namespace: &Namespace) {
        let names_it = |key: &&IntentionKey| {
            [&key.source, &key.destination].iter().any(|name| name.namespace == namespace.as_str())
        };
        for key in self.state.intentions.keys().filter(names_it).cloned().collect::<Vec<_>>() {
            self.remove_intention(&key);
        }
    }

    /// Keeps the upstreams between namespaces working when access control begins.
    pub(crate) fn allow_present_upstreams(&mut self) {
        let state = self.state.clone();
        for job in state.jobs().map(|row| &row.job).filter(|job| !job.stop) {
            for group in job.task_groups.iter().filter(|group| group.is_in_mesh()) {
                let caller = MeshIdentity::of_group(job, group);
                let upstreams = group.services.iter().flat_map(Service::upstreams);
                upstreams
                    .filter_map(|upstream| state.missing_allow(job, &caller, upstream))
                    .for_each(|allow| self.put_intention(allow));
            }
        }
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.intentions().try_for_each(|intention| writer.put(RecordTag::Intention, &**intention))
}

pub(crate) fn load(loader: &mut SnapshotLoader, intention: Intention) {
    loader.state.intentions.insert(intention.key(), Arc::new(intention));
}
