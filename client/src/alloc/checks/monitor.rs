//! The state machine of an allocation's services: when their checks run, and what follows from the results. No I/O.
//!
//! A new instance is checked at once, and often until it passes, so that it gets requests as soon as it can answer them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use orch_api::service::CheckResult;
use orch_model::allocation::{AllocServices, ServiceKey, ServiceReport, ServiceStatus};
use orch_model::seed::Seed;
use orch_model::{AllocId, Nanos, Timestamp};

use super::failure::ReportedFailure;
use super::plan::{OnUpdate, PlannedCheck, PlannedService, ServicePlan};
use crate::alloc::runner::ChecksState;
use crate::probe::{CheckVerdict, Outcome, Probe};

/// Time between the first checks of a new instance.
const FIRST_INTERVAL: Nanos = Nanos(250_000_000);
/// The same for scripts, which cost more.
const FIRST_SCRIPT_INTERVAL: Nanos = Nanos::from_secs(1);
/// An instance that starts slowly is checked after each further tenth of the time since its start.
const START_FRACTION: i64 = 10;
/// Both for an instance that requests may be waiting for.
const AWAITED_INTERVAL: Nanos = Nanos::from_millis(5);
const AWAITED_FRACTION: i64 = 50;
/// Grace period before the failing check of a new instance is reported. Most instances are ready by then.
const FAILURE_DELAY: Nanos = Nanos::from_secs(2);
/// A task, as far as its services depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TaskRun {
    /// Whether the task is running, or has yet to be recovered after a restart of the agent.
    pub(crate) is_up: bool,
    /// Whether the task is about to get its signal. Any task of a group may be the one behind the port.
    pub(crate) is_draining: bool,
    pub(crate) run: u32,
}

/// A check that is due, or that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CheckRun {
    service: usize,
    check: usize,
    /// Changes when the service starts again, so that results from before do not count.
    generation: u32,
}

/// Tasks to restart, because a check has failed for too long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UnhealthyTasks {
    /// Their positions; empty for all tasks of the group.
    pub(crate) tasks: Vec<usize>,
    pub(crate) check: String,
}

/// The services of an allocation.
#[derive(Debug)]
pub(crate) struct ServiceMonitor {
    services: Vec<MonitoredService>,
    variables: BTreeMap<String, String>,
    addresses: Vec<IpAddr>,
}

#[derive(Debug)]
struct MonitoredService {
    plan: PlannedService,
    /// The runs of its tasks; empty before the first observation.
    runs: Vec<TaskRun>,
    /// When the service's tasks last started or ended.
    changed: Timestamp,
    generation: u32,
    /// Whether the service was ready since the start of the allocation.
    was_ready: bool,
    /// Whether the service was down since it was last ready.
    was_down: bool,
    checks: Vec<MonitoredCheck>,
}

#[derive(Debug)]
struct MonitoredCheck {
    plan: PlannedCheck,
    is_running: bool,
    /// When the check runs next, if it does.
    next: Option<Timestamp>,
    verdict: CheckVerdict,
    successes: u32,
    failures: u32,
    /// Since when it satisfies a deployment.
    accepted_since: Option<Timestamp>,
    /// Since when it has been failing, for `check_restart`.
    unhealthy_since: Option<Timestamp>,
    last: Option<(Timestamp, Outcome)>,
    failure: Option<ReportedFailure>,
}

impl ServiceMonitor {
    /// Starts with the status that was last reported, so that a restarted agent takes no instance out of use.
    pub(crate) fn new(plan: ServicePlan, reported: Option<&AllocServices>, alloc: AllocId, now: Timestamp) -> Self {
        let ServicePlan { services, variables, addresses, asks_driver: _ } = plan;
        let mut seed = Seed::of(alloc.as_uuid(), 0);
        let services = services.into_iter().map(|plan| {
            let reported = reported.and_then(|reported| reported.services.iter().find(|report| report.key == plan.key));
            let status = reported.map(|report| report.status).unwrap_or_default();
            let checks = plan.checks.iter().map(|check| MonitoredCheck::resume(check, status, now, &mut seed));
            MonitoredService {
                checks: checks.collect(),
                plan,
                runs: Vec::new(),
                changed: now,
                generation: 0,
                was_down: reported.is_some_and(|report| report.is_restarting),
                was_ready: status != ServiceStatus::Starting,
            }
        });
        Self { services: services.collect(), variables, addresses }
    }

    /// Applies the plan of an updated job. Unchanged checks go on.
    pub(crate) fn update(&mut self, plan: ServicePlan, alloc: AllocId, now: Timestamp) {
        let mut former = std::mem::replace(self, Self::new(plan, Some(&self.report()), alloc, now)).services;
        for service in &mut self.services {
            let Some(position) = former.iter().position(|former| former.plan.key == service.plan.key) else { continue };
            let old = former.swap_remove(position);
            (service.changed, service.generation, service.was_ready) = (old.changed, old.generation + 1, old.was_ready);
            if old.plan.tasks == service.plan.tasks {
                service.runs = old.runs;
            }
            for mut check in old.checks {
                if let Some(same) = service.checks.iter_mut().find(|other_check| other_check.plan == check.plan) {
                    // Its result will be of the former generation.
                    if std::mem::take(&mut check.is_running) {
                        check.next = Some(now);
                    }
                    *same = check;
                }
            }
        }
    }

    /// Takes note of the tasks' present states.
    pub(crate) fn observe(&mut self, now: Timestamp, tasks: &[TaskRun]) {
        for service in &mut self.services {
            let runs: Vec<_> = service.plan.tasks.iter().filter_map(|task| tasks.get(*task).copied()).collect();
            if runs != service.runs {
                service.tasks_changed(now, runs);
            }
        }
    }

    /// The checks that must run now. Each must be followed by [`finish`](Self::finish).
    pub(crate) fn due(&mut self, now: Timestamp) -> Vec<CheckRun> {
        let mut due = Vec::new();
        for (position, service) in self.services.iter_mut().enumerate().filter(|(_, service)| service.is_up()) {
            for (index, check) in service.checks.iter_mut().enumerate() {
                if check.next_run().is_some_and(|next| next <= now) {
                    check.is_running = true;
                    due.push(CheckRun { service: position, check: index, generation: service.generation });
                }
            }
        }
        due
    }

    /// How to run a check, and how long it may take.
    pub(crate) fn probe(&self, run: CheckRun) -> Option<(Arc<Probe>, Nanos)> {
        let plan = &self.services.get(run.service)?.checks.get(run.check)?.plan;
        Some((Arc::clone(&plan.probe), plan.timeout))
    }

    /// Applies the result of a check.
    pub(crate) fn finish(&mut self, now: Timestamp, run: CheckRun, outcome: Outcome) {
        let service = self.services.get_mut(run.service).filter(|service| service.generation == run.generation);
        let Some(service) = service else { return };
        let changed = service.changed;
        let was_ready = service.is_ready();
        let Some(check) = service.checks.get_mut(run.check) else { return };
        check.is_running = false;
        check.apply(now, outcome);
        let pause = check.pause(now, changed);
        check.next = pause.map(|pause| now.plus(pause));
        service.was_ready |= was_ready || service.is_ready();
        service.was_down &= !service.is_ready();
    }

    /// Tasks to restart now, according to `check_restart`.
    pub(crate) fn unhealthy(&mut self, now: Timestamp) -> Vec<UnhealthyTasks> {
        let mut found = Vec::new();
        for service in self.services.iter_mut().filter(|service| service.is_up()) {
            let changed = service.changed;
            let overdue = service.checks.iter_mut().find(|check| check.restart_at(changed).is_some_and(|at| at <= now));
            if let Some(check) = overdue {
                let tasks = if service.plan.task.is_empty() { Vec::new() } else { service.plan.tasks.clone() };
                found.push(UnhealthyTasks { tasks, check: check.plan.name.clone() });
                // Counts from here if the restart does not come about.
                service.changed = now;
                service.checks.iter_mut().for_each(|check| check.unhealthy_since = None);
            }
        }
        found
    }

    /// When to ask again for [`due`](Self::due) and [`unhealthy`](Self::unhealthy).
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        let up = self.services.iter().filter(|service| service.is_up());
        let times = up.flat_map(|service| {
            service
                .checks
                .iter()
                .flat_map(|check| check.next_run().into_iter().chain(check.restart_at(service.changed)))
        });
        times.min()
    }

    /// The report for the servers.
    pub(crate) fn report(&self) -> AllocServices {
        let report = |service: &MonitoredService| ServiceReport {
            key: service.plan.key,
            status: service.status(),
            address: service.plan.address.clone(),
            port: service.plan.port,
            is_restarting: service.was_down && service.status() == ServiceStatus::Critical,
            variables: service.plan.variables.clone(),
            failure: service.failure().map(|failure| failure.text.clone()).unwrap_or_default(),
            is_unanswered: service.failure().is_some_and(|failure| failure.is_unanswered),
            mesh: service.plan.mesh.map(|port| port.address),
        };
        AllocServices {
            services: self.services.iter().map(report).collect(),
            variables: self.variables.clone(),
            addresses: self.addresses.clone(),
            outlives_update: false,
            stands_in: false,
        }
    }

    /// Positions of the tasks that provide a service by themselves, which is not ready.
    pub(crate) fn unready_tasks(&self) -> Vec<usize> {
        let unready = self.services.iter().filter(|service| !service.is_ready());
        unready
            .filter(|service| service.plan.tasks.len() == 1)
            .flat_map(|service| &service.plan.tasks)
            .copied()
            .collect()
    }

    /// Whether a deployment can be satisfied with the checks.
    pub(crate) fn health(&self) -> ChecksState {
        let mut since = Timestamp::NONE;
        let mut names = Vec::new();
        let mut provider = None;
        for service in &self.services {
            for check in &service.checks {
                match check.accepted_since.filter(|_| service.is_up()) {
                    Some(accepted) => since = since.max(accepted),
                    None => {
                        names.push(if check.plan.is_implied {
                            format!("the port of service {:?} accepts no connections", service.plan.name)
                        } else {
                            check.plan.name.clone()
                        });
                        provider = provider.or(service.plan.tasks.first().copied());
                    }
                }
            }
        }
        if names.is_empty() {
            ChecksState::Passing(since)
        } else {
            ChecksState::Failing { names, task: provider.unwrap_or(0) }
        }
    }

    /// A service with verdict and output of each check; `None` unless one of its tasks runs.
    pub(crate) fn running(&self, key: ServiceKey) -> Option<(&PlannedService, Vec<(CheckVerdict, &str)>)> {
        let service = self.services.iter().find(|service| service.plan.key == key && service.is_up())?;
        Some((
            &service.plan,
            service
                .checks
                .iter()
                .map(|check| (check.verdict, check.last.as_ref().map_or("", |(_, last)| &last.output)))
                .collect(),
        ))
    }

    /// The latest results of all checks.
    pub(crate) fn results(&self) -> Vec<CheckResult> {
        let of_service = |service: &MonitoredService| {
            let PlannedService { name, group, task, .. } = &service.plan;
            let explicit = service.checks.iter().filter(|check| !check.plan.is_implied);
            let result = |check: &MonitoredCheck| check.result(name, group, task);
            explicit.map(result).collect::<Vec<_>>()
        };
        self.services.iter().flat_map(of_service).collect()
    }
}

impl MonitoredService {
    fn is_up(&self) -> bool {
        self.runs.iter().any(|run| run.is_up) && !self.runs.iter().any(|run| run.is_draining)
    }

    fn is_ready(&self) -> bool {
        self.is_up() && self.checks.iter().all(|check| check.verdict != CheckVerdict::Critical)
    }

    fn status(&self) -> ServiceStatus {
        if !self.is_ready() {
            return if self.was_ready { ServiceStatus::Critical } else { ServiceStatus::Starting };
        }
        let warns = self.checks.iter().any(|check| check.verdict == CheckVerdict::Warning);
        if warns { ServiceStatus::Warning } else { ServiceStatus::Passing }
    }

    fn failure(&self) -> Option<&ReportedFailure> {
        if self.is_up() { self.checks.iter().find_map(|check| check.failure.as_ref()) } else { None }
    }

    fn tasks_changed(&mut self, now: Timestamp, runs: Vec<TaskRun>) {
        let is_first = self.runs.is_empty();
        let was_up = self.is_up();
        self.runs = runs;
        if is_first && self.is_up() {
            // The agent has restarted, and its tasks run on: the checks go on as they were.
            self.was_ready |= self.is_ready();
            return;
        }
        self.changed = now;
        self.generation += 1;
        self.was_down |= !self.is_up();
        for check in &mut self.checks {
            check.is_running = false;
            check.next = Some(now);
            if !was_up || self.runs.iter().all(|run| !run.is_up) {
                check.reset();
            }
        }
        self.was_ready |= self.is_ready();
    }
}

impl MonitoredCheck {
    fn resume(plan: &PlannedCheck, status: ServiceStatus, now: Timestamp, seed: &mut Seed) -> Self {
        let mut check = Self {
            plan: plan.clone(),
            is_running: false,
            next: Some(now),
            verdict: CheckVerdict::Critical,
            successes: 0,
            failures: 0,
            accepted_since: None,
            unhealthy_since: None,
            last: None,
            failure: None,
        };
        check.reset();
        if status.is_ready() {
            check.verdict = CheckVerdict::Passing;
            check.accepted_since = Some(now);
            // The checks of all allocations must not run at the same time after a restart of the agent.
            let interval = u64::try_from(plan.interval.0).unwrap_or(0);
            check.next = Some(now.plus(Nanos(i64::try_from(seed.below(interval)).unwrap_or(0))));
        }
        check
    }

    fn reset(&mut self) {
        self.verdict = self.plan.initial;
        (self.successes, self.failures) = (0, 0);
        (self.accepted_since, self.unhealthy_since, self.last, self.failure) = (None, None, None, None);
    }

    fn next_run(&self) -> Option<Timestamp> {
        self.next.filter(|_| !self.is_running && !self.plan.lacks_variables)
    }

    fn apply(&mut self, now: Timestamp, mut outcome: Outcome) {
        let plan = &self.plan;
        let was_critical = self.verdict == CheckVerdict::Critical;
        if plan.warns_if_busy && outcome.status_code == 429 {
            outcome.verdict = CheckVerdict::Warning;
        }
        match outcome.verdict {
            CheckVerdict::Passing => {
                (self.successes, self.failures) = (self.successes.saturating_add(1), 0);
                if self.successes >= plan.successes {
                    self.verdict = CheckVerdict::Passing;
                }
            }
            CheckVerdict::Warning => {
                (self.successes, self.failures) = (0, 0);
                self.verdict = CheckVerdict::Warning;
            }
            CheckVerdict::Critical => {
                (self.successes, self.failures) = (0, self.failures.saturating_add(1));
                if self.failures >= plan.failures_before_critical {
                    self.verdict = CheckVerdict::Critical;
                } else if plan.failures_before_warning.is_some_and(|count| self.failures >= count)
                    && self.verdict == CheckVerdict::Passing
                {
                    self.verdict = CheckVerdict::Warning;
                }
            }
        }
        self.last = Some((now, outcome));
        let is_accepted = match (plan.on_update, self.verdict) {
            (OnUpdate::Ignore, _) | (_, CheckVerdict::Passing) | (OnUpdate::IgnoreWarnings, CheckVerdict::Warning) => {
                true
            }
            (OnUpdate::RequireHealthy | OnUpdate::IgnoreWarnings, CheckVerdict::Warning | CheckVerdict::Critical) => {
                false
            }
        };
        self.accepted_since = is_accepted.then(|| self.accepted_since.unwrap_or(now));
        if self.is_healthy() {
            self.unhealthy_since = None;
        } else {
            self.unhealthy_since.get_or_insert(now);
        }
        let is_new = was_critical && self.unhealthy_since.is_some_and(|since| now.since(since) < FAILURE_DELAY);
        if self.verdict != CheckVerdict::Critical {
            self.failure = None;
        } else if !is_new {
            self.describe_failure();
        }
    }

    fn describe_failure(&mut self) {
        let Some((_, outcome)) = self.last.as_ref().filter(|(_, last)| last.verdict == CheckVerdict::Critical) else {
            return;
        };
        ReportedFailure::update(&mut self.failure, &self.plan, outcome);
    }

    /// Time until the next run, if there is one.
    fn pause(&self, now: Timestamp, started: Timestamp) -> Option<Nanos> {
        if self.verdict != CheckVerdict::Critical {
            return (!self.plan.is_implied).then_some(self.plan.interval);
        }
        if self.successes > 0 {
            // `success_before_passing` asks for results over some time.
            return Some(self.plan.interval);
        }
        let is_script = matches!(*self.plan.probe, Probe::Script { .. });
        let (first, fraction) = match (is_script, self.plan.is_awaited) {
            (true, _) => (FIRST_SCRIPT_INTERVAL, START_FRACTION),
            (false, true) => (AWAITED_INTERVAL, AWAITED_FRACTION),
            (false, false) => (FIRST_INTERVAL, START_FRACTION),
        };
        Some(Nanos(now.since(started).0 / fraction).max(first).min(self.plan.interval))
    }

    fn is_healthy(&self) -> bool {
        match self.verdict {
            CheckVerdict::Passing => true,
            CheckVerdict::Warning => self.plan.restart.as_ref().is_some_and(|restart| restart.ignore_warnings),
            CheckVerdict::Critical => false,
        }
    }

    /// When the tasks must restart if the check does not recover.
    fn restart_at(&self, started: Timestamp) -> Option<Timestamp> {
        let restart = self.plan.restart.as_ref().filter(|_| !self.is_healthy() && !self.plan.lacks_variables)?;
        let counts_from = self.unhealthy_since.unwrap_or(started).max(started.plus(restart.grace));
        Some(counts_from.plus(Nanos(self.plan.interval.0.saturating_mul(restart.limit - 1))))
    }

    fn result(&self, service: &str, group: &str, task: &str) -> CheckResult {
        let ignored = self.plan.on_update == OnUpdate::Ignore;
        let last = self.last.as_ref();
        CheckResult {
            id: self.plan.id.clone(),
            mode: if ignored { "readiness" } else { "healthiness" }.into(),
            status: match last.map(|(_, outcome)| outcome.verdict) {
                None => "pending",
                Some(CheckVerdict::Passing) => "success",
                Some(CheckVerdict::Warning | CheckVerdict::Critical) => "failure",
            }
            .into(),
            status_code: last.map_or(0, |(_, outcome)| outcome.status_code.into()),
            output: last.map_or_else(|| "nomad: waiting to run".into(), |(_, outcome)| outcome.output.clone()),
            timestamp: last.map_or(0, |(at, _)| at.0 / 1_000_000_000),
            group: group.into(),
            task: task.into(),
            service: service.into(),
            check: self.plan.name.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use orch_model::job::{Service, ServiceCheck};
    use orch_model::testing;

    use super::super::plan::{PlanInputs, plan_services};
    use super::*;

    const UP: TaskRun = TaskRun { is_up: true, is_draining: false, run: 0 };

    /// A group of two tasks, whose service has one check.
    fn monitor(check: ServiceCheck) -> ServiceMonitor {
        let mut job = testing::job("web", 1);
        let group = &mut job.task_groups[0];
        group.tasks.push(group.tasks[0].clone());
        group.services = vec![Service { checks: vec![check], ..Service::default() }];
        let alloc = testing::alloc(1, &Arc::new(job));
        let plan = plan_services(&PlanInputs {
            alloc: &alloc,
            node_address: "10.0.0.7",
            mesh: Default::default(),
            task_addresses: &BTreeMap::new(),
            own_addresses: Vec::new(),
            namespace: "/ns".into(),
            variables: &|_| Default::default(),
            reported: None,
        });
        ServiceMonitor::new(plan.unwrap(), None, alloc.id, Timestamp(1))
    }

    fn after(monitor: &mut ServiceMonitor, first_task: TaskRun, exit_code: i32) -> (ServiceStatus, bool) {
        monitor.observe(Timestamp(1), &[first_task, UP]);
        for run in monitor.due(Timestamp(1)) {
            monitor.finish(Timestamp(1), run, Outcome::from_script(exit_code, b""));
        }
        let report = monitor.report().services.remove(0);
        (report.status, report.is_restarting)
    }

    #[test]
    fn the_restart_of_one_task_takes_an_instance_out_of_use_until_it_passes_again() {
        let mut monitor = monitor(ServiceCheck::default());
        let restarted = TaskRun { run: 1, ..UP };
        for (task, exit_code, expected) in [
            (UP, 0, (ServiceStatus::Passing, false)),
            (TaskRun { is_up: false, is_draining: true, run: 0 }, 0, (ServiceStatus::Critical, true)),
            (restarted, 2, (ServiceStatus::Critical, true)),
            (restarted, 0, (ServiceStatus::Passing, false)),
            (restarted, 2, (ServiceStatus::Critical, false)),
        ] {
            assert_eq!(after(&mut monitor, task, exit_code), expected, "{task:?} {exit_code}");
        }
    }

    #[test]
    fn a_flapping_check_changes_the_status_only_at_its_thresholds() {
        let mut monitor =
            monitor(ServiceCheck { success_before_passing: 2, failures_before_critical: 2, ..Default::default() });
        let ready = [0, 2, 0, 0, 2, 0, 2, 2, 0].map(|exit_code| after(&mut monitor, UP, exit_code).0.is_ready());
        assert_eq!(ready, [false, false, false, true, true, true, true, false, false]);
    }

    #[test]
    fn a_failure_is_reported_unless_the_instance_is_new_or_the_text_keeps_changing() {
        let mut monitor = monitor(ServiceCheck { r#type: "http".into(), path: "/up".into(), ..Default::default() });
        for (second, status_code, expected) in [
            (0, 500, ""),
            (1, 500, ""),
            (2, 404, "check GET /up: 404"),
            (3, 500, "check GET /up: 500"),
            (4, 502, "check GET /up: 502"),
            (5, 503, "check GET /up: 502"),
            (6, 200, ""),
            (7, 503, "check GET /up: 503"),
        ] {
            let now = Timestamp(1).plus(Nanos::from_secs(second));
            let outcome = if status_code == 200 { Outcome::passing("") } else { Outcome::critical("a body") };
            monitor.observe(now, &[UP, UP]);
            let run = monitor.due(now).remove(0);
            monitor.finish(now, run, Outcome { status_code, ..outcome });
            assert_eq!(monitor.report().services[0].failure, expected, "after {second} s");
        }
    }
}
