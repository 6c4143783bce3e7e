//! Facts about an agent's machine, and profiles of its process.

use std::io;
use std::time::Duration;

use http::{HeaderValue, header};
use orch_api::agent::{HostData, HostDataResponse};
use schemars::JsonSchema;
use serde::Serialize;

use crate::agent::diagnostics::Diagnostics;
use crate::call::Call;
use crate::error::{Error, Kind};
use crate::forward::{AGENT, Answerer, for_agent};
use crate::route::{Access, Level, Route, number};
use crate::{Body, Response};

const MAX_PROFILE_SECONDS: u64 = 300;
/// Profiles of Go's runtime, which Nomad serves.
const OF_GO: [&str; 7] = ["allocs", "block", "goroutine", "heap", "mutex", "threadcreate", "trace"];

/// Facts about a machine. The agent is named only if the request has named it.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum HostReport {
    Own(HostData),
    Named(HostDataResponse),
}

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/agent/host", Access::Agent(Level::Read), "Kernel, addresses, disks and environment", host)
            .of_every_agent()
            .params(&AGENT)
            .answers::<HostReport>(),
        Route::get("/v1/agent/pprof/{name}", Access::Agent(Level::Write), "`profile` of the CPU, or `cmdline`", pprof)
            .of_every_agent()
            .params(&AGENT)
            .params(&[number("seconds", "Duration of a `profile`, at most 300; default: 1")]),
    ]
}

async fn host(call: Call) -> Result<Response, Error> {
    let call = match for_agent(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let host_data = permitted(&call)?.host().await.map_err(|error| Error::internal(error.to_string()))?;
    let agent_id = match (call.params.get("node_id"), call.params.get("server_id")) {
        ("", "") => return call.answer(&HostReport::Own(host_data)),
        ("", _) => format!("{}.{}", call.agent.info.name, call.agent.info.region),
        (node, _) => node.to_owned(),
    };
    call.answer(&HostReport::Named(HostDataResponse { agent_id, host_data }))
}

async fn pprof(call: Call, name: String) -> Result<Response, Error> {
    let call = match for_agent(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let diagnostics = permitted(&call)?;
    let (body, content_type) = match name.as_str() {
        "cmdline" => (diagnostics.command_line().join("\0").into_bytes(), "text/plain; charset=utf-8"),
        "profile" => (cpu_profile(diagnostics, call.params.number("seconds")?).await?, "application/octet-stream"),
        name if OF_GO.contains(&name) => {
            let message = format!("{name} is a profile of Go's runtime: orch has only `profile` and `cmdline`");
            return Err(Error::new(Kind::NotImplemented, message));
        }
        name => return Err(Error::not_found(format!("Pprof profile not found profile: {name}"))),
    };
    let mut response = Response::new(Body::from(body));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Ok(response)
}

async fn cpu_profile(diagnostics: &dyn Diagnostics, seconds: Option<u64>) -> Result<Vec<u8>, Error> {
    let seconds = seconds.unwrap_or(1).max(1);
    if seconds > MAX_PROFILE_SECONDS {
        return Err(Error::invalid(format!("seconds must be at most {MAX_PROFILE_SECONDS}")));
    }
    diagnostics.cpu_profile(Duration::from_secs(seconds)).await.map_err(|error| match error.kind() {
        io::ErrorKind::ResourceBusy => Error::new(Kind::TooMany, "another profile is being recorded: retry later"),
        _ => Error::internal(format!("cannot record a profile: {error}")),
    })
}

/// Without access control, the router has let everybody through.
fn permitted(call: &Call) -> Result<&dyn Diagnostics, Error> {
    if !call.agent.is_secured() && !call.agent.info.serves_debug {
        let message = "Permission denied: without access control, this needs `enable_debug = true` on the agent";
        return Err(Error::new(Kind::Forbidden, message));
    }
    call.agent.diagnostics()
}
