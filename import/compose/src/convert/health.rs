//! The health check of a service.

use orch_import::{Engine, fingerprint, literal};
use orch_model::Nanos;
use orch_model::job::{Service, ServiceCheck, Task, TaskGroup, UpdateStrategy};
use serde_json::json;

use super::network::dns_name;
use super::{Draft, Translator};
use crate::item::Item;

/// The engine's defaults.
const DEFAULT_PERIOD: Nanos = Nanos::from_secs(30);
const DEFAULT_RETRIES: i64 = 3;

/// The least that admission takes.
const MIN_PERIOD: Nanos = Nanos::from_secs(1);
/// The default `healthy_deadline`, which also has to cover the pull of the image.
pub(super) const USUAL_DEADLINE: Nanos = Nanos::from_secs(300);

/// Lengthens the deadlines, if an instance may need more than the usual time to become healthy.
pub(super) fn allow_time(update: &mut UpdateStrategy, needed: Nanos) {
    if needed > update.healthy_deadline.unwrap_or(USUAL_DEADLINE) {
        update.healthy_deadline = Some(needed);
        update.progress_deadline = Some(Nanos(needed.0.saturating_add(USUAL_DEADLINE.0)));
    }
}

/// The key in the `meta` of a task. A check has no such setting.
const START_PERIOD_META: &str = "start_period";

/// The times of a health check. 0 stands for the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CheckTiming {
    pub interval: Nanos,
    pub timeout: Nanos,
    pub retries: i64,
    pub start_period: Nanos,
}

impl CheckTiming {
    /// Each setting that the service lacks is that of the image.
    fn of(service: &Item, of_image: Self) -> Self {
        let setting = |key: &str, of_image: i64| {
            let written = service.get("healthcheck").and_then(|check| check.get(key)?.int());
            written.into_iter().chain([of_image]).find(|number| *number > 0)
        };
        let period =
            |key: &str, of_image: Nanos| setting(key, of_image.0).map_or(DEFAULT_PERIOD, Nanos).max(MIN_PERIOD);
        Self {
            interval: period("interval", of_image.interval),
            timeout: period("timeout", of_image.timeout),
            retries: setting("retries", of_image.retries).unwrap_or(DEFAULT_RETRIES),
            start_period: Nanos(setting("start_period", of_image.start_period.0).unwrap_or(0)),
        }
    }

    /// That of a task in a job that `up` has made, if it has a check.
    pub fn of_task(group: &TaskGroup, task: &Task) -> Option<Self> {
        let mut checks = group.services.iter().flat_map(|service| &service.checks);
        let check = checks.find(|check| ["", &task.name].contains(&&*check.task_name))?;
        let start_period = task.meta.get(START_PERIOD_META).and_then(|period| period.parse().ok()).unwrap_or_default();
        Some(Self {
            interval: check.interval,
            timeout: check.timeout,
            retries: check.failures_before_critical,
            start_period,
        })
    }

    /// The time after its start at which Compose has given up on a container whose check never passes.
    pub fn until_unhealthy(self) -> Nanos {
        // The engine pauses for the interval after each attempt, and few attempts take longer than that.
        let attempts = self.interval.0.saturating_add(self.timeout.0.min(self.interval.0)).saturating_mul(self.retries);
        Nanos(attempts.saturating_add(self.start_period.0))
    }
}

impl Translator<'_> {
    pub(super) fn health(&mut self, draft: &mut Draft<'_>) {
        let place = draft.keys.get("healthcheck").map_or(draft.keys.place, |check| check.place);
        let is_declared = draft.keys.get("healthcheck").is_some_and(|check| !check.is_zero());
        let of_image = self.options.images.get(draft.name).and_then(|image| image.check);
        let has_test = draft.keys.at("healthcheck.test").is_some_and(|test| !test.is_zero());
        let timing = CheckTiming::of(&draft.keys, of_image.filter(|_| !has_test).unwrap_or_default());
        let mut take = |key: &str| draft.keys.take(&format!("healthcheck.{key}")).unwrap_or_default();
        let test = take("test");
        let is_disabled = !take("disable").is_zero();
        let CheckTiming { interval, timeout, retries, start_period } = timing;
        for key in ["interval", "timeout", "retries", "start_period"] {
            take(key);
        }

        let words: Vec<String> = test.list().iter().map(|word| literal(word.text())).collect();
        let mut command = match words.split_first() {
            _ if is_disabled => return self.disable_check(draft),
            Some((kind, _)) if kind == "NONE" => return self.disable_check(draft),
            Some((kind, script)) if kind == "CMD-SHELL" => [&["/bin/sh".to_owned(), "-c".to_owned()], script].concat(),
            Some((_, command)) => command.to_vec(),
            // The image's own check, if it has one or something needs it.
            None if of_image.is_some() => Vec::new(),
            None if is_declared || self.is_awaited(draft.name, "service_healthy") => Vec::new(),
            None => return,
        };
        if self.options.one_off.is_some() {
            return;
        }
        if command.is_empty() && self.options.engine == Engine::Podman {
            return self.report.refuse(
                "healthcheck",
                place,
                "the driver podman cannot run the image's check: write a `test`",
            );
        }
        let check = ServiceCheck {
            r#type: "exec".to_owned(),
            task_name: if draft.is_guest || self.has_guests(draft.name) {
                draft.name.to_owned()
            } else {
                String::new()
            },
            command: if command.is_empty() { String::new() } else { command.remove(0) },
            args: command,
            interval,
            timeout,
            failures_before_critical: retries,
            ..ServiceCheck::default()
        };
        // A check alone is updated in place: on all instances at once, and without a rollback.
        let settings = json!([check.command, check.args, interval.0, timeout.0, retries]);
        draft.task.meta.insert("healthcheck".to_owned(), fingerprint(&settings.to_string()));
        if draft.group.services.is_empty() {
            // Outside the mesh, no scope keeps the names of two projects apart.
            let name = dns_name(&format!("{}-{}", draft.job, draft.group.name));
            draft.group.services.push(Service { name, ..Service::default() });
        }
        draft.group.services[0].checks.push(check);
        draft.task.meta.extend((start_period.0 > 0).then(|| (START_PERIOD_META.to_owned(), start_period.to_string())));

        allow_time(draft.group.update.get_or_insert_default(), timing.until_unhealthy());
    }

    fn disable_check(&self, draft: &mut Draft<'_>) {
        if self.options.engine == Engine::Docker {
            draft.add_block("healthchecks", json!({"disable": true}));
        }
    }

    /// Whether another service waits for the service `name` with that condition.
    pub(super) fn is_awaited(&self, name: &str, condition: &str) -> bool {
        let mut dependencies = self.project.all_services().filter_map(|service| service.get("depends_on")?.get(name));
        dependencies.any(|dependency| dependency.text_at("condition") == condition)
    }

    pub(super) fn is_depended_on(&self, name: &str) -> bool {
        self.project
            .all_services()
            .any(|service| service.get("depends_on").is_some_and(|others| others.get(name).is_some()))
    }

    fn has_guests(&self, name: &str) -> bool {
        self.project
            .all_services()
            .any(|service| service.text_at("network_mode").strip_prefix("service:") == Some(name))
    }
}
