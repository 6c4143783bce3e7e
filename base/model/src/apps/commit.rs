//! What a server asks of the process that renders a commit, and what it gets back.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{App, Rendering, ServiceRendering};
use crate::JobKey;
use crate::gitops::SourceSettings;

/// All that the renderer is told about a source.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RenderRequest {
    pub name: String,
    /// For jobs that name none.
    pub namespace: String,
    pub path: String,
    pub driver: String,
}

impl RenderRequest {
    pub fn of(app: &App, settings: &SourceSettings) -> Self {
        Self {
            name: app.key.name.clone(),
            namespace: app.key.namespace.to_string(),
            path: settings.path.clone(),
            driver: settings.driver.clone(),
        }
    }
}

/// The files of a commit, as jobs and services.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RenderedCommit {
    pub id: String,
    pub subject: String,
    pub author: String,
    pub renderings: Vec<Arc<Rendering>>,
    pub services: Vec<Arc<ServiceRendering>>,
    /// For a job with a driver or an option that the renderer does not know: the messages, which have its lines.
    pub doubts: Vec<(JobKey, String)>,
    /// The paths of those below the source's folder. Their files are not fetched.
    pub submodules: Vec<String>,
    pub warnings: Vec<String>,
}
