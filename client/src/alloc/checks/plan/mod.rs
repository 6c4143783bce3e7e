//! The services of an allocation with their variables replaced and their addresses resolved.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use orch_model::allocation::{AllocServices, ServiceKey};
use orch_model::driver::Trait;
use orch_model::interpolation::{MAX_INSERTED, replace_variables};
use orch_model::job::{CheckRestart, LifecycleKind, Service, ServiceCheck, ServiceProvider, Task, TaskGroup};
use orch_model::scaling::Policy;
use orch_model::{Allocation, Nanos};
use sha2::{Digest as _, Sha256};

use self::mesh::MeshPort;
use crate::alloc::hooks::interpolate::{Variables, public_texts};
use crate::alloc::hooks::restore_group_meta;
use crate::alloc::ports::{LabelledPort, ports_of};
use crate::config::MeshConfig;
use crate::probe::{CheckVerdict, HttpProbe, Probe};

mod mesh;

/// All services of an allocation.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct ServicePlan {
    pub(crate) services: Vec<PlannedService>,
    /// Values of the variables in names, tags and metadata, as the first service that uses each has them.
    pub(crate) variables: BTreeMap<String, String>,
    /// Addresses of the allocation in a network of its own.
    pub(crate) addresses: Vec<IpAddr>,
    /// Tasks whose own address is needed.
    pub(crate) asks_driver: Vec<usize>,
}

/// A service of an allocation.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PlannedService {
    pub(crate) key: ServiceKey,
    pub(crate) name: String,
    pub(crate) group: String,
    /// The task that contains it; empty if it is the group's.
    pub(crate) task: String,
    /// Positions of the tasks that provide it. It is down if none of them runs.
    pub(crate) tasks: Vec<usize>,
    pub(crate) address: String,
    pub(crate) port: u16,
    pub(crate) mesh: Option<MeshPort>,
    pub(crate) tagged_addresses: BTreeMap<String, String>,
    /// Variables whose value in its task differs from that in [`ServicePlan::variables`].
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) checks: Vec<PlannedCheck>,
}

/// A health check of a service.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PlannedCheck {
    /// Unique among all allocations.
    pub(crate) id: String,
    pub(crate) name: String,
    /// The check in a sentence about its failure, such as `check GET /health`. It contains no secrets.
    pub(crate) label: String,
    pub(crate) probe: Arc<Probe>,
    /// Whether the check must not run yet, because it needs a value of a template or secret that is not known.
    pub(crate) lacks_variables: bool,
    pub(crate) interval: Nanos,
    pub(crate) timeout: Nanos,
    /// Whether the service has no check in its job: this one only finds out when it is ready.
    pub(crate) is_implied: bool,
    /// Whether requests may be waiting for its first success, because its group scales to zero.
    pub(crate) is_awaited: bool,
    /// Status before the first result.
    pub(crate) initial: CheckVerdict,
    /// Consecutive successes until it passes; at least 1.
    pub(crate) successes: u32,
    /// Consecutive failures until it warns; `None` if it does not.
    pub(crate) failures_before_warning: Option<u32>,
    /// Consecutive failures until it is critical; at least 1.
    pub(crate) failures_before_critical: u32,
    /// Whether HTTP status 429 is a warning, as in Consul.
    pub(crate) warns_if_busy: bool,
    pub(crate) on_update: OnUpdate,
    /// When failures restart the tasks.
    pub(crate) restart: Option<CheckRestart>,
}

/// What a deployment expects of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnUpdate {
    RequireHealthy,
    IgnoreWarnings,
    /// Any result.
    Ignore,
}

/// How long a service without checks may take to accept a connection.
const CONNECT_TIMEOUT: Nanos = Nanos::from_secs(1);

/// Inputs of the plan of an allocation's services.
pub(crate) struct PlanInputs<'a> {
    pub(crate) alloc: &'a Allocation,
    pub(crate) node_address: &'a str,
    pub(crate) mesh: MeshConfig,
    /// Addresses of tasks with a network of their own, by position.
    pub(crate) task_addresses: &'a BTreeMap<usize, IpAddr>,
    /// Addresses of the allocation, if it has a network of its own.
    pub(crate) own_addresses: Vec<IpAddr>,
    /// The namespace of that network.
    pub(crate) namespace: PathBuf,
    /// The variables of the task at a position.
    pub(crate) variables: &'a dyn Fn(usize) -> ServiceVariables,
    /// The last report, perhaps of the agent's previous run.
    pub(crate) reported: Option<&'a AllocServices>,
}

/// The variables that the services of a task can refer to.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServiceVariables {
    /// For names, tags and metadata, which everyone who can list services sees.
    pub(crate) public: Variables,
    /// For checks: the same with the task's `secret` blocks, if it has any.
    pub(crate) with_secrets: Option<Variables>,
    /// Whether the task has `env` templates or secrets that have not been read yet.
    pub(crate) is_incomplete: bool,
}

impl ServiceVariables {
    /// The bytes that they have inserted into texts.
    fn inserted(&self) -> usize {
        self.public.inserted.bytes() + self.with_secrets.as_ref().map_or(0, |variables| variables.inserted.bytes())
    }

    /// Fills gaps with the values that were reported last, so that a restart of the agent changes no name or route.
    fn complete_from(&mut self, reported: &AllocServices, key: ServiceKey) {
        let own = reported.services.iter().filter(|report| report.key == key).flat_map(|report| &report.variables);
        for (name, value) in own.chain(&reported.variables) {
            if self.public.get(name).is_none() {
                self.public.env.insert(name.clone(), value.clone());
            }
        }
    }
}

/// Plans the services of an allocation; `None` if it has neither any nor addresses to report.
pub(crate) fn plan_services(inputs: &PlanInputs<'_>) -> Option<ServicePlan> {
    let group = inputs.alloc.task_group().filter(|group| group.has_services() || !inputs.own_addresses.is_empty())?;
    let ports: Vec<_> = ports_of(inputs.alloc).collect();
    let mut plan = ServicePlan { addresses: inputs.own_addresses.clone(), ..ServicePlan::default() };
    let mut unknown_by_service = Vec::new();
    let mut inserted = 0;
    for (task, service) in group.all_services() {
        let tasks = providers(group, task, service);
        let key = ServiceKey::of(task.map(|task| task.name.as_str()), service);
        let mut variables = (inputs.variables)(tasks.first().copied().unwrap_or(0));
        if task.is_none() && service.task_name.is_empty() {
            for variables in [&mut variables.public].into_iter().chain(&mut variables.with_secrets) {
                restore_group_meta(variables, &inputs.alloc.job, group);
            }
        }
        if let Some(reported) = inputs.reported.filter(|_| variables.is_incomplete) {
            variables.complete_from(reported, key);
        }
        let before = variables.inserted();
        let (mut own, unknown) = used_variables(service, &variables.public);
        unknown_by_service.push(unknown);
        own.retain(|name, value| plan.variables.entry(name.clone()).or_insert_with(|| value.clone()) != value);
        let inserted_by_others = &Cell::new(0);
        let planner =
            Planner { inputs, group, ports: &ports, variables: &variables, tasks: &tasks, inserted_by_others };
        let asks_driver =
            [&service.address_mode].into_iter().chain(service.checks.iter().map(|check| &check.address_mode));
        if asks_driver.into_iter().any(|mode| mode == "driver") {
            plan.asks_driver.extend(tasks.first());
        }
        plan.services.push(PlannedService { variables: own, ..planner.service(task, service) });
        inserted += variables.inserted() - before + inserted_by_others.get();
        if inserted > MAX_INSERTED {
            // Servers and proxies would have to insert all that too.
            let variables = &|_| ServiceVariables::default();
            let own_addresses = inputs.own_addresses.clone();
            let namespace = inputs.namespace.clone();
            return plan_services(&PlanInputs { variables, own_addresses, namespace, reported: None, ..*inputs });
        }
    }
    // A variable that its own task lacks stays as it is written. Servers would otherwise fill in another task's value.
    for (service, unknown) in plan.services.iter_mut().zip(unknown_by_service) {
        let of_others = unknown.into_iter().filter(|name| plan.variables.contains_key(name));
        service.variables.extend(of_others.map(|name| (name.clone(), format!("${{{name}}}"))));
    }
    Some(plan)
}

/// Positions of the tasks that provide a service: the one that it names, or else the main tasks.
fn providers(group: &TaskGroup, task: Option<&Task>, service: &Service) -> Vec<usize> {
    let name = task.map_or(service.task_name.as_str(), |task| &task.name);
    let tasks = group.tasks.iter().enumerate();
    let provides = |task: &Task| match name {
        "" => task.lifecycle_kind() == Some(LifecycleKind::Main),
        name => task.name == name,
    };
    tasks.filter(|(_, task)| provides(task)).map(|(index, _)| index).collect()
}

/// The variables that others need to read the service's name, tags and metadata, and the names of those without a value.
fn used_variables(service: &Service, variables: &Variables) -> (BTreeMap<String, String>, Vec<String>) {
    let mut found = BTreeMap::new();
    let mut unknown = Vec::new();
    for text in public_texts(service) {
        replace_variables(text, |name| {
            match variables.get(name) {
                Some(value) => found
                    .extend(variables.inserted.count(value).map(|value_name| (name.to_owned(), value_name.to_owned()))),
                None => unknown.push(name.to_owned()),
            }
            None
        });
    }
    (found, unknown)
}

struct Planner<'a> {
    inputs: &'a PlanInputs<'a>,
    group: &'a TaskGroup,
    ports: &'a [LabelledPort],
    variables: &'a ServiceVariables,
    tasks: &'a [usize],
    /// Bytes that the variables of other tasks have inserted into checks.
    inserted_by_others: &'a Cell<usize>,
}

impl Planner<'_> {
    fn text(&self, text: &str) -> String {
        self.variables.public.interpolate(text)
    }

    /// Like [`Self::text`], for what only the task gets to see.
    fn secret_text(&self, text: &str) -> String {
        self.variables.with_secrets.as_ref().unwrap_or(&self.variables.public).interpolate(text)
    }

    fn lacks_variables(&self, check: &ServiceCheck) -> bool {
        let headers = check.header.iter().flat_map(|(name, values)| values.iter().chain([name]));
        let texts = [&check.path, &check.method, &check.body, &check.grpc_service, &check.command];
        let mut texts = texts.into_iter().chain(&check.args).chain(headers);
        self.variables.is_incomplete && texts.any(|text| self.secret_text(text).contains("${"))
    }

    fn label(&self, check: &ServiceCheck) -> String {
        match check.r#type.to_ascii_lowercase().as_str() {
            "http" => {
                let method = if check.method.is_empty() { "GET".to_owned() } else { check.method.to_ascii_uppercase() };
                format!("check {method} {}", check.path)
            }
            // The default name only repeats the service. Arguments may be secret.
            "script" | "exec" if check.name.starts_with("service: ") => format!("check {}", check.command),
            "script" | "exec" => format!("check {:?}", check.name),
            other => format!("{other} check"),
        }
    }

    fn service(&self, task: Option<&Task>, service: &Service) -> PlannedService {
        let name = self.text(&service.name);
        let label = self.port_label(service);
        let (host, port) = self.endpoint(&label, &service.address_mode);
        let own_address = self.text(&service.address);
        let task = task.map(|task| task.name.clone()).unwrap_or_default();
        let mut checks: Vec<_> = service.checks.iter().map(|check| self.check(&task, &name, service, check)).collect();
        // Checks of a group's service need not differ in their names.
        for position in 1..checks.len() {
            if checks[..position].iter().any(|earlier| earlier.id == checks[position].id) {
                checks[position].id.push_str(&position.to_string());
            }
        }
        // An address with a port number stands for a program elsewhere.
        let is_external = !own_address.is_empty() && label.parse::<u16>().is_ok();
        if checks.is_empty() && !host.is_empty() && port > 0 && !is_external {
            let inside = self.address_inside(service, &label).map(|task| Probe::Port {
                host: task.ip().to_string(),
                port: task.port(),
                namespace: Some(self.inputs.namespace.clone()),
            });
            checks.push(implied_check(inside.unwrap_or_else(|| self.readiness(&label, &host, port))));
        }
        let sleeps =
            self.group.is_autoscaled() && self.group.scaling.as_ref().is_some_and(|scaling| scaling.min == Some(0));
        checks.iter_mut().for_each(|check| check.is_awaited = sleeps);
        PlannedService {
            key: ServiceKey::of(Some(task.as_str()).filter(|task| !task.is_empty()), service),
            name,
            group: self.group.name.clone(),
            task,
            tasks: self.tasks.to_vec(),
            // An `address` may stand for a program elsewhere.
            mesh: self.mesh_port(service, &host).filter(|_| own_address.is_empty()),
            address: if own_address.is_empty() { host } else { own_address },
            port,
            tagged_addresses: service
                .tagged_addresses
                .iter()
                .map(|(tag, tagged)| (tag.clone(), self.text(tagged)))
                .collect(),
            variables: BTreeMap::new(),
            checks,
        }
    }

    /// Finds out whether the port is open. In a network of the allocation's own, that is asked inside.
    fn readiness(&self, label: &str, host: &str, port: u16) -> Probe {
        let label = self.text(label);
        let found = self.ports.iter().find(|port| port.label == label);
        match self.inputs.own_addresses.first() {
            Some(first) => Probe::Port {
                // An instance that is published at an IPv6 address need not listen on others.
                host: self
                    .inputs
                    .own_addresses
                    .iter()
                    .find(|address| address.is_ipv6() == host.contains(':'))
                    .unwrap_or(first)
                    .to_string(),
                port: found.map_or(port, |found| found.task_port),
                namespace: Some(self.inputs.namespace.clone()),
            },
            // A held request has no other instance to try. Other groups may run servers that close unknown connections.
            None if self.wakes_by_request()
                && self.group.tasks.iter().any(|task| task.driver_has(Trait::ProxiesPublishedPorts)) =>
            {
                Probe::PublishedPort { host: host.to_owned(), port }
            }
            None => Probe::Port { host: host.to_owned(), port, namespace: None },
        }
    }

    fn wakes_by_request(&self) -> bool {
        let scaling = self.group.scaling.as_ref().filter(|_| self.group.may_sleep());
        scaling.and_then(|scaling| Policy::parse(scaling).ok()?).is_some_and(|policy| policy.idle_after.is_some())
    }

    /// Address and port for a label, or for a number. Without either, the address of the node and port 0.
    fn endpoint(&self, label: &str, mode: &str) -> (String, u16) {
        let label = self.text(label);
        let port = self.ports.iter().find(|port| port.label == label);
        let number = label.parse().unwrap_or(0);
        let of_alloc = self.inputs.own_addresses.iter().find(|address| mode != "alloc_ipv6" || address.is_ipv6());
        let own = self.tasks.first().and_then(|task| self.inputs.task_addresses.get(task)).or(of_alloc);
        let in_mesh = self.mesh_ip();
        let on_bridge = self.inputs.own_addresses.iter().find(|address| Some(**address) != in_mesh);
        match (mode, port) {
            ("driver" | "alloc", _) | (_, None) if let Some(address) = in_mesh => {
                (address.to_string(), port.map_or(number, |port| port.task_port))
            }
            ("driver", port) => {
                let address = own.map(ToString::to_string).unwrap_or_default();
                (address, port.map_or(number, |port| port.task_port))
            }
            ("alloc" | "alloc_ipv6", port) if let Some(address) = of_alloc => {
                (address.to_string(), port.map_or(number, |port| port.task_port))
            }
            // Only this machine reaches either, and others on the bridge only this one.
            ("" | "auto", Some(port)) if let (true, Some(address)) = (port.host_ip.is_loopback(), on_bridge) => {
                (address.to_string(), port.task_port)
            }
            (_, Some(port)) => (port.host_ip.to_string(), port.host_port),
            (_, None) => (self.inputs.node_address.to_owned(), number),
        }
    }

    fn check(&self, task: &str, service_name: &str, service: &Service, check: &ServiceCheck) -> PlannedCheck {
        // A sidecar proxy would pass these on to the service.
        let is_exposed = service.has_sidecar() && check.expose || mesh::exposed_path(service, check).is_some();
        let is_of_service = is_exposed || check.port_label.is_empty() || check.port_label == service.port_label;
        let label = &if is_of_service { self.port_label(service) } else { check.port_label.clone() };
        let has_own_address = !service.address.is_empty() && check.address_mode.is_empty();
        let (mut host, port) = self.endpoint(label, &check.address_mode);
        if has_own_address {
            host = self.text(&service.address);
        } else if host.is_empty() {
            host = self.inputs.node_address.to_owned();
        }
        // A command has the variables of the task in which it runs.
        let runs_in = self.group.tasks.iter().position(|task| check.runs_command() && task.name == check.task_name);
        let of_other_task = runs_in
            .filter(|task| self.tasks.first() != Some(task) && self.inserted_by_others.get() <= MAX_INSERTED)
            .map(self.inputs.variables);
        let prober = Planner { variables: of_other_task.as_ref().unwrap_or(self.variables), ..*self };
        let before = prober.variables.inserted();
        let probe = Arc::new(match self.check_address_inside(service, check, label) {
            Some(task) => Probe::Inside(
                self.inputs.namespace.clone(),
                Arc::new(prober.probe(check, task.ip().to_string(), task.port())),
            ),
            None => prober.probe(check, host, port),
        });
        if let Some(variables) = &of_other_task {
            self.inserted_by_others.update(|sum| sum + variables.inserted() - before);
        }
        let count = |count: i64| u32::try_from(count).unwrap_or(0);
        PlannedCheck {
            id: check_id(self.inputs.alloc, task, service_name, check),
            name: self.text(&check.name),
            label: self.label(check),
            probe,
            lacks_variables: prober.lacks_variables(check),
            interval: check.interval,
            timeout: check.timeout,
            is_implied: false,
            is_awaited: false,
            initial: match check.initial_status.as_str() {
                "passing" => CheckVerdict::Passing,
                "warning" => CheckVerdict::Warning,
                _ => CheckVerdict::Critical,
            },
            successes: count(check.success_before_passing).max(1),
            failures_before_warning: Some(count(check.failures_before_warning)).filter(|count| *count > 0),
            failures_before_critical: count(check.failures_before_critical).max(1),
            warns_if_busy: service.provider() == Some(ServiceProvider::Consul),
            on_update: match check.on_update.as_str() {
                "ignore" => OnUpdate::Ignore,
                "ignore_warnings" => OnUpdate::IgnoreWarnings,
                _ => OnUpdate::RequireHealthy,
            },
            restart: check.check_restart.clone().filter(|restart| restart.limit > 0),
        }
    }

    fn probe(&self, check: &ServiceCheck, host: String, port: u16) -> Probe {
        match check.r#type.to_ascii_lowercase().as_str() {
            "http" => Probe::Http(Box::new(HttpProbe {
                is_https: check.protocol.eq_ignore_ascii_case("https"),
                host,
                port,
                path: self.secret_text(&check.path),
                method: self.secret_text(&check.method).to_ascii_uppercase(),
                headers: check
                    .header
                    .iter()
                    .flat_map(|(name, values)| {
                        values.iter().map(|value| (self.secret_text(name), self.secret_text(value)))
                    })
                    .collect(),
                body: self.secret_text(&check.body),
                skips_verification: check.tls_skip_verify,
                server_name: self.text(&check.tls_server_name),
            })),
            "grpc" => Probe::Grpc {
                is_tls: check.grpc_use_tls,
                host,
                port,
                service: self.secret_text(&check.grpc_service),
                skips_verification: check.tls_skip_verify,
                server_name: self.text(&check.tls_server_name),
            },
            kind @ ("script" | "exec") => {
                let position = self.group.tasks.iter().position(|task| task.name == check.task_name);
                let words = std::iter::once(&check.command).filter(|command| !command.is_empty()).chain(&check.args);
                Probe::Script {
                    task: position.or(self.tasks.first().copied()).unwrap_or(0),
                    command: words.map(|text| self.secret_text(text)).collect(),
                    may_warn: kind == "script",
                }
            }
            _ => Probe::Tcp { host, port },
        }
    }
}

fn implied_check(probe: Probe) -> PlannedCheck {
    PlannedCheck {
        id: String::new(),
        name: String::new(),
        label: "its port".to_owned(),
        probe: Arc::new(probe),
        lacks_variables: false,
        interval: Nanos::from_secs(10),
        timeout: CONNECT_TIMEOUT,
        is_implied: true,
        is_awaited: false,
        initial: CheckVerdict::Critical,
        successes: 1,
        failures_before_warning: None,
        failures_before_critical: 1,
        warns_if_busy: false,
        on_update: OnUpdate::RequireHealthy,
        restart: None,
    }
}

fn check_id(alloc: &Allocation, task: &str, service: &str, check: &ServiceCheck) -> String {
    let mut hash = Sha256::new();
    for part in [&alloc.id.to_string(), alloc.group_name(), task, service, &check.name, &check.r#type, &check.path] {
        hash.update(part);
        hash.update([0]);
    }
    hex::encode(hash.finalize())
}

#[cfg(test)]
mod tests;
