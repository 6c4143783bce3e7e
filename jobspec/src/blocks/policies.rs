//! Policies: `update`, `migrate`, `restart` and `reschedule`. Absent fields stay unset, so that admission can merge
//! them.

use orch_hcl::BodyWriter;
use orch_model::job::{CanaryAnalysis, MigrateStrategy, ReschedulePolicy, RestartPolicy, UpdateStrategy};

use super::{Body, ByHand, Field, block};

block!(
    UpdateStrategy {
        max_parallel: ByHand(write_max_parallel),
        max_failures: "max_failures",
        stagger: "stagger",
        health_check: "health_check",
        min_healthy_time: "min_healthy_time",
        healthy_deadline: "healthy_deadline",
        progress_deadline: "progress_deadline",
        canary: "canary",
        auto_promote: "auto_promote",
        auto_revert: "auto_revert",
        stage_label: "stage_label",
        stages: "stages",
        analysis: "analysis"
    },
    // Read and written with `max_parallel`.
    no_key = [max_parallel_share],
    then = read_max_parallel
);

fn read_max_parallel(update: &mut UpdateStrategy, body: &mut Body<'_, '_>) {
    (update.max_parallel, update.max_parallel_share) = body.int_or_percent("max_parallel");
}

fn write_max_parallel(update: &UpdateStrategy, out: &mut BodyWriter) {
    match update.max_parallel {
        Some(count) => count.write("max_parallel", out),
        None => update.max_parallel_share.write_unless(&String::new(), "max_parallel", out),
    }
}

block!(CanaryAnalysis {
    steps: "steps",
    interval: "interval",
    min_requests: "min_requests",
    max_error_rate: "max_error_rate",
    max_latency_p95: "max_latency_p95"
});

block!(MigrateStrategy {
    max_parallel: "max_parallel",
    health_check: "health_check",
    min_healthy_time: "min_healthy_time",
    healthy_deadline: "healthy_deadline"
});

block!(RestartPolicy {
    attempts: "attempts",
    interval: "interval",
    delay: "delay",
    mode: "mode",
    on: "on",
    render_templates: "render_templates"
});

block!(ReschedulePolicy {
    attempts: "attempts",
    interval: "interval",
    delay: "delay",
    delay_function: "delay_function",
    max_delay: "max_delay",
    unlimited: "unlimited"
});
