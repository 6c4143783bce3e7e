//! Constraints implied by a job's blocks, so that it is only placed on nodes with the features it uses.
//!
//! They follow the constraints that the author of a job has written. The stored list differs from the one that the API
//! shows, which is Nomad's; each is derived from the written constraints.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use crate::job::{ChangeMode, Constraint, Job, NetworkMode, Operator, Service, Task, TaskGroup};

/// The implied constraints that a job has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// No implied constraints.
    Written,
    /// The scheduler's constraints. Services imply none: nodes that predate services run their allocations, too.
    Stored,
    /// Nomad's constraints, in Nomad's order.
    Shown,
}

/// Replaces the implied constraints of any form by the constraints of `form`.
pub(super) fn set(job: &mut Job, form: Form) {
    let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    let providers: BTreeSet<_> = tasks.flat_map(|task| &task.secrets).map(|secret| secret.provider.clone()).collect();
    for group in &mut job.task_groups {
        let mut implied = group_constraints(group);
        implied.extend(providers.iter().map(|provider| {
            let attribute = format!("${{attr.plugins.secrets.{provider}.version}}");
            Implied::unless_targeted(Cause::Secrets, Constraint::new(&attribute, Operator::IsSet, ""))
        }));
        replace(&mut group.constraints, implied, &job.constraints, form);
        for task in &mut group.tasks {
            let implied = Vec::from_iter(needs_consul(&task.services));
            replace(&mut task.constraints, implied, &[], form);
        }
    }
}

/// Adds each implied constraint of `form`, unless `own` or `inherited` already has an equivalent.
fn replace(own: &mut Vec<Constraint>, mut implied: Vec<Implied>, inherited: &[Constraint], form: Form) {
    let is_implied = |constraint: &Constraint| implied.iter().any(|implied| implied.constraint == *constraint);
    while let Some((last, others)) = own.split_last() {
        // An implied constraint is never added beside a written one with its target, so this one was written, too.
        let is_rival = |other: &Constraint| other.l_target == last.l_target && !is_implied(other);
        let is_exclusive =
            implied.iter().any(|implied| implied.constraint == *last && implied.unless == Unless::SameTarget);
        if !is_implied(last) || is_exclusive && others.iter().chain(inherited).any(is_rival) {
            break;
        }
        own.pop();
    }
    let written = own.len();
    match form {
        Form::Written => return,
        Form::Stored => implied.retain(|implied| !matches!(implied.cause, Cause::Services | Cause::TransparentProxy)),
        Form::Shown => {
            implied.retain(|implied| implied.cause != Cause::OlderClients);
            implied.sort_by_key(|implied| implied.cause);
        }
    }
    for Implied { constraint, unless, .. } in implied {
        // Nomad may imply several versions of one attribute.
        let rivals = if form == Form::Shown { &own[..written] } else { &own[..] };
        let is_targeted = rivals.iter().chain(inherited).any(|other| other.l_target == constraint.l_target);
        let is_present = own.contains(&constraint) || inherited.contains(&constraint);
        if !(is_present || is_targeted && unless == Unless::SameTarget) {
            own.push(constraint);
        }
    }
}

struct Implied {
    cause: Cause,
    constraint: Constraint,
    unless: Unless,
}

/// The feature that implies a constraint, in the order of Nomad's constraints.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Vault,
    Numa,
    Secrets,
    Signals,
    Services,
    Bridge,
    TransparentProxy,
    Schedule,
    Identities,
    /// Clients of an earlier orch would ignore a part of the job.
    OlderClients,
}

/// The kind of existing constraint that makes an implied one unnecessary.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unless {
    SameTarget,
    Equal,
}

impl Implied {
    const fn unless_targeted(cause: Cause, constraint: Constraint) -> Self {
        Self { cause, constraint, unless: Unless::SameTarget }
    }

    fn at_least(cause: Cause, attribute: &str, version: &str) -> Self {
        let target = format!("${{attr.{attribute}}}");
        Self::unless_targeted(cause, Constraint::new(&target, Operator::Semver, &format!(">= {version}")))
    }

    fn contains(cause: Cause, attribute: &str, items: &str) -> Self {
        let constraint = Constraint::new(&format!("${{attr.{attribute}}}"), Operator::SetContainsAll, items);
        Self { cause, constraint, unless: Unless::Equal }
    }
}

const CNI_PLUGINS: [&str; 5] = ["bridge", "firewall", "host-local", "loopback", "portmap"];

fn group_constraints(group: &TaskGroup) -> Vec<Implied> {
    let mut implied = Vec::new();
    if group.networks.iter().any(|network| network.mode() == Some(NetworkMode::Bridge)) {
        let needs = |plugin| Implied::at_least(Cause::Bridge, &format!("plugins.cni.version.{plugin}"), "0.4.0");
        implied.extend(CNI_PLUGINS.map(needs));
    }
    if group.networks.iter().any(|network| network.mode() == Some(NetworkMode::None)) {
        // Others would run the tasks in the network of the host.
        implied.push(Implied::at_least(Cause::OlderClients, "plugins.cni.version.loopback", "0.4.0"));
    }
    add_service_constraints(group, &mut implied);
    if group.max_run_duration.is_some() || group.offline_limit().is_some() {
        // Clients of 0.1.0 would let the allocation run on.
        implied.push(Implied::at_least(Cause::OlderClients, "orch.version", "0.2.0"));
    }
    if group.needs_client_with_dependencies() {
        implied.push(Implied::contains(Cause::OlderClients, "orch.features", "depends_on"));
    }
    if group.renamed_ports().next().is_some() {
        implied.push(Implied::contains(Cause::OlderClients, "orch.features", "task_ports"));
    }
    if group.has_mesh_address() {
        implied.push(Implied::contains(Cause::OlderClients, "orch.features", "mesh"));
    } else if group.services.iter().any(|service| group.has_closed_sidecar(service)) {
        implied.push(Implied::contains(Cause::OlderClients, "orch.features", "mesh_links"));
    }
    add_address_constraints(group, &mut implied);
    for task in &group.tasks {
        add_task_constraints(task, &mut implied);
    }
    let signals = used_signals(group);
    if !signals.is_empty() {
        implied.push(Implied::contains(Cause::Signals, "os.signals", &Vec::from_iter(signals).join(",")));
    }
    implied
}

fn add_address_constraints(group: &TaskGroup, implied: &mut Vec<Implied>) {
    let addresses = group.chosen_addresses();
    if !addresses.is_empty() {
        implied.push(Implied::contains(Cause::OlderClients, "orch.features", "port_addresses"));
    }
    if group.has_network_keys() || addresses.contains(&Ipv6Addr::UNSPECIFIED.into()) {
        implied.push(Implied::contains(Cause::OlderClients, "orch.features", crate::mesh::NETWORK_FEATURE));
    }
}

fn add_service_constraints(group: &TaskGroup, implied: &mut Vec<Implied>) {
    let all = || group.services.iter().chain(group.tasks.iter().flat_map(|task| &task.services));
    let built_in = || all().filter(|service| service.provider == "nomad");
    if built_in().next().is_some() {
        let constraint = Constraint::new("${attr.nomad.service_discovery}", Operator::Equal, "true");
        implied.push(Implied::unless_targeted(Cause::Services, constraint));
    }
    if built_in().any(|service| !service.checks.is_empty()) {
        implied.push(Implied::at_least(Cause::Services, "nomad.version", "1.4.0"));
    }
    implied.extend(needs_consul(&group.services));
    if all().any(Service::is_transparent) {
        implied.push(Implied::at_least(Cause::TransparentProxy, "plugins.cni.version.consul-cni", "1.4.2"));
        implied.push(Implied::at_least(Cause::TransparentProxy, "nomad.version", "1.8.0-dev"));
    }
}

fn needs_consul(services: &[Service]) -> Option<Implied> {
    let is_needed = services.iter().any(|service| service.provider == "consul");
    is_needed.then(|| Implied::at_least(Cause::Services, "consul.version", "1.8.0"))
}

fn add_task_constraints(task: &Task, implied: &mut Vec<Implied>) {
    if let Some(vault) = &task.vault {
        implied.push(match vault.cluster.as_str() {
            "" | "default" => Implied::at_least(Cause::Vault, "vault.version", "0.6.1"),
            cluster => Implied::at_least(Cause::Vault, &format!("vault.{cluster}.version"), "1.11.0"),
        });
    }
    let numa = task.resources.as_ref().and_then(|resources| resources.numa.as_ref());
    if numa.is_some_and(|numa| numa.affinity != "none") {
        implied.push(Implied::at_least(Cause::Numa, "nomad.version", "1.6.3-dev"));
        let constraint = Constraint::new("${attr.kernel.name}", Operator::Equal, "linux");
        implied.push(Implied::unless_targeted(Cause::Numa, constraint));
    }
    if task.dispatch_payload.is_some() || task.schedule.is_some() {
        // Clients of 0.1.0 would start the task without its payload, or at any time.
        implied.push(Implied::at_least(Cause::OlderClients, "orch.version", "0.2.0"));
    }
    if task.has_recent_container_options() {
        implied.push(Implied::contains(Cause::OlderClients, "orch.features", "container_options"));
    }
    if task.is_wasm() && task.has_recent_option() {
        implied.push(Implied::contains(Cause::OlderClients, "orch.features", "wasm_options"));
    }
    if task.schedule.is_some() {
        implied.push(Implied::at_least(Cause::Schedule, "nomad.version", "1.8.0-dev"));
    }
    if !task.identities.is_empty() {
        implied.push(Implied::at_least(Cause::Identities, "nomad.version", "1.7.0-a"));
    }
}

/// Signals that the group's tasks can be sent, sorted.
fn used_signals(group: &TaskGroup) -> BTreeSet<String> {
    let mut signals = BTreeSet::new();
    for task in &group.tasks {
        if !task.kill_signal.is_empty() {
            signals.insert(task.kill_signal.clone());
        }
        if let Some(vault) = task.vault.as_ref().filter(|vault| vault.change_mode == ChangeMode::Signal.as_str()) {
            signals.insert(vault.change_signal.clone());
        }
        let templates = task.templates.iter().filter(|template| template.change_mode() == Some(ChangeMode::Signal));
        signals.extend(templates.map(|template| template.change_signal.clone()));
    }
    signals
}
