//! Random jobs for the leader's controllers: autoscaled, sized, analysed, with migrations, and with steps.

use orch_model::job::{CanaryAnalysis, Dependency, RestartPolicy, ScalingPolicy, Service, TaskGroup};
use orch_model::seed::Seed;
use orch_model::{Job, Nanos};
use serde_json::json;

/// Requests a second that one instance is meant for.
pub(crate) const TARGET: u64 = 10;

fn after(group: &str, condition: &str) -> Dependency {
    Dependency { group: group.into(), condition: condition.into(), ..Dependency::default() }
}

pub(crate) fn add_steps(job: &mut Job, seed: &mut Seed) {
    let first = &mut job.task_groups[0];
    first.count = 1 + first.count % 3;
    // Without replacements, a failure skips the later steps.
    first.reschedule_policy.take_if(|_| seed.below(2) == 0);
    let step = |name: &str, depends_on| TaskGroup { name: name.into(), depends_on, ..first.clone() };
    let steps = [
        step("load", vec![after("web", "completed")]),
        step("alert", vec![after("load", "failed")]),
        step("clean", vec![after("web", "finished"), after("load", "finished")]),
    ];
    job.task_groups.extend(steps);
}

pub(crate) fn add_migration(job: &mut Job) {
    let mut migration = TaskGroup { name: "migrate".into(), count: 1, ..job.task_groups[0].clone() };
    migration.tasks[0].restart_policy = Some(RestartPolicy { on: "failure".into(), ..RestartPolicy::default() });
    job.task_groups[0].depends_on = vec![after("migrate", "completed")];
    job.task_groups.push(migration);
}

pub(crate) fn add_policies(job: &mut Job, seed: &mut Seed) {
    let group = &mut job.task_groups[0];
    let check =
        json!({ "source": "orch", "query": "avg_requests", "strategy": { "target-value": { "target": TARGET } } });
    let policy =
        json!({ "cooldown": "10s", "idle_after": "20s", "evaluation_interval": "2s", "check": { "load": check } });
    let scaling = json!({ "Min": 0, "Max": 8, "KeepCount": seed.below(4) > 0, "Policy": policy });
    group.scaling = Some(serde_json::from_value(scaling).unwrap());
    group.services = vec![Service { name: job.id.to_string(), ..Service::default() }];
    group.tasks[0].scaling_policies = vec![ScalingPolicy { r#type: "vertical_mem".into(), ..ScalingPolicy::default() }];
    if let Some(update) = group.update.as_mut().filter(|_| seed.below(3) > 0) {
        (update.canary, update.auto_promote) = (Some(1), Some(false));
        update.progress_deadline = update.progress_deadline.max(Some(Nanos::from_secs(60)));
        update.analysis = Some(CanaryAnalysis {
            steps: vec!["10%".into(), "50%".into()],
            interval: Some(Nanos::from_secs(3)),
            min_requests: Some(10),
            max_error_rate: "1%".into(),
            max_latency_p95: None,
        });
    }
}

/// Whether the instances of a version pass their checks, but answer with errors.
pub(crate) fn answers_errors(job: &Job) -> bool {
    job.task_groups[0].tasks[0].env["VERSION"] == "2"
}
