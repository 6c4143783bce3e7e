//! Jobs, CronJobs, and pods that end.

use orch_model::Nanos;
use orch_model::job::{PeriodicConfig, ReschedulePolicy, RestartPolicy};

use crate::field::{Field, seconds};
use crate::pod;
use crate::surroundings::Surroundings;
use crate::workload::Workload;

/// The back-off of Kubernetes.
const FIRST_DELAY: Nanos = Nanos::from_secs(10);
const MAX_DELAY_SECONDS: i64 = 360;
const DEFAULT_BACKOFF_LIMIT: i64 = 6;
/// As good as endless, and the intervals below still fit their type.
const MAX_ATTEMPTS: i64 = 100_000;
const YEAR_SECONDS: i64 = 365 * 24 * 60 * 60;

pub(super) fn of_pod(restart_policy: &str, workload: &mut Workload<'_>) {
    set_attempts(restart_policy, if restart_policy == "OnFailure" { MAX_ATTEMPTS } else { 0 }, workload);
}

/// `OnFailure` restarts the container in its pod, with its `emptyDir`s. `Never` makes a new pod.
fn set_attempts(restart_policy: &str, attempts: i64, workload: &mut Workload<'_>) {
    workload.job.r#type = "batch".to_owned();
    // Kubernetes counts all attempts, however long they take.
    let interval = Some(seconds(YEAR_SECONDS.max((attempts + 1) * MAX_DELAY_SECONDS)));
    let mut restart = RestartPolicy { attempts: Some(0), ..RestartPolicy::default() };
    let mut reschedule = ReschedulePolicy { attempts: Some(0), unlimited: Some(false), ..ReschedulePolicy::default() };
    if attempts > 0 && restart_policy == "OnFailure" {
        restart = RestartPolicy { attempts: Some(attempts), interval, delay: Some(FIRST_DELAY), ..restart };
    } else if attempts > 0 {
        reschedule = ReschedulePolicy {
            attempts: Some(attempts),
            interval,
            delay: Some(FIRST_DELAY),
            delay_function: "exponential".to_owned(),
            max_delay: Some(seconds(MAX_DELAY_SECONDS)),
            ..reschedule
        };
    }
    let group = workload.group_mut();
    group.restart_policy = Some(restart);
    group.reschedule_policy = Some(reschedule);
}

pub(super) fn job<'a>(spec: Field<'a>, workload: &mut Workload<'a>, surroundings: &Surroundings<'a>) {
    let spec = spec.named("Job");
    let template = spec.get("template").named("Template");
    workload.is_indexed = spec.get("completionMode").choice(&["NonIndexed", "Indexed"]) == "Indexed";
    let restart_policy = pod::read(&template, workload, surroundings);
    if restart_policy == "Always" {
        template.fail("the pods of a Job need the `restartPolicy` Never or OnFailure");
    }
    let attempts = spec.get("backoffLimit").count().unwrap_or(DEFAULT_BACKOFF_LIMIT).min(MAX_ATTEMPTS);
    set_attempts(restart_policy, attempts, workload);

    let written = spec.get("parallelism");
    let parallelism = written.count().unwrap_or(1);
    let count = spec.get("completions").count().unwrap_or(parallelism);
    if parallelism == 0 {
        written.refuse("orch does not hold a Job back: apply it when it is to run");
    } else if parallelism < count {
        written.warn("all completions run at once");
    }
    let written = spec.get("activeDeadlineSeconds");
    let deadline = written.seconds();
    if deadline.is_some() && restart_policy == "Never" && attempts > 0 {
        written.warn(
            "each pod has this time, not the Job as a whole; with `restartPolicy: OnFailure`, all attempts share it",
        );
    }
    let group = workload.group_mut();
    group.count = count;
    group.max_run_duration = deadline.into_iter().chain(group.max_run_duration).min();
}

pub(super) fn cron_job<'a>(spec: &Field<'a>, workload: &mut Workload<'a>, surroundings: &Surroundings<'a>) {
    let template = spec.get("jobTemplate");
    template.get("metadata").skip();
    job(template.get("spec"), workload, surroundings);
    let written = spec.get("concurrencyPolicy");
    let policy = written.choice(&["Allow", "Forbid", "Replace"]);
    if policy == "Replace" {
        written.warn("a run that has not ended goes on, and the next one is skipped");
    }
    // With more fields, the first would be seconds here.
    let is_schedule = |text: &str| text.split_whitespace().count() == if text.starts_with('@') { 1 } else { 5 };
    let fields = spec.get("schedule").checked(is_schedule, "five fields, or a word such as @daily").split_whitespace();
    // With a day of the week, a day of the month that is not `*` would add further days.
    let schedule = fields.map(|field| if field == "*/1" { "*" } else { field }).collect::<Vec<_>>().join(" ");
    workload.job.periodic = Some(PeriodicConfig {
        enabled: !spec.get("suspend").flag(),
        specs: vec![schedule],
        spec_type: "cron".to_owned(),
        prohibit_overlap: policy != "Allow",
        time_zone: spec.get("timeZone").text().to_owned(),
        ..PeriodicConfig::default()
    });
}
