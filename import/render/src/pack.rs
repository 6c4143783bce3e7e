//! The jobs among the files that a pack has rendered, with the meta keys of Nomad Pack.

use std::collections::BTreeMap;

use anyhow::ensure;
use orch_hcl::{FileAccess, Source};
use orch_jobspec::ParseOptions;
use orch_model::apps::AppKey;
use orch_model::marks::{DEPLOYMENT as DEPLOYMENT_KEY, PACK as NAME_KEY, REGISTRY as REGISTRY_KEY};
use orch_pack::RenderedFile;

use crate::confined::ConfinedHost;
use crate::job_file::{ReadJob, read_with};

/// Where a pack comes from, and which of its deployments is meant.
#[derive(Debug, Clone)]
pub struct PackOrigin {
    pub name: String,
    pub path: String,
    pub registry: String,
    pub reference: String,
    pub deployment: String,
}

impl PackOrigin {
    /// With the words that Nomad Pack has for a folder, so that its deployments go on without a new version.
    pub fn of_folder(name: &str, path: &str) -> Self {
        Self {
            name: name.to_owned(),
            path: path.to_owned(),
            registry: orch_model::marks::NO_REGISTRY.to_owned(),
            reference: "<<none>>".to_owned(),
            deployment: name.to_owned(),
        }
    }

    /// That of its application.
    pub fn app_name(&self) -> String {
        AppKey::name_of_pack(&self.registry, &self.name, &self.deployment)
    }

    /// Whether a job with this `meta` is of the same pack, registry and deployment.
    pub fn has_deployed(&self, meta: &BTreeMap<String, String>) -> bool {
        let own = [(NAME_KEY, &self.name), (REGISTRY_KEY, &self.registry), (DEPLOYMENT_KEY, &self.deployment)];
        own.into_iter().all(|(key, value)| meta.get(key) == Some(value))
    }

    /// Each job has the path of its template.
    pub fn jobs(&self, files: &[RenderedFile], host: &ConfinedHost) -> anyhow::Result<Vec<ReadJob>> {
        let mut jobs: Vec<ReadJob> = Vec::new();
        for file in files.iter().filter(|file| file.is_job()) {
            let source = Source::new(format!("{} (rendered)", file.template), &file.text);
            let options = ParseOptions { file_access: FileAccess::Confined(host.0.clone()), ..ParseOptions::default() };
            let mut read = ReadJob { path: file.template.clone().into(), ..read_with(source, options)? };
            let twin =
                jobs.iter().find(|other| (&other.job.id, &other.job.namespace) == (&read.job.id, &read.job.namespace));
            ensure!(
                twin.is_none(),
                "{} is the second template that gives the job {:?}",
                file.template,
                read.job.id.as_str()
            );
            let job_name = if read.job.name.is_empty() { read.job.id.to_string() } else { read.job.name.clone() };
            let meta = [
                (NAME_KEY, &self.name),
                ("pack.job", &job_name),
                ("pack.path", &self.path),
                (REGISTRY_KEY, &self.registry),
                ("pack.version", &self.reference),
                (DEPLOYMENT_KEY, &self.deployment),
            ];
            read.job.meta.extend(meta.map(|(key, value)| (key.to_owned(), value.clone())));
            jobs.push(read);
        }
        Ok(jobs)
    }
}
