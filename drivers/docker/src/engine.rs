//! Client of the engine's API, and helpers for its errors.

use std::time::Duration;

use bollard::errors::Error as EngineError;
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::InspectContainerOptions;
use bollard::{API_DEFAULT_VERSION, BollardRequest, Docker};
use orch_driver::Error;
use orch_failure::ErrorChain;
use parking_lot::Mutex;

use crate::config::{Config, Tls};
use crate::dialect::Dialect;

/// How often, and after which pause, a request is repeated while a container is in a state that only Podman has.
const SETTLE_ATTEMPTS: u32 = 200;
const SETTLE_DELAY: Duration = Duration::from_millis(50);

/// Client of the engine, created on first use: the engine may be installed after the agent has started.
#[derive(Debug)]
pub(crate) struct Engine {
    pub(crate) dialect: Dialect,
    endpoint: String,
    tls: Option<Tls>,
    timeout: Duration,
    client: Mutex<Option<Docker>>,
}

impl Engine {
    pub(crate) fn new(config: &Config) -> Self {
        let Config { dialect, endpoint, tls, engine_timeout, .. } = config;
        Self {
            dialect: *dialect,
            endpoint: endpoint.clone(),
            tls: tls.clone(),
            timeout: *engine_timeout,
            client: Mutex::new(None),
        }
    }

    /// # Errors
    /// The engine's socket does not exist, or a TLS file cannot be read.
    pub(crate) fn client(&self) -> Result<Docker, EngineError> {
        let mut client = self.client.lock();
        if let Some(docker) = &*client {
            return Ok(docker.clone());
        }
        let timeout = self.timeout.as_secs().max(1);
        let docker = match (&self.tls, self.endpoint.strip_prefix("unix://")) {
            (_, Some(path)) => Docker::connect_with_unix(path, timeout, API_DEFAULT_VERSION)?,
            (Some(Tls { cert, key, ca }), None) => {
                // bollard removes only `tcp://` and `https://`, and would take `http` for the host.
                let address = self.endpoint.trim_start_matches("http://");
                Docker::connect_with_ssl(address, key, cert, ca, timeout, API_DEFAULT_VERSION)?
            }
            (None, None) => Docker::connect_with_http(&self.endpoint, timeout, API_DEFAULT_VERSION)?,
        };
        Ok(client.insert(docker.with_request_modifier(with_url_safe_credentials)).clone())
    }
}

const AUTH_HEADER: &str = "x-registry-auth";

/// bollard encodes credentials in standard base64. Engines expect the URL-safe alphabet, and treat undecodable
/// credentials as absent.
pub(crate) fn with_url_safe_credentials(mut request: BollardRequest) -> BollardRequest {
    let headers = request.headers_mut();
    let standard = headers.get(AUTH_HEADER).and_then(|value| value.to_str().ok());
    let url_safe = standard.map(|text| text.replace('+', "-").replace('/', "_"));
    if let Some(url_safe) = url_safe.and_then(|text| text.parse().ok()) {
        headers.insert(AUTH_HEADER, url_safe);
    }
    request
}

/// Gives a pull an empty file of logins. Without one, Podman uses the logins of the user that runs its service.
pub(crate) fn without_logins(mut request: BollardRequest) -> BollardRequest {
    // `{}` in base64.
    if let Ok(empty) = "e30=".parse() {
        request.headers_mut().remove(AUTH_HEADER);
        request.headers_mut().insert("x-registry-config", empty);
    }
    request
}

/// The HTTP status of an error response; `None` if there was no response.
pub(crate) fn http_status(error: &EngineError) -> Option<u16> {
    match error {
        EngineError::DockerResponseServerError { status_code, .. } => Some(*status_code),
        _ => None,
    }
}

/// Whether the container, image or command does not exist.
pub(crate) fn is_missing(error: &EngineError) -> bool {
    http_status(error) == Some(404)
}

/// Whether the request conflicts with the state of the container, or with another one of the same name.
pub(crate) fn is_conflict(error: &EngineError) -> bool {
    const OF_PODMAN: [&str; 3] = ["name is already in use", "container state improper", "has dependent containers"];
    match http_status(error) {
        Some(500) => OF_PODMAN.iter().any(|part| describe(error).contains(part)),
        status => status == Some(409),
    }
}

pub(crate) async fn inspect(docker: &Docker, container: &str) -> Result<ContainerInspectResponse, EngineError> {
    settled(|| docker.inspect_container(container, None::<InspectContainerOptions>)).await
}

/// Repeats a request whose answer has a state that Docker's API does not know: for a moment, a container of Podman is
/// `initialized` before it runs, and `stopped` before it has `exited`. Podman also fails if the process ends while it
/// reads its control group.
pub(crate) async fn settled<T, F>(request: impl Fn() -> F) -> Result<T, EngineError>
where
    F: Future<Output = Result<T, EngineError>>,
{
    for _ in 1..SETTLE_ATTEMPTS {
        match request().await {
            Err(EngineError::JsonDataError { message, .. }) if message.contains("unknown variant") => {}
            Err(error) if describe(&error).ends_with("/cgroup: no such process") => {}
            answer => return answer,
        }
        tokio::time::sleep(SETTLE_DELAY).await;
    }
    request().await
}

/// Fails the start of a task that uses `option` if the engine's API is older than `since`.
pub(crate) async fn require_api(docker: &Docker, since: (u32, u32), option: &str) -> Result<(), Error> {
    let version = docker.version().await;
    let version = version.map_err(|error| Error::StartFailed { message: describe(&error), recoverable: true })?;
    let version = version.api_version.unwrap_or_default();
    if parse_version(&version).is_some_and(|version| version < since) {
        let (major, minor) = since;
        let message = format!("{option} needs an engine with API {major}.{minor}: this one has {version}");
        return Err(Error::StartFailed { message, recoverable: false });
    }
    Ok(())
}

fn parse_version(version: &str) -> Option<(u32, u32)> {
    let (major, minor) = version.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

/// Validates a signal's name. Returns its number, which every engine accepts.
pub(crate) fn signal_number(name: &str) -> Result<String, Error> {
    let number = orch_host::signals::number(name).ok_or_else(|| Error::Failed {
        message: format!("unknown signal {name:?}: use a name such as SIGTERM"),
        source: None,
    })?;
    Ok(number.to_string())
}

/// The engine's error message, or the reason why it did not respond, in one line.
pub(crate) fn describe(error: &EngineError) -> String {
    match error {
        EngineError::DockerResponseServerError { message, .. } => message.trim().to_owned(),
        EngineError::DockerStreamError { error } => error.trim().to_owned(),
        EngineError::SocketNotFoundError(path) => format!("Failed to connect to docker daemon: there is no {path}"),
        EngineError::RequestTimeoutError => "the engine did not answer in time".to_owned(),
        other => ErrorChain(other).to_string(),
    }
}

/// Converts an error that occurred during `operation`.
pub(crate) fn failed(operation: impl std::fmt::Display, error: &EngineError) -> Error {
    Error::Failed { message: format!("{operation} failed: {}", describe(error)), source: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_that_ends_while_podman_inspects_it_is_no_failure() {
        for (message, is_repeated) in [("read /proc/27/cgroup: no such process", true), ("out of memory", false)] {
            let error = EngineError::DockerResponseServerError { status_code: 500, message: message.into() };
            let first = std::cell::Cell::new(Some(error));
            let answer = settled(|| std::future::ready(first.take().map_or(Ok(()), Err))).await;
            assert_eq!(answer.is_ok(), is_repeated, "{message}");
        }
    }
}
