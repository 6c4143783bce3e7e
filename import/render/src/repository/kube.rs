//! A folder of manifests, as `orch kube apply` would run it, but without the values of Secrets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use orch_kube::{Kind, Object, Options, Reader, Settings};
use orch_model::apps::NeededItems;

use super::{Output, Repository};
use crate::job_file::{read_translated, refusal};

pub(super) fn manifests(
    repository: &Repository<'_>,
    folder: &Path,
    files: &[PathBuf],
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut reader = Reader::new(Settings { engine: repository.engine(), ..Settings::default() }, &Options::default());
    for file in files {
        if !reader.read(&file.display().to_string(), &repository.bytes(file)?) {
            break;
        }
    }
    let (mut objects, warnings) = reader.finish().map_err(|messages| refusal(&messages))?;
    warnings.iter().for_each(|warning| output.warn(warning));
    // An operator creates namespaces.
    objects.retain(|object| object.id.kind != Kind::Namespace);
    let (of_cluster, others): (Vec<_>, Vec<_>) = objects.into_iter().partition(|object| object.id.kind.is_of_cluster());
    let mut by_namespace: BTreeMap<String, Vec<Object>> = BTreeMap::new();
    for object in others {
        let namespace = object.namespace.clone().unwrap_or_else(|| output.namespace.clone());
        by_namespace.entry(namespace).or_insert_with(|| of_cluster.clone()).push(object);
    }
    let origin = folder.display().to_string();
    by_namespace.iter().try_for_each(|(namespace, objects)| translate(&origin, namespace, objects, output))
}

fn translate(origin: &str, namespace: &str, objects: &[Object], output: &mut Output) -> anyhow::Result<()> {
    let translation =
        orch_kube::translate_without_secrets(objects, namespace).map_err(|messages| refusal(&messages))?;
    translation.warnings.iter().for_each(|warning| output.warn(warning));
    for certificate in &translation.certificates {
        output.warn(format!(
            "{origin}: write the certificate to the variable {} of the namespace default",
            certificate.path
        ));
    }
    for object in objects.iter().filter(|object| object.id.kind.is_workload()) {
        let file = object.file_name().unwrap_or(origin).to_owned();
        let Some(job) = translation.jobs.iter().find(|job| job.object == object.id) else {
            output.warn(format!(
                "{file}: {} is skipped, because a source runs only the hooks of an installation",
                object.id
            ));
            continue;
        };
        let read = read_translated(&job.file);
        let mut read = read.with_context(|| format!("{file}: {} gives no valid job", object.id))?;
        read.job.namespace = namespace.into();
        let rendering = output.add_job(read, file)?;
        rendering.intentions.clone_from(&job.intentions);
        let needed = job
            .variable
            .iter()
            .map(|secrets| NeededItems { path: secrets.path.clone(), keys: secrets.items.keys().cloned().collect() });
        rendering.needed_items = needed.collect();
    }
    output.declare_translated(namespace, origin, translation.volumes)
}
