//! What is wrong with a child, for the conditions of its node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orch_model::service::ServiceRegistration;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::unreachable::UnreachableInstance;

/// A fault is reported again every few seconds while it lasts, so it also ends with a child that is not needed any more.
const EXPIRY: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub struct ChildFaults {
    failure: Mutex<Option<(Instant, String)>>,
    unreachable: Mutex<Option<(Instant, BTreeSet<String>)>>,
}

fn fresh<T: Clone>(report: &Mutex<Option<(Instant, T)>>) -> Option<T> {
    let (at, fault) = report.lock().clone()?;
    (at.elapsed() < EXPIRY).then_some(fault)
}

impl ChildFaults {
    /// Why the child does not run.
    pub fn failure(&self) -> Option<String> {
        fresh(&self.failure)
    }

    /// The addresses of the ready instances to which it cannot connect.
    pub fn unreachable(&self) -> BTreeSet<String> {
        fresh(&self.unreachable).unwrap_or_default()
    }

    /// An outage keeps its first error, because each new text is a write to the cluster's log.
    pub(super) fn report_failure(&self, error: &str) {
        let first = self.failure().unwrap_or_else(|| error.to_owned());
        *self.failure.lock() = Some((Instant::now(), first));
    }

    /// Keeps those of `reported` that `instances_of` their service still lists as ready. The child's routes may be older.
    pub fn report_unreachable(
        &self,
        reported: Vec<UnreachableInstance>,
        instances_of: impl Fn(&str) -> Option<Arc<Vec<ServiceRegistration>>>,
    ) {
        let mut addresses = BTreeSet::new();
        for UnreachableInstance { service, id, address } in reported {
            let Some(instances) = instances_of(&service) else { continue };
            // A host outside the cluster has no check that could contradict its callers.
            if instances.iter().any(|one| one.id == id && one.status.is_ready() && !one.external) {
                addresses.insert(address);
            }
        }
        *self.unreachable.lock() = Some((Instant::now(), addresses));
    }
}

#[cfg(test)]
mod tests {
    use orch_model::allocation::ServiceStatus;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_ready_instances_count_and_only_while_they_are_reported() {
        let listed = |id: &str, status| ServiceRegistration { id: id.into(), status, ..ServiceRegistration::default() };
        let instances =
            Arc::new(vec![listed("ready", ServiceStatus::Passing), listed("failing", ServiceStatus::Critical)]);
        let reported =
            |id: &str| UnreachableInstance { service: "web".into(), id: id.into(), address: format!("{id}:80") };
        let faults = ChildFaults::default();
        faults.report_unreachable(["ready", "failing", "gone"].map(reported).into(), |_| Some(Arc::clone(&instances)));
        assert_eq!(faults.unreachable(), ["ready:80".to_owned()].into());
        tokio::time::advance(EXPIRY).await;
        assert!(faults.unreachable().is_empty());
    }
}
