//! The gRPC messages between servers, and between clients and servers, generated from `proto/`.
//!
//! They are envelopes: session frames, Raft RPCs, stream chunks. Jobs, allocations and the like travel inside them as
//! model documents (`orch_model::document`), so there is no logic and no second `Job` here.

pub mod encoded;
pub mod heartbeat;

/// Version 1 of the wire protocol.
#[allow(
    missing_debug_implementations,
    unreachable_pub,
    clippy::allow_attributes_without_reason,
    clippy::large_futures,
    reason = "generated code"
)]
pub mod v1 {
    tonic::include_proto!("orch.v1");
}
