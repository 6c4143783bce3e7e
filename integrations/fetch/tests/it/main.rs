//! Complete downloads with real child processes and real git, from mock HTTP and S3 servers.

#![allow(clippy::unwrap_used, reason = "tests")]

mod mock_server;
mod test_alloc;

mod archives;
mod cache;
mod failures;
mod git;
mod http;
mod isolation;
mod s3;
mod tls;

mod needs_root {
    mod ownership;
}
