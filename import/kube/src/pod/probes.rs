//! Probes → checks.

use std::collections::BTreeMap;

use orch_import::literal;
use orch_model::Nanos;
use orch_model::job::{CheckRestart, ServiceCheck};

use super::Pod;
use super::env::Environment;
use crate::field::{Field, seconds};

/// A probe, with its times in seconds.
struct Probe {
    check: ServiceCheck,
    delay: i64,
    period: i64,
    failures: i64,
}

impl Probe {
    /// The time after the start of the container at which a probe that never passes has failed.
    fn patience(&self) -> i64 {
        self.period.saturating_mul(self.failures).saturating_add(self.delay)
    }
}

/// More than a container sees in thirty years.
const ENDLESS_FAILURES: i64 = 1_000_000_000;

/// A check that restarts its task as soon as it is critical. A new task begins as critical, so it gets `patience` seconds.
fn restarting_after(patience: i64, check: ServiceCheck) -> ServiceCheck {
    let grace = Nanos(seconds(patience).0.saturating_add(check.timeout.0));
    ServiceCheck { check_restart: Some(CheckRestart { limit: 1, grace, ignore_warnings: false }), ..check }
}

impl<'a> Pod<'a, '_> {
    pub(super) fn probes(
        &mut self,
        container: &Field<'a>,
        task: &str,
        ports: &BTreeMap<&str, u16>,
        environment: &Environment<'_>,
    ) {
        let [readiness, liveness, startup] = ["readinessProbe", "livenessProbe", "startupProbe"].map(|name| {
            let mut probe = self.probe(container.get(name).named("Probe"), ports, environment)?;
            probe.check.name = format!("{task}-{}", name.trim_end_matches("Probe"));
            probe.check.task_name = task.to_owned();
            Some(probe)
        });
        let start = startup.as_ref().map_or(0, Probe::patience);
        let delays = [&readiness, &liveness].map(|probe| probe.as_ref().map_or(0, |probe| probe.delay));
        self.workload.start_time =
            self.workload.start_time.max(seconds(start.saturating_add(delays[0].max(delays[1]))));
        self.workload.readiness.extend(readiness.map(|probe| probe.check));
        let mut restarting = Vec::new();
        if let Some(Probe { check, .. }) = startup {
            // Once it has passed, it has no more effect.
            let check = ServiceCheck { failures_before_critical: ENDLESS_FAILURES, ..check };
            self.workload.readiness.push(check.clone());
            restarting.push(restarting_after(start, check));
        }
        restarting.extend(liveness.map(|probe| restarting_after(start.saturating_add(probe.patience()), probe.check)));
        if !restarting.is_empty() {
            let own = restarting.into_iter().map(|check| ServiceCheck { task_name: String::new(), ..check });
            self.workload.liveness.insert(task.to_owned(), own.collect());
        }
    }

    fn probe(&mut self, probe: Field<'a>, ports: &BTreeMap<&str, u16>, environment: &Environment<'_>) -> Option<Probe> {
        if !probe.is_set() {
            return None;
        }
        let number =
            |name: &'static str, default: i64| probe.get(name).count().filter(|number| *number > 0).unwrap_or(default);
        let period = number("periodSeconds", 10);
        let failures = number("failureThreshold", 3);
        let mut check = ServiceCheck {
            interval: seconds(period),
            timeout: seconds(number("timeoutSeconds", 1)),
            failures_before_critical: failures,
            success_before_passing: Some(number("successThreshold", 1)).filter(|count| *count > 1).unwrap_or(0),
            ..ServiceCheck::default()
        };
        let delay = number("initialDelaySeconds", 0);
        let handlers = [("exec", "exec"), ("httpGet", "http"), ("tcpSocket", "tcp"), ("grpc", "grpc")];
        let Some((handler, kind)) =
            handlers.into_iter().map(|(name, kind)| (probe.get(name), kind)).find(|(handler, _)| handler.exists())
        else {
            probe.fail("it needs exec, httpGet, tcpSocket or grpc");
            return None;
        };
        check.r#type = kind.to_owned();
        if kind == "exec" {
            let mut words = environment.settings(&handler.get("command")).into_iter();
            check.command = words.next().unwrap_or_default();
            check.args = words.collect();
            if check.command.is_empty() {
                handler.fail("it needs a `command`");
            }
            return Some(Probe { check, delay, period, failures });
        }
        self.address(&handler, ports, &mut check);
        match kind {
            "http" => request(&handler, &mut check),
            "grpc" => check.grpc_service = literal(handler.get("service").text()),
            _ => {}
        }
        Some(Probe { check, delay, period, failures })
    }

    fn address(&mut self, handler: &Field<'a>, ports: &BTreeMap<&str, u16>, check: &mut ServiceCheck) {
        handler.get("host").refuse_if_set("a check asks the pod's own address");
        let written = handler.get("port");
        let number = if written.is_text() {
            let name = written.text();
            ports.get(name).copied().or_else(|| name.parse().ok())
        } else {
            written.port()
        };
        let Some(number) = number else { return written.fail("the container has no such port") };
        if self.workload.is_in_mesh() {
            check.port_label = number.to_string();
            check.address_mode = "alloc".to_owned();
        } else {
            check.port_label = self.workload.publish(number, number, "", &written);
        }
    }
}

fn request(handler: &Field<'_>, check: &mut ServiceCheck) {
    check.path = literal(&format!("/{}", handler.get("path").text().trim_start_matches('/')));
    if handler.get("scheme").choice(&["HTTP", "HTTPS"]) == "HTTPS" {
        check.protocol = "https".to_owned();
        check.tls_skip_verify = true;
    }
    for header in handler.get("httpHeaders").list() {
        check.header.entry(literal(header.get("name").text())).or_default().push(literal(header.get("value").text()));
    }
}
