//! Information about the agent, and its membership.

use std::net::{IpAddr, SocketAddr};

use http::StatusCode;
use http::uri::Authority;
use orch_api::agent::JoinResponse;
use orch_api::{AgentHealth, AgentMembers, AgentSelf};

use crate::Response;
use crate::call::Call;
use crate::control::{Consistency, Joined};
use crate::error::{Error, Kind};
use crate::forward::{Answerer, for_server};
use crate::route::{Access, Level, Route, flag, text};

/// The only route that a server answers before it knows its state.
pub(crate) const HEALTH_PATH: &str = "/v1/agent/health";

const RPC_PORT: u16 = 4647;
const MAX_SERVERS: usize = 64;

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Agent(Level::Read);
    const WRITE: Access = Access::Agent(Level::Write);
    vec![
        Route::get("/v1/agent/self", READ, "Configuration and statistics of the agent", own)
            .of_every_agent()
            .params(&[text("server_id", "ID or name of a server, or `leader`; default: this agent")])
            .answers::<AgentSelf>(),
        Route::get(HEALTH_PATH, Access::Anyone, "Health of the agent; status 500 if it is unhealthy", health)
            .of_every_agent()
            .params(&[text("type", "`client` or `server`; default: both")])
            .answers::<AgentHealth>(),
        Route::get("/v1/agent/servers", Access::Node(Level::Read), "Servers that a client knows", servers)
            .of_every_agent()
            .answers::<Vec<String>>(),
        Route::put("/v1/agent/servers", WRITE, "Replace the servers that a client has learned", set_servers)
            .of_every_agent()
            .params(&[text("address", "RPC address of a server; may be repeated")]),
        Route::get(
            "/v1/agent/members",
            Access::Node(Level::Read),
            "Servers of this region and of the joined ones",
            members,
        )
        .answers::<AgentMembers>(),
        Route::put("/v1/agent/join", WRITE, "Join other servers", join)
            .of_every_agent()
            .params(&[text("address", "RPC address of a server; may be repeated")])
            .answers::<JoinResponse>(),
        Route::put("/v1/agent/force-leave", WRITE, "Remove a failed server from the members", force_leave)
            .params(&[
                text("node", "Name of the server, as `/v1/agent/members` lists it"),
                flag("prune", "Accepted without effect: a server that is removed is always forgotten"),
            ])
            .of_leader(),
    ]
}

async fn own(mut call: Call) -> Result<Response, Error> {
    if !call.params.get("server_id").is_empty() {
        call = match for_server(call).await? {
            Answerer::Here(call) => call,
            Answerer::Forwarded(response) => return Ok(response),
        };
    }
    let agent = &call.agent;
    let mut answer = AgentSelf { config: agent.info.config.clone(), ..AgentSelf::default() };
    let access = [("access".to_owned(), agent.access_mode().as_str().to_owned())];
    answer.stats.insert("security".to_owned(), access.into());
    if let Some(control) = &agent.control {
        answer.stats.extend(control.stats());
        let name = format!("{}.{}", agent.info.name, agent.info.region);
        let members = control.members().await?;
        answer.member = members.into_iter().find(|member| member.name == name).unwrap_or_default();
    }
    if let Some(local) = &agent.local {
        answer.stats.extend(local.stats());
    }
    call.answer(&answer)
}

async fn members(call: Call) -> Result<Response, Error> {
    let info = &call.agent.info;
    let control = call.agent.control()?;
    let mut members = control.members().await?;
    members.extend(super::regions::members(&*control.view(Consistency::Stale).await?));
    call.answer(&AgentMembers {
        server_name: info.name.clone(),
        server_region: info.region.clone(),
        server_dc: info.datacenter.clone(),
        members,
    })
}

async fn health(call: Call) -> Result<Response, Error> {
    let mut types: Vec<&str> = call.params.all("type").collect();
    if types.is_empty() {
        types = vec!["client", "server"];
    }
    let mut health = AgentHealth::default();
    if let Some(local) = call.agent.local.as_ref().filter(|_| types.contains(&"client")) {
        health.client = Some(local.health().await);
    }
    if let Some(control) = call.agent.control.as_ref().filter(|_| types.contains(&"server")) {
        health.server = Some(control.health().await);
    }
    let well = [&health.client, &health.server].into_iter().flatten().all(|part| part.ok);
    let mut response = call.answer(&health)?;
    if !well {
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
    }
    Ok(response)
}

async fn servers(call: Call) -> Result<Response, Error> {
    match &call.agent.local {
        Some(local) => call.answer(&local.servers()),
        None => Err(Error::new(Kind::NotImplemented, "this agent is not a client")),
    }
}

async fn set_servers(call: Call) -> Result<Response, Error> {
    let addresses: Vec<String> = call.params.all("address").map(rpc_address).collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err(Error::invalid("missing server address"));
    }
    if addresses.len() > MAX_SERVERS {
        return Err(Error::invalid(format!("at most {MAX_SERVERS} servers can be named")));
    }
    let Some(local) = &call.agent.local else {
        return Err(Error::new(Kind::NotImplemented, "this agent is not a client"));
    };
    local.set_servers(addresses).await?;
    Ok(call.done())
}

/// `host:port` for a host with or without a port.
fn rpc_address(text: &str) -> Result<String, Error> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, RPC_PORT).to_string());
    }
    match text.parse::<Authority>().ok().filter(|address| !address.host().is_empty() && !text.contains(['@', ','])) {
        Some(address) if address.port().is_some() => Ok(text.to_owned()),
        Some(address) if address.host() == text => Ok(format!("{text}:{RPC_PORT}")),
        _ => Err(Error::invalid(format!("address must be host or host:port, not {text:?}"))),
    }
}

/// Removes a server from the members. It is always forgotten, so `prune` has no further effect.
async fn force_leave(call: Call) -> Result<Response, Error> {
    let name = match call.params.get("node") {
        "" => return Err(Error::invalid("missing node to force leave")),
        name => name,
    };
    match call.agent.control()?.force_leave(name).await {
        Err(error) if error.kind() != Kind::NotFound => Err(error),
        // A server that is unknown has left already.
        Ok(()) | Err(_) => Ok(call.done()),
    }
}

async fn join(call: Call) -> Result<Response, Error> {
    let addresses: Vec<String> =
        call.params.all("address").filter(|address| !address.is_empty()).map(str::to_owned).collect();
    if addresses.is_empty() {
        return Err(Error::invalid("missing address to join"));
    }
    let Some(control) = &call.agent.control else {
        return Err(Error::new(Kind::NotImplemented, "this agent is not a server"));
    };
    let Joined { joined, errors } = control.join(addresses).await?;
    call.answer(&JoinResponse { num_joined: joined, error: errors.join("; "), warning: String::new() })
}
