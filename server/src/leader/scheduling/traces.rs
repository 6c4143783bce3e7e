//! Spans of evaluations, and of the steps in which the leader processes them.

use orch_model::evaluation::EvalStatus;
use orch_model::{EvalId, Evaluation, Timestamp};
use orch_telemetry::traces::{Span, SpanContext, is_requested, tracer_for};

use crate::clock::wall_clock;

/// Records the span of an evaluation that was written, if it has ended.
pub(super) fn record_evaluation(eval: &Evaluation) {
    let Some(tracer) = tracer_for(eval.id).filter(|_| eval.status.is_terminal()) else { return };
    let unplaced = eval.outcome.iter().flat_map(|outcome| outcome.queued.values()).sum::<u32>();
    let span = Span::new(SpanContext::evaluation(eval.id), "evaluation", eval.create_time, wall_clock())
        .with("orch.namespace", &eval.namespace)
        .with("orch.job.id", &eval.job_id)
        .with("orch.eval.id", eval.id)
        .with("orch.eval.trigger", eval.trigger.as_str())
        .with("orch.eval.status", eval.status)
        .with("orch.eval.unplaced", unplaced);
    tracer.record(Span {
        parent: is_requested(eval.trigger).then(|| SpanContext::request(eval.id)),
        link: eval.previous.map(SpanContext::evaluation),
        error: (eval.status == EvalStatus::Failed).then(|| eval.status_description.to_string()),
        ..span
    });
}

/// The present time, if the evaluation is traced.
pub(super) fn begin_step(eval: EvalId) -> Option<Timestamp> {
    tracer_for(eval).map(|_| wall_clock())
}

/// Records a step that ends now.
pub(super) fn end_step(eval: EvalId, name: &str, start: Option<Timestamp>) {
    if let (Some(start), Some(tracer)) = (start, tracer_for(eval)) {
        let span = Span::new(SpanContext::step(eval), name, start, wall_clock());
        tracer.record(Span { parent: Some(SpanContext::evaluation(eval)), ..span });
    }
}
