//! What the API needs of repositories.

use async_trait::async_trait;
use orch_http::control::SourceRepositories;
use orch_model::apps::{App, RenderedCommit};

use super::{HttpResult, ServerControlPlane};

#[async_trait]
impl SourceRepositories for ServerControlPlane {
    fn has_git(&self) -> bool {
        orch_fetch::repository::has_git()
    }

    fn allowed_urls(&self) -> &[String] {
        &self.config.gitops.allowed_urls
    }

    async fn render_commit(&self, app: &App, reference: &str) -> HttpResult<RenderedCommit> {
        self.repositories.render(app, reference).await.map_err(orch_http::Error::invalid)
    }
}
