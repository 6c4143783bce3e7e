//! The jobs that packs have deployed, which their meta keys identify: `orch pack status`, `stop` and `destroy`.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use orch_api::JobListStub;
use orch_api::apps::{AppKind, AppSubmission, Removal};
use orch_api::client::QueryOptions;
use orch_model::marks::{DEPLOYMENT as DEPLOYMENT_KEY, PACK as NAME_KEY, REGISTRY as REGISTRY_KEY};
use orch_render::{PackOrigin, ReadJob};

use super::input::PackArgs;
use crate::commands::app::AppHandle;
use crate::commands::local_data;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{Table, Verbose};
use crate::{monitor, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    /// Name of a pack [default: all]
    pack: Option<String>,
    /// Only the jobs of this deployment
    #[arg(long, value_name = "name")]
    name: Option<String>,
    /// Only packs of this registry
    #[arg(long, value_name = "name")]
    registry: Option<String>,
    /// Only packs at this branch, tag or commit
    #[arg(long = "ref", value_name = "ref")]
    reference: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DestroyArgs {
    #[command(flatten)]
    pack: PackArgs,
    /// Stop multiregion jobs in all their regions, not only in this one
    #[arg(long)]
    global: bool,
    /// Do not wait for the evaluations
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(crate) struct StopArgs {
    #[command(flatten)]
    common: DestroyArgs,
    /// Remove the jobs completely, as destroy does
    #[arg(long)]
    purge: bool,
}

/// A job of a pack, with the context of its namespace and region.
struct DeployedJob {
    context: Context,
    id: String,
}

impl DeployedJob {
    fn place(&self) -> (&str, &str) {
        (self.context.namespace(), &self.context.client.config().region)
    }
}

/// The jobs of all packs. Launches have the meta keys of their periodic job, and are left out.
async fn of_packs(context: &Context) -> anyhow::Result<Vec<JobListStub>> {
    let options = QueryOptions { params: vec![("meta".to_owned(), "true".to_owned())], ..QueryOptions::default() };
    let (mut stubs, _) = context.client.jobs(&options).await.context("cannot list the jobs")?;
    stubs.retain(|stub| stub.parent_id.is_empty() && stub.meta.contains_key(NAME_KEY));
    Ok(stubs)
}

/// The jobs of a deployment in the namespaces and regions of `rendered`; without any, in those of the command.
///
/// A deployment of the same name in another namespace is another one, such as that of production.
async fn find(context: &Context, origin: &PackOrigin, rendered: &[ReadJob]) -> anyhow::Result<Vec<DeployedJob>> {
    let mut contexts = Vec::from_iter(rendered.is_empty().then(|| context.clone()));
    for read in rendered {
        contexts.push(context.for_job(&read.job).await);
    }
    let mut searched = BTreeSet::new();
    let mut found = Vec::new();
    for context in contexts {
        if !searched.insert((context.namespace().to_owned(), context.client.config().region.clone())) {
            continue;
        }
        let own = of_packs(&context).await?.into_iter().filter(|stub| origin.has_deployed(&stub.meta));
        let mut jobs: BTreeSet<_> = own.map(|stub| (stub.namespace, stub.id)).collect();
        // Also those that the servers have yet to write.
        let app = AppHandle { context: &context, kind: AppKind::Pack, name: &origin.app_name() }.read().await?;
        jobs.extend(
            app.into_iter().flat_map(|app| app.jobs).filter(|job| !job.dropped).map(|job| (job.namespace, job.id)),
        );
        found.extend(
            jobs.into_iter().map(|(namespace, id)| DeployedJob { context: context.in_namespace(&namespace), id }),
        );
    }
    Ok(found)
}

pub(super) async fn status(context: &Context, args: &StatusArgs) -> CommandResult {
    // As the other verbs do, it takes the pack's folder for its name.
    let name_of = |given: &String| Some(std::path::absolute(given).ok()?.file_name()?.to_str()?.to_owned());
    let pack = args.pack.as_ref().and_then(name_of);
    let wanted = [
        (NAME_KEY, &pack),
        (DEPLOYMENT_KEY, &args.name),
        (REGISTRY_KEY, &args.registry),
        ("pack.version", &args.reference),
    ];
    let mut rows = Vec::new();
    for stub in of_packs(context).await? {
        let meta = |key: &str| stub.meta.get(key).cloned().unwrap_or_default();
        if wanted.iter().all(|(key, value)| value.as_ref().is_none_or(|value| *value == meta(key))) {
            let status = if stub.stop { "stopped".to_owned() } else { stub.status.to_string() };
            rows.push([
                meta(NAME_KEY),
                meta(REGISTRY_KEY),
                meta(DEPLOYMENT_KEY),
                stub.namespace.clone(),
                stub.id.clone(),
                status,
            ]);
        }
    }
    rows.sort();
    let mut table = Table::new(["Pack", "Registry", "Deployment", "Namespace", "Job", "Status"]);
    rows.into_iter().for_each(|row| table.row(row));
    if table.is_empty() {
        terminal::line("No jobs of packs found")
    } else {
        terminal::out(table.render(context.style))
    }
    Ok(SUCCESS)
}

pub(super) async fn destroy(context: &Context, common: DestroyArgs) -> CommandResult {
    stop(context, &StopArgs { common, purge: true }).await
}

pub(super) async fn stop(context: &Context, StopArgs { common: args, purge }: &StopArgs) -> CommandResult {
    let origin = args.pack.origin()?;
    // Values may choose the namespace. Without any, the pack need not even exist.
    let rendered = match args.pack.load_with_values().and_then(|loaded| loaded.jobs()) {
        Err(_) if !args.pack.has_values() => Vec::new(),
        rendered => rendered?,
    };
    let mut jobs = find(context, &origin, &rendered).await?;
    if args.pack.has_values() {
        // As in Nomad Pack, where one deployment can have the jobs of several runs.
        jobs.retain(|job| rendered.iter().any(|read| read.job.id.as_str() == job.id));
        // Mistyped values would still give the jobs whose names do not depend on them.
        if let Some(read) = rendered.iter().find(|read| jobs.iter().all(|job| read.job.id.as_str() != job.id)) {
            bail!(
                "the values give the job {:?}, which the deployment {:?} does not have",
                read.job.id.as_str(),
                origin.deployment
            );
        }
    } else if jobs.is_empty() {
        jobs = find(context, &origin, &[]).await?;
    }
    ensure!(
        !jobs.is_empty(),
        "the pack {:?} has no deployment {:?} here: `orch pack status -namespace '*'` lists all",
        origin.name,
        origin.deployment
    );
    let mut worst = SUCCESS;
    let name = origin.app_name();
    for of_place in jobs.chunk_by(|one, other| one.place() == other.place()) {
        let context = &of_place[0].context;
        let ids: Vec<String> = of_place.iter().map(|job| job.id.clone()).collect();
        for id in &ids {
            local_data::of_job(context, id).await;
        }
        let mut submission = AppSubmission { partial: true, global: args.global, ..AppSubmission::default() };
        if *purge {
            submission =
                AppSubmission { subject: "pack destroy".into(), drop: ids, removal: Removal::Purge, ..submission };
        } else {
            submission = AppSubmission { subject: "pack stop".into(), stop: ids, ..submission };
        }
        let app = AppHandle { context, kind: AppKind::Pack, name: &name };
        app.submit(&submission).await?;
        app.written().await?;
        for DeployedJob { id, .. } in of_place {
            terminal::line(format!("Job {id:?} is {}", if *purge { "purged" } else { "stopped" }));
            if args.detach {
                continue;
            }
            let (evaluations, _) = context.client.job_evaluations(id, &QueryOptions::default()).await?;
            if let Some(newest) = evaluations.iter().max_by_key(|evaluation| evaluation.create_index) {
                worst = worst.max(monitor::evaluation(context, &newest.id, args.verbose).await?);
            }
        }
    }
    Ok(worst)
}
