//! Answers the topics that nodes follow about the mesh.

use std::net::{Ipv4Addr, SocketAddr};

use orch_model::job::Service;
use orch_model::load::ServiceName;
use orch_model::mesh::{
    ENDPOINT_ATTRIBUTE, MeshAlloc, MeshIdentity, MeshOffer, MeshRecord, MeshService, MeshTopic, offers_where,
};
use orch_model::{JobKey, NodeId, StateIndex};

use crate::mesh_addresses::Holder;
use crate::scope::{Scope, Table};
use crate::state::State;
use crate::tables::mesh::may_run;

impl State {
    /// The tables from which the records of the mesh are made.
    pub const MESH_TABLES: [Table; 4] = [Table::Intentions, Table::MeshServices, Table::MeshAllocs, Table::Nodes];

    pub fn mesh_record(&self, topic: &MeshTopic) -> MeshRecord {
        match topic {
            MeshTopic::Service(name) => self.mesh_service(name).map(MeshRecord::Service).unwrap_or_default(),
            MeshTopic::Address(ip) => self.mesh_holder(*ip).unwrap_or_default(),
            MeshTopic::Policy { namespace, names } => {
                MeshRecord::Policy(self.mesh_policy(namespace, names.iter().cloned().collect()))
            }
        }
    }

    /// An index that rises whenever the record of the topic may have changed.
    pub fn mesh_record_index(&self, topic: &MeshTopic) -> StateIndex {
        let tables: &[Table] = match topic {
            MeshTopic::Policy { .. } => &[Table::Intentions],
            MeshTopic::Service(_) => &[Table::Intentions, Table::MeshServices],
            MeshTopic::Address(_) => &Self::MESH_TABLES,
        };
        tables.iter().map(|table| self.scope_index(&Scope::Table(*table))).max().unwrap_or_default()
    }

    /// The blocks that declare a service in the mesh, in jobs that are not stopped.
    pub fn mesh_offers(&self, name: &ServiceName) -> Vec<MeshOffer> {
        let namespace = name.namespace.as_str().into();
        let jobs = self.mesh.jobs_of(name).filter_map(|id| self.job(&JobKey::new(&namespace, id)));
        jobs.flat_map(|job| offers_where(job, &|own| own == name.name)).map(|(_, offer)| offer).collect()
    }

    /// Where a node takes links.
    pub fn mesh_endpoint(&self, node: &NodeId) -> Option<SocketAddr> {
        self.node(node)?.described.attributes.get(ENDPOINT_ATTRIBUTE)?.parse().ok()
    }

    fn mesh_service(&self, asked: &ServiceName) -> Option<MeshService> {
        let alike =
            || self.namespaces().find(|namespace| namespace.name.as_str().eq_ignore_ascii_case(&asked.namespace));
        let namespace = self.namespace(&asked.namespace.as_str().into()).or_else(alike)?;
        let name = ServiceName::new(namespace.name.as_str(), &asked.name);
        let offers = self.mesh_offers(&name);
        let ip = self.mesh_service_ip(&name);
        if ip.is_none() && offers.is_empty() {
            return None;
        }
        let policy =
            self.mesh_policy(&name.namespace, offers.iter().flat_map(|offer| offer.identity.names()).collect());
        Some(MeshService { namespace: name.namespace, ip, offers, policy })
    }

    fn mesh_holder(&self, ip: Ipv4Addr) -> Option<MeshRecord> {
        let alloc = match self.mesh.holders.get(&ip)? {
            Holder::Service(name) => return Some(MeshRecord::ServiceAddress(name.clone())),
            Holder::Alloc(id) => self.alloc(id).filter(|alloc| may_run(alloc))?,
        };
        let identity = MeshIdentity::of_alloc(alloc)?;
        let has_sidecar = alloc.task_group()?.services.iter().any(Service::has_sidecar);
        let policy = (!has_sidecar).then(|| self.mesh_policy(&identity.namespace, identity.names().collect()));
        let endpoint = self.mesh_endpoint(&alloc.node_id);
        Some(MeshRecord::Alloc(MeshAlloc { id: alloc.id, node: alloc.node_id, endpoint, identity, policy }))
    }
}
