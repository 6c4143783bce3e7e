//! When a service starts, restarts and is replaced.

use orch_import::{RESTART_DELAY, endless_restarts};
use orch_model::Nanos;
use orch_model::job::{Dependency, ReschedulePolicy, RestartPolicy};

use super::health::{USUAL_DEADLINE, allow_time};
use super::{Draft, Translator};

const DAY: Nanos = Nanos::from_secs(24 * 60 * 60);
/// Time for the callers of an instance to learn that it stops.
const SHUTDOWN_DELAY: Nanos = Nanos::from_secs(1);

impl Translator<'_> {
    pub(super) fn lifecycle(&mut self, draft: &mut Draft<'_>) {
        self.dependencies(draft);
        self.restart(draft);
        self.update(draft);
    }

    fn dependencies(&mut self, draft: &mut Draft<'_>) {
        for (name, written) in draft.keys.entries_mut("depends_on") {
            let optional = written.take("required").filter(|required| required.is_zero());
            if let Some(optional) = optional.filter(|_| self.project.service(name).is_some()) {
                self.report.warn("depends_on.required", optional.place, "the service waits also if this one fails");
            }
            let condition = match written.take("condition").unwrap_or_default().text() {
                "service_healthy" => "healthy",
                "service_completed_successfully" => "completed",
                _ => "started",
            };
            // Compose implies it for `links` and `network_mode`, whose addresses do not change here.
            if written.get("restart").is_some_and(|restart| restart.place == written.place) {
                written.take("restart");
            }
            // `run` starts the dependencies before it submits its job.
            if self.project.service(name).is_none() || self.options.one_off.is_some() {
                continue;
            }
            let (job, group) = self.project.location(name);
            let dependency = Dependency { condition: condition.to_owned(), ..Dependency::default() };
            if job == draft.job && group == draft.group.name {
                draft.task.depends_on.push(Dependency { task: name.clone(), ..dependency });
                continue;
            }
            let job = if job == draft.job { String::new() } else { job };
            let dependency = Dependency { job, group: group.to_owned(), ..dependency };
            if !draft.group.depends_on.contains(&dependency) {
                draft.group.depends_on.push(dependency);
            }
        }
    }

    fn restart(&mut self, draft: &mut Draft<'_>) {
        let written = draft.keys.take("restart").unwrap_or_default();
        let of_deploy =
            draft.keys.get("deploy").and_then(|deploy| deploy.get("restart_policy")).map(|policy| policy.place);
        let mut take = |key: &str| draft.keys.take(&format!("deploy.restart_policy.{key}")).unwrap_or_default();
        let condition = take("condition");
        let delay = take("delay").int().filter(|delay| *delay > 0).map_or(RESTART_DELAY, Nanos);
        let (name, attempts) = match of_deploy {
            Some(_) if condition.is_zero() => ("any", take("max_attempts").int()),
            Some(_) => (condition.text(), take("max_attempts").int()),
            None => written
                .text()
                .split_once(':')
                .map_or((written.text(), None), |(name, count)| (name, count.parse().ok())),
        };
        // A migration that has failed must fail `up` at once.
        let is_migration = name.is_empty() && self.is_awaited(draft.name, "service_completed_successfully");
        let (is_always, attempts) = match name {
            _ if is_migration || self.options.one_off.is_some() => (false, Some(0)),
            "no" | "none" | "false" => (false, Some(0)),
            "" | "on-failure" => (false, attempts.filter(|attempts| *attempts > 0)),
            "always" | "unless-stopped" | "any" => (true, attempts.filter(|attempts| *attempts > 0)),
            _ => {
                let place = of_deploy.unwrap_or(written.place);
                return self.report.fail("restart", place, "it takes no, always, on-failure or unless-stopped");
            }
        };
        let on = if is_always || self.options.one_off.is_some() { "" } else { "failure" }.to_owned();
        let policy = match attempts {
            Some(0) => RestartPolicy { attempts, on, ..RestartPolicy::default() },
            Some(count) => {
                let interval = Some(Nanos(delay.0.saturating_mul(count)).max(DAY));
                RestartPolicy { attempts, interval, delay: Some(delay), on, ..Default::default() }
            }
            None => RestartPolicy { on, ..endless_restarts(delay) },
        };
        if draft.is_guest {
            // A task inherits what it leaves out.
            let on = if is_always { "always".to_owned() } else { policy.on.clone() };
            let mode = if attempts.is_some() { "fail" } else { "delay" }.to_owned();
            draft.task.restart_policy = Some(RestartPolicy { on, mode, ..policy });
            return;
        }
        draft.group.restart_policy = Some(policy);
        if attempts.is_some() && !draft.is_global {
            let never = ReschedulePolicy { attempts: Some(0), unlimited: Some(false), ..ReschedulePolicy::default() };
            draft.group.reschedule_policy = Some(never);
            let is_rolled_out = draft.keys.at("deploy.update_config").is_some_and(|update| !update.is_zero());
            if !is_rolled_out && !self.is_depended_on(draft.name) && self.options.one_off.is_none() {
                // Outside the deployment, whose failure would keep all services that still wait from starting.
                draft.group.update.get_or_insert_default().max_parallel = Some(0);
            }
        }
    }

    fn update(&mut self, draft: &mut Draft<'_>) {
        let mut take = |key: &str| draft.keys.take(&format!("deploy.update_config.{key}")).unwrap_or_default();
        let parallelism = take("parallelism").int();
        // Both are the time until the next instance is replaced.
        let pause = take("delay").int().max(take("monitor").int()).filter(|pause| *pause > 0).map(Nanos);
        let on_failure = take("failure_action");
        let order = take("order");
        if self.options.one_off.is_some() {
            return;
        }
        let group = &mut *draft.group;
        let mut update = group.update.take().unwrap_or_default();
        update.max_parallel =
            parallelism.map(|count| if count == 0 { group.count.max(1) } else { count }).or(update.max_parallel);
        update.min_healthy_time = pause.or(update.min_healthy_time);
        if let Some(pause) = pause {
            let start = update.healthy_deadline.unwrap_or(USUAL_DEADLINE);
            allow_time(&mut update, Nanos(start.0.saturating_add(pause.0)));
        }
        match on_failure.text() {
            "" | "pause" => {}
            "rollback" => update.auto_revert = Some(true),
            _ => {
                self.report.warn("deploy.update_config.failure_action", on_failure.place, "an update ends at a failure")
            }
        }
        let has_fixed_port = group.networks.iter().any(|network| !network.reserved_ports.is_empty());
        let is_one_a_node = group.constraints.iter().any(|constraint| constraint.operand == "distinct_property");
        if order.text() == "start-first" && (has_fixed_port || is_one_a_node || draft.is_global) {
            self.report.warn(
                "deploy.update_config.order",
                order.place,
                "the old instance stops first, to free its node or port",
            );
        } else if order.text() == "start-first" {
            update.max_parallel = update.max_parallel.filter(|count| *count > 0);
            update.canary = Some(update.max_parallel.unwrap_or(1).min(group.count.max(1)));
            update.auto_promote = Some(true);
        }
        if update.canary.is_some() || group.count > 1 {
            group.shutdown_delay = Some(SHUTDOWN_DELAY).filter(|_| !group.services.is_empty());
        }
        group.update = Some(update).filter(|update| *update != Default::default());
    }
}
