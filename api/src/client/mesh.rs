//! Intentions, and the calls in the mesh.
//!
//! A request about an intention goes to the namespace of its destination, whichever the client has.

use http::Method;

use super::{Client, Error, NO_BODY, QueryMeta, QueryOptions, path};
use crate::mesh::{CheckStep, DestinationIntentions, Intention, IntentionCheck, MeshCheckRequest, MeshGraph, MeshName};

const INTENTIONS: &str = "/v1/intentions";

impl Client {
    /// The intentions whose destination is in the namespace.
    pub async fn intentions(&self, options: &QueryOptions) -> Result<(Vec<Intention>, QueryMeta), Error> {
        self.get(INTENTIONS, options).await
    }

    /// Creates an intention. Fails if its names and ports have one with the other action. Safe to repeat.
    pub async fn create_intention(&self, intention: &Intention) -> Result<(), Error> {
        let params = [("namespace", intention.destination.namespace.as_str())];
        self.write_bytes(Method::PUT, INTENTIONS, &params, Some(intention)).await.map(drop)
    }

    /// Creates or replaces an intention. Safe to repeat.
    pub async fn put_intention(&self, intention: &Intention) -> Result<(), Error> {
        let params = [("namespace", intention.destination.namespace.as_str()), ("replace", "true")];
        self.write_bytes(Method::PUT, INTENTIONS, &params, Some(intention)).await.map(drop)
    }

    /// Replaces all intentions of a destination at once. Safe to repeat.
    pub async fn replace_intentions(&self, request: &DestinationIntentions) -> Result<(), Error> {
        let params = [("namespace", request.destination.namespace.as_str())];
        self.write_bytes(Method::PUT, "/v1/intentions/destination", &params, Some(request)).await.map(drop)
    }

    /// Deletes the intention with exactly these ports; without ports, the one for all ports.
    pub async fn delete_intention(
        &self,
        source: &MeshName,
        destination: &MeshName,
        ports: &[u16],
    ) -> Result<(), Error> {
        let params = pair_params(source, destination, ports);
        let params = params.each_ref().map(|(name, value)| (*name, value.as_str()));
        self.write_bytes(Method::DELETE, INTENTIONS, &params, NO_BODY).await.map(drop)
    }

    /// Deletes every intention of a source and a destination, whatever its ports.
    pub async fn delete_intentions(&self, source: &MeshName, destination: &MeshName) -> Result<(), Error> {
        let params = pair_params(source, destination, &[]);
        let mut params: Vec<_> = params.iter().map(|(name, value)| (*name, value.as_str())).collect();
        params.push(("all", "true"));
        self.write_bytes(Method::DELETE, INTENTIONS, &params, NO_BODY).await.map(drop)
    }

    /// Whether a call would be allowed. The default port is that of the destination's service.
    pub async fn check_intention(
        &self,
        source: &MeshName,
        destination: &MeshName,
        port: Option<u16>,
    ) -> Result<IntentionCheck, Error> {
        let params = pair_params(source, destination, port.as_slice());
        let params = params.each_ref().map(|(name, value)| (*name, value.as_str()));
        self.get_with("/v1/intentions/check", &QueryOptions::default(), &params).await.map(|(check, _)| check)
    }

    /// The calls of the last minute from and to the namespace.
    pub async fn mesh_graph(&self) -> Result<MeshGraph, Error> {
        self.get("/v1/orch/mesh", &QueryOptions::default()).await.map(|(graph, _)| graph)
    }

    /// Opens a connection as the allocation `id`, and returns the steps up to the first that fails.
    pub async fn check_mesh(&self, id: &str, request: &MeshCheckRequest) -> Result<Vec<CheckStep>, Error> {
        self.write(Method::POST, &path(["client", "allocation", id, "mesh-check"]), &[], Some(request)).await
    }
}

fn pair_params(source: &MeshName, destination: &MeshName, ports: &[u16]) -> [(&'static str, String); 4] {
    // `Display` omits the namespace `*`, which would turn the invalid `*/web` into `web`.
    let text = |name: &MeshName| format!("{}/{}", name.namespace, name.name);
    [
        ("namespace", destination.namespace.clone()),
        ("source", text(source)),
        ("destination", text(destination)),
        ("port", ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",")),
    ]
}
