//! Feasibility: the nodes that could run a group if they had room.
//!
//! The rules of a group are compiled once per version of its job. Most of them look only at attributes that the nodes
//! of a computed class share, so they are checked once per class; constraints on unique attributes
//! (`${node.unique.name}`) are checked per node. Rules that depend on other allocations (`distinct_hosts`,
//! `distinct_property`) are checked when a node is chosen. Affinities and spreads, which only make a feasible node
//! better, are compiled here too and used in `rank`.

use std::collections::BTreeMap;

use orch_model::job::{AskError, Constraint, GroupAsk, NetworkMode, Operator, TaskGroup};
use orch_model::node::{ComputedClass, NodeDescription};
use orch_model::{Job, Nanos, Node};

mod constraint;
mod devices;
mod ranking_inputs;
mod spread;
mod table;

pub(crate) use constraint::{CompiledConstraint, Target};
pub(crate) use devices::{DeviceChoice, DeviceRule};
pub(crate) use ranking_inputs::affinity_of;
pub(crate) use ranking_inputs::{NO_VALUE, RankingInputs};
pub(crate) use spread::{SpreadRule, even_boost};
pub(crate) use table::{NO_CLASS, NodeTable};

/// Reason shown for nodes that `distinct_hosts` excludes.
pub(crate) const DISTINCT_HOSTS: &str = "distinct_hosts";

/// Reason shown for nodes that do not have the devices of a group, in use or not.
const MISSING_DEVICES: &str = "missing devices";

/// Reason shown for nodes without the host volumes of a group.
pub(crate) const MISSING_VOLUMES: &str = "missing compatible host volumes";

/// The placement rules of a group, compiled.
#[derive(Debug)]
pub(crate) struct GroupRules {
    /// Resources of one allocation.
    pub(crate) ask: GroupAsk,
    /// Desired count; at least 1, because scores are divided by it.
    pub(crate) count: f64,
    /// Scope of `distinct_hosts`, if the group has that constraint.
    pub(crate) distinct: Option<DistinctScope>,
    /// `distinct_property` constraints.
    pub(crate) properties: Vec<PropertyRule>,
    /// Affinities with their weights.
    pub(crate) affinities: Vec<(CompiledConstraint, i64)>,
    pub(crate) spreads: Vec<SpreadRule>,
    /// Whether a replacement prefers the node of its predecessor, for its sticky disk.
    pub(crate) is_sticky: bool,
    /// Whether a task sets `memory_max`, which takes effect only where the cluster allows oversubscription.
    pub(crate) has_memory_max: bool,
    /// Whether each instance has host volumes of its own.
    pub(crate) has_own_volumes: bool,
    /// The `device` blocks of its tasks.
    pub(crate) devices: Vec<DeviceRule>,
    /// Number of devices that they ask for.
    pub(crate) device_count: u64,
    /// The longest that an allocation holds its room; `None` without `max_run_duration`.
    pub(crate) longest_run: Option<Nanos>,
    /// Whether a `device` block must be checked for each node.
    has_unique_devices: bool,
    pool: String,
    datacenters: Vec<String>,
    checks: Vec<ClassCheck>,
    /// Constraints on attributes that are unique to a node.
    unique: Vec<CompiledConstraint>,
    /// The addresses that ports name and only one machine has, each with the reason shown for the other nodes.
    addresses: Vec<(String, String)>,
}

/// The allocations among which hosts or property values must be distinct.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DistinctScope {
    Group,
    Job,
}

/// A `distinct_property` constraint.
#[derive(Debug)]
pub(crate) struct PropertyRule {
    /// The property as the job writes it, for explanations.
    pub(crate) text: String,
    pub(crate) target: Target,
    /// Maximum number of allocations per value.
    pub(crate) allowed: u32,
    pub(crate) among: DistinctScope,
}

/// A check that has the same result for all nodes of a class.
#[derive(Debug)]
enum ClassCheck {
    Constraint(CompiledConstraint),
    Drivers(Vec<String>),
    Network { mode: String, ports: Vec<(String, String)> },
}

/// Feasibility of the nodes of one class.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ClassVerdict {
    Feasible,
    OtherPool,
    OtherDatacenter,
    /// Excluded for this reason.
    Filtered(String),
}

impl GroupRules {
    pub(crate) fn compile(job: &Job, group: &TaskGroup) -> Result<Self, AskError> {
        let mut rules = Self {
            ask: group.ask()?,
            count: group.count.max(1) as f64,
            distinct: None,
            properties: Vec::new(),
            affinities: Vec::new(),
            spreads: SpreadRule::compile(job.spreads.iter().chain(&group.spreads), group.count.max(1) as f64),
            is_sticky: group.has_sticky_disk(),
            has_memory_max: group
                .tasks
                .iter()
                .filter_map(|task| task.resources.as_ref())
                .any(|resources| resources.memory_max_mb != 0),
            has_own_volumes: group.has_own_volumes(),
            devices: DeviceRule::compile(group),
            device_count: device_count(group),
            longest_run: longest_run(group),
            has_unique_devices: false,
            pool: job.node_pool.clone(),
            datacenters: job.datacenters.clone(),
            checks: Vec::new(),
            unique: Vec::new(),
            addresses: Vec::new(),
        };
        for address in group.chosen_addresses() {
            if !address.is_unspecified() && address != std::net::Ipv4Addr::LOCALHOST {
                rules.addresses.push((address.to_string(), format!("missing address {address}")));
            }
        }
        rules.has_unique_devices = rules.devices.iter().any(DeviceRule::is_unique);
        for constraint in &job.constraints {
            rules.add(constraint, DistinctScope::Job);
        }
        let mut drivers: Vec<_> = group.tasks.iter().map(|task| task.driver.clone()).collect();
        drivers.sort();
        drivers.dedup();
        rules.checks.push(ClassCheck::Drivers(drivers));
        for constraint in group.constraints.iter().chain(group.tasks.iter().flat_map(|task| &task.constraints)) {
            rules.add(constraint, DistinctScope::Group);
        }
        let of_tasks = group.tasks.iter().flat_map(|task| &task.affinities);
        for affinity in job.affinities.iter().chain(&group.affinities).chain(of_tasks) {
            rules.affinities.push((CompiledConstraint::of_affinity(affinity), affinity.weight));
        }
        if let Some(network) = group.networks.first()
            && network.mode() != Some(NetworkMode::None)
        {
            let mode = match network.mode.as_str() {
                "" => "host",
                // An implied constraint asks for the mesh itself.
                orch_model::mesh::MESH_MODE => "bridge",
                other => other,
            };
            // Nodes of one class differ in their addresses. So `addresses` is checked for each.
            let named = rules.ask.ports.iter().filter(|port| port.host_network.parse::<std::net::IpAddr>().is_err());
            let ports = named.map(|port| (port.label.clone(), port.host_network.clone())).collect();
            rules.checks.push(ClassCheck::Network { mode: mode.to_owned(), ports });
        }
        Ok(rules)
    }

    fn add(&mut self, constraint: &Constraint, level: DistinctScope) {
        if constraint.operator() == Some(Operator::DistinctProperty) {
            self.properties.push(PropertyRule {
                text: constraint.l_target.clone(),
                target: Target::parse(&constraint.l_target),
                allowed: constraint.r_target.parse().unwrap_or(1),
                among: level,
            });
            return;
        }
        if constraint.operator() == Some(Operator::DistinctHosts) {
            if !matches!(constraint.r_target.as_str(), "false" | "0" | "f" | "F" | "FALSE" | "False") {
                self.distinct = self.distinct.max(Some(level));
            }
            return;
        }
        let compiled = CompiledConstraint::new(constraint);
        if compiled.is_unique() {
            self.unique.push(compiled)
        } else {
            self.checks.push(ClassCheck::Constraint(compiled))
        }
    }

    /// Whether a constraint must be checked for each node, so that the verdict on a class is not final.
    pub(crate) fn escapes_classes(&self) -> bool {
        !self.unique.is_empty() || self.has_unique_devices || !self.addresses.is_empty()
    }

    /// Checks what the nodes of a class have in common; `node` is any of them.
    pub(crate) fn judge_class(&self, node: &Node) -> ClassVerdict {
        let described = &*node.described;
        if !matches!(self.pool.as_str(), "" | "all") && self.pool != described.node_pool {
            return ClassVerdict::OtherPool;
        }
        if !self.datacenters.iter().any(|glob| matches_glob(glob, &described.datacenter)) {
            return ClassVerdict::OtherDatacenter;
        }
        let rejection = self.checks.iter().find_map(|check| check.rejection(node));
        match rejection {
            Some(reason) => ClassVerdict::Filtered(reason),
            None if self.has_unique_devices || self.has_devices(node) => ClassVerdict::Feasible,
            None => ClassVerdict::Filtered(MISSING_DEVICES.to_owned()),
        }
    }

    /// The first constraint on unique attributes that `node` does not satisfy.
    pub(crate) fn unmet_constraint(&self, node: &Node) -> Option<&str> {
        let unmet = self.unique.iter().find(|constraint| !constraint.holds(node)).map(CompiledConstraint::text);
        let unmet = unmet.or_else(|| self.missing_address(node).map(|(_, reason)| reason.as_str()));
        unmet.or_else(|| (self.has_unique_devices && !self.has_devices(node)).then_some(MISSING_DEVICES))
    }

    fn missing_address(&self, node: &Node) -> Option<&(String, String)> {
        self.addresses.iter().find(|(address, _)| node.described.port_addresses(address).next().is_none())
    }

    /// What would have to change for the nodes of a class, in words that follow "it would fit on 3 nodes"; empty if they
    /// are feasible.
    pub(crate) fn unmet_by_class(&self, node: &Node) -> Vec<String> {
        let described = &*node.described;
        let mut unmet = Vec::new();
        if !matches!(self.pool.as_str(), "" | "all") && self.pool != described.node_pool {
            unmet.push(format!("in node pool {:?}", described.node_pool));
        }
        if !self.datacenters.iter().any(|glob| matches_glob(glob, &described.datacenter)) {
            unmet.push(format!("in datacenter {:?}", described.datacenter));
        }
        unmet.extend(self.checks.iter().filter_map(|check| check.remedy(node)));
        if !self.has_unique_devices && !self.has_devices(node) {
            unmet.push("if they had the requested devices".to_owned());
        }
        unmet
    }

    /// Like [`Self::unmet_by_class`], for the rules in which the nodes of a class may differ.
    pub(crate) fn unmet_by_node(&self, node: &Node) -> impl Iterator<Item = String> {
        let constraints = self.unique.iter().filter(|constraint| !constraint.holds(node));
        let lacks_devices = self.has_unique_devices && !self.has_devices(node);
        let address = self.missing_address(node).map(|(address, _)| format!("if they had the address {address}"));
        constraints
            .map(without)
            .chain(address)
            .chain(lacks_devices.then(|| "if they had the requested devices".to_owned()))
    }

    /// Whether a node has enough healthy devices, in use or not.
    pub(crate) fn has_devices(&self, node: &Node) -> bool {
        let groups = &node.described.resources.devices;
        self.devices.is_empty() || DeviceChoice::find(&self.devices, groups, |_, _| true).is_some()
    }

    /// Whether `node` could run the group if it were empty.
    pub(crate) fn accepts(&self, node: &Node) -> bool {
        self.judge_class(node) == ClassVerdict::Feasible && self.unmet_constraint(node).is_none()
    }
}

/// Number of devices that an allocation of a group asks for.
pub(crate) fn device_count(group: &TaskGroup) -> u64 {
    let requests = group.tasks.iter().filter_map(|task| task.resources.as_ref()).flat_map(|asked| &asked.devices);
    requests.map(|request| u64::try_from(request.count).unwrap_or(0)).sum()
}

/// The `max_run_duration` of a group, with the time that its tasks have to end after it.
fn longest_run(group: &TaskGroup) -> Option<Nanos> {
    let to_end = group.tasks.iter().map(|task| task.kill_timeout.0.saturating_add(task.shutdown_delay.0)).max();
    Some(Nanos(group.max_run_duration?.0.saturating_add(to_end.unwrap_or(0))))
}

impl ClassCheck {
    fn rejection(&self, node: &Node) -> Option<String> {
        match self {
            Self::Constraint(constraint) => (!constraint.holds(node)).then(|| constraint.text().to_owned()),
            Self::Drivers(drivers) => {
                let missing = drivers.iter().any(|driver| !node.described.has_driver(driver));
                missing.then(|| "missing drivers".to_owned())
            }
            Self::Network { mode, ports } => network_rejection(&node.described, mode, ports),
        }
    }

    /// What would have to change for `node`, in words that follow "it would fit on 3 nodes"; `None` if it passes.
    fn remedy(&self, node: &Node) -> Option<String> {
        match self {
            Self::Constraint(constraint) => (!constraint.holds(node)).then(|| without(constraint)),
            Self::Drivers(drivers) => {
                let missing = drivers.iter().find(|driver| !node.described.has_driver(driver))?;
                Some(format!("if the driver {missing:?} worked there"))
            }
            Self::Network { mode, ports } => {
                network_rejection(&node.described, mode, ports)?;
                Some(format!("if they had the requested {mode} network"))
            }
        }
    }
}

/// Words for the constraints that a group in the mesh implies. Users have not written them, and cannot remove them.
pub fn missing_mesh(constraint: &str) -> Option<&'static str> {
    // A node without root fails this one first.
    if constraint == "${attr.plugins.cni.version.bridge} semver >= 0.4.0" {
        return Some("no bridge and no mesh (they need an agent as root, and a kernel with nftables)");
    }
    match constraint.strip_prefix("${attr.orch.features} set_contains ")? {
        "mesh" => Some("no mesh (it needs an agent as root, a kernel with tproxy, and a recent orch)"),
        "mesh_links" => Some("no mesh (it needs a recent orch)"),
        _ => None,
    }
}

fn without(constraint: &CompiledConstraint) -> String {
    if missing_mesh(constraint.text()).is_some() {
        return "if they had the mesh".to_owned();
    }
    format!("without the constraint \"{}\"", constraint.text())
}

fn network_rejection(node: &NodeDescription, mode: &str, ports: &[(String, String)]) -> Option<String> {
    let networks = &node.resources.networks;
    if !networks.iter().any(|network| network.mode == mode) {
        return Some("missing network".into());
    }
    let has_alias = |alias: &str| networks.iter().flat_map(|network| &network.addresses).any(|a| a.alias == alias);
    ports
        .iter()
        .find(|(_, alias)| !has_alias(alias))
        .map(|(label, alias)| format!("missing host network {alias:?} for port {label:?}"))
}

/// Whether `text` matches `glob`, in which `*` stands for any characters.
pub(crate) fn matches_glob(glob: &str, text: &str) -> bool {
    let Some((head, mut rest)) = glob.split_once('*') else { return glob == text };
    let Some(mut text) = text.strip_prefix(head) else { return false };
    while let Some((part, after)) = rest.split_once('*') {
        let Some(at) = text.find(part) else { return false };
        text = text.get(at + part.len()..).unwrap_or_default();
        rest = after;
    }
    text.ends_with(rest)
}

/// The verdicts on the classes of a table, in its order. `cache` keeps them between tables.
pub(crate) fn judge(
    rules: &GroupRules,
    table: &NodeTable,
    cache: &mut BTreeMap<ComputedClass, ClassVerdict>,
) -> Vec<ClassVerdict> {
    let judged = |cache: &mut BTreeMap<_, _>, class: &table::ClassEntry| {
        cache.entry(class.id).or_insert_with(|| rules.judge_class(&class.example)).clone()
    };
    table.classes.iter().map(|class| judged(cache, class)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn globs_match_with_stars_anywhere() {
        for (glob, text, expected) in [
            ("*", "dc1", true),
            ("*", "", true),
            ("dc1", "dc1", true),
            ("dc1", "dc12", false),
            ("dc*", "dc12", true),
            ("*-eu", "a-eu", true),
            ("*-eu", "a-eu-b", false),
            ("a*b*c", "axxbyyc", true),
            ("a*b*c", "axxc", false),
            ("ab*ba", "aba", false),
        ] {
            assert_eq!(matches_glob(glob, text), expected, "{glob} {text}");
        }
    }
}
