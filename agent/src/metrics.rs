//! Metrics of the HTTP listeners.

use jiff::Timestamp;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

const CONNECTIONS: &str = "nomad.nomad.agent.http.connections";
const EXCEEDED: &str = "nomad.nomad.agent.http.exceeded";
const HTTPS_CERTIFICATE_END: &str = "nomad.nomad.agent.http.certificate_not_after";
const RPC_CERTIFICATE_END: &str = "nomad.rpc.certificate_not_after";

/// Registers the descriptions with the installed recorder.
pub(super) fn describe() {
    describe_gauge!(CONNECTIONS, Unit::Count, "Open HTTP connections");
    describe_counter!(EXCEEDED, Unit::Count, "HTTP connections refused because the client had too many open");
    describe_gauge!(HTTPS_CERTIFICATE_END, Unit::Seconds, "Expiry of the HTTPS certificate, as Unix time");
    describe_gauge!(
        RPC_CERTIFICATE_END,
        Unit::Seconds,
        "Expiry of the certificate of `tls { rpc = true }`, as Unix time"
    );
}

pub(super) fn connection_opened() {
    gauge!(CONNECTIONS).increment(1);
}

pub(super) fn connection_closed() {
    gauge!(CONNECTIONS).decrement(1);
}

/// Counts a connection that was refused because of the limit per client address.
pub(super) fn connection_refused() {
    counter!(EXCEEDED).increment(1);
}

pub(super) fn https_certificate_end(not_after: Timestamp) {
    certificate_end(HTTPS_CERTIFICATE_END, not_after);
}

pub(super) fn rpc_certificate_end(not_after: Timestamp) {
    certificate_end(RPC_CERTIFICATE_END, not_after);
}

#[expect(clippy::cast_precision_loss, reason = "dates of certificates are far below 2^52 seconds")]
fn certificate_end(gauge: &'static str, not_after: Timestamp) {
    gauge!(gauge).set(not_after.as_second() as f64);
}
