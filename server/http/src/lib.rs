//! The HTTP API of an agent (`/v1`).
//!
//! Handlers parse requests, read state snapshots, propose commands and render responses. Raft, sessions and drivers are
//! behind the traits [`ControlPlane`] and [`LocalNode`]; jobs are checked by `orch_admission`, and explained by
//! `orch_explain`. This crate stores nothing and schedules nothing. In memory it keeps open connections, resolved
//! callers, and `caches`.
//!
//! `alloc exec` and job actions use websockets with Nomad's messages. Port forwarding is orch's own: a request to
//! `/v1/client/allocation/{alloc_id}/port-forward` with `Upgrade: orch-port-forward` turns the connection into a byte
//! stream to the port. Other agents on the way forward upgraded connections unchanged.
//!
//! Begin with `router`, which has the way of each request. A module uses only modules below it:
//!
//! | module | subject |
//! |---|---|
//! | `router` | finds the route, and applies the rules for all requests: audit, access, waits, forwarding |
//! | `routes` | the handlers, one file for each resource |
//! | `forward` | passes a request on to a node, a server or a region |
//! | `route` | the declaration of a route |
//! | `call` | one authorised request: its body, blocking queries, proposals, the response |
//! | `caches`, `list`, `upgrade` | data kept between requests; filters and pages; websockets and port forwarding |
//! | `access` | access control |
//! | [`agent`], `ui` | the handles and settings that the agent passes in; the files of the web UI |
//! | `protocol` | connections, queries, bodies and headers |
//! | [`control`] | the interface to the servers |

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod agent;
pub mod control;

mod access;
mod caches;
mod call;
mod clock;
mod forward;
mod limits;
mod list;
mod protocol;
mod route;
mod router;
mod routes;
mod telemetry;
mod ui;
mod upgrade;

pub use access::hash_of as hash_of_token;
pub use agent::audit_trail::{AuditFilter, AuditStage, AuditTrail};
pub use agent::diagnostics::{Diagnostics, PastLog, PastLogReader};
pub use agent::monitor::{AgentLog, LogMonitor, MonitorOptions};
pub use agent::{AclSettings, Agent, AgentInfo, ParseFailure, ParseJob, RenderMetrics, SearchSettings};
pub use control::{Consistency, ControlPlane, Scope, Table, View};
pub use forward::region_rollout::OfferedRollout;
pub use list::filter::Filter;
pub use orch_node_api::{AccessMode, Body, Error, Kind, LocalNode, Request, Response, error, local};
pub use protocol::connection::OpenConnection;
pub use protocol::cross_site::AllowedHosts;
pub use router::entrance::{
    from_address, from_dev_user, from_owner_of_region, from_region, from_task_socket, over_loopback, unencrypted,
};
pub use router::{Routers, client_routers, router, routers};
pub use routes::identity_claim::IDENTITY_CLAIM_PATH;
pub use ui::{UiFiles, UiLabel, UiSettings, base_path};
