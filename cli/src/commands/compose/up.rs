//! `orch compose up`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use orch_api::apps::AppSubmission;
use orch_compose::{ConvertOptions, Project};
use orch_model::Job;
use orch_model::job::TaskGroup;

use super::engine::ImageFlags;
use super::exits::Exits;
use super::lifecycle::Grace;
use super::prepare::{Prepared, prepare};
use super::progress::{self, Goal};
use super::project::{ProjectFlags, Selection, TranslationFlags};
use super::running::Deployed;
use super::{Services, lifecycle, logs, submit, volumes};
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, INTERRUPTED, SUCCESS};
use crate::terminal;

const TOO_LATE: &str = "the services have not started within -wait-timeout";

#[derive(Debug, clap::Args)]
pub(super) struct UpArgs {
    #[command(flatten)]
    only: Services,
    /// Return once the services have started, and leave them running
    #[arg(short = 'd', long)]
    detach: bool,
    /// Like -d, and also wait until the services are healthy
    #[arg(long)]
    wait: bool,
    /// Fail if the services need more seconds to start
    #[arg(long, value_name = "seconds")]
    wait_timeout: Option<u64>,
    #[command(flatten)]
    images: ImageFlags,
    /// Replace the named services, or all, also if they have not changed. Those that have completed run again
    #[arg(long)]
    force_recreate: bool,
    /// Give the services empty volumes in place of those without a name
    #[arg(short = 'V', long)]
    renew_anon_volumes: bool,
    /// Leave the services that the named ones depend on as they are
    #[arg(long)]
    no_deps: bool,
    /// Number of instances of a service, until the next up or stop; repeatable
    #[arg(long, value_name = "service=n", value_parser = scale)]
    scale: Vec<(String, u16)>,
    /// Stop the services once one exits that no other waits for, and exit with its code
    #[arg(long, conflicts_with_all = ["detach", "wait"])]
    abort_on_container_exit: bool,
    /// Like -abort-on-container-exit, with the code of this service
    #[arg(long, value_name = "service", conflicts_with_all = ["detach", "wait"])]
    exit_code_from: Option<String>,
    /// Remove the services that the files no longer have
    #[arg(long)]
    remove_orphans: bool,
    /// Go on although a service starts without its data, such as after its volume was renamed
    #[arg(long)]
    confirm: bool,
    /// Take the project over from a source, a pack or a plain job of its name, or from its former name
    #[arg(long)]
    deploy_override: bool,
    #[command(flatten)]
    translation: TranslationFlags,
}

fn scale(text: &str) -> Result<(String, u16), &'static str> {
    let parsed = text.split_once('=').and_then(|(service, count)| Some((service.to_owned(), count.parse().ok()?)));
    parsed.ok_or("write it as web=3")
}

impl UpArgs {
    /// `failed` are the services that have ended with a failure.
    fn options(&self, project: &Project, failed: &[String]) -> anyhow::Result<ConvertOptions> {
        let services = project.services();
        for name in self.scale.iter().map(|(name, _)| name).chain(&self.exit_code_from) {
            ensure!(services.contains(name), "this command starts no service {name:?}");
        }
        let mut options = self.translation.options();
        options.replicas = self.scale.iter().map(|(name, count)| (name.clone(), i64::from(*count))).collect();
        let now = jiff::Timestamp::now().to_string();
        let named = if self.only.names.is_empty() { &services } else { &self.only.names };
        // That of `-exit-code-from` may have completed in an earlier command, and would never exit in this one.
        let recreated = named.iter().filter(|_| self.force_recreate).chain(&self.exit_code_from).chain(failed);
        options.recreated = recreated.map(|name| (name.clone(), now.clone())).collect();
        Ok(options)
    }
}

pub(super) async fn run(context: &Context, args: &UpArgs, flags: &ProjectFlags) -> CommandResult {
    let mut deployed = Deployed::find(context, flags, &args.only.names).await?;
    if args.only.names.is_empty() && !args.remove_orphans {
        deployed.refuse_orphans()?;
    }
    let in_files = deployed.project.services();
    deployed.narrow(flags, Selection { skips_dependencies: args.no_deps, ..Selection::named(&args.only.names) })?;
    let selected = deployed.project.services();
    ensure!(!selected.is_empty(), "the project has no service to start: is a -profile missing?");
    // Those of inactive profiles stay too.
    let mut kept = other_groups(&deployed);
    kept.retain(|group| !args.only.names.is_empty() || in_files.contains(group));

    let mut ended = deployed.ended_services(context).await?;
    ended.retain(|_, has_failed| *has_failed);
    let options = args.options(&deployed.project, &Vec::from_iter(ended.into_keys()))?;
    let mut prepared = prepare(context, &deployed, &args.translation, &args.images, options).await?;
    let mut submission = AppSubmission {
        folder: flags.folder(&deployed.project),
        confirm: args.confirm,
        take_over: args.deploy_override,
        ..submit::revision(deployed.revision, "up", &args.only.names)
    };
    if args.renew_anon_volumes {
        // Nothing is discarded for a revision that the servers would refuse.
        let trial = with_jobs(context, &deployed, &prepared, submission.clone(), &kept).await?;
        submit::app(context, deployed.project.name()).plan(&trial).await?;
        volumes::discard_unnamed(context, &mut deployed, &mut prepared).await?;
        submission.expected_revision = Some(deployed.revision);
    } else {
        volumes::check_unnamed(&deployed, &prepared)?;
    }
    let submission = with_jobs(context, &deployed, &prepared, submission, &kept).await?;
    let since = jiff::Timestamp::now();
    let aborts = args.abort_on_container_exit || args.exit_code_from.is_some();
    let earlier = if aborts { Exits::before(context, &deployed).await? } else { Exits::default() };
    let began = Instant::now();
    let limit = args.wait_timeout.filter(|seconds| *seconds > 0).map_or(Duration::MAX, Duration::from_secs);
    let written = tokio::time::timeout(limit, submit::change(context, &mut deployed, &submission)).await;
    let evaluations = written.context(TOO_LATE)??;

    let goal = if args.wait { Goal::Healthy } else { Goal::Started };
    let goals = |_: &str| Some(goal);
    let start = async {
        let limit = limit.saturating_sub(began.elapsed());
        let followed = tokio::time::timeout(limit, progress::follow(context, &deployed, &evaluations, &goals)).await;
        let has_started = followed.context(TOO_LATE)??;
        if has_started {
            print_addresses(context, &deployed).await?;
        }
        anyhow::Ok(has_started)
    };
    if args.detach || args.wait {
        return Ok(if start.await? { SUCCESS } else { FAILURE });
    }
    let started = if kept.is_empty() { Vec::new() } else { selected };
    let stop = || lifecycle::stop_services(context, &deployed, &started, Grace::default());
    let attach = async {
        let has_started = start.await?;
        let logs = logs::follow_to_end(context, &deployed, &args.only.names, since);
        if !aborts {
            return if has_started { logs.await.map(|()| SUCCESS) } else { Ok(FAILURE) };
        }
        let abort = async {
            if has_started {
                earlier.wait_for_next(context, &deployed).await?;
            }
            let first = earlier.code(context, &deployed, None).await?;
            stop().await?;
            match &args.exit_code_from {
                Some(service) => earlier.code(context, &deployed, Some(service)).await,
                None => Ok(first),
            }
        };
        tokio::try_join!(abort, logs).map(|(code, ())| code.filter(|code| has_started || *code != 0).unwrap_or(FAILURE))
    };
    tokio::select! {
        result = attach => result,
        _ = tokio::signal::ctrl_c() => {
            terminal::err("Stopping the services. Press Ctrl-C again to leave that to the cluster");
            tokio::select! {
                stopped = stop() => stopped.map(|()| INTERRUPTED),
                _ = tokio::signal::ctrl_c() => Ok(INTERRUPTED),
            }
        }
    }
}

/// The stored groups that the selected services are not in.
pub(super) fn other_groups(deployed: &Deployed) -> Vec<String> {
    let selected = deployed.project.services();
    let groups = deployed.jobs.iter().flat_map(|job| &job.task_groups).map(|group| group.name.clone());
    groups.filter(|group| !selected.contains(group)).collect()
}

/// `submission` with all that the project is to have: the prepared jobs, and the stored groups in `kept`.
pub(super) async fn with_jobs(
    context: &Context,
    deployed: &Deployed,
    prepared: &Prepared,
    mut submission: AppSubmission,
    kept: &[String],
) -> anyhow::Result<AppSubmission> {
    submission.partial = false;
    prepared.fill(context, deployed.project.name(), &mut submission).await?;
    for stored in deployed.jobs.iter().filter(|job| job.task_groups.iter().any(|group| kept.contains(&group.name))) {
        let is_same = |job: &Arc<Job>| job.name == stored.name;
        let Some(sent) = submission.jobs.iter_mut().find(|sent| sent.job.as_ref().is_some_and(is_same)) else {
            submission.keep.push(stored.name.clone());
            continue;
        };
        sent.job = sent.job.take().map(|job| Arc::new(with_other_groups(Arc::unwrap_or_clone(job), stored, kept)));
        // The text has only the selected services.
        sent.submission = None;
    }
    Ok(submission)
}

/// `job` with the groups of `stored` that are `kept`, running or stopped as they are.
fn with_other_groups(mut job: Job, stored: &Job, kept: &[String]) -> Job {
    let mut changed = std::mem::take(&mut job.task_groups);
    for group in &stored.task_groups {
        match changed.iter().position(|own| own.name == group.name) {
            Some(position) => job.task_groups.push(changed.remove(position)),
            None if !kept.contains(&group.name) => {}
            // A group of a system job has no count with which it could stay stopped.
            None if stored.stop && stored.r#type == "system" => {}
            None => {
                job.task_groups.push(TaskGroup { count: if stored.stop { 0 } else { group.count }, ..group.clone() })
            }
        }
    }
    job.task_groups.extend(changed);
    job
}

async fn print_addresses(context: &Context, deployed: &Deployed) -> anyhow::Result<()> {
    let selected = deployed.project.services();
    for job in &deployed.jobs {
        let routes = context.client.job_routes(job.id.as_str()).await?;
        for route in routes.iter().filter(|route| !route.service.is_empty() && selected.contains(&route.group)) {
            for url in &route.urls {
                terminal::err(format!("   {} answers at {}", route.group, context.style.bold(url)));
            }
        }
    }
    let groups = deployed.jobs.iter().flat_map(|job| &job.task_groups).filter(|group| selected.contains(&group.name));
    let publishing = groups.filter(|group| group.networks.iter().any(|network| network.ports().next().is_some()));
    let services: Vec<String> = publishing.map(|group| group.name.clone()).collect();
    if services.is_empty() {
        return Ok(());
    }
    for instance in deployed.instances(context, &services).await?.iter().filter(|instance| instance.is_running()) {
        for port in instance.ports(&instance.read(context).await?) {
            terminal::err(format!("   {} answers at {}", instance.name(), context.style.bold(&port.address)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(groups: &[(&str, i64)]) -> Job {
        let group =
            |(name, count): &(&str, i64)| TaskGroup { name: (*name).into(), count: *count, ..Default::default() };
        Job { task_groups: groups.iter().map(group).collect(), ..Job::default() }
    }

    #[test]
    fn up_for_one_service_leaves_the_others_as_they_are() {
        let stored = job(&[("a", 1), ("b", 2), ("c", 0), ("orphan", 1)]);
        let kept = ["b", "c"].map(String::from);
        let named = || job(&[("new", 1), ("a", 3)]);
        assert_eq!(with_other_groups(named(), &stored, &kept), job(&[("a", 3), ("b", 2), ("c", 0), ("new", 1)]));
        let stopped = Job { stop: true, ..stored };
        assert_eq!(with_other_groups(named(), &stopped, &kept), job(&[("a", 3), ("b", 0), ("c", 0), ("new", 1)]));
    }
}
