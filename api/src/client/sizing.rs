//! Recommendations, and the sizes of tasks.

use http::Method;

use super::{Client, Error, QueryMeta, QueryOptions, path};
use crate::sizing::{Recommendation, RecommendationApplyRequest, RecommendationApplyResponse, TaskSize};

impl Client {
    /// The open recommendations; `job`, `group` and `task` limit the list unless they are empty.
    pub async fn recommendations(
        &self,
        job: &str,
        group: &str,
        task: &str,
        options: &QueryOptions,
    ) -> Result<(Vec<Recommendation>, QueryMeta), Error> {
        let given = [("job", job), ("group", group), ("task", task)].into_iter().filter(|(_, value)| !value.is_empty());
        self.get_with("/v1/recommendations", options, &given.collect::<Vec<_>>()).await
    }

    /// Applies and dismisses recommendations.
    pub async fn apply_recommendations(
        &self,
        request: &RecommendationApplyRequest,
    ) -> Result<RecommendationApplyResponse, Error> {
        self.write(Method::PUT, "/v1/recommendations/apply", &[], Some(request)).await
    }

    /// Reservation and past usage of each task of a job.
    pub async fn job_sizes(&self, id: &str) -> Result<Vec<TaskSize>, Error> {
        self.get(&path(["orch", "job", id, "sizes"]), &QueryOptions::default()).await.map(|(sizes, _)| sizes)
    }

    /// Only the sizes with a hint or a recommendation. Fewer nodes are asked, and slow nodes are left out.
    pub async fn job_size_hints(&self, id: &str) -> Result<Vec<TaskSize>, Error> {
        let path = path(["orch", "job", id, "sizes"]);
        let options = QueryOptions::default();
        self.get_with(&path, &options, &[("hints", "true")]).await.map(|(sizes, _)| sizes)
    }
}
