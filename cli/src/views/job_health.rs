//! The columns Health and Cause of lists of jobs. A job's status says `running` also while its tasks crash.

use orch_api::JobListStub;
use orch_api::client::QueryOptions;
use orch_api::job_statuses::JobStatusRow;

use crate::context::Context;
use crate::env::is_called_nomad;

/// The health of jobs, ordered by namespace and ID. If it is empty, a list leaves both columns out.
#[derive(Debug, Default)]
pub(crate) struct HealthColumns(Vec<JobStatusRow>);

impl HealthColumns {
    /// Reads the health of all jobs, or of the children of `parent`.
    ///
    /// Empty under the name `nomad`, for scripts, and if the servers are older or the token may only list jobs.
    pub(crate) async fn read(context: &Context, parent: Option<&str>) -> Self {
        if is_called_nomad() {
            return Self::default();
        }
        let selection = parent.map_or(("include_children", "true"), |parent| ("parent", parent));
        let params = [("counts", "true"), selection].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let options = QueryOptions { params: params.into(), ..QueryOptions::default() };
        let mut rows = context.client.job_statuses(&options).await.map(|(rows, _)| rows).unwrap_or_default();
        rows.retain(|row| row.health.is_some());
        rows.sort_by(|one, other| (&one.namespace, &one.id).cmp(&(&other.namespace, &other.id)));
        Self(rows)
    }

    pub(crate) fn heading(&self) -> &'static [&'static str] {
        if self.0.is_empty() { &[] } else { &["Health", "Cause"] }
    }

    pub(crate) fn cells(&self, job: &JobListStub) -> impl Iterator<Item = String> {
        let position = self.0.binary_search_by_key(&(&job.namespace, &job.id), |row| (&row.namespace, &row.id));
        let row = position.ok().and_then(|position| self.0.get(position));
        let health = row.and_then(|row| row.health).map(|health| health.to_string());
        let cause = row.and_then(|row| row.cause.clone());
        [health, cause].into_iter().take(self.heading().len()).map(Option::unwrap_or_default)
    }
}
