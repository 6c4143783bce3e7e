//! Selectors, affinities and spreads → the constraints of a group.

use orch_import::constraint;
use orch_model::job::{Affinity, Constraint, Spread};

use crate::field::{Field, Site};
use crate::object::Kind;
use crate::selector::{Requirement, Selector};
use crate::workload::Workload;

const HOSTNAME: &str = "kubernetes.io/hostname";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const OPERATORS: [&str; 6] = ["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"];

pub(super) fn read<'a>(spec: &Field<'a>, workload: &mut Workload<'a>) {
    let selector = spec.get("nodeSelector");
    let mut constraints: Vec<Constraint> =
        Selector::of_map(&selector).0.iter().flat_map(|rule| of_requirement(rule, &selector)).collect();
    let node = spec.get("nodeName");
    if let Some(name) = node.opt_text().filter(|name| !name.is_empty()) {
        constraints.extend(of_requirement(&Requirement { key: HOSTNAME, operator: "In", values: vec![name] }, &node));
    }
    let affinity = spec.get("affinity");
    let of_nodes = affinity.get("nodeAffinity");
    let required = of_nodes.get(REQUIRED);
    match &required.get("nodeSelectorTerms").list()[..] {
        [] => {}
        [term] => constraints.extend(of_term(term)),
        terms => {
            terms.iter().for_each(Field::skip);
            required.refuse("a job has no alternatives among its constraints: write one term");
        }
    }
    workload.group_mut().constraints = constraints;
    for preference in of_nodes.get(PREFERRED).list() {
        let weight = preference.get("weight").count().unwrap_or(1).clamp(1, 100);
        let of_rule = |Constraint { l_target, r_target, operand }| Affinity { l_target, r_target, operand, weight };
        let rules = of_term(&preference.get("preference"));
        if rules.iter().any(|rule| rule.operand.starts_with("is_")) || workload.kind() == Kind::DaemonSet {
            preference.warn("it has no effect: orch cannot prefer nodes by this");
        } else {
            workload.group_mut().affinities.extend(rules.into_iter().map(of_rule));
        }
    }
    let to_pods = affinity.get("podAffinity");
    to_pods.get(REQUIRED).refuse_if_set("orch does not place a job by the pods of others: use the same `nodeSelector`");
    to_pods.get(PREFERRED).warn_if_set("it has no effect: orch does not place a job by the pods of others");
    keep_apart(spec, &affinity.get("podAntiAffinity"), workload);
}

/// A label of Kubernetes' nodes is a key in the `meta` of ours, unless it is an attribute.
fn attribute(label: &str, site: &Site<'_>) -> String {
    if label.is_empty() || !label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte)) {
        site.fail("this is no key of a label");
    }
    match label.trim_start_matches("beta.") {
        "kubernetes.io/os" => "${attr.kernel.name}".to_owned(),
        "kubernetes.io/arch" => "${attr.cpu.arch}".to_owned(),
        HOSTNAME | "metadata.name" => "${attr.unique.hostname}".to_owned(),
        _ => format!("${{meta.{label}}}"),
    }
}

fn of_term(term: &Field<'_>) -> Vec<Constraint> {
    let expressions = ["matchExpressions", "matchFields"].into_iter().flat_map(|name| term.get(name).list());
    expressions
        .flat_map(|expression| of_requirement(&Requirement::read(&expression, &OPERATORS), &expression))
        .collect()
}

fn of_requirement(rule: &Requirement<'_>, site: &Site<'_>) -> Vec<Constraint> {
    let attribute = attribute(rule.key, site);
    if !rule.values.iter().all(|value| value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)))
    {
        site.fail("this is no value of a label");
    }
    if !site.report.spend((64 + attribute.len()) * rule.values.len()) {
        return Vec::new();
    }
    let compare = |operator: &str, value: &str| constraint(&attribute, operator, value);
    match (rule.operator, &rule.values[..]) {
        // Labels of roles have no value, and a constraint needs one.
        ("Exists", _) | ("In", [""]) => vec![compare("is_set", "")],
        ("DoesNotExist", _) | ("NotIn", [""]) => vec![compare("is_not_set", "")],
        ("In", [value]) => vec![compare("=", value)],
        ("In", values) => vec![compare("set_contains_any", &values.join(","))],
        (operator, values) => {
            let operator = [("Gt", ">"), ("Lt", "<")]
                .into_iter()
                .find(|(name, _)| *name == operator)
                .map_or("!=", |(_, sign)| sign);
            values.iter().map(|value| compare(operator, value)).collect()
        }
    }
}

/// Translates the rules that keep the pods of a workload from each other.
fn keep_apart<'a>(spec: &Field<'a>, anti_affinity: &Field<'a>, workload: &mut Workload<'a>) {
    // The attribute whose values the pods are to differ in.
    let topology = |term: &Field<'a>, workload: &Workload<'a>| {
        ["namespaces", "namespaceSelector", "matchLabelKeys", "mismatchLabelKeys"]
            .into_iter()
            .for_each(|name| term.get(name).skip());
        let key = term.get("topologyKey");
        let attribute =
            if key.text() == HOSTNAME { "${node.unique.id}".to_owned() } else { attribute(key.text(), &key) };
        let selector = term.get("labelSelector");
        let is_own = selector.exists() & Selector::read(selector).matches(&workload.labels);
        if !is_own {
            term.warn("it has no effect: orch keeps only the pods of one workload apart");
        }
        Some(attribute).filter(|_| is_own && workload.kind() != Kind::DaemonSet)
    };
    for term in anti_affinity.get(REQUIRED).list() {
        let rule = topology(&term, workload).map(|attribute| constraint(&attribute, "distinct_property", "1"));
        workload.group_mut().constraints.extend(rule);
    }
    let mut spreads = Vec::new();
    for preference in anti_affinity.get(PREFERRED).list() {
        let weight = preference.get("weight").count().unwrap_or(1).clamp(1, 100);
        spreads.extend(topology(&preference.get("podAffinityTerm"), workload).map(|attribute| (attribute, weight)));
    }
    for rule in spec.get("topologySpreadConstraints").list() {
        ["maxSkew", "minDomains", "nodeAffinityPolicy", "nodeTaintsPolicy"]
            .into_iter()
            .for_each(|name| rule.get(name).skip());
        let written = rule.get("whenUnsatisfiable");
        if written.choice(&["DoNotSchedule", "ScheduleAnyway"]) == "DoNotSchedule" {
            written.warn("the spread is a preference, so pods also run where it is uneven");
        }
        spreads.extend(topology(&rule, workload).map(|attribute| (attribute, 100)));
    }
    spreads.sort();
    spreads.dedup_by(|one, other| one.0 == other.0);
    let spread = |(attribute, weight)| Spread { attribute, weight, ..Spread::default() };
    workload.group_mut().spreads = spreads.into_iter().map(spread).collect();
}
