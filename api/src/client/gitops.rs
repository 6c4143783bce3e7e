//! The sources of GitOps.

use std::time::Duration;

use http::Method;

use super::{Client, Error, NO_BODY, QueryMeta, QueryOptions, path};
use crate::gitops::{GitSource, JobOrigin, SourceDiff, SourceSettings, SourceWriteResponse};

/// More than a server takes to fetch and render a commit.
const DIFF_TIMEOUT: Duration = Duration::from_secs(300);

impl Client {
    /// The sources of the namespace.
    pub async fn sources(&self, options: &QueryOptions) -> Result<(Vec<GitSource>, QueryMeta), Error> {
        self.get("/v1/gitops/sources", options).await
    }

    /// A source with its jobs. A blocking query also ends when one of those changes.
    pub async fn source(&self, name: &str, options: &QueryOptions) -> Result<(GitSource, QueryMeta), Error> {
        self.get(&path(["gitops", "source", name]), options).await
    }

    /// Creates a source, or replaces its settings. Safe to repeat.
    pub async fn put_source(&self, name: &str, settings: &SourceSettings) -> Result<SourceWriteResponse, Error> {
        self.write(Method::PUT, &path(["gitops", "source", name]), &[], Some(settings)).await
    }

    /// Deletes a source. Its jobs go on running.
    pub async fn delete_source(&self, name: &str) -> Result<SourceWriteResponse, Error> {
        self.write(Method::DELETE, &path(["gitops", "source", name]), &[], NO_BODY).await
    }

    /// Has the leader fetch now, undo drift and try failed jobs again. With `confirm`, it prunes any number of jobs.
    pub async fn sync_source(&self, name: &str, confirm: bool) -> Result<SourceWriteResponse, Error> {
        let params = [("confirm", if confirm { "true" } else { "false" })];
        self.write(Method::PUT, &path(["gitops", "source", name, "sync"]), &params, NO_BODY).await
    }

    /// Stops all fetches and writes of a source. Safe to repeat.
    pub async fn pause_source(&self, name: &str) -> Result<SourceWriteResponse, Error> {
        self.write(Method::PUT, &path(["gitops", "source", name, "pause"]), &[], NO_BODY).await
    }

    /// Ends a pause. Safe to repeat.
    pub async fn resume_source(&self, name: &str) -> Result<SourceWriteResponse, Error> {
        self.write(Method::PUT, &path(["gitops", "source", name, "resume"]), &[], NO_BODY).await
    }

    /// Compares the cluster with a branch, tag or commit, or without one with the applied commit.
    pub async fn diff_source(&self, name: &str, reference: Option<&str>) -> Result<SourceDiff, Error> {
        let options = QueryOptions { wait: Some(DIFF_TIMEOUT), ..QueryOptions::default() };
        let params = Vec::from_iter(reference.map(|reference| ("ref", reference)));
        self.get_with(&path(["gitops", "source", name, "diff"]), &options, &params).await.map(|(diff, _)| diff)
    }

    /// The source that has written a job. Fails with "not found" if there is none.
    pub async fn job_origin(&self, id: &str) -> Result<JobOrigin, Error> {
        self.get(&path(["orch", "job", id, "source"]), &QueryOptions::default()).await.map(|(origin, _)| origin)
    }
}
