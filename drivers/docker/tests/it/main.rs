//! Tests of the `docker` driver with a mock engine, and with a real engine and registry that the tests start.

#![allow(clippy::unwrap_used, reason = "tests")]

mod mock_engine;
mod node;

mod options;

mod needs_docker {
    mod conformance;
    mod engine_loss;
    mod image_volumes;
    mod images;
    mod limits;
    mod podman;
    mod running;
    mod sweeping;
}
