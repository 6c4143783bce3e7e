//! Submits a revision, and waits until the leader has written its jobs. `compose`, `pack` and `app revert` share this.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail, ensure};
use orch_api::apps::{App, AppChange, AppJob, AppKind, AppSubmission};
use orch_api::client::{Error, ErrorKind, QueryOptions};
use orch_api::gitops::SourceJobStatus;

use crate::context::Context;
use crate::{retry, terminal};

/// A job that waits for less, such as for a new volume, gets no line.
const PATIENCE: Duration = Duration::from_secs(1);

/// One application in the namespace and region of a context.
#[derive(Clone, Copy)]
pub(crate) struct AppHandle<'a> {
    pub(crate) context: &'a Context,
    pub(crate) kind: AppKind,
    pub(crate) name: &'a str,
}

impl AppHandle<'_> {
    /// `None` if it does not exist.
    pub(crate) async fn read(self) -> anyhow::Result<Option<App>> {
        Ok(self.read_after(0).await?.map(|(app, _)| app))
    }

    async fn read_after(self, index: u64) -> anyhow::Result<Option<(App, u64)>> {
        let options = QueryOptions { index, wait: Some(PATIENCE), ..QueryOptions::default() };
        match retry::read(async || self.context.client.app(Some(self.kind), self.name, &options).await).await {
            Ok((app, meta)) => Ok(Some((app, meta.index))),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) async fn plan(self, submission: &AppSubmission) -> anyhow::Result<AppChange> {
        retry::read(async || self.context.client.plan_app(self.kind, self.name, submission).await)
            .await
            .map_err(refusal)
    }

    /// Returns once the revision is accepted. The leader carries it out, whatever becomes of this command.
    pub(crate) async fn submit(self, submission: &AppSubmission) -> anyhow::Result<AppChange> {
        let submit = async || self.context.client.submit_app(self.kind, self.name, submission).await;
        retry::idempotent_write(submit).await.map_err(refusal)
    }

    /// Waits until each job is written, and each one that is to go now has gone. `None` if the application has ended.
    pub(crate) async fn written(self) -> anyhow::Result<Option<App>> {
        let mut waits = BTreeMap::new();
        let mut index = 0;
        while let Some((app, newest)) = self.read_after(index).await? {
            index = newest;
            let open: Vec<&AppJob> = app.jobs.iter().filter(|job| is_open(job)).collect();
            if let Some(service) = app.services.iter().find(|service| has_failed(service.status)) {
                bail!("the service {:?} is not written, and the servers keep trying. {}", service.name, service.reason);
            }
            if open.is_empty() && !app.pending {
                return Ok(Some(app));
            }
            for job in open {
                if has_failed(job.status) {
                    bail!("the job {:?} is not written, and the servers keep trying. {}", job.id, job.reason);
                }
                let (since, is_shown) = waits.entry(job.reason.clone()).or_insert((Instant::now(), false));
                if job.status == SourceJobStatus::Waiting && !*is_shown && since.elapsed() >= PATIENCE {
                    *is_shown = true;
                    terminal::err(format!("Job {:?} waits. {}", job.id, job.reason));
                }
            }
        }
        Ok(None)
    }

    /// Like [`Self::written`], for a revision that has jobs or services.
    pub(crate) async fn running(self) -> anyhow::Result<App> {
        let app = self.written().await?.unwrap_or_default();
        let has_parts = app.jobs.iter().any(|job| !job.dropped) || !app.services.is_empty();
        ensure!(has_parts, "another command has removed the {} {:?} meanwhile", self.kind.noun(), self.name);
        Ok(app)
    }
}

const fn has_failed(status: SourceJobStatus) -> bool {
    matches!(status, SourceJobStatus::Failed | SourceJobStatus::Conflict)
}

/// A dropped job that waits for the health of others is not the command's to wait for.
fn is_open(job: &AppJob) -> bool {
    let is_kept = job.dropped && [SourceJobStatus::Waiting, SourceJobStatus::Orphaned].contains(&job.status);
    !job.written && !is_kept
}

pub(super) fn refusal(error: Error) -> anyhow::Error {
    let kind = error.kind();
    match error {
        // No submission names anything that could be missing.
        Error::Status { .. } if kind == ErrorKind::NotFound => anyhow!(
            "the servers are too old for this command: upgrade them first (`orch server members` lists their versions)"
        ),
        Error::Status { message, .. } if [ErrorKind::Conflict, ErrorKind::Invalid].contains(&kind) => {
            anyhow!(message.text)
        }
        error => error.into(),
    }
}
