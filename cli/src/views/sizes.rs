//! The usage of tasks beside their reservations. The views are empty if the token may not read it.

use orch_api::sizing::TaskSize;

use crate::context::Context;
use crate::output::{Table, duration, short_id};

/// The tasks of a job that are too small or far too large, and the open recommendations.
pub(crate) async fn hints(context: &Context, job: &str) -> String {
    let sizes = context.client.job_size_hints(job).await.unwrap_or_default();
    if sizes.is_empty() {
        String::new()
    } else {
        format!("\n{}\n{}", context.style.bold("Task Sizes"), remarks(&sizes))
    }
}

/// The measured usage of a job's tasks, and the decisions of their policies.
pub(crate) async fn render_job(context: &Context, job: &str, is_shown: &dyn Fn(&TaskSize) -> bool) -> String {
    let mut sizes = context.client.job_sizes(job).await.unwrap_or_default();
    sizes.retain(|size| is_shown(size) && !(size.stats.is_empty() && size.decision.is_empty() && size.hint.is_empty()));
    if sizes.is_empty() {
        return String::new();
    }
    let mut table =
        Table::new(["Group", "Task", "Resource", "Reserved", "Mean", "P99", "Max", "Peak With Cache", "Measured For"]);
    for size in &sizes {
        let unit = size.resource.unit();
        let used = |name| size.stats.get(name).map_or_else(|| "-".to_owned(), |value| format!("{value:.0} {unit}"));
        table.row([
            size.group.clone(),
            size.task.clone(),
            size.resource.key().to_owned(),
            format!("{} {unit}", size.reserved),
            used("mean"),
            used("p99"),
            used("max"),
            used("peak"),
            duration(size.observed.0 / 1_000_000_000),
        ]);
    }
    let remarks = remarks(&sizes);
    let gap = if remarks.is_empty() { "" } else { "\n" };
    format!("\n{}\n{}{gap}{remarks}", context.style.bold("Task Sizes"), table.render(context.style))
}

fn remarks(sizes: &[TaskSize]) -> String {
    let mut lines = Vec::new();
    for size in sizes {
        let task = format!("Task {:?} of group {:?}", size.task, size.group);
        let key = size.resource.key();
        lines.extend((!size.hint.is_empty()).then(|| format!("{task} {}\n", size.hint)));
        lines.extend((!size.decision.is_empty()).then(|| format!("{task}, policy for {key}: {}\n", size.decision)));
        lines.extend(size.recommendation.as_ref().map(|recommendation| {
            format!(
                "{task} should have {key} = {}, not {}: orch recommendation apply {}\n",
                recommendation.value,
                recommendation.current,
                short_id(&recommendation.id)
            )
        }));
        let reason = size.recommendation.as_ref().and_then(|recommendation| {
            recommendation.meta.get("reason")?.as_str().filter(|_| recommendation.automatic)
        });
        lines.extend(reason.filter(|_| size.decision.is_empty()).map(|reason| format!("  because {reason}\n")));
    }
    lines.concat()
}
