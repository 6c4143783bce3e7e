//! Nodes and storage with the data of both tenants. Like real ones, they do whatever a server asks.

use std::sync::Arc;

use axum::Router;
use http::Uri;
use orch_api::HostVolume;
use orch_api::usage::{MeasuredAlloc, NodeUsageReport, RouteRequests};
use orch_api::volume_trash::{NodeTrashQuery, TrashEntry, TrashListing};
use orch_model::csi::calls::{CsiCall, CsiReply, CsiRequest, ExternalSnapshot, ExternalVolume, VolumeAction};
use orch_model::testing;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::tenant::Tenant;

pub struct Nodes {
    pub tenants: [Tenant; 2],
    /// The namespaces, paths and external IDs by which requests have selected data.
    pub selected: Mutex<Vec<String>>,
}

impl Nodes {
    pub fn router(self: &Arc<Self>) -> Router {
        let nodes = Arc::clone(self);
        Router::new().fallback(move |uri: Uri, body: String| std::future::ready(nodes.answer(&uri, &body).to_string()))
    }

    fn answer(&self, uri: &Uri, body: &str) -> Value {
        let field = |name: &str| serde_json::from_str::<Value>(body).unwrap()[name].to_string();
        match uri.path() {
            "/v1/client/csi" => return json!({ "Ok": self.call_plugin(serde_json::from_str(body).unwrap()) }),
            "/v1/client/usage" => return json!(self.usage()),
            "/v1/client/mesh-edges" => {
                let callees = self.tenants.each_ref().map(|tenant| tenant.fill("<namespace>/<secret>"));
                return json!(callees.map(|callee| crate::mesh::edge("@ingress", &callee, 1)));
            }
            "/v1/client/volume-trash/list" | "/v1/client/volume-trash/empty" => {
                return json!(self.trash(&serde_json::from_str(body).unwrap()));
            }
            "/v1/client/job-logs" => self.select(&field("Namespace")),
            "/v1/client/usage-history" => self.select(&field("Jobs")),
            "/v1/client/timeline" => self.select(&field("groups")),
            path => self.select(path),
        }
        Value::Null
    }

    fn select(&self, data: &str) {
        self.selected.lock().push(data.to_owned());
    }

    fn usage(&self) -> NodeUsageReport {
        let mut report = NodeUsageReport::default();
        for Tenant { names, .. } in &self.tenants {
            report.allocations.push(MeasuredAlloc { id: names["alloc"].clone(), mhz: 1, bytes: 1 });
            report.routes.push(RouteRequests {
                namespace: names["namespace"].clone(),
                service: names["service"].clone(),
                durations: vec![(1000, 60)],
                ..RouteRequests::default()
            });
        }
        report
    }

    fn trash(&self, query: &NodeTrashQuery) -> TrashListing {
        query.namespaces.iter().for_each(|namespace| self.select(namespace));
        let volumes = self.tenants.iter().map(|tenant| HostVolume {
            id: tenant.fill("<trash>"),
            name: tenant.fill("<secret>"),
            namespace: tenant.fill("<namespace>"),
            host_path: String::new(),
            ..HostVolume::new(&testing::host_volume(1, "data"), Vec::new())
        });
        let wanted = volumes
            .filter(|volume| query.namespaces.contains(&volume.namespace) && volume.id.starts_with(&query.volume));
        let entry = |volume| TrashEntry { volume, origin: TrashEntry::DELETED.into(), ..TrashEntry::default() };
        TrashListing { entries: wanted.map(entry).collect(), ..TrashListing::default() }
    }

    /// The name of a volume or snapshot is also its external ID, so a creation with a used name returns existing data.
    fn call_plugin(&self, request: CsiRequest) -> CsiReply {
        let external = |id| ExternalVolume { id, ..ExternalVolume::default() };
        let snapshot = |id, source| ExternalSnapshot { id, source, ..ExternalSnapshot::default() };
        let tenants = self.tenants.iter();
        let mut reply = CsiReply::default();
        match request.call {
            CsiCall::Volume { volume, action: VolumeAction::Create, .. } => {
                self.select(&volume.snapshot_id);
                self.select(&volume.clone_id);
                reply.volumes.push(external(volume.name));
            }
            CsiCall::Volume { volume, action, .. } => {
                self.select(&volume.external_id);
                if let VolumeAction::Snapshot { name, .. } = action {
                    reply.snapshots.push(snapshot(name, volume.external_id));
                }
            }
            CsiCall::ListVolumes(_) => {
                reply.volumes.extend(tenants.map(|tenant| external(tenant.fill("<external_volume>"))))
            }
            CsiCall::ListSnapshots(_) => {
                reply.snapshots.extend(
                    tenants.map(|tenant| snapshot(tenant.fill("<snapshot>"), tenant.fill("<external_volume>"))),
                );
            }
            CsiCall::DeleteSnapshot { id } => self.select(&id),
            CsiCall::Grow(volume) => self.select(&volume.external_id),
            CsiCall::Release { .. } | CsiCall::ListMounts => unreachable!("only the leader's tasks ask for this"),
        }
        // Other names of a tenant mean nothing to the storage.
        let exists = |id: &String| {
            self.tenants.iter().any(|tenant| *id == tenant.names["external_volume"] || *id == tenant.names["snapshot"])
        };
        self.selected.lock().retain(exists);
        reply
    }
}
