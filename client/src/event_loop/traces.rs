//! Spans for the start of an allocation and its tasks, in the trace of the evaluation that has placed it.

use orch_model::allocation::{AllocUpdate, ClientStatus, TaskRunState, TaskState};
use orch_model::job::LifecycleKind;
use orch_model::{Allocation, Nanos, Timestamp};
use orch_telemetry::traces::{Span, SpanContext, tracer_for};

use super::AllocEntry;
use crate::clock::Clock;

/// Records the starts that have succeeded or failed with `update`, which `entry` does not have yet.
pub(super) fn record_starts(entry: &AllocEntry, update: &AllocUpdate, clock: &Clock) {
    let alloc = &entry.alloc;
    let Some(tracer) = tracer_for(alloc.placing_eval()) else { return };
    let now = clock.now();
    let status = update.client_status;
    if let Some(received) = entry.received_at
        && entry.status() != status
        && (status == ClientStatus::Running || status.is_terminal())
    {
        let start = now.plus(Nanos(-Nanos::from(received.elapsed()).0));
        tracer.record(allocation_span(alloc, status, start, now));
    }
    // After a restart of the agent, the servers know what was reported before.
    let before = entry.update.as_ref().map_or(&alloc.tasks, |update| &update.tasks);
    let tasks = alloc.task_group().into_iter().flat_map(|group| &group.tasks);
    for (index, (task, state)) in tasks.zip(update.tasks.iter()).enumerate() {
        // Its span would last as long as the allocation.
        let runs_last = task.lifecycle_kind() == Some(LifecycleKind::Poststop);
        if is_settled(state) && !before.get(index).is_some_and(is_settled) && !runs_last {
            tracer.record(task_span(alloc, &task.name, state, now).with("orch.task.driver", &task.driver));
        }
    }
}

/// Whether the task has started once, or never will.
fn is_settled(state: &TaskState) -> bool {
    !state.started_at.is_none() || state.state == TaskRunState::Dead
}

fn allocation_span(alloc: &Allocation, status: ClientStatus, start: Timestamp, end: Timestamp) -> Span {
    let eval = alloc.placing_eval();
    let span = Span::new(SpanContext::allocation(eval, alloc.id), "start allocation", start, end)
        .with("orch.namespace", &alloc.job.namespace)
        .with("orch.job.id", &alloc.job.id)
        .with("orch.alloc.id", alloc.id)
        .with("orch.alloc.name", alloc.name())
        .with("orch.alloc.status", status)
        .with("orch.node.id", alloc.node_id);
    let error = (status == ClientStatus::Failed).then(|| "the allocation has failed".to_owned());
    Span { parent: Some(SpanContext::evaluation(eval)), error, ..span }
}

/// Events have only their types: their messages can quote URLs and templates, with secrets.
fn task_span(alloc: &Allocation, name: &str, state: &TaskState, now: Timestamp) -> Span {
    let eval = alloc.placing_eval();
    let has_started = !state.started_at.is_none();
    let start = state.events.first().map_or(now, |event| event.time);
    let end = if has_started { state.started_at } else { now };
    Span {
        parent: Some(SpanContext::allocation(eval, alloc.id)),
        events: state.events.iter().map(|event| (event.time, event.kind.type_name())).collect(),
        error: (!has_started && state.failed).then(|| "the task could not be started".to_owned()),
        ..Span::new(SpanContext::task(eval, alloc.id, name), "start task", start, end).with("orch.task.name", name)
    }
}
