//! Harness of the end-to-end tests and benchmarks: clusters of real agents, and ways to observe them from outside.
//!
//! Every agent is a process of the binary in `ORCH_BIN`, with its own loopback address and directory. When a
//! [`Cluster`] is dropped, everything that the test started is removed, including tasks that it left behind.
//!
//! The harness knows nothing about the implementation: it uses HTTP, the command line and `/proc`. Start with
//! [`cluster`], [`agent`] and [`wait`].

#![allow(clippy::missing_panics_doc, reason = "a panic is how a test fails")]

pub mod cluster;

pub mod agent;

pub mod address;
pub mod lan;
pub mod link;
pub mod outpost;

pub mod api;
pub mod file_server;
pub mod http;
pub mod metric_sink;
pub mod repository;

pub mod cli;

pub mod wait;

pub mod processes;

pub mod engine;
pub mod nomad;
pub mod storage;
pub mod tools;

pub mod chaos;
pub mod fleet;
pub mod jobs;

pub mod load;
pub mod routes;
pub mod steady_load;
pub mod stop;
pub mod writer;
pub mod writes;

pub mod callgrind;
pub mod report;

pub use agent::{Agent, Role};
pub use api::Api;
pub use cli::{Cli, Output};
pub use cluster::{Cluster, ClusterBuilder};
pub use wait::wait_for;
