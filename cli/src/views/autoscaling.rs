//! What the autoscaler sees and decides.

use orch_model::scaling::AutoscalingStatus;

use crate::context::Context;
use crate::output::{Pairs, Style, Table};

/// The state of the groups of a job, or only of the group `only`.
///
/// Empty if the servers cannot tell, because they are older, have no leader, or the token may not read it.
pub(crate) async fn render_job(context: &Context, namespace: &str, job: &str, only: Option<&str>) -> String {
    let groups = context.in_namespace(namespace).client.job_autoscaling(job).await.unwrap_or_default();
    let shown = groups.iter().filter(|status| only.is_none_or(|group| group == status.group));
    shown.map(|status| render(status, context.style)).collect()
}

fn render(status: &AutoscalingStatus, style: Style) -> String {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let mut pairs = Pairs::new();
    pairs
        .add("Count", format!("{} ({} ready), from {} to {}", status.count, status.ready, status.min, status.max))
        .add("Decision", &status.summary);
    let mut table = Table::new(["Check", "Query", "Reading", "Wants", "Problem"]);
    for check in &status.checks {
        table.row([
            check.name.clone(),
            check.query.split_whitespace().collect::<Vec<_>>().join(" "),
            or_dash(check.reading.map(|value| ((value * 100.0).round() / 100.0).to_string())),
            or_dash(check.recommendation.map(|count| count.to_string())),
            check.problem.clone(),
        ]);
    }
    let title = style.bold(&format!("Autoscaling of group {:?}", status.group));
    format!("\n{title}\n{}\n{}", pairs.render(), table.render(style))
}
