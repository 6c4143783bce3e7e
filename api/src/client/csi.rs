//! CSI volumes, their plugins and snapshots.

use std::collections::BTreeMap;

use http::{HeaderName, HeaderValue, Method};

use super::{Client, Error, NO_BODY, QueryMeta, QueryOptions, path};
use crate::csi::{
    CsiPlugin, CsiPluginStub, CsiSnapshot, CsiSnapshots, CsiVolume, CsiVolumeStub, CsiVolumeWriteRequest,
    CsiVolumeWriteResponse,
};

impl Client {
    /// The CSI volumes; filter by `node_id` and `plugin_id` in `params`.
    pub async fn csi_volumes(
        &self,
        options: &QueryOptions,
        params: &[(&str, &str)],
    ) -> Result<(Vec<CsiVolumeStub>, QueryMeta), Error> {
        let params: Vec<_> = [("type", "csi")].into_iter().chain(params.iter().copied()).collect();
        self.get_with("/v1/volumes", options, &params).await
    }

    /// A CSI volume; the ID must be complete.
    pub async fn csi_volume(&self, id: &str, options: &QueryOptions) -> Result<(CsiVolume, QueryMeta), Error> {
        self.get(&path(["volume", "csi", id]), options).await
    }

    /// Has the plugin create a volume, or updates and expands an existing one. Safe to repeat.
    pub async fn create_csi_volume(&self, volume: CsiVolume) -> Result<CsiVolumeWriteResponse, Error> {
        let path = path(["volume", "csi", &volume.id, "create"]);
        self.write(Method::PUT, &path, &[], Some(&CsiVolumeWriteRequest { volumes: vec![volume] })).await
    }

    /// Registers a volume that exists in the storage system. Safe to repeat.
    pub async fn register_csi_volume(&self, volume: CsiVolume) -> Result<CsiVolumeWriteResponse, Error> {
        let path = path(["volume", "csi", &volume.id]);
        self.write(Method::PUT, &path, &[], Some(&CsiVolumeWriteRequest { volumes: vec![volume] })).await
    }

    /// Forgets a volume and keeps its data. With `force`, also a volume that is still attached.
    pub async fn deregister_csi_volume(&self, id: &str, force: bool) -> Result<(), Error> {
        let params = [("force", if force { "true" } else { "false" })];
        self.write_bytes(Method::DELETE, &path(["volume", "csi", id]), &params, NO_BODY).await.map(drop)
    }

    /// Deletes a volume with its data. `secrets` are added to the volume's own.
    pub async fn delete_csi_volume(&self, id: &str, secrets: &BTreeMap<String, String>) -> Result<(), Error> {
        let path = path(["volume", "csi", id, "delete"]);
        self.with_secrets(&path, secrets)?.write_bytes(Method::DELETE, &path, &[], NO_BODY).await.map(drop)
    }

    /// Takes a volume from a node without its answer. The caller vouches that nothing there uses it.
    pub async fn detach_csi_volume(&self, id: &str, node_id: &str) -> Result<(), Error> {
        let path = path(["volume", "csi", id, "detach"]);
        self.write_bytes(Method::DELETE, &path, &[("node", node_id)], NO_BODY).await.map(drop)
    }

    /// Has the plugin create a snapshot of a volume.
    pub async fn create_csi_snapshot(&self, snapshot: CsiSnapshot) -> Result<CsiSnapshots, Error> {
        let request = CsiSnapshots { snapshots: vec![snapshot], ..CsiSnapshots::default() };
        self.write(Method::PUT, SNAPSHOTS, &[], Some(&request)).await
    }

    /// A page of the snapshots in a plugin's storage system.
    pub async fn csi_snapshots(
        &self,
        plugin_id: &str,
        secrets: &BTreeMap<String, String>,
        options: &QueryOptions,
    ) -> Result<(CsiSnapshots, QueryMeta), Error> {
        self.with_secrets(SNAPSHOTS, secrets)?.get_with(SNAPSHOTS, options, &[("plugin_id", plugin_id)]).await
    }

    /// Has the plugin delete a snapshot.
    pub async fn delete_csi_snapshot(
        &self,
        plugin_id: &str,
        id: &str,
        secrets: &BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let params = [("plugin_id", plugin_id), ("snapshot_id", id)];
        self.with_secrets(SNAPSHOTS, secrets)?.write_bytes(Method::DELETE, SNAPSHOTS, &params, NO_BODY).await.map(drop)
    }

    /// The CSI plugins.
    pub async fn csi_plugins(&self, options: &QueryOptions) -> Result<(Vec<CsiPluginStub>, QueryMeta), Error> {
        self.get_with("/v1/plugins", options, &[("type", "csi")]).await
    }

    /// A CSI plugin; the ID must be complete.
    pub async fn csi_plugin(&self, id: &str, options: &QueryOptions) -> Result<(CsiPlugin, QueryMeta), Error> {
        self.get(&path(["plugin", "csi", id]), options).await
    }

    fn with_secrets(&self, path: &str, secrets: &BTreeMap<String, String>) -> Result<Self, Error> {
        let pairs: Vec<_> = secrets.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let value = HeaderValue::try_from(pairs.join(","));
        let mut value = value.map_err(|error| Error::Request { uri: path.to_owned(), source: error.into() })?;
        value.set_sensitive(true);
        Ok(self.clone().with_header(HeaderName::from_static("x-nomad-csi-secrets"), value))
    }
}

const SNAPSHOTS: &str = "/v1/volumes/snapshot";
