//! Services and their checks.

use orch_model::job::{CheckRestart, Service, ServiceCheck, ServiceWeights};
use orch_model::time::Nanos;

use super::{Body, Or, block};

block!(
    Service {
        name: "name",
        provider: "provider",
        cluster: "cluster",
        kind: "kind",
        task_name: "task",
        port_label: "port",
        address: "address",
        address_mode: "address_mode",
        on_update: "on_update",
        enable_tag_override: "enable_tag_override",
        tags: "tags",
        canary_tags: "canary_tags",
        meta: "meta",
        canary_meta: "canary_meta",
        tagged_addresses: "tagged_addresses",
        weights: "weights",
        identity: "identity",
        checks: "check",
        check_restart: "check_restart",
        connect: "connect"
    },
    // Servers set it.
    no_key = [namespace]
);

block!(
    ServiceCheck {
        name: "name",
        r#type: "type",
        task_name: "task",
        command: "command",
        args: "args",
        protocol: "protocol",
        method: "method",
        port_label: "port",
        address_mode: "address_mode",
        path: "path",
        body: "body",
        expose: "expose",
        grpc_service: "grpc_service",
        grpc_use_tls: "grpc_use_tls",
        tls_server_name: "tls_server_name",
        tls_skip_verify: "tls_skip_verify",
        interval: "interval",
        timeout: "timeout",
        initial_status: "initial_status",
        success_before_passing: "success_before_passing",
        failures_before_warning: "failures_before_warning",
        failures_before_critical: "failures_before_critical",
        on_update: "on_update",
        notes: "notes",
        header: "header",
        check_restart: "check_restart"
    },
    then = warn_of_advertise
);

fn warn_of_advertise(_: &mut ServiceCheck, body: &mut Body<'_, '_>) {
    if body.opt_text("advertise").is_some() {
        body.warn("advertise", "`advertise` has no effect");
    }
}

block!(CheckRestart { limit: "limit", grace: Or("grace", Nanos::from_secs(1)), ignore_warnings: "ignore_warnings" });

block!(ServiceWeights { passing: Or("passing", 1), warning: Or("warning", 1) });
