//! The past of jobs and nodes.

use std::time::Duration;

use orch_model::Nanos;

use super::{Client, Error, QueryOptions, path};
use crate::timeline::{JobChange, Stats};

impl Client {
    /// The curves of a job for the last `period`, at most a week. `group` and `node` limit them unless they are empty.
    pub async fn job_stats(&self, id: &str, period: Duration, group: &str, node: &str) -> Result<Stats, Error> {
        let since = Nanos::from(period).to_string();
        let params = [("since", since.as_str()), ("group", group), ("node", node)];
        let given: Vec<_> = params.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let path = path(["orch", "job", id, "stats"]);
        self.get_with(&path, &QueryOptions::default(), &given).await.map(|(stats, _)| stats)
    }

    /// The curves of a whole machine for the last `period`, at most a week.
    pub async fn node_history(&self, id: &str, period: Duration) -> Result<Stats, Error> {
        let since = Nanos::from(period).to_string();
        let path = path(["orch", "node", id, "stats"]);
        self.get_with(&path, &QueryOptions::default(), &[("since", &since)]).await.map(|(stats, _)| stats)
    }

    /// The versions of a job with what each has changed, oldest first.
    pub async fn job_changes(&self, id: &str) -> Result<Vec<JobChange>, Error> {
        self.get(&path(["orch", "job", id, "changes"]), &QueryOptions::default()).await.map(|(changes, _)| changes)
    }
}
