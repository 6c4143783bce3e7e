//! What a command is to change in one namespace. Nothing here writes.

use std::collections::BTreeSet;

use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use orch_api::client::QueryOptions;
use orch_import::Engine;
use orch_kube::{ClaimedVolume, Kind, Object, ObjectId, Options, Translation};
use orch_render::refusal;

use super::access::{self, CertificateChanges, IntentionChanges};
use super::input::print_warnings;
use super::jobs::{self, JobStep, Present, Stubs};
use super::store::{self, Entries, Entry};
use super::volumes::{self, Existing};
use super::{PARALLEL_REQUESTS, release};
use crate::commands::imported::available_engine;
use crate::commands::imported::volumes::Missing;
use crate::context::Context;
use crate::terminal;

/// What a command says about one namespace.
#[derive(Default)]
pub(super) struct Request {
    pub(super) given: Vec<Object>,
    /// The objects of a second rendering, if some of `given` come from a chart.
    pub(super) repeated: Vec<Object>,
    /// Whether the user has chosen their driver.
    pub(super) has_driver: bool,
    pub(super) deleted: Vec<ObjectId>,
    /// The app whose other objects are deleted too.
    pub(super) pruned_app: Option<String>,
    pub(super) deletes_volumes: bool,
    /// Whether that includes volumes without a trash.
    pub(super) may_erase_volumes: bool,
    pub(super) options: Options,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Created,
    Configured,
    Unchanged,
    Deleted,
    /// Its app no longer has it, and its annotation keeps it.
    Kept,
    /// It was to be deleted.
    Absent,
}

pub(super) struct Plan {
    pub(super) context: Context,
    /// For each object of the command.
    pub(super) verdicts: Vec<(ObjectId, Verdict)>,
    /// The objects of the namespace afterwards.
    pub(super) entries: Entries,
    pub(super) existing_volumes: Existing,
    pub(super) missing_volumes: Vec<Missing>,
    /// The PersistentVolumes of the namespace's claims.
    pub(super) bound_volumes: BTreeSet<String>,
    pub(super) certificates: CertificateChanges,
    pub(super) intentions: IntentionChanges,
    pub(super) jobs: Vec<JobStep>,
    /// With the runs of CronJobs.
    pub(super) removed_jobs: Vec<String>,
    pub(super) removed_volumes: Vec<ClaimedVolume>,
}

/// On another thread, so that locks are renewed meanwhile.
pub(super) async fn translate(context: &Context, entries: &Entries, options: Options) -> anyhow::Result<Translation> {
    let objects: Vec<Object> = entries.values().map(|entry| entry.object.clone()).collect();
    let namespace = context.namespace().to_owned();
    let translate = move || orch_kube::translate(&objects, &namespace, &Options { may_wait: true, ..options });
    tokio::task::spawn_blocking(translate).await?.map_err(|messages| refusal(&messages))
}

impl Plan {
    pub(super) async fn new(context: &Context, request: Request) -> anyhow::Result<Self> {
        let stored = store::read(context).await?;
        let options = request.options.clone();
        let Request { deletes_volumes, may_erase_volumes, .. } = request;
        let (entries, verdicts) = merge(context, &stored, request).await?;
        let translation = translate(context, &entries, options).await?;
        print_warnings(&translation.warnings);

        let present = Present::read(context).await?;
        let with_verdict = |wanted: fn(Verdict) -> bool| {
            verdicts.iter().filter(move |(_, verdict)| wanted(*verdict)).map(|(id, _)| id)
        };
        let given: BTreeSet<&ObjectId> =
            with_verdict(|verdict| ![Verdict::Deleted, Verdict::Kept].contains(&verdict)).collect();
        let deleted: BTreeSet<&ObjectId> = with_verdict(|verdict| verdict == Verdict::Deleted).collect();
        let ready = stream::iter(translation.jobs.iter().filter(|job| job.waits_for.is_empty()));
        let steps =
            ready.map(|job| jobs::step(context, job, &entries[&job.object], &present, given.contains(&job.object)));
        let jobs = steps.buffered(PARALLEL_REQUESTS).try_collect().await?;

        // A token needs no rights to what its objects do not use.
        let has = |kinds: &[Kind]| stored.keys().chain(entries.keys()).any(|id| kinds.contains(&id.kind));
        let existing_volumes =
            if translation.volumes.is_empty() { Existing::default() } else { Existing::read(context).await? };
        let mut plan = Self {
            context: context.clone(),
            missing_volumes: volumes::find_missing(context, &translation, &existing_volumes).await?,
            existing_volumes,
            bound_volumes: translation.bound_volumes.clone(),
            certificates: CertificateChanges::default(),
            intentions: IntentionChanges::default(),
            jobs,
            removed_jobs: removed_jobs(context, &deleted, &entries, &present.stubs).await?,
            removed_volumes: Vec::new(),
            verdicts: Vec::new(),
            entries: Entries::new(),
        };
        if has(&[Kind::Ingress, Kind::Gateway]) {
            plan.certificates = access::changed_certificates(context, &translation).await?;
        }
        if has(&[Kind::NetworkPolicy]) {
            // A policy that changes applies to all pods at once.
            let changes_policy =
                with_verdict(|verdict| verdict != Verdict::Unchanged).any(|id| id.kind == Kind::NetworkPolicy);
            let rolling_out = if changes_policy { BTreeSet::new() } else { present.rolling_out(&plan.jobs) };
            plan.intentions = access::changed_intentions(context, &translation, &rolling_out).await?;
        }
        if deletes_volumes {
            plan.removed_volumes = translate(context, &stored, Options::default()).await?.claimed;
            plan.removed_volumes.retain(|claim| deleted.contains(&claim.owner));
            if plan.removed_volumes.is_empty() {
                terminal::err(
                    "No applied claim is among these objects. Those deleted earlier need `orch volume delete`",
                );
            } else if !may_erase_volumes {
                volumes::refuse_erasure(context, &plan.removed_volumes).await?;
            }
        }
        Ok(Self { verdicts, entries, ..plan })
    }
}

/// The objects of the namespace after the command, and what becomes of those that it names.
async fn merge(
    context: &Context,
    stored: &Entries,
    request: Request,
) -> anyhow::Result<(Entries, Vec<(ObjectId, Verdict)>)> {
    let Request { mut given, repeated, has_driver, deleted, pruned_app, .. } = request;
    release::keep_generated(stored, &mut given, repeated);
    let is_new_workload = |object: &Object| object.id.kind.is_workload() && !stored.contains_key(&object.id);
    let usual_engine =
        if !has_driver && given.iter().any(is_new_workload) { usual_engine(context).await } else { Engine::Docker };
    let mut changed = Entries::new();
    for mut object in given {
        let id = object.id.clone();
        let earlier = stored.get(&id);
        let settings = &mut object.settings;
        if let Some(earlier) = earlier.map(|earlier| &earlier.object.settings) {
            ensure!(
                ["", &earlier.app].contains(&&*settings.app) || earlier.app.is_empty() || id.kind.is_of_cluster(),
                "{id} belongs to the app {:?}: delete it there first",
                earlier.app
            );
            // Without -app it stays in its app. One that several apps bring stays with the first.
            if !earlier.app.is_empty() {
                settings.app.clone_from(&earlier.app);
            }
            settings.revision = earlier.revision;
        }
        if !has_driver || !id.kind.is_workload() {
            let of_new = if id.kind.is_workload() { usual_engine } else { Engine::Docker };
            settings.engine = earlier.map_or(of_new, |earlier| earlier.object.settings.engine);
        }
        ensure!(
            !object.is_hook() || !object.settings.app.is_empty(),
            "{id} is a hook of Helm, which needs -app for its release"
        );
        let entry = Entry {
            json: object.to_json(),
            object,
            submission: earlier.and_then(|earlier| earlier.submission.clone()),
        };
        let is_twin = changed.insert(id.clone(), entry.clone()).is_some_and(|twin| twin.json != entry.json);
        ensure!(!is_twin, "{id} is given twice, with different content");
    }
    let mut deleted: BTreeSet<ObjectId> = deleted.into_iter().collect();
    let is_pruned = |entry: &&Entry| {
        Some(&entry.object.settings.app) == pruned_app.as_ref() && !changed.contains_key(&entry.object.id)
    };
    let (kept, pruned): (Vec<_>, Vec<_>) =
        stored.values().filter(is_pruned).partition(|entry| entry.object.outlives_app());
    deleted.extend(pruned.into_iter().map(|entry| entry.object.id.clone()));
    release::prepare(context, stored, &mut changed, &deleted).await?;

    let verdict = |entry: &Entry| match stored.get(&entry.object.id) {
        None => Verdict::Created,
        Some(earlier) if earlier.differs_from(entry) => Verdict::Configured,
        Some(_) => Verdict::Unchanged,
    };
    let mut verdicts: Vec<_> = changed.iter().map(|(id, entry)| (id.clone(), verdict(entry))).collect();
    verdicts.extend(kept.into_iter().map(|entry| (entry.object.id.clone(), Verdict::Kept)));
    let mut entries = stored.clone();
    entries.extend(changed);
    for id in deleted {
        let verdict = if entries.remove(&id).is_some() { Verdict::Deleted } else { Verdict::Absent };
        verdicts.push((id, verdict));
    }
    Ok((entries, verdicts))
}

/// A token that may not list the nodes gets Docker.
async fn usual_engine(context: &Context) -> Engine {
    context
        .client
        .nodes(&QueryOptions::default())
        .await
        .ok()
        .and_then(|(nodes, _)| available_engine(&nodes))
        .unwrap_or_default()
}

async fn removed_jobs(
    context: &Context,
    deleted: &BTreeSet<&ObjectId>,
    entries: &Entries,
    stubs: &Stubs,
) -> anyhow::Result<Vec<String>> {
    // A workload of another kind may have taken the name over.
    let kept: BTreeSet<&str> = entries.keys().filter(|id| id.kind.is_workload()).map(|id| id.name.as_str()).collect();
    let mut removed = BTreeSet::new();
    for name in deleted.iter().filter(|id| id.kind.is_workload() && !kept.contains(&*id.name)).map(|id| &id.name) {
        // One that was collected may still have its variable.
        if !stubs.contains_key(name) || jobs::is_own(context, name).await? {
            removed.insert(name.clone());
        }
    }
    let runs = stubs.values().filter(|stub| removed.contains(&stub.parent_id)).map(|stub| stub.id.clone());
    Ok(removed.iter().cloned().chain(runs).collect())
}
