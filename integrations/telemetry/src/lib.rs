//! Metrics and traces in the formats of other programs: Prometheus, statsd, Datadog and OpenTelemetry.
//!
//! Most metrics go through the recorder of the `metrics` crate, which never drops a series. The series of jobs, tasks
//! and nodes come and go, so their owners write them into [`Readings`] on demand. [`push`] sends both kinds to sinks,
//! and [`traces`] exports spans. Neither costs anything unless it is configured.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod push;
pub mod traces;
mod traffic;

mod losses;
mod readings;

pub use self::readings::{Labels, Readings};
pub use self::traffic::{TRAFFIC, TrafficMetric, TrafficSeries};
