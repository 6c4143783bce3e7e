//! Tests of real servers in one process, usually three.

#![allow(clippy::unwrap_used, reason = "tests")]

mod addresses;
mod backup;
mod certificates;
mod cluster;
mod configuration;
mod contact;
mod deployments;
mod divergence;
mod forming;
mod heartbeats;
mod keyring;
mod leader_tasks;
mod lost_quorum;
mod node;
mod nodes;
mod quorum;
mod recovery;
mod replication;
mod restart;
mod snapshots;
