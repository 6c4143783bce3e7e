//! The metrics of this crate: names, units and meaning, in one place.

use std::time::Duration;

use http::{Method, StatusCode};
use metrics::{Unit, counter, describe_counter, describe_histogram, histogram};

const REQUEST: &str = "nomad.http.request";
const WAITS_REFUSED: &str = "nomad.http.waits_refused";
const GZIP_IN: &str = "nomad.http.gzip.in";
const GZIP_OUT: &str = "nomad.http.gzip.out";

/// Registers the descriptions with the metrics recorder.
pub(crate) fn describe() {
    describe_histogram!(
        REQUEST,
        Unit::Seconds,
        "Time from a request to the headers of its response, with the wait of a blocking query, by method and status"
    );
    describe_counter!(WAITS_REFUSED, Unit::Count, "Blocking queries refused because too many were waiting");
    describe_counter!(GZIP_IN, Unit::Bytes, "Size of compressed responses before compression");
    describe_counter!(GZIP_OUT, Unit::Bytes, "Size of compressed responses after compression");
}

/// Counts blocking queries that were rejected by the limit.
pub(crate) fn wait_refused() {
    counter!(WAITS_REFUSED).increment(1);
}

/// Counts compressed responses.
pub(crate) fn compressed(plain: usize, compressed: usize) {
    counter!(GZIP_IN).increment(u64::try_from(plain).unwrap_or(u64::MAX));
    counter!(GZIP_OUT).increment(u64::try_from(compressed).unwrap_or(u64::MAX));
}

/// Counts a request, with its duration.
pub(crate) fn request(method: &Method, status: StatusCode, took: Duration) {
    let class = match status.as_u16() {
        200..=299 => "2xx",
        300..=399 => "3xx",
        400..=499 => "4xx",
        _ => "5xx",
    };
    let method = match *method {
        Method::GET | Method::HEAD => "read",
        Method::PUT | Method::POST | Method::DELETE => "write",
        _ => "other",
    };
    histogram!(REQUEST, "method" => method, "status" => class).record(took.as_secs_f64());
}
