//! Requests to a node, from both sides.
//!
//! - On the node, the client implements [`LocalNode`] and the HTTP API calls it, so neither depends on the other.
//! - On servers, handlers and the leader send requests to nodes through [`calls`].
//!
//! [`error`] has the errors of the whole HTTP API. The replicated state doesn't belong here.

pub mod calls;
pub mod error;
pub mod job_logs;
pub mod local;
pub mod volume_definition;

mod access_mode;
mod body;
mod token;

pub use access_mode::AccessMode;
pub use axum::body::Body;
pub use body::read_body;
pub use error::{Error, Kind};
pub use local::LocalNode;
pub use token::token_of;

/// An HTTP request with a streaming body.
pub type Request = http::Request<Body>;

/// An HTTP response with a streaming body.
pub type Response = http::Response<Body>;
