//! Reports the jobs whose autoscaler gets no readings, and so cannot follow their load.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_model::notify::FaultKind;
use orch_state::{RULES_WITH_EXPECTATIONS, Table};

use super::{IDLE, Task, report_faults};
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

const INTERVAL: Duration = Duration::from_secs(5);

/// A new group or leader has no readings at first.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct ReportAutoscalerFaults {
    /// By subject: when its first problem was seen, and that problem. A later wording is not worth a write to the log.
    lasting: BTreeMap<String, (Instant, String)>,
}

impl ReportAutoscalerFaults {
    /// Those of the present `problems` that have lasted.
    fn observe(&mut self, problems: BTreeMap<String, String>, now: Instant) -> BTreeMap<String, String> {
        self.lasting.retain(|subject, _| problems.contains_key(subject));
        let mut errors = BTreeMap::new();
        for (subject, problem) in problems {
            let (since, text) = self.lasting.entry(subject.clone()).or_insert((now, String::new()));
            if now.duration_since(*since) < PATIENCE {
                continue;
            }
            if text.is_empty() {
                *text = problem;
            }
            errors.insert(subject, text.clone());
        }
        errors
    }
}

#[async_trait]
impl Task for ReportAutoscalerFaults {
    fn name(&self) -> &'static str {
        "report_autoscaler_faults"
    }

    fn interval(&self, context: &LeaderContext) -> Duration {
        if context.store.snapshot().metered_jobs().next().is_some() { INTERVAL } else { IDLE }
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[Table::Jobs]
    }

    fn min_pause(&self) -> Duration {
        INTERVAL
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let mut problems = BTreeMap::new();
        for (key, problem) in context.autoscaler.problems() {
            let subject = format!("{}/{}", key.job.namespace, key.job.job_id);
            problems.entry(subject).or_insert(format!("group {:?}, {problem}", key.group));
        }
        let errors = self.observe(problems, Instant::now());
        if context.store.snapshot().rules() < RULES_WITH_EXPECTATIONS {
            return Ok(());
        }
        report_faults(context, FaultKind::Autoscaler, errors).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lack_of_readings_counts_once_it_has_lasted_and_keeps_its_text() {
        let mut task = ReportAutoscalerFaults::default();
        let began = Instant::now();
        for (second, problem, expected) in [
            (0, "none yet", ""),
            (29, "401", ""),
            (30, "401", "401"),
            (35, "503", "401"),
            (40, "", ""),
            (45, "401", ""),
        ] {
            let problems = (!problem.is_empty()).then(|| ("default/web".to_owned(), problem.to_owned()));
            let errors = task.observe(problems.into_iter().collect(), began + Duration::from_secs(second));
            assert_eq!(errors.into_values().collect::<String>(), expected, "after {second} s");
        }
    }
}
