//! What `up` and `run` do before they submit a job.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use orch_api::HostVolumeStub;
use orch_api::apps::{AppSubmission, SubmittedJob, SubmittedVariable};
use orch_compose::ConvertOptions;
use orch_import::Secrets;
use orch_model::Job;
use orch_render::{Disk, Translation};

use super::engine::{ImageFlags, LocalEngine};
use super::home::{self, Home};
use super::project::{TranslationFlags, print_warnings};
use super::running::Deployed;
use super::{report, rivals, submit, volumes};
use crate::commands::imported;
use crate::context::Context;
use crate::terminal;

/// A translation whose images exist. Nothing is written yet.
pub(super) struct Prepared {
    pub(super) translation: Translation,
    /// The host volumes of the namespace.
    pub(super) existing: Vec<HostVolumeStub>,
    /// `None` if the images are out of sight.
    pub(super) engine: Option<LocalEngine>,
    home: Home,
    variables: Vec<Secrets>,
    /// The first of the project's files.
    file: String,
}

pub(super) async fn prepare(
    context: &Context,
    deployed: &Deployed,
    flags: &TranslationFlags,
    images: &ImageFlags,
    mut options: ConvertOptions,
) -> anyhow::Result<Prepared> {
    let project = &deployed.project;
    let existing = imported::volumes::list(context).await?;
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
        Translation::new(project, &Disk, &ConvertOptions { local_images: unbuilt, ..options.clone() })?;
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
    let translation = Translation::new(project, &Disk, &options)?;
    print_warnings(&translation);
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
    let file = project.file_names().find(|name| name.ends_with("ml")).unwrap_or("compose.yaml").to_owned();
    Ok(Prepared { translation, existing, engine, home, variables, file })
}

impl Prepared {
    /// Adds the jobs with their volumes and secrets to `submission`, which is for the application `name`.
    ///
    /// Shares are registered here, once the servers would accept the rest: a revision must not keep their passwords.
    pub(super) async fn fill(
        &self,
        context: &Context,
        name: &str,
        submission: &mut AppSubmission,
    ) -> anyhow::Result<()> {
        let wanted = &self.translation.conversion.volumes;
        let missing = volumes::find_missing(context, wanted, &self.existing, &self.home, self.engine).await?;
        for read in &self.translation.jobs {
            let mut volumes = missing.on_hosts.clone();
            volumes.retain(|it| it.volume.as_ref().is_some_and(|volume| volumes::mounts(&read.job, &volume.name)));
            submission.jobs.push(SubmittedJob {
                job: Some(Arc::new(read.job.clone())),
                file: self.file.clone(),
                submission: Some(read.submission.clone()),
                volumes,
                ..SubmittedJob::default()
            });
        }
        for Secrets { path, items, external } in self.variables.iter().cloned() {
            submission.variables.push(SubmittedVariable { path, items, external, removed: Vec::new() });
        }
        if !missing.shares.is_empty() {
            submit::app(context, name).plan(submission).await?;
        }
        for share in missing.shares {
            let id = share.id.clone();
            let registered = context.client.register_csi_volume(share).await;
            registered.with_context(|| format!("cannot provide the volume {id:?}"))?;
            report(context, "Volume", &id, "Registered");
        }
        Ok(())
    }
}
