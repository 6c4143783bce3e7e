//! Recommendations, and what new versions of their job do to them.

use orch_model::job::{ScalingPolicy, Task};
use orch_model::sizing::{Recommendation, Resource};

use super::*;

fn sized(change: impl FnOnce(&mut Task)) -> Job {
    let mut job = testing::job("web", 1);
    let task = &mut job.task_groups[0].tasks[0];
    task.name = "app".into();
    task.scaling_policies = vec![ScalingPolicy { r#type: "vertical_cpu".into(), ..ScalingPolicy::default() }];
    change(task);
    job
}

fn submitted(id: &str) -> Recommendation {
    let JobKey { namespace, job_id } = key("web");
    let group = "web".into();
    let task = "app".into();
    Recommendation { id: id.into(), namespace, job_id, group, task, value: 77, ..Recommendation::default() }
}

fn automatic(id: &str) -> Recommendation {
    Recommendation { automatic: true, ..submitted(id) }
}

fn put(log: &mut Log, new: Recommendation) -> Option<RejectionKind> {
    rejected(&log.apply(Command::ChangeRecommendations(ChangeRecommendations::Put(Box::new(new)))))
}

fn with(first: Recommendation) -> Log {
    let mut log = Log::default();
    log.register(sized(|_| {}), 1);
    assert_eq!(put(&mut log, first), None);
    log
}

#[test]
fn a_submitted_recommendation_replaces_an_automatic_one_but_not_the_reverse() {
    let mut log = with(automatic("a"));
    assert_eq!(put(&mut log, Recommendation { value: 90, ..submitted("b") }), None);
    assert_eq!(put(&mut log, automatic("c")), Some(RejectionKind::Conflict));
    log.apply(Command::ChangeRecommendations(ChangeRecommendations::Withdraw { job: key("web"), id: "a".into() }));
    assert_eq!(
        log.state
            .recommendations()
            .map(|recommendation| (&*recommendation.id, recommendation.value))
            .collect::<Vec<_>>(),
        [("a", 90)]
    );
}

#[test]
fn a_recommendation_ends_when_a_version_follows_or_outdates_it() {
    let cpu = |value| register(sized(|task| Resource::Cpu.reserve(task, value)), 2);
    for (next, expected) in [
        (register(sized(|task| task.user = "www".into()), 2), [1, 1, 0]),
        (register(sized(|task| task.scaling_policies.clear()), 2), [1, 0, 0]),
        (cpu(80), [1, 0, 0]),
        (cpu(77), [0, 0, 0]),
        (register(sized(|task| task.name = "other".into()), 2), [0, 0, 0]),
        (deregister("web", false, 2), [0, 0, 0]),
        (deregister("web", true, 2), [0, 0, 0]),
    ] {
        let left =
            [submitted("a"), automatic("a"), Recommendation { enforce_version: true, ..submitted("a") }].map(|first| {
                let mut log = with(first);
                log.apply(next.clone());
                log.state.recommendations().count()
            });
        assert_eq!(left, expected, "{next:?}");
    }
}

#[test]
fn only_the_dismissal_of_an_automatic_recommendation_is_remembered() {
    for (first, rows) in [(submitted("a"), 0), (automatic("a"), 1)] {
        let mut log = with(first);
        log.apply(Command::ChangeRecommendations(ChangeRecommendations::Dismiss {
            job: key("web"),
            ids: vec!["a".into()],
        }));
        assert_eq!((log.state.recommendations().count(), log.state.recommendations_of(&key("web")).len()), (0, rows));
    }
}
