//! Jobs whose counts an autoscaler sets.

use orch_model::Job;
use orch_model::admission::Report;
use orch_model::scaling::{Policy, Source};

use crate::inputs::Inputs;

/// Gives groups without a `count` their current count, so that a plan shows no change. Adds only warnings.
pub(super) fn check(&Inputs { state, settings, .. }: &Inputs<'_>, job: &mut Job, report: &mut Report) {
    let stored = state.job(&job.key());
    if let Some(stored) = stored {
        job.keep_autoscaled_counts(stored, |scaling| scaling.keep_count);
    }
    for group in &mut job.task_groups {
        // The field means nothing for tasks, and older servers could not read it in the log.
        group.tasks.iter_mut().flat_map(|task| &mut task.scaling_policies).for_each(|policy| policy.keep_count = false);
        let Some(scaling) = group.scaling.as_mut() else { continue };
        let mut warn = |text: String| report.warnings.push(format!("group {:?}: {text}", group.name));
        let old = stored.filter(|stored| !stored.stop).and_then(|stored| stored.group(&group.name));
        if let Some(old) = old.filter(|old| old.is_autoscaled() && old.count != group.count)
            && scaling.is_automatic()
            && !scaling.keep_count
        {
            let from = old.count;
            let to = group.count;
            warn(format!("`count` changes {from} to {to}, though a policy manages it: leave `count` out to keep it"));
        }
        let policy = Policy::parse(scaling).ok().flatten().filter(|_| scaling.enabled);
        for check in policy.iter().flat_map(|policy| &policy.checks) {
            if let (Source::External { name, .. }, Some(sources)) = (&check.source, &settings.metric_sources)
                && !sources.contains(name)
            {
                warn(format!("check {:?} has no readings, because this server has no block apm {name:?}", check.name));
            }
        }
    }
}
