//! Reports to the leader what the allocations of autoscaled groups use.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{StreamExt as _, stream};
use orch_driver::TaskId;
use orch_model::load::{AllocUsage, Load, REPORT_INTERVAL};
use orch_model::scaling::Policy;
use tokio::time::MissedTickBehavior;

use super::registry::{AllocView, Registry};
use super::usage::{TaskMeter, TaskUsage};
use crate::context::Context;

/// Allocations that are measured at a time.
const CONCURRENT_ALLOCS: usize = 8;

/// Runs until the future is dropped. A node without such allocations neither measures nor sends anything.
pub(crate) async fn report_usage(context: Arc<Context>, registry: Registry) {
    let meter = TaskMeter::new(Arc::clone(&context), registry.clone());
    let mut changes = registry.subscribe();
    let mut ticks = tokio::time::interval(REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut measured = BTreeSet::new();
    loop {
        ticks.tick().await;
        changes.mark_unchanged();
        let mut views = registry.running();
        views.retain(is_read);
        if views.is_empty() && changes.changed().await.is_err() {
            return;
        }
        let each: Vec<_> = views.iter().map(|view| meter.measure(view, None)).collect();
        let results: Vec<_> = stream::iter(each).buffer_unordered(CONCURRENT_ALLOCS).collect().await;
        let allocs: Vec<_> = results.into_iter().flatten().collect();
        let before = std::mem::replace(&mut measured, allocs.iter().flatten().map(|task| task.id.clone()).collect());
        let usage: Vec<_> = allocs.iter().filter_map(|tasks| alloc_usage(tasks, &before)).collect();
        if !usage.is_empty() {
            // Without a server, nothing could act on it.
            drop(context.servers.load.try_send(Load::Usage(usage)));
        }
    }
}

fn is_read(view: &AllocView) -> bool {
    let scaling =
        view.alloc.task_group().and_then(|group| group.scaling.as_ref()).filter(|scaling| scaling.is_automatic());
    scaling.and_then(|scaling| Policy::parse(scaling).ok()?).is_some_and(|policy| policy.reads_usage())
}

/// `None` unless all tasks were measured `before`: a rate needs two measurements.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a float cast saturates")]
fn alloc_usage(tasks: &[TaskUsage], before: &BTreeSet<TaskId>) -> Option<AllocUsage> {
    let id = tasks.first().filter(|_| tasks.iter().all(|task| before.contains(&task.id)))?.id.alloc_id;
    let cpu = tasks.iter().map(|task| &task.usage.cpu_stats);
    Some(AllocUsage {
        id,
        microcores: (cpu.clone().map(|cpu| cpu.percent).sum::<f64>() * 1e4) as u64,
        khz: (cpu.map(|cpu| cpu.total_ticks).sum::<f64>() * 1e3) as u64,
        bytes: tasks.iter().map(TaskUsage::resident_bytes).sum(),
    })
}
