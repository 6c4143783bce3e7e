//! Applications.

use http::Method;

use super::{Client, Error, QueryMeta, QueryOptions, path};
use crate::apps::{App, AppChange, AppKind, AppRevert, AppRevision, AppSubmission};

impl Client {
    /// The applications of the namespace, with each job that belongs to none.
    pub async fn apps(&self, options: &QueryOptions) -> Result<(Vec<App>, QueryMeta), Error> {
        self.get("/v1/apps", options).await
    }

    /// An application with its jobs. `kind` is needed if several have the name. A blocking query also ends when a job changes.
    pub async fn app(
        &self,
        kind: Option<AppKind>,
        name: &str,
        options: &QueryOptions,
    ) -> Result<(App, QueryMeta), Error> {
        let params = Vec::from_iter(kind.map(of_kind).into_iter().flatten());
        self.get_with(&path(["app", name]), options, &params).await
    }

    /// The kept revisions of an application, newest first.
    pub async fn app_revisions(&self, kind: AppKind, name: &str) -> Result<Vec<AppRevision>, Error> {
        let read = self.get_with(&path(["app", name, "revisions"]), &QueryOptions::default(), &of_kind(kind)).await;
        read.map(|(revisions, _)| revisions)
    }

    /// Submits a revision, which the leader then carries out. Safe to repeat.
    pub async fn submit_app(&self, kind: AppKind, name: &str, submission: &AppSubmission) -> Result<AppChange, Error> {
        self.write(Method::PUT, &path(["app", name]), &of_kind(kind), Some(submission)).await
    }

    /// Checks a submission, and shows what it would change.
    pub async fn plan_app(&self, kind: AppKind, name: &str, submission: &AppSubmission) -> Result<AppChange, Error> {
        self.write(Method::PUT, &path(["app", name, "plan"]), &of_kind(kind), Some(submission)).await
    }

    /// Submits the jobs of an earlier revision. Safe to repeat.
    pub async fn revert_app(&self, kind: AppKind, name: &str, revert: &AppRevert) -> Result<AppChange, Error> {
        self.write(Method::PUT, &path(["app", name, "revert"]), &of_kind(kind), Some(revert)).await
    }
}

const fn of_kind(kind: AppKind) -> [(&'static str, &'static str); 1] {
    [("kind", kind.as_str())]
}
