//! The services of an allocation as Consul takes them.
//!
//! Consul runs network checks itself, so that they go on while this agent is away. Results of scripts are reported to it,
//! and so are those of checks in the mesh, which it cannot reach.

use std::net::SocketAddr;

use orch_consul::{Check, CheckStatus, REPAIR_INTERVAL, Registration, TaggedAddress, duration};
use orch_model::Allocation;
use orch_model::allocation::ServiceInstance;
use orch_model::job::ServiceProvider;

use super::ServiceMonitor;
use super::plan::PlannedCheck;
use crate::node::consul::Registrations;
use crate::probe::{CheckVerdict, Probe};

/// The services that belong into Consul now.
pub(crate) fn registrations(alloc: &Allocation, monitor: &ServiceMonitor) -> Registrations {
    let report = monitor.report();
    let instances = alloc
        .instances_in(Some(&report))
        .filter(|instance| instance.service.provider() == Some(ServiceProvider::Consul));
    instances.filter_map(|instance| Some((instance.report.key, registration(&instance, monitor)?))).collect()
}

fn registration(instance: &ServiceInstance<'_>, monitor: &ServiceMonitor) -> Option<Registration> {
    let (plan, results) = monitor.running(instance.report.key)?;
    // Without checks, it passes in Consul as soon as it is there.
    if instance.service.checks.is_empty() && !instance.report.status.is_ready() {
        return None;
    }
    let checks =
        instance.service.checks.iter().zip(&plan.checks).zip(results).map(|((written, planned), result)| Check {
            id: format!("_nomad-check-{}-{}", planned.id, plan.port),
            notes: written.notes.clone(),
            ..check(planned, result)
        });
    let tagged = |text: &String| match text.parse::<SocketAddr>() {
        Ok(address) => TaggedAddress { address: address.ip().to_string(), port: address.port() },
        Err(_) => TaggedAddress { address: text.clone(), port: plan.port },
    };
    Some(Registration {
        id: instance.id(),
        name: instance.name(),
        tags: instance.tags(),
        address: plan.address.clone(),
        port: plan.port,
        meta: instance.meta(),
        tagged_addresses: plan.tagged_addresses.iter().map(|(tag, address)| (tag.clone(), tagged(address))).collect(),
        weights: instance.service.weights.clone(),
        enable_tag_override: instance.service.enable_tag_override,
        checks: checks.collect(),
        token: None,
    })
}

fn check(planned: &PlannedCheck, (verdict, output): (CheckVerdict, &str)) -> Check {
    let status = match verdict {
        CheckVerdict::Passing => CheckStatus::Passing,
        CheckVerdict::Warning => CheckStatus::Warning,
        CheckVerdict::Critical => CheckStatus::Critical,
    };
    let named = Check { name: planned.name.clone(), status, ..Check::default() };
    let mut check = Check {
        interval: Some(duration(planned.interval.to_std())),
        timeout: Some(duration(planned.timeout.to_std())),
        success_before_passing: planned.successes,
        failures_before_critical: planned.failures_before_critical,
        failures_before_warning: planned.failures_before_warning,
        ..named.clone()
    };
    match &*planned.probe {
        Probe::Script { .. } | Probe::Inside(..) => Check {
            ttl: Some(duration(planned.interval.to_std() + REPAIR_INTERVAL * 3)),
            output: output.to_owned(),
            ..named
        },
        Probe::Tcp { host, port } | Probe::Port { host, port, .. } | Probe::PublishedPort { host, port } => {
            Check { tcp: authority(host, *port), ..check }
        }
        Probe::Grpc { is_tls, host, port, service, skips_verification, server_name } => Check {
            grpc: format!("{}/{service}", authority(host, *port)),
            grpc_use_tls: *is_tls,
            tls_skip_verify: *skips_verification,
            tls_server_name: server_name.clone(),
            ..check
        },
        Probe::Http(http) => {
            for (name, value) in &http.headers {
                check.header.entry(name.clone()).or_default().push(value.clone());
            }
            let scheme = if http.is_https { "https" } else { "http" };
            Check {
                http: format!("{scheme}://{}/{}", authority(&http.host, http.port), http.path.trim_start_matches('/')),
                method: http.method.clone(),
                body: http.body.clone(),
                tls_skip_verify: http.skips_verification,
                tls_server_name: http.server_name.clone(),
                ..check
            }
        }
    }
}

fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
