//! Requests and responses of the HTTP API, and a typed client.
//!
//! ```no_run
//! use futures::TryStreamExt as _;
//! use orch_api::{Client, Config, QueryOptions};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::new(Config { address: "http://127.0.0.1:4646".parse()?, ..Config::default() });
//! let mut lists = client.watch(QueryOptions::default(), |client, options| async move { client.jobs(&options).await });
//! while let Some((jobs, meta)) = lists.try_next().await? {
//!     println!("{} jobs at index {}", jobs.len(), meta.index);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Programs begin at [`Client`]. The manual is `docs/sdk.md`, and `api/examples` has whole programs. Structs gain fields
//! in new releases, so build them with `..Default::default()`.
//!
//! Types differ from the model only where the dialect's JSON does: an allocation contains its job and its resources by
//! task, and a list row is shorter than its object. They are built from references to model values; there is no second
//! `Job`. Servers, routers and rules about jobs do not belong here.
//!
//! Reading order: [`json`], [`job`], [`scaling`], [`allocation`], [`evaluation`], [`deployment`], [`node`], [`event`], [`fs`],
//! [`exec`], [`stats`], [`metrics`], [`agent`], [`acl`], [`operator`], [`namespace`], [`search`], [`volume`], [`csi`], [`why`],
//! [`certificate`], [`client`].

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod json;

pub mod acl;
pub mod acl_login;
pub mod agent;
pub mod allocation;
pub mod apps;
pub mod audit;
pub mod certificate;
pub mod csi;
pub mod deployment;
pub mod drain_preview;
pub mod evaluation;
pub mod event;
pub mod exec;
pub mod fleet;
pub mod fs;
pub mod gitops;
pub mod identity;
pub mod ingress;
pub mod job;
pub mod job_logs;
pub mod job_statuses;
pub mod mesh;
pub mod metrics;
pub mod namespace;
pub mod node;
pub mod notify;
pub mod operator;
pub mod overview;
pub mod queue;
pub mod quota;
pub mod region;
pub mod scaling;
pub mod search;
pub mod service;
pub mod simulation;
pub mod sizing;
pub mod stats;
pub mod timeline;
pub mod usage;
pub mod variable;
pub mod volume;
pub mod volume_trash;
pub mod why;

pub mod client;

mod allocation_view;
mod node_view;
mod reason_code;
mod resources_view;

pub use agent::{AgentHealth, AgentMember, AgentMembers, AgentSelf, PartHealth};
pub use allocation::{AllocListStub, AllocMetric, Allocation};
pub use allocation_view::AllocListParts;
pub use client::{Client, Config, Error, ErrorKind, QueryMeta, QueryOptions};
pub use deployment::Deployment;
pub use evaluation::Evaluation;
pub use exec::{ExecHandshake, ExecInput, ExecOutput, ExecPiece, ExecResult, JobAction, TtySize};
pub use fs::{FileInfo, StreamFrame};
pub use job::{JobListStub, JobSubmission, JobSummary};
pub use json::{Blob, Time};
pub use metrics::MetricsSummary;
pub use namespace::{Namespace, NodePool};
pub use node::{Node, NodeListStub};
pub use node_view::NodeListParts;
pub use operator::{BrakeStatus, RaftConfiguration, RaftServer, SchedulerConfiguration, TransferLeadership};
/// Jobs, and the other types of the model that requests and responses contain.
pub use orch_model as model;
pub use scaling::{JobScaleStatus, ScalingEvent, ScalingPolicyListStub};
pub use stats::{AllocResourceUsage, HostStats, NodeMetadata};
pub use variable::Variable;
pub use volume::{HostVolume, HostVolumeStub};
