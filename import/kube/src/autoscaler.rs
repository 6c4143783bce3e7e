//! A HorizontalPodAutoscaler → the `scaling` block of its target.

use std::collections::BTreeMap;

use orch_model::job::ScalingPolicy;
use serde_json::{Map, Value as Json, json};

use crate::field::{Field, seconds};
use crate::object::Object;
use crate::report::Report;
use crate::workload::{Workload, Workloads};

/// That of Kubernetes without `metrics`.
const DEFAULT_UTILISATION: i64 = 80;
/// The pace of both by default: the period of a policy, and the window of decreases.
const USUAL_PERIOD: i64 = 15;
const USUAL_WINDOW: i64 = 300;

/// What each pod is to use of `cpu` or `memory`.
#[derive(Debug, Clone, Copy)]
enum Target {
    /// Percent of its requests.
    Utilisation(i64),
    /// In thousandths.
    Amount(i128),
}

pub(crate) fn apply<'a>(object: &'a Object, workloads: &mut Workloads<'a>, report: &'a Report) {
    let spec = Field::spec_of(object, report);
    let reference = spec.get("scaleTargetRef");
    reference.get("apiVersion").skip();
    let kind = reference.get("kind").text();
    let position = workloads.by_name.get(reference.get("name").text());
    let is_target = |workload: &&mut Workload<'_>| workload.kind().name() == kind && workload.job.r#type.is_empty();
    let workload = position.map(|position| &mut workloads.all[*position]).filter(is_target);

    let min = spec.get("minReplicas").count().unwrap_or(1).max(1);
    let written_max = spec.get("maxReplicas");
    let max = written_max.count().unwrap_or(0);
    if max < min {
        written_max.fail("it is needed, and at least `minReplicas`");
    }
    let targets = targets(&spec);
    let mut policy = BTreeMap::new();
    let limits = behaviour(&spec.get("behavior"), &mut policy);
    let Some(workload) = workload else {
        return reference.warn("no such workload is applied, so nothing is scaled yet");
    };
    if workload.group().scaling.is_some() {
        return reference.fail("another autoscaler has this target");
    }
    let mut checks = Vec::new();
    for (resource, target) in targets {
        let millis = match (target, workload.requests.get(resource).copied().flatten()) {
            (Target::Amount(millis), _) => millis,
            (Target::Utilisation(percent), Some(requested)) => requested * i128::from(percent) / 100,
            (Target::Utilisation(_), None) => {
                spec.warn(format!("a container requests no {resource}, so its utilisation is unknown"));
                continue;
            }
        };
        // The queries give percent of a core, and bytes.
        let target =
            if resource == "cpu" { format!("{}.{}", millis / 10, millis % 10) } else { (millis / 1000).to_string() };
        let mut strategy = limits.clone();
        strategy.insert("target".to_owned(), serde_json::from_str(target.trim_end_matches(".0")).unwrap_or_default());
        let check =
            json!({"source": "orch", "query": format!("avg_{resource}"), "strategy": [{"target-value": [strategy]}]});
        checks.push(json!({resource: [check]}));
    }
    workload.related.insert(object.id.clone());
    let group = workload.group_mut();
    if checks.is_empty() {
        group.count = group.count.clamp(min, max.max(min));
        return;
    }
    policy.insert("check".to_owned(), checks.into());
    group.count = min;
    group.scaling = Some(ScalingPolicy {
        r#type: "horizontal".to_owned(),
        min: Some(min),
        max: Some(max),
        enabled: true,
        keep_count: true,
        policy,
        ..ScalingPolicy::default()
    });
}

fn targets(spec: &Field<'_>) -> BTreeMap<&'static str, Target> {
    let metrics = spec.get("metrics").list();
    let of_version_one = spec.get("targetCPUUtilizationPercentage").count();
    if metrics.is_empty() {
        return [("cpu", Target::Utilisation(of_version_one.unwrap_or(DEFAULT_UTILISATION)))].into();
    }
    let mut targets = BTreeMap::new();
    for metric in metrics {
        if metric.get("type").text() != "Resource" {
            metric.warn_if_set("only cpu and memory of whole pods count: a job's `scaling` can ask Prometheus");
            continue;
        }
        let resource = metric.get("resource");
        let name = resource.get("name").choice(&["cpu", "memory"]);
        let target = resource.get("target");
        target.get("type").choice(&["Utilization", "AverageValue"]);
        let percent = target.get("averageUtilization").count().or(resource.get("targetAverageUtilization").count());
        let amount = target.get("averageValue").millis().or(resource.get("targetAverageValue").millis());
        match percent
            .filter(|percent| *percent > 0)
            .map(Target::Utilisation)
            .or(amount.filter(|amount| *amount > 0).map(Target::Amount))
        {
            Some(target) => drop(targets.insert(name, target)),
            None => target.fail("it needs `averageUtilization` or `averageValue`"),
        }
    }
    targets
}

/// Sets the cooldowns of `policy`, and returns the keys that limit each step.
fn behaviour(behaviour: &Field<'_>, policy: &mut BTreeMap<String, Json>) -> Map<String, Json> {
    let mut limits = Map::new();
    let mut pauses = [0, USUAL_WINDOW];
    let directions = [("scaleUp", "max_scale_up"), ("scaleDown", "max_scale_down")];
    for ((name, limit), pause) in directions.into_iter().zip(&mut pauses) {
        let rules = behaviour.get(name);
        rules.get("tolerance").warn_if_set("the count stays within a tenth of the target");
        *pause = rules.get("stabilizationWindowSeconds").count().unwrap_or(*pause);
        let mut steps = Vec::new();
        for rule in rules.get("policies").list() {
            let pods = rule.get("value").count();
            let period = rule.get("periodSeconds").count().filter(|period| *period > USUAL_PERIOD);
            if rule.get("type").choice(&["Pods", "Percent"]) == "Percent" {
                rule.warn("steps are not limited in percent");
                continue;
            }
            steps.extend(pods);
            *pause = period.unwrap_or(0).max(*pause);
        }
        let step = match rules.get("selectPolicy").choice(&["Max", "Min", "Disabled"]) {
            "Disabled" => Some(0),
            "Min" => steps.into_iter().min(),
            _ => steps.into_iter().max(),
        };
        limits.extend(step.map(|step| (limit.to_owned(), json!(step))));
    }
    if pauses != [0, USUAL_WINDOW] {
        behaviour.warn("windows and periods become pauses after each change, which is not quite the same");
        for (key, pause) in ["cooldown_on_scale_up", "cooldown"].into_iter().zip(pauses) {
            policy.insert(key.to_owned(), json!(seconds(pause.max(USUAL_PERIOD)).to_string()));
        }
    }
    limits
}
