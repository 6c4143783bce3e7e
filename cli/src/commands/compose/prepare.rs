//! What `up` and `run` do before they submit a job.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use orch_api::{HostVolumeStub, Variable};
use orch_compose::ConvertOptions;
use orch_model::Job;

use super::engine::{ImageFlags, LocalEngine};
use super::home::{self, Home};
use super::project::{Translation, TranslationFlags};
use super::running::Deployed;
use super::volumes::find_missing;
use super::{report, rivals};
use crate::commands::imported::{secrets, volumes};
use crate::context::Context;
use crate::terminal;

/// A translation that the cluster accepts, and whose images exist. Nothing is written yet.
pub(super) struct Prepared {
    pub(super) translation: Translation,
    /// The host volumes of the namespace.
    pub(super) existing: Vec<HostVolumeStub>,
    /// `None` if the images are out of sight.
    pub(super) engine: Option<LocalEngine>,
    home: Home,
    changed_variables: Vec<Variable>,
}

pub(super) async fn prepare(
    context: &Context,
    deployed: &Deployed,
    flags: &TranslationFlags,
    images: &ImageFlags,
    mut options: ConvertOptions,
) -> anyhow::Result<Prepared> {
    let project = &deployed.project;
    let existing = volumes::list(context).await?;
    let home = Home::choose(context, deployed, flags, &existing).await?;
    if home.is_this_machine {
        rivals::refuse(&rivals::find(home.engine, project, &project.services()).await)?;
    }
    options.engine = home.engine;
    options.home_node = Some(home.node.name.clone());
    options.is_home_remote = !home.is_this_machine;
    options.recall(project, &deployed.jobs);
    let engine = LocalEngine::of(&home).await;
    if let Some(engine) = engine {
        // A refusal should not come after a long build.
        let unbuilt = project.services().into_iter().filter(|service| !project.names_image(service)).collect();
        Translation::new(project, &ConvertOptions { local_images: unbuilt, ..options.clone() })?;
        engine.provide_images(context, project, images, &mut options).await?;
    } else {
        let node = &home.node.name;
        ensure!(!images.need_engine(), "-build and -pull need the engine of node {node:?}: run this there");
        let is_missing = |service: &String| !project.names_image(service) && !options.local_images.contains(service);
        if let Some(service) = project.services().into_iter().find(is_missing) {
            bail!(
                "service {service:?} cannot be built for node {node:?} from here: push its image, and name it in `image`"
            );
        }
    }
    let translation = Translation::new(project, &options)?;
    translation.print_warnings();
    if home.has_other_nodes && engine.is_some() && !options.local_images.is_empty() {
        terminal::err(format!(
            "note: the images of {} come from no registry, so these services stay on node {:?}. To let other nodes run them, \
             push them to a registry under their `image`",
            options.local_images.join(", "),
            home.node.name
        ));
    }

    let jobs: Vec<Job> = translation.jobs.iter().map(|read| read.job.clone()).collect();
    let mut variables = translation.conversion.secrets.clone();
    variables.extend(home::record(project, &jobs));
    for job in jobs {
        let name = job.name.clone();
        let verdict = context.client.validate_job(Arc::new(job)).await.context("cannot check the job")?;
        ensure!(verdict.error.is_empty(), "the cluster refuses the job {name:?}: {}", verdict.error.trim_end());
    }
    let changed_variables = secrets::find_changed(context, &variables).await?;
    Ok(Prepared { translation, existing, engine, home, changed_variables })
}

impl Prepared {
    /// Writes the volumes and secrets that the jobs need.
    pub(super) async fn provide(self, context: &Context) -> anyhow::Result<Translation> {
        let Self { translation, existing, engine, home, changed_variables } = self;
        let missing = find_missing(context, &translation.conversion.volumes, &existing, &home, engine).await?;
        volumes::provide(context, missing, &existing, &|name, action| report(context, "Volume", name, action)).await?;
        secrets::write_unless_changed(context, &changed_variables).await?;
        Ok(translation)
    }
}
