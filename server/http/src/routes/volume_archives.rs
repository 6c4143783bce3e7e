//! Exports and imports of host volumes. Servers check them, and pass the archives on.

use std::sync::Arc;
use std::time::Duration;

use axum::body::BodyDataStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderValue, Method, header};
use orch_api::volume::{HostVolumeImportResponse, InUse};
use orch_model::HostVolume;
use orch_node_api::calls::volume::VolumeOnNode;

use super::volumes::{current, on_node};
use crate::call::Call;
use crate::error::{Error, Kind};
use crate::forward::Routed;
use crate::local::ByteStream;
use crate::protocol::ids;
use crate::route::{Access, Capability, Object, Param, Route, text};
use crate::{Body, Response};

/// For how long the rest of a refused archive is read, so that its sender gets the answer instead of a reset.
const LINGER: Duration = Duration::from_secs(5);

const IN_USE: Param = text("in_use", "What becomes of the volume's tasks: `pause`, `live`, or by default `refuse`");

pub(crate) fn routes() -> Vec<Route> {
    const ACCESS: Access = Access::Object(Object::HostVolume, &[Capability::HostVolumeCreate]);
    vec![
        Route::get(
            "/v1/volume/host/{volume_id}/export",
            ACCESS,
            "The files of a host volume, as tar with zstd",
            export,
        )
        .params(&[IN_USE]),
        Route::put(
            "/v1/volume/host/{volume_id}/import",
            ACCESS,
            "Fill an empty host volume from a tar archive",
            import,
        )
        .answers::<HostVolumeImportResponse>(),
    ]
}

pub(crate) fn routes_between_agents() -> Vec<Route> {
    const PATH: &str = "/v1/client/host-volume/{volume_id}/archive";
    const NODE: Param = text("node_id", "ID of the node");
    vec![
        Route::get(PATH, Access::Agents, "Archive the files of a volume", export_on_node).params(&[NODE, IN_USE]),
        Route::put(PATH, Access::Agents, "Fill a volume", import_on_node)
            .params(&[NODE])
            .answers::<HostVolumeImportResponse>(),
    ]
}

async fn export(call: Call, id: String) -> Result<Response, Error> {
    let volume = current(&call, &id).await?;
    let in_use = in_use(&call)?;
    call.require_mount(&volume.name, true)?;
    if in_use == InUse::Pause {
        call.require(volume.namespace.as_str(), &[Capability::AllocLifecycle])?;
    }
    let query = format!("in_use={}", in_use.as_str());
    Ok(typed("application/zstd", ask(&call, &volume, Method::GET, &query, Body::empty()).await?))
}

async fn import(mut call: Call, id: String) -> Result<Response, Error> {
    let archive = Body::from_stream(streamed_body(&mut call));
    let volume = current(&call, &id).await?;
    call.require_mount(&volume.name, false)?;
    if volume.mobility.moving.is_some() {
        return Err(Error::new(Kind::Conflict, format!("volume {} is moving: import afterwards", volume.name)));
    }
    let unfinished = |error: Error| match error.kind() {
        Kind::Unavailable => Error::new(Kind::Unavailable, format!("the import has not ended, so repeat it: {error}")),
        _ => error,
    };
    Ok(typed("application/json", ask(&call, &volume, Method::PUT, "", archive).await.map_err(unfinished)?))
}

async fn ask(call: &Call, volume: &HostVolume, method: Method, query: &str, body: Body) -> Result<Body, Error> {
    if volume.deleting {
        return Err(Error::new(Kind::Conflict, format!("volume {} is being deleted", volume.name)));
    }
    let control = Arc::clone(call.agent.control()?);
    VolumeOnNode { nodes: &*control, node: volume.node_id, volume: volume.id }.ask(method, "archive", query, body).await
}

async fn export_on_node(call: Call, id: String) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, call) => {
            let archive = local.export_host_volume(ids::parse(&id, "host volume not found")?, in_use(&call)?).await?;
            Ok(Response::new(Body::from_stream(archive)))
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn import_on_node(call: Call, id: String) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, mut call) => {
            let id = ids::parse(&id, "host volume not found")?;
            let archive = streamed_body(&mut call);
            call.answer(&local.import_host_volume(id, archive).await?)
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

fn in_use(call: &Call) -> Result<InUse, Error> {
    let given = Some(call.params.get("in_use")).filter(|given| !given.is_empty()).unwrap_or("refuse");
    let known = [InUse::Refuse, InUse::Pause, InUse::Live].into_iter().find(|known| known.as_str() == given);
    known.ok_or_else(|| Error::invalid("in_use must be refuse, pause or live"))
}

fn typed(content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// The body of a request, without a limit on its size.
pub(super) fn streamed_body(call: &mut Call) -> ByteStream {
    let mut body = LingeringBody(Some(std::mem::take(call.request_mut().body_mut()).into_data_stream()));
    let parts = stream::poll_fn(move |context| body.poll(context));
    Box::pin(parts.map_err(|error| Error::new(Kind::Unavailable, error.to_string())))
}

/// `None` once it has ended.
struct LingeringBody(Option<BodyDataStream>);

impl LingeringBody {
    fn poll(
        &mut self,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<bytes::Bytes, axum::Error>>> {
        let next = self.0.as_mut().map_or(std::task::Poll::Ready(None), |body| body.poll_next_unpin(context));
        next.map(|part| {
            self.0.take_if(|_| !matches!(part, Some(Ok(_))));
            part
        })
    }
}

impl Drop for LingeringBody {
    fn drop(&mut self) {
        if let Some((rest, runtime)) = self.0.take().zip(tokio::runtime::Handle::try_current().ok()) {
            runtime
                .spawn(async { tokio::time::timeout(LINGER, rest.try_for_each(|_| std::future::ready(Ok(())))).await });
        }
    }
}
