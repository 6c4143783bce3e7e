//! Evaluations.

use http::Method;

use super::{Client, Error, QueryMeta, QueryOptions, path};
use crate::allocation::AllocListStub;
use crate::evaluation::{EvalCountResponse, EvalDeleteRequest, EvalDeleteResponse, Evaluation};

impl Client {
    pub async fn evaluations(&self, options: &QueryOptions) -> Result<(Vec<Evaluation>, QueryMeta), Error> {
        self.get("/v1/evaluations", options).await
    }

    pub async fn evaluation_count(&self, options: &QueryOptions) -> Result<(EvalCountResponse, QueryMeta), Error> {
        self.get("/v1/evaluations/count", options).await
    }

    /// An evaluation with its related evaluations; the ID must be complete.
    pub async fn evaluation(&self, id: &str, options: &QueryOptions) -> Result<(Evaluation, QueryMeta), Error> {
        self.get_with(&path(["evaluation", id]), options, &[("related", "true")]).await
    }

    /// Deletes evaluations. The broker must be paused.
    pub async fn delete_evaluations(&self, request: &EvalDeleteRequest) -> Result<EvalDeleteResponse, Error> {
        self.write(Method::DELETE, "/v1/evaluations", &[], Some(request)).await
    }

    /// The allocations that an evaluation placed.
    pub async fn evaluation_allocations(
        &self,
        id: &str,
        options: &QueryOptions,
    ) -> Result<(Vec<AllocListStub>, QueryMeta), Error> {
        self.get(&path(["evaluation", id, "allocations"]), options).await
    }
}
