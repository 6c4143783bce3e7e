//! Policies: `update`, `migrate`, `restart` and `reschedule`. Absent fields stay unset, so that admission can merge
//! them.

use orch_model::job::{CanaryAnalysis, MigrateStrategy, ReschedulePolicy, RestartPolicy, UpdateStrategy};

use super::Body;

pub(super) fn update(mut body: Body<'_, '_>) -> UpdateStrategy {
    let (max_parallel, max_parallel_share) = body.int_or_percent("max_parallel");
    let update = UpdateStrategy {
        stagger: body.opt_nanos("stagger"),
        max_parallel,
        max_parallel_share,
        max_failures: body.text("max_failures"),
        stage_label: body.text("stage_label"),
        stages: body.texts("stages"),
        health_check: body.text("health_check"),
        min_healthy_time: body.opt_nanos("min_healthy_time"),
        healthy_deadline: body.opt_nanos("healthy_deadline"),
        progress_deadline: body.opt_nanos("progress_deadline"),
        auto_revert: body.opt_flag("auto_revert"),
        auto_promote: body.opt_flag("auto_promote"),
        canary: body.opt_int("canary"),
        analysis: body.block("analysis").map(analysis),
    };
    body.finish();
    update
}

fn analysis(mut body: Body<'_, '_>) -> CanaryAnalysis {
    let analysis = CanaryAnalysis {
        steps: body.texts("steps"),
        interval: body.opt_nanos("interval"),
        min_requests: body.opt_int("min_requests"),
        max_error_rate: body.text("max_error_rate"),
        max_latency_p95: body.opt_nanos("max_latency_p95"),
    };
    body.finish();
    analysis
}

pub(super) fn migrate(mut body: Body<'_, '_>) -> MigrateStrategy {
    let migrate = MigrateStrategy {
        max_parallel: body.opt_int("max_parallel"),
        health_check: body.text("health_check"),
        min_healthy_time: body.opt_nanos("min_healthy_time"),
        healthy_deadline: body.opt_nanos("healthy_deadline"),
    };
    body.finish();
    migrate
}

pub(super) fn restart(mut body: Body<'_, '_>) -> RestartPolicy {
    let restart = RestartPolicy {
        attempts: body.opt_int("attempts"),
        interval: body.opt_nanos("interval"),
        delay: body.opt_nanos("delay"),
        mode: body.text("mode"),
        render_templates: body.opt_flag("render_templates"),
        on: body.text("on"),
    };
    body.finish();
    restart
}

pub(super) fn reschedule(mut body: Body<'_, '_>) -> ReschedulePolicy {
    let reschedule = ReschedulePolicy {
        attempts: body.opt_int("attempts"),
        interval: body.opt_nanos("interval"),
        delay: body.opt_nanos("delay"),
        delay_function: body.text("delay_function"),
        max_delay: body.opt_nanos("max_delay"),
        unlimited: body.opt_flag("unlimited"),
    };
    body.finish();
    reschedule
}
