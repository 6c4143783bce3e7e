//! The repositories of sources.

use async_trait::async_trait;
use orch_model::apps::{App, RenderedCommit};

use crate::error::Error;

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait SourceRepositories {
    /// Whether git is installed on this server.
    fn has_git(&self) -> bool;

    /// `server.gitops_urls`
    fn allowed_urls(&self) -> &[String];

    /// Fetches and renders a branch, tag or commit of a source's repository, without storing anything.
    async fn render_commit(&self, app: &App, reference: &str) -> Result<RenderedCommit, Error>;
}
