//! The jobs of a Compose project.

use anyhow::Context as _;
use orch_compose::{Conversion, ConvertOptions, Files, Project};

use crate::job_file::{ReadJob, read_translated, refusal};

/// A project's files, and its jobs as `job run` would read them from those.
#[derive(Debug)]
pub struct Translation {
    pub conversion: Conversion,
    pub jobs: Vec<ReadJob>,
}

impl Translation {
    pub fn new(project: &Project, files: &dyn Files, options: &ConvertOptions) -> anyhow::Result<Self> {
        let conversion = project.convert(files, options).map_err(|messages| refusal(&messages))?;
        let jobs = conversion.jobs.iter().map(read_translated).collect::<anyhow::Result<_>>();
        Ok(Self { jobs: jobs.context("the project gives no valid job")?, conversion })
    }
}
