//! A job that is autoscaled and sized, and whose second group is skipped and retried.

use orch_model::job::{Dependency, ScalingPolicy};
use orch_model::progress::{Gate, Skip};
use orch_model::sizing::{Recommendation, Resource};

use super::*;

/// `created` is the index of the first of them.
pub(super) fn commands(created: u64) -> Vec<Command> {
    let mut job = Job { r#type: "batch".into(), ..testing::job("steps", 1) };
    let first = job.task_groups[0].name.clone();
    let mut second = job.task_groups[0].clone();
    second.name = "second".into();
    second.depends_on =
        vec![Dependency { group: first.clone(), condition: "completed".into(), ..Dependency::default() }];
    let policy = [("check".to_owned(), serde_json::json!([]))].into();
    job.task_groups[0].scaling = Some(ScalingPolicy { policy, max: Some(5), ..ScalingPolicy::default() });
    job.task_groups.push(second);
    let version = JobVersionKey { job: key("steps"), created: StateIndex(created), version: 0 };
    let gates =
        [("second".to_owned(), Gate::Skipped(Skip { reason: "it has waited".into(), is_failure: true }))].into();
    let eval = |number| EvalId::from_uuid(uuid(number));
    let advance = AdvanceJob { job: version.clone(), attempt: 0, gates, completed: Vec::new(), eval_id: eval(901) };
    let message = "load".to_owned();
    let meta = BTreeMap::new();
    let recommend = |resource: Resource| {
        Command::ChangeRecommendations(ChangeRecommendations::Put(Box::new(Recommendation {
            id: resource.to_string(),
            namespace: job.namespace.clone(),
            job_id: job.id.clone(),
            group: first.clone(),
            task: job.task_groups[0].tasks[0].name.clone(),
            resource,
            value: 77,
            meta: [("reason".to_owned(), "idle".into())].into(),
            stats: [("mean".to_owned(), 1.5)].into(),
            automatic: true,
            ..Recommendation::default()
        })))
    };
    let [cpu, memory] = Resource::ALL.map(recommend);
    vec![
        register(job, 900),
        Command::AdvanceJob(Box::new(advance)),
        Command::RetryJob(RetryJob { key: key("steps"), eval_id: eval(902), submitter: None }),
        Command::Autoscale(Box::new(Autoscale {
            job: version,
            group: first,
            from: 1,
            to: 2,
            message,
            meta,
            eval_id: eval(903),
        })),
        cpu,
        memory,
        Command::ChangeRecommendations(ChangeRecommendations::Dismiss { job: key("steps"), ids: vec!["CPU".into()] }),
        Command::ChangeRecommendations(ChangeRecommendations::Withdraw { job: key("steps"), id: "MemoryMB".into() }),
    ]
}
