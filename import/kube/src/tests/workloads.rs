//! Rollouts, batch jobs, scaling and hooks.

use orch_model::Nanos;
use serde_json::json;

use super::*;

/// concepts/workloads/controllers/deployment#rolling-update-deployment
#[test]
fn a_rollout_keeps_as_many_pods_as_the_strategy_says() {
    for (spec, container, expected) in [
        ("replicas: 3", "", (None, Some(1))),
        ("replicas: 10", "", (Some(2), None)),
        ("replicas: 4, strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 30%}}", "", (None, Some(2))),
        ("replicas: 5, strategy: {type: Recreate}", "", (Some(5), None)),
        ("replicas: 1", "ports: [{containerPort: 80, hostPort: 80}]", (None, None)),
    ] {
        let update = group(&web(spec, "", container)).update.unwrap();
        assert_eq!((update.max_parallel, update.canary), expected, "{spec}");
        assert_eq!(update.auto_promote.is_some(), update.canary.is_some());
    }
}

/// concepts/workloads/controllers/daemonset
#[test]
fn a_daemon_set_is_a_system_job() {
    let job =
        jobs(&workload("DaemonSet", "a", ["updateStrategy: {rollingUpdate: {maxUnavailable: 10%}}", "", ""])).remove(0);
    assert_eq!((&*job.r#type, &*job.task_groups[0].update.as_ref().unwrap().max_parallel_share), ("system", "10%"));
}

/// concepts/workloads/controllers/job#handling-pod-and-container-failures
#[test]
fn a_job_is_tried_again_in_its_pod_or_in_a_new_one() {
    for (policy, expected) in [("OnFailure", (Some(4), Some(0))), ("Never", (Some(0), Some(4)))] {
        let spec =
            "backoffLimit: 4, completions: 3, parallelism: 3, completionMode: Indexed, activeDeadlineSeconds: 60";
        let group = group(&workload(
            "Job",
            "a",
            [spec, &format!("restartPolicy: {policy}"), "args: [$(JOB_COMPLETION_INDEX)]"],
        ));
        assert_eq!((group.restart_policy.unwrap().attempts, group.reschedule_policy.unwrap().attempts), expected);
        assert_eq!((group.count, group.max_run_duration), (3, Some(Nanos::from_secs(60))));
        assert_eq!(group.tasks[0].env["JOB_COMPLETION_INDEX"], "${NOMAD_ALLOC_INDEX}");
        assert_eq!(group.tasks[0].config["args"][0], "${NOMAD_ALLOC_INDEX}");
        assert_eq!(group.networks[0].hostname, "a-${NOMAD_ALLOC_INDEX}");
    }
    let pod = |policy: &str| {
        object("Pod", "a", &format!("spec: {{restartPolicy: {policy}, containers: [{{name: a, image: a}}]}}"))
    };
    assert_eq!(["Always", "OnFailure", "Never"].map(|policy| jobs(&pod(policy))[0].is_batch()), [false, true, true]);
}

/// concepts/workloads/controllers/cron-jobs
#[test]
fn a_cron_job_is_periodic() {
    let template = "jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}";
    let cron = |spec: &str| object("CronJob", "a", &format!("spec: {{{template}, {spec}}}"));
    let periodic = jobs(&cron("schedule: '*/5 1 * * 0', timeZone: Europe/Paris, concurrencyPolicy: Forbid"))
        .remove(0)
        .periodic
        .unwrap();
    assert!(
        periodic.specs == ["*/5 1 * * 0"]
            && periodic.enabled
            && periodic.prohibit_overlap
            && periodic.time_zone == "Europe/Paris"
    );
    assert_fails(translate(&cron("schedule: '* * * * * *'")), &["five fields"]);
}

/// tasks/run-application/horizontal-pod-autoscale#support-for-resource-metrics
#[test]
fn utilisation_is_a_share_of_the_requests() {
    let spec = "scaleTargetRef: {kind: Deployment, name: web}, minReplicas: 2, maxReplicas: 9, \
                metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}], \
                behavior: {scaleDown: {selectPolicy: Disabled}}";
    let autoscaler = object("HorizontalPodAutoscaler", "a", &format!("spec: {{{spec}}}"));
    let scaling = group(&(web("replicas: 5", "", "resources: {requests: {cpu: 250m}}") + &autoscaler)).scaling.unwrap();
    assert_eq!((scaling.min, scaling.max, scaling.keep_count), (Some(2), Some(9), true));
    assert_eq!(
        scaling.policy["check"][0]["cpu"][0]["strategy"][0]["target-value"][0],
        json!({"target": 12.5, "max_scale_down": 0})
    );
    assert!(warnings(&(web("", "", "") + &autoscaler)).contains("requests no cpu"));
}

/// tasks/run-application/configure-pdb#rounding-logic-when-specifying-percentages
#[test]
fn a_budget_limits_a_drain() {
    for (limit, expected) in [("minAvailable: 50%", 3), ("maxUnavailable: 30%", 3), ("minAvailable: 7", 1)] {
        let budget = object("PodDisruptionBudget", "a", &format!("spec: {{selector: {{}}, {limit}}}"));
        assert_eq!(
            group(&(web("replicas: 7", "", "") + &budget)).migrate.unwrap().max_parallel,
            Some(expected),
            "{limit}"
        );
    }
}

#[test]
fn two_workloads_cannot_be_one_job() {
    assert_fails(translate(&(web("", "", "") + &workload("DaemonSet", "web", ["", "", ""]))), &["has the same name"]);
}

/// https://helm.sh/docs/topics/charts_hooks
#[test]
fn hooks_run_by_their_occasion_and_weight() {
    let hook = |name: &str, events: &str, weight: i32| {
        let annotated =
            format!("{{name: {name}, annotations: {{helm.sh/hook: '{events}', helm.sh/hook-weight: '{weight}'}}}}");
        workload("Job", name, ["", "restartPolicy: Never", ""]).replace(&format!("{{name: {name}}}"), &annotated)
    };
    let chart = [
        web("", "", ""),
        hook("migrate", "post-install,pre-upgrade", 1),
        hook("save", "pre-upgrade", -1),
        hook("test", "test", 0),
        hook("wipe", "PostDelete", 0).replace("helm.sh/hook:", "argocd.argoproj.io/hook:"),
    ];
    let order = |revision: u64| {
        let translation =
            translate_with(&chart.concat(), Settings { revision, ..Settings::default() }, &Options::default());
        let waits = |job: &Job| {
            job.depends_on.iter().map(|on| format!(" after {} {}", on.job, on.condition)).collect::<String>()
        };
        jobs_of(&translation.unwrap()).iter().map(|job| job.name.clone() + &waits(job)).collect::<Vec<_>>()
    };
    assert_eq!(order(1), ["web", "migrate after web healthy"]);
    assert_eq!(order(2), ["save", "migrate after save completed", "web after migrate completed"]);
}

/// concepts/workloads/controllers/deployment#updating-a-deployment
#[test]
fn a_change_of_a_probe_or_an_annotation_replaces_the_pods() {
    let version = |port: u16, note: &str| {
        let text = web("", "", &format!("readinessProbe: {{tcpSocket: {{port: {port}}}}}"));
        task(&text.replace("labels:", &format!("annotations: {{note: {note}}}, labels:")))
    };
    assert!(
        version(1, "a") == version(1, "a") && version(1, "a") != version(2, "a") && version(1, "a") != version(1, "b")
    );
}
