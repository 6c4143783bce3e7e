//! `device` blocks: the devices of a node that tasks can get.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use orch_model::allocation::AllocDevice;
use orch_model::job::{Affinity, Constraint, RequestedDevice, TaskGroup};
use orch_model::node::{DeviceGroup, DeviceInstance, DeviceModel, DeviceValue};
use smallvec::SmallVec;

use super::constraint::Comparison;
use crate::points::Points;

/// Maximum number of attempts to give each block a model. It takes many models and blocks to reach it; the node is then
/// left out.
const MAX_STEPS: u32 = 1000;

/// A `device` block of a task, compiled.
#[derive(Debug)]
pub(crate) struct DeviceRule {
    task: String,
    vendor: Option<String>,
    r#type: String,
    name: Option<String>,
    count: usize,
    constraints: Vec<DeviceConstraint>,
    /// Affinities with their weights.
    affinities: Vec<(DeviceConstraint, i64)>,
}

/// A constraint that can be checked against the devices of one model.
#[derive(Debug)]
struct DeviceConstraint {
    left: DeviceTarget,
    right: DeviceTarget,
    comparison: Comparison,
}

#[derive(Debug)]
enum DeviceTarget {
    Literal(String),
    Vendor,
    Type,
    Name,
    Ids,
    Attribute(String),
    Unknown,
}

/// The models that the `device` blocks of a group get on a node.
#[derive(Debug)]
pub(crate) struct DeviceChoice {
    /// For each block, the index of the model's group on the node.
    groups: SmallVec<[usize; 2]>,
    /// The weights of the matching affinities, as a share of all weights; `None` without affinities.
    pub(crate) affinity: Option<Points>,
}

impl DeviceRule {
    /// The `device` blocks of a group's tasks.
    pub(crate) fn compile(group: &TaskGroup) -> Vec<Self> {
        let of_task = |task: &orch_model::job::Task| {
            let asked = task.resources.iter().flat_map(|resources| &resources.devices);
            asked.map(|device| Self::new(&task.name, device)).collect::<Vec<_>>()
        };
        group.tasks.iter().flat_map(of_task).collect()
    }

    fn new(task: &str, asked: &RequestedDevice) -> Self {
        let RequestedDevice { name, count, constraints, affinities } = asked;
        let parts: Vec<_> = name.splitn(3, '/').collect();
        let (vendor, r#type, name) = match parts[..] {
            [vendor, r#type, name] => (Some(vendor), r#type, Some(name)),
            [vendor, r#type] => (Some(vendor), r#type, None),
            _ => (None, name.as_str(), None),
        };
        let constraint = |Constraint { l_target, r_target, operand }: &Constraint| {
            DeviceConstraint::new(l_target, operand, r_target)
        };
        let affinity = |Affinity { l_target, r_target, operand, weight }: &Affinity| {
            (DeviceConstraint::new(l_target, operand, r_target), *weight)
        };
        Self {
            task: task.to_owned(),
            vendor: vendor.map(str::to_owned),
            r#type: r#type.to_owned(),
            name: name.map(str::to_owned),
            count: usize::try_from(*count).unwrap_or(usize::MAX),
            constraints: constraints.iter().map(constraint).collect(),
            affinities: affinities.iter().map(affinity).collect(),
        }
    }

    /// Whether it uses a property in which the nodes of a class may differ.
    pub(super) fn is_unique(&self) -> bool {
        self.constraints.iter().any(|constraint| constraint.left.is_unique() || constraint.right.is_unique())
    }

    fn accepts(&self, group: &DeviceGroup) -> bool {
        let DeviceModel { vendor, r#type, name } = &group.model;
        *r#type == self.r#type
            && self.vendor.as_ref().is_none_or(|wanted| wanted == vendor)
            && self.name.as_ref().is_none_or(|wanted| wanted == name)
            && self.constraints.iter().all(|constraint| constraint.holds(group))
    }

    /// The sum of the weights of matching affinities.
    fn affinity(&self, group: &DeviceGroup) -> i64 {
        let matching = self.affinities.iter().filter(|(condition, _)| condition.holds(group));
        matching.fold(0_i64, |sum, (_, weight)| sum.saturating_add(*weight))
    }
}

impl DeviceConstraint {
    fn new(left: &str, operand: &str, right: &str) -> Self {
        let constraint =
            Constraint { l_target: left.to_owned(), r_target: right.to_owned(), operand: operand.to_owned() };
        let literal = (!right.starts_with("${")).then_some(right);
        Self {
            left: DeviceTarget::parse(left),
            right: DeviceTarget::parse(right),
            comparison: Comparison::of(constraint.operator(), literal),
        }
    }

    fn holds(&self, group: &DeviceGroup) -> bool {
        let left = self.left.of(group);
        let right = self.right.of(group);
        match (&self.comparison, &left, &right) {
            (Comparison::IsSet, left, _) => left.is_some(),
            (Comparison::IsNotSet, left, _) => left.is_none(),
            (Comparison::NotEqual, Some(left), Some(right)) => order(left, right) != Some(Ordering::Equal),
            (Comparison::NotEqual, left, right) => left.is_some() || right.is_some(),
            (Comparison::Equal, Some(left), Some(right)) => order(left, right) == Some(Ordering::Equal),
            (Comparison::Ordered(holds), Some(left), Some(right)) => order(left, right).is_some_and(holds),
            (comparison, Some(left), Some(right)) => comparison.compares(left, right),
            (_, None, _) | (_, _, None) => false,
        }
    }
}

/// Compares values with their units; `None` if they are of different kinds.
fn order(left: &str, right: &str) -> Option<Ordering> {
    DeviceValue::parse(left).compare(DeviceValue::parse(right))
}

impl DeviceTarget {
    fn parse(text: &str) -> Self {
        let Some(name) = text.strip_prefix("${") else { return Self::Literal(text.to_owned()) };
        match name.strip_suffix('}').and_then(|name| name.strip_prefix("device.")) {
            Some("vendor") => Self::Vendor,
            Some("type") => Self::Type,
            Some("model") => Self::Name,
            Some("ids") => Self::Ids,
            Some(name) => name.strip_prefix("attr.").map_or(Self::Unknown, |key| Self::Attribute(key.to_owned())),
            None => Self::Unknown,
        }
    }

    fn is_unique(&self) -> bool {
        match self {
            Self::Ids => true,
            Self::Attribute(key) => key.starts_with("unique."),
            Self::Literal(_) | Self::Vendor | Self::Type | Self::Name | Self::Unknown => false,
        }
    }

    fn of<'a>(&'a self, group: &'a DeviceGroup) -> Option<Cow<'a, str>> {
        let text = match self {
            Self::Literal(text) => text,
            Self::Vendor => &group.model.vendor,
            Self::Type => &group.model.r#type,
            Self::Name => &group.model.name,
            Self::Ids => {
                let ids: Vec<_> = group.instances.iter().map(|device| device.id.as_str()).collect();
                return Some(ids.join(",").into());
            }
            Self::Attribute(key) => group.attributes.get(key)?,
            Self::Unknown => return None,
        };
        Some(Cow::Borrowed(text))
    }
}

impl DeviceChoice {
    /// Chooses a model for each block, so that all of them get their devices; `None` if that is impossible.
    ///
    /// The devices of a block are of one model. Earlier blocks choose first, each the model with the best affinities
    /// that leaves enough for the later blocks.
    pub(crate) fn find(
        rules: &[DeviceRule],
        groups: &[DeviceGroup],
        is_free: impl Fn(&DeviceModel, &str) -> bool,
    ) -> Option<Self> {
        let mut free: SmallVec<[usize; 4]> = groups.iter().map(|group| free_in(group, &is_free).count()).collect();
        let options: Vec<Vec<(usize, i64)>> = rules
            .iter()
            .map(|rule| {
                let accepted = groups.iter().enumerate().filter(|(_, group)| rule.accepts(group));
                let mut options: Vec<_> = accepted.map(|(at, group)| (at, rule.affinity(group))).collect();
                options.sort_by_key(|(at, affinity)| (std::cmp::Reverse(*affinity), *at));
                options
            })
            .collect();
        let mut chosen: SmallVec<[(usize, i64); 2]> = SmallVec::new();
        if !choose(rules, &options, &mut free, &mut chosen, &mut { MAX_STEPS }) {
            return None;
        }
        let weights = rules.iter().flat_map(|rule| &rule.affinities);
        let all = weights.fold(0_i64, |sum, (_, weight)| sum.saturating_add(weight.saturating_abs()));
        let matching = chosen.iter().fold(0_i64, |sum, (_, affinity)| sum.saturating_add(*affinity));
        Some(Self {
            groups: chosen.iter().map(|(at, _)| *at).collect(),
            affinity: (all > 0).then(|| Points::from_f64(matching as f64 / all as f64)),
        })
    }

    /// The first free devices of the chosen models.
    pub(crate) fn devices(
        &self,
        rules: &[DeviceRule],
        groups: &[DeviceGroup],
        is_free: impl Fn(&DeviceModel, &str) -> bool,
    ) -> Arc<[AllocDevice]> {
        let mut taken: Vec<AllocDevice> = Vec::new();
        for (rule, group) in rules.iter().zip(&self.groups) {
            let Some(group) = groups.get(*group) else { continue };
            let device = |device: &DeviceInstance| AllocDevice {
                task: rule.task.clone(),
                model: group.model.clone(),
                id: device.id.clone(),
            };
            let free = free_in(group, &is_free).map(device);
            let free = free.filter(|device| !taken.iter().any(|other| other.is_same_device(device)));
            let own: Vec<_> = free.take(rule.count).collect();
            taken.extend(own);
        }
        taken.into()
    }
}

/// The devices of a model that are healthy and free.
fn free_in<'g>(
    group: &'g DeviceGroup,
    is_free: &impl Fn(&DeviceModel, &str) -> bool,
) -> impl Iterator<Item = &'g DeviceInstance> {
    group.instances.iter().filter(|device| device.healthy && is_free(&group.model, &device.id))
}

/// Extends `chosen` by an option for each further rule. Returns `false`, and leaves everything as it was, if there are
/// not enough devices.
fn choose(
    rules: &[DeviceRule],
    options: &[Vec<(usize, i64)>],
    free: &mut [usize],
    chosen: &mut SmallVec<[(usize, i64); 2]>,
    steps: &mut u32,
) -> bool {
    let (Some(rule), Some(own)) = (rules.get(chosen.len()), options.get(chosen.len())) else { return true };
    for (at, affinity) in own {
        if *steps == 0 {
            return false;
        }
        *steps -= 1;
        let Some(left) = free.get(*at).and_then(|free| free.checked_sub(rule.count)) else { continue };
        if let Some(free) = free.get_mut(*at) {
            *free = left;
        }
        chosen.push((*at, *affinity));
        if choose(rules, options, free, chosen, steps) {
            return true;
        }
        chosen.pop();
        if let Some(free) = free.get_mut(*at) {
            *free = left + rule.count;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use orch_model::node::NodeDescription;
    use orch_model::testing::{job, node};

    fn machine() -> NodeDescription {
        node(1)
            .devices("nvidia/gpu/T4", 2, &[("memory", "15 GiB"), ("driver_version", "535.129.03"), ("ecc", "true")])
            .devices("nvidia/gpu/A100", 1, &[("memory", "40960 MiB"), ("cores_clock", "1410 MHz")])
            .devices("acme/camera/C1", 1, &[])
            .description()
    }

    fn ask(name: &str, count: i64) -> RequestedDevice {
        RequestedDevice { name: name.into(), count, ..RequestedDevice::default() }
    }

    /// The ids that each ask gets on the machine, and the affinity in percent; `None` if that is impossible.
    fn given(asks: Vec<RequestedDevice>, held: &[&str]) -> Option<(Vec<String>, Option<f64>)> {
        let mut group = job("gpu", 1).task_groups.remove(0);
        group.tasks[0].resources.as_mut().unwrap().devices = asks;
        let rules = DeviceRule::compile(&group);
        let machine = machine();
        let groups = &machine.resources.devices;
        let is_free = |model: &DeviceModel, id: &str| !held.contains(&format!("{}:{id}", model.name).as_str());
        let choice = DeviceChoice::find(&rules, groups, is_free)?;
        let devices = choice.devices(&rules, groups, is_free);
        let names = devices.iter().map(|device| format!("{}:{}", device.model.name, device.id)).collect();
        Some((names, choice.affinity.map(|points| (points.to_f64() * 100.0).round())))
    }

    fn names(asks: Vec<RequestedDevice>, held: &[&str]) -> Option<Vec<String>> {
        given(asks, held).map(|(names, _)| names)
    }

    #[test]
    fn the_devices_of_a_block_are_free_and_of_one_model() {
        let some = |names: &[&str]| Some(names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        assert_eq!(names(vec![ask("gpu", 1)], &[]), some(&["T4:0"]));
        assert_eq!(names(vec![ask("gpu", 1)], &["T4:0"]), some(&["T4:1"]));
        assert_eq!(names(vec![ask("nvidia/gpu", 2)], &[]), some(&["T4:0", "T4:1"]));
        assert_eq!(names(vec![ask("nvidia/gpu", 2)], &["T4:0"]), None, "no model has two");
        assert_eq!(names(vec![ask("gpu", 3)], &[]), None);
        assert_eq!(names(vec![ask("nvidia/gpu/A100", 1)], &[]), some(&["A100:0"]));
        assert_eq!(names(vec![ask("amd/gpu", 1)], &[]), None);
        assert_eq!(names(vec![ask("camera", 1), ask("gpu", 1)], &[]), some(&["C1:0", "T4:0"]));
    }

    #[test]
    fn a_block_leaves_the_only_suitable_device_to_a_later_one() {
        let any = || {
            let affinity = Affinity {
                l_target: "${device.attr.memory}".into(),
                r_target: "30 GiB".into(),
                operand: ">".into(),
                weight: 50,
            };
            RequestedDevice { affinities: vec![affinity], ..ask("gpu", 1) }
        };
        assert_eq!(given(vec![any()], &[]), Some((vec!["A100:0".into()], Some(100.0))));
        let both = given(vec![any(), ask("nvidia/gpu/A100", 1)], &[]);
        assert_eq!(both, Some((vec!["T4:0".into(), "A100:0".into()], Some(0.0))));
    }

    #[test]
    fn constraints_compare_values_with_their_units() {
        for (left, operand, right, expected) in [
            ("${device.attr.memory}", ">=", "2 GiB", Some("T4:0")),
            ("${device.attr.memory}", ">", "16000 MB", Some("T4:0")),
            ("${device.attr.memory}", ">", "20 GB", Some("A100:0")),
            ("${device.attr.memory}", ">", "20", None),
            ("${device.attr.cores_clock}", "=", "1.41 GHz", Some("A100:0")),
            ("${device.attr.ecc}", "=", "true", Some("T4:0")),
            ("${device.attr.ecc}", "!=", "true", Some("A100:0")),
            ("${device.attr.none}", "!=", "${device.attr.nothing}", None),
            ("${device.attr.ecc}", "is_not_set", "", Some("A100:0")),
            ("${device.attr.driver_version}", "version", ">= 535.100", Some("T4:0")),
            ("${device.model}", "regexp", "^A", Some("A100:0")),
            ("${device.ids}", "set_contains", "1", Some("T4:0")),
            ("${device.vendor}", "=", "amd", None),
            ("${device.type}", "=", "gpu", Some("T4:0")),
        ] {
            let constraint = Constraint { l_target: left.into(), operand: operand.into(), r_target: right.into() };
            let asked = RequestedDevice { constraints: vec![constraint], ..ask("gpu", 1) };
            let found = names(vec![asked], &[]).map(|names| names[0].clone());
            assert_eq!(found.as_deref(), expected, "{left} {operand} {right}");
        }
    }
}
