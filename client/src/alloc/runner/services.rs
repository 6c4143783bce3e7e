//! Services of the allocation: runs their checks, and reports their status.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use orch_api::service::CheckResult;
use orch_model::allocation::{AllocServices, EventKind, ServiceStatus};
use orch_model::service::ServiceRegistration;
use orch_model::{Nanos, Timestamp};
use tracing::warn;

use super::machine::{AllocInput, TaskInput};
use super::{AllocRunner, ChecksState, hooks};
use crate::alloc::checks::plan::PlanInputs;
use crate::alloc::checks::{CheckRun, ServiceMonitor, ServicePlan, StatusReporter, TaskRun, consul, plan_services};
use crate::probe::{Outcome, Probe};

/// The allocation's services, if it has any.
#[derive(Debug, Default)]
pub(super) struct Services {
    monitor: Option<Box<ServiceMonitor>>,
    /// Addresses of tasks with a network of their own, by position.
    task_addresses: BTreeMap<usize, IpAddr>,
    /// Positions of the tasks whose `env` templates and secrets have been read.
    read_tasks: BTreeSet<usize>,
    /// Checks in progress. They do not delay the end of the allocation.
    pub(super) probes: FuturesUnordered<BoxFuture<'static, ServiceEvent>>,
    reporter: StatusReporter,
    /// Names and IDs of the instances, as the catalogue of this node has them.
    shared: Vec<(String, String)>,
    consul_refusal: Option<String>,
}

/// Result of asynchronous work for the services.
#[derive(Debug)]
pub(super) enum ServiceEvent {
    Checked(CheckRun, Outcome),
    /// The address of a task in its own network.
    Address(usize, Option<IpAddr>),
    /// The templates and secrets of a recovered task have been read, or cannot be.
    VariablesRead(usize),
}

impl Services {
    /// Waits for the next result. Never returns without one.
    pub(super) async fn next(&mut self) -> ServiceEvent {
        match self.probes.next().await {
            Some(event) => event,
            None => std::future::pending().await,
        }
    }

    pub(super) fn deadline(&self) -> Option<Timestamp> {
        let monitor = self.monitor.as_ref().and_then(|monitor| monitor.deadline());
        monitor.into_iter().chain(self.reporter.due()).min()
    }

    pub(super) fn results(&self) -> Vec<CheckResult> {
        self.monitor.as_ref().map(|monitor| monitor.results()).unwrap_or_default()
    }

    /// The state of the checks for a deployment.
    pub(super) fn health(&self) -> ChecksState {
        self.monitor.as_ref().map_or(ChecksState::Passing(Timestamp::NONE), |monitor| monitor.health())
    }

    /// The current report for the servers.
    pub(super) fn report(&mut self, now: Timestamp) -> Option<Arc<AllocServices>> {
        Some(self.reporter.report(self.monitor.as_ref()?.report(), now))
    }
}

impl AllocRunner {
    /// Plans the services anew, after a change of the job or of an address.
    pub(super) fn plan_services(&mut self) {
        let now = self.clock.now();
        let reported = match &self.services.monitor {
            Some(monitor) => Some(monitor.report()),
            None => self.context.state.services(self.alloc.id),
        };
        let Some(plan) = self.service_plan(reported.as_ref()) else {
            (self.services.monitor, self.services.reporter) = (None, StatusReporter::default());
            return;
        };
        self.context.networks.update_member(&self.alloc, plan.sidecar_ports(), plan.mesh_endpoints());
        match &mut self.services.monitor {
            Some(monitor) => monitor.update(plan, self.alloc.id, now),
            None => {
                let monitor = ServiceMonitor::new(plan, reported.as_ref(), self.alloc.id, now);
                self.services.monitor = Some(Box::new(monitor));
            }
        }
    }

    fn service_plan(&self, reported: Option<&AllocServices>) -> Option<ServicePlan> {
        let node = Arc::clone(&self.context.node.description.borrow());
        let address = node.attributes.get("unique.network.ip-address").map(String::as_str).unwrap_or_default();
        plan_services(&PlanInputs {
            alloc: &self.alloc,
            node_address: address,
            mesh: self.context.config.mesh,
            task_addresses: &self.services.task_addresses,
            own_addresses: self.context.networks.addresses(self.alloc.id),
            namespace: self.context.networks.namespace(self.alloc.id),
            variables: &|task| {
                hooks::task::service_variables(&self.setup(task, 0), self.services.read_tasks.contains(&task))
            },
            reported,
        })
    }

    fn has_late_variables(&self, index: usize) -> bool {
        let task = self.alloc.task_group().and_then(|group| group.tasks.get(index));
        self.services.monitor.is_some() && task.is_some_and(hooks::task::has_late_variables)
    }

    /// Gives the services the values of a task's templates and secrets, which have just been read.
    pub(super) fn apply_late_variables(&mut self, index: usize) {
        // An update in place may add services later.
        self.services.read_tasks.insert(index);
        if self.has_late_variables(index) {
            self.plan_services();
        }
    }

    /// Reads the templates and secrets of a recovered task for its services. That needs the servers.
    pub(super) fn read_late_variables(&mut self, index: usize) {
        let Some(running) = self.running_task(index).filter(|_| self.has_late_variables(index)) else {
            self.services.read_tasks.insert(index);
            return;
        };
        let setup = self.setup(index, running.id.run);
        self.services.probes.push(Box::pin(async move {
            if let Err(error) = hooks::task::read_late_variables(&setup).await {
                warn!(alloc_id = %setup.alloc.id, error = error.into_message(), "cannot read the variables of services");
            }
            ServiceEvent::VariablesRead(index)
        }));
    }

    /// Updates the catalogue of this node, which must not wait for the servers.
    pub(super) fn share_services(&mut self) {
        let reported = self.services.reporter.reported().filter(|_| !self.machine.is_done());
        let catalog = &self.context.services.catalog;
        let serves_offline = !self.context.servers.is_connected() && !self.machine.is_stopping();
        let mut gone = std::mem::take(&mut self.services.shared);
        for instance in self.alloc.instances_in(reported) {
            let name = instance.name();
            let id = instance.id();
            // A critical instance would still be used as the last resort.
            let status = if instance.report.is_restarting { ServiceStatus::Starting } else { instance.report.status };
            catalog.set_own(&name, &id, Some(status));
            if serves_offline {
                let node = Arc::clone(&self.context.node.description.borrow());
                let node_name = node.name.clone();
                let datacenter = node.datacenter.clone();
                catalog.put_unlisted(ServiceRegistration {
                    status,
                    node_name,
                    datacenter,
                    ..ServiceRegistration::of(&instance)
                });
            } else {
                catalog.remove_unlisted(&name, &id);
            }
            gone.retain(|(_, other)| *other != id);
            self.services.shared.push((name, id));
        }
        for (name, id) in gone {
            catalog.remove_unlisted(&name, &id);
            catalog.set_own(&name, &id, None);
        }
    }

    /// Updates what should be registered in Consul.
    pub(super) fn share_with_consul(&self) {
        if self.context.config.consul.is_some() {
            let monitor = self.services.monitor.as_ref().filter(|_| !self.machine.is_stopping());
            let services = monitor.map(|monitor| consul::registrations(&self.alloc, monitor)).unwrap_or_default();
            self.context.services.consul.set(self.alloc.id, (!self.machine.is_done()).then_some(services));
        }
    }

    /// Reports names that are invalid after interpolation: admission cannot know the values of variables.
    pub(super) fn check_service_names(&mut self) {
        let report = self.services.monitor.as_ref().map(|monitor| monitor.report());
        let names = self.alloc.instances_in(report.as_ref()).map(|instance| instance.name());
        for name in names.filter(|name| name.contains('.') || name.len() > 63).collect::<Vec<_>>() {
            self.note_problem(format!("DNS cannot find the service {name:?}: it has a dot, or over 63 characters"));
        }
    }

    /// Shows why Consul refuses a service as soon as it does: the deadline of a deployment may be minutes away.
    pub(super) fn apply_consul_refusal(&mut self) {
        let refusal = self.context.services.consul.refusal(self.alloc.id);
        if refusal != self.services.consul_refusal {
            self.services.consul_refusal.clone_from(&refusal);
            refusal.into_iter().for_each(|reason| self.note_problem(reason));
        }
        self.check_health(self.clock.now());
    }

    /// Adds an event to the first task, because groups have none of their own.
    pub(super) fn note_problem(&mut self, message: String) {
        self.step(AllocInput::Task(0, TaskInput::Note(EventKind::TaskSetup(message.into()).into())));
    }

    /// Asks the driver for the address of a task that has just started, if a service needs it.
    pub(super) fn find_task_address(&mut self, index: usize) {
        if self.context.networks.address(self.alloc.id).is_some() {
            // It was not known when the allocation began.
            self.plan_services();
        }
        if self.services.monitor.is_none()
            || !self.service_plan(None).is_some_and(|plan| plan.asks_driver.contains(&index))
        {
            return;
        }
        let Some(running) = self.running_task(index) else { return };
        self.services.probes.push(Box::pin(async move {
            ServiceEvent::Address(index, running.driver.address(&running.id).await.ok().flatten())
        }));
    }

    pub(super) fn apply_service_event(&mut self, event: ServiceEvent) {
        let now = self.clock.now();
        match event {
            ServiceEvent::Checked(run, outcome) => {
                if let Some(monitor) = &mut self.services.monitor {
                    monitor.finish(now, run, outcome);
                }
            }
            ServiceEvent::VariablesRead(task) => self.apply_late_variables(task),
            ServiceEvent::Address(task, address) => {
                let known = self.services.task_addresses.get(&task).copied();
                if known != address {
                    match address {
                        Some(address) => self.services.task_addresses.insert(task, address),
                        None => self.services.task_addresses.remove(&task),
                    };
                    self.plan_services();
                }
            }
        }
        self.follow_services(now);
        self.check_health(now);
    }

    /// Tells the services about the tasks' states, and starts the checks that are due.
    pub(super) fn follow_services(&mut self, now: Timestamp) {
        self.follow_checks(now);
        let unready = || self.services.monitor.as_ref().map(|monitor| monitor.unready_tasks()).unwrap_or_default();
        if let Some(tasks) = self.machine.changed_readiness(&unready) {
            self.step(AllocInput::Unready(tasks));
        }
    }

    fn follow_checks(&mut self, now: Timestamp) {
        let Some(monitor) = &mut self.services.monitor else { return };
        // Servers know of the stops that they have asked for. Of others, they must learn before `shutdown_delay` begins.
        let is_leaving = self.machine.is_stopping() && !self.alloc.is_terminal();
        let tasks = self.machine.tasks().iter().map(|member| {
            let machine = &member.machine;
            let runs = machine.running().is_some() || machine.is_recovering();
            TaskRun { is_up: runs, is_draining: is_leaving || machine.is_restarting(), run: machine.run() }
        });
        monitor.observe(now, &tasks.collect::<Vec<_>>());
        let unhealthy = monitor.unhealthy(now);
        let due = monitor.due(now);
        let runs: Vec<_> = due.into_iter().filter_map(|run| Some((run, monitor.probe(run)?))).collect();
        for (run, (probe, timeout)) in runs {
            self.run_check(run, probe, timeout);
        }
        for found in unhealthy {
            let reason = format!("healthcheck: check {:?} unhealthy", found.check);
            let all = 0..self.machine.tasks().len();
            let tasks = if found.tasks.is_empty() { all.collect() } else { found.tasks };
            for task in tasks {
                self.step(AllocInput::Task(task, TaskInput::RestartUnhealthy { reason: reason.clone() }));
            }
        }
    }

    fn run_check(&self, run: CheckRun, probe: Arc<Probe>, timeout: Nanos) {
        let timeout = timeout.to_std();
        if let Probe::Script { task, command, may_warn } = &*probe {
            let target = self.running_task(*task).map(|running| (self.setup(*task, running.id.run), running));
            let command = command.clone();
            let may_warn = *may_warn;
            self.services.probes.push(Box::pin(async move {
                let outcome = match target {
                    None => Outcome::critical("the task is not running"),
                    Some((setup, running)) => match super::steps::run_check(&setup, &running, command, timeout).await {
                        Ok((code, output)) if may_warn => Outcome::from_script(code, &output),
                        Ok((code, output)) => Outcome::from_exec(code, &output),
                        Err(reason) => Outcome::critical(reason),
                    },
                };
                ServiceEvent::Checked(run, outcome)
            }));
            return;
        }
        let context = Arc::clone(&self.context);
        self.services.probes.push(Box::pin(async move {
            ServiceEvent::Checked(run, context.services.probes.run(&probe, timeout).await)
        }));
    }
}
