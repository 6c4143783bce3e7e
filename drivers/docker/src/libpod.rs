//! Requests of Podman's own API, for what its Docker-compatible API lacks.
//!
//! Each is a request of bollard that is redirected, so that the driver needs no second HTTP client.

use bollard::errors::Error as EngineError;
use bollard::models::ContainerUpdateBody;
use bollard::{BollardRequest, Docker};
use serde_json::json;

use crate::engine;

const PREFIX: &str = "/v4.0.0/libpod";

/// Restricts a container to `cpus`, unless it has exited. Needs Podman 4.3.
pub(crate) async fn set_cpuset(docker: Docker, container: &str, cpus: String) -> Result<(), EngineError> {
    let path = format!("{PREFIX}/containers/{container}/update");
    let body = json!({"cpu": {"cpus": cpus}}).to_string();
    let redirected = docker.clone().with_request_modifier(move |mut request| {
        redirect(&mut request, &path);
        *request.body_mut() = bollard::body_full(body.clone().into());
        request
    });
    let Err(error) = redirected.update_container(container, ContainerUpdateBody::default()).await else {
        return Ok(());
    };
    // The error does not tell whether the container has just exited.
    let is_running = engine::inspect(&docker, container).await?.state.and_then(|state| state.running);
    if is_running == Some(false) { Ok(()) } else { Err(error) }
}

/// A client whose `create_image` does not verify the registry. `from_image` must include the tag or digest.
///
/// `platform` is empty or `os[/architecture[/variant]]`, of characters that need no escaping.
pub(crate) fn insecure_puller(
    docker: Docker,
    platform: &str,
    authorize: fn(BollardRequest) -> BollardRequest,
) -> Docker {
    let parts = ["OS", "Arch", "Variant"].into_iter().zip(platform.split_terminator('/'));
    let platform: String = parts.map(|(name, value)| format!("&{name}={value}")).collect();
    docker.with_request_modifier(move |request| {
        let mut request = authorize(request);
        let mut query = request.uri().query().unwrap_or_default().split('&');
        let image = query.find_map(|pair| pair.strip_prefix("fromImage=")).unwrap_or_default();
        let path = format!("{PREFIX}/images/pull?reference={image}&tlsVerify=false&compatMode=true{platform}");
        redirect(&mut request, &path);
        request
    })
}

fn redirect(request: &mut BollardRequest, path: &str) {
    let scheme = request.uri().scheme_str().unwrap_or("http");
    let host = request.uri().authority();
    if let Some(uri) = host.and_then(|host| format!("{scheme}://{host}{path}").parse().ok()) {
        *request.uri_mut() = uri;
    }
}
