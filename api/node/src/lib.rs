//! The interface between the HTTP API and the client agent: files, logs and tasks of a node, and access to the servers.
//!
//! The client implements [`LocalNode`] and the HTTP API calls it, so neither depends on the other. The replicated state
//! doesn't belong here.

pub mod error;
pub mod job_logs;
pub mod local;

mod token;

pub use axum::body::Body;
pub use error::{Error, Kind};
pub use local::LocalNode;
pub use token::token_of;

/// An HTTP request with a streaming body.
pub type Request = http::Request<Body>;

/// An HTTP response with a streaming body.
pub type Response = http::Response<Body>;
