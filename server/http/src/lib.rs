//! The HTTP API of an agent (`/v1`).
//!
//! Handlers parse requests, read state snapshots, propose commands and render responses. Raft, sessions and drivers are
//! behind the traits [`ControlPlane`] and [`LocalNode`]. This crate keeps no state and schedules nothing.
//!
//! `alloc exec` and job actions use websockets with Nomad's messages. Port forwarding is orch's own: a request to
//! `/v1/client/allocation/{alloc_id}/port-forward` with `Upgrade: orch-port-forward` turns the connection into a byte
//! stream to the port. Other agents on the way forward upgraded connections unchanged.
//!
//! Read in this order: [`control`], [`local`], [`agent`], [`error`], `route`, `table`, `router`, `call`, `query`,
//! `list`, `routes`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod agent;
pub mod control;

mod access;
mod audit;
mod audit_trail;
mod body;
mod call;
mod clock;
mod connection;
mod contract;
mod cross_site;
mod declared_params;
mod diagnostics;
mod exec;
mod filter;
mod gzip;
mod hcl;
mod hop;
mod ids;
mod job_policies;
mod lenient;
mod limits;
mod list;
mod monitor;
mod natural_order;
mod openapi;
mod other_region;
mod params;
mod parsed_job;
mod query;
#[cfg(test)]
mod reference;
mod region_rollout;
mod rollouts;
mod route;
mod router;
mod routes;
mod row_texts;
mod signing;
mod table;
mod telemetry;
mod traces;
mod ui;
mod unread_body;
mod upgrade;
mod usage_survey;
mod write;

pub use agent::{AclSettings, Agent, AgentInfo, ParseJob, RenderMetrics, SearchSettings};
pub use audit_trail::{AuditFilter, AuditStage, AuditTrail};
pub use connection::OpenConnection;
pub use control::{Consistency, ControlPlane, Scope, Table, View};
pub use cross_site::AllowedHosts;
pub use diagnostics::{Diagnostics, PastLog, PastLogReader};
pub use filter::Filter;
pub use monitor::{AgentLog, LogMonitor, MonitorOptions};
pub use orch_node_api::{Body, Error, Kind, LocalNode, Request, Response, error, local};
pub use region_rollout::OfferedRollout;
pub use router::{Routers, client_routers, from_address, over_loopback, router, routers};
pub use routes::identity_claim::IDENTITY_CLAIM_PATH;
pub use ui::{UiFiles, UiLabel, UiSettings, base_path};
