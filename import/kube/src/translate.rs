//! All objects of a namespace → jobs, and what those need.
//!
//! Data and storage are read first, then the workloads, and then the objects that choose workloads by name or by labels.

use std::collections::{BTreeMap, BTreeSet};

use orch_import::{JobFile, MAX_JOB_BYTES, Message, Secrets, Siting, Volume, constraint, group_bytes};
use orch_model::mesh::Intention;

use crate::claims::{Backing, Claim, ClaimedVolume};
use crate::config::SecretValues;
use crate::field::Field;
use crate::object::{Kind, Object, ObjectId};
use crate::report::Report;
use crate::routes::Routes;
use crate::selector::PodIndex;
use crate::surroundings::{self, Surroundings};
use crate::workload::{self, Workload, Workloads, variable_path};
use crate::{autoscaler, hooks, kinds, policy, service};

/// Of a namespace.
const MAX_OBJECTS: usize = 5000;
const MAX_VOLUMES: usize = 5000;
/// Any user may write, as with the provisioners of Kubernetes that make directories.
const VOLUME_MODE: &str = "0777";

#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Whether warnings are errors.
    pub is_strict: bool,
    /// Whether a workload may wait for an object that a later command applies.
    pub may_wait: bool,
}

#[derive(Debug)]
pub struct TranslatedJob {
    pub object: ObjectId,
    pub file: JobFile,
    /// The variable at [`variable_path`], if the job has secrets.
    pub variable: Option<Secrets>,
    /// Those with the job as their destination.
    pub intentions: Vec<Intention>,
    /// The missing objects, without which the job must not be submitted.
    pub waits_for: Vec<String>,
    /// Whether each submission of another text runs it once more.
    pub runs_once: bool,
    /// Such a job has no `depends_on`, so whoever submits it waits for the hooks.
    pub is_periodic: bool,
    pub phase: hooks::Phase,
}

#[derive(Debug, Default)]
pub struct Translation {
    /// In the order in which they are to be submitted.
    pub jobs: Vec<TranslatedJob>,
    /// Those that the jobs mount.
    pub volumes: Vec<Volume>,
    /// For a registered volume, the host name of its node, if the object gives one.
    pub hosts: BTreeMap<String, String>,
    /// Also of the claims that no job mounts.
    pub claimed: Vec<ClaimedVolume>,
    /// The names of the PersistentVolumes that those claims have.
    pub bound_volumes: BTreeSet<String>,
    /// Variables of the namespace `default`.
    pub certificates: Vec<Secrets>,
    /// The jobs that each of the other objects concerns.
    pub effects: BTreeMap<ObjectId, BTreeSet<String>>,
    pub warnings: Vec<Message>,
}

/// # Errors
/// All messages, if at least one of them is a refusal.
pub fn translate(objects: &[Object], namespace: &str, options: &Options) -> Result<Translation, Vec<Message>> {
    translate_with(objects, namespace, options, SecretValues::Given)
}

/// For objects in a repository, whose Secrets must have no values. The variable of each job lists the items `NAME.KEY` that
/// a user has to write: those that a workload names, and those that a Secret declares.
///
/// # Errors
/// As [`translate`].
pub fn translate_without_secrets(objects: &[Object], namespace: &str) -> Result<Translation, Vec<Message>> {
    translate_with(objects, namespace, &Options::default(), SecretValues::External)
}

fn translate_with(
    objects: &[Object],
    namespace: &str,
    options: &Options,
    secrets: SecretValues,
) -> Result<Translation, Vec<Message>> {
    let report = Report::new(options.is_strict);
    let mut translation = Translation::default();
    if objects.len() > MAX_OBJECTS {
        report.fail(format!("a namespace can have {MAX_OBJECTS} objects"));
    } else {
        let mut sorted: Vec<&Object> = objects.iter().collect();
        sorted.sort_by_key(|object| &object.id);
        for twins in sorted.windows(2).filter(|pair| pair[0].id == pair[1].id) {
            let root = Field::of(twins[1], &report);
            root.skip();
            root.fail(format!("{} is given twice", twins[1].id));
        }
        translate_sorted(&sorted, surroundings::read(&sorted, namespace, secrets, &report), options, &mut translation);
    }
    Ok(Translation { warnings: report.finish()?, ..translation })
}

fn translate_sorted<'a>(
    objects: &[&'a Object],
    mut surroundings: Surroundings<'a>,
    options: &Options,
    translation: &mut Translation,
) {
    let Surroundings { namespace, report, .. } = surroundings;
    let of_kind = |kind: Kind| objects.iter().copied().filter(move |object| object.id.kind == kind);
    let mut workloads = Workloads { all: Vec::new(), pods: PodIndex::default(), by_name: BTreeMap::new() };
    for object in objects.iter().filter(|object| object.id.kind.is_workload()) {
        let workload = kinds::read(object, &mut surroundings);
        if let Some(other) = workloads.by_name.insert(&object.id.name, workloads.all.len()) {
            let other = &workloads.all[other].site.object.id;
            workload.site.fail(format!("{other} has the same name, and both would be the job {:?}", object.id.name));
        }
        workloads.pods.push(workload.labels.clone());
        workloads.all.push(workload);
    }

    of_kind(Kind::HorizontalPodAutoscaler).for_each(|object| autoscaler::apply(object, &mut workloads, report));
    of_kind(Kind::PodDisruptionBudget).for_each(|object| workload::apply_budget(object, &mut workloads, report));
    let services =
        of_kind(Kind::Service).map(|object| (&*object.id.name, service::apply(object, &mut workloads, report)));
    let services: BTreeMap<_, _> = services.collect();
    let mut routes = Routes::new(&surroundings, &services);
    of_kind(Kind::Gateway).for_each(|object| routes.add_gateway(object));
    of_kind(Kind::Ingress).for_each(|object| routes.add_ingress(object));
    of_kind(Kind::HTTPRoute).for_each(|object| routes.add_http_route(object));
    translation.certificates = routes.finish(&mut workloads);
    policy::apply(of_kind(Kind::NetworkPolicy), &mut workloads, namespace, report);

    let mut workloads = workloads.all;
    let service_names = services.keys().copied().collect();
    workloads.iter_mut().for_each(|workload| workload.finish(&service_names));
    let shared = orch_import::volumes_of_several_groups(workloads.iter().map(|workload| &workload.job));
    workloads.iter_mut().for_each(|workload| orch_import::state_several_writers(&mut workload.job, &shared));
    let claims =
        surroundings.claims.values().flatten().chain(workloads.iter().flat_map(|workload| &workload.own_claims));
    translation.claimed = claims.map(|claim| claim.volume.clone()).collect();
    translation.bound_volumes = surroundings.storage.bound_volumes().map(str::to_owned).collect();
    hooks::order(&mut workloads);
    for workload in &workloads {
        for object in &workload.related {
            translation.effects.entry(object.clone()).or_default().insert(workload.job.name.clone());
        }
        if let Some(missing) = workload.waits_for.first() {
            let message = format!("{} needs {missing}", workload.site.object.id);
            if options.may_wait {
                workload.site.warn(format!("{message}, and waits until that is applied"));
            } else {
                let is_external = surroundings.secrets == SecretValues::External && missing.starts_with("Secret/");
                let advice = if is_external { ": declare its keys in a Secret with empty values" } else { "" };
                workload.site.fail(format!("{message}, which is missing{advice}"));
            }
        }
    }
    add_volumes(&workloads, translation, report);
    if !report.has_errors() {
        translation.jobs = workloads.into_iter().filter_map(write).collect();
    }
}

/// A claim gets its volume once a workload needs it, because the workload says which nodes will do.
fn add_volumes(workloads: &[Workload<'_>], translation: &mut Translation, report: &Report) {
    let ready = || workloads.iter().filter(|workload| workload.waits_for.is_empty());
    let mut jobs = Vec::new();
    let mut wanted: BTreeMap<String, &Claim> = BTreeMap::new();
    for workload in ready().filter(|workload| !workload.claims.is_empty()) {
        let is_per_instance = workload.claims.iter().any(|claim| claim.volume.is_per_instance);
        for index in 0..if is_per_instance { workload.max_replicas() } else { 1 } {
            // Only what decides about nodes: one instance, with the volumes of its index.
            let mut group =
                orch_model::job::TaskGroup { constraints: workload.group().constraints.clone(), ..Default::default() };
            let driver = format!("${{attr.driver.{}}}", workload.site.object.settings.engine.name());
            group.constraints.insert(0, constraint(&driver, "is_set", ""));
            for claim in &workload.claims {
                let name = &claim.volume.name;
                let name = if claim.volume.is_per_instance { format!("{name}[{index}]") } else { name.clone() };
                let request = orch_model::job::VolumeRequest { source: name.clone(), ..claim.request(&name) };
                group.volumes.insert(name.clone(), request);
                wanted.insert(name, claim);
            }
            if wanted.len() > MAX_VOLUMES {
                return report.fail(format!("the jobs of a namespace can have {MAX_VOLUMES} volumes"));
            } else if !report.spend(256 * (group.constraints.len() + group.volumes.len())) {
                return;
            }
            jobs.push(orch_model::Job { task_groups: vec![group].into(), ..Default::default() });
        }
    }
    let sitings = Siting::of_all(&jobs);
    for (name, claim) in wanted {
        if let Backing::Directory { host: Some(host), .. } = &claim.backing {
            translation.hosts.insert(name.clone(), host.clone());
        }
        let volume = claim.given_volume(&name).unwrap_or_else(|| sitings[&*name].new_volume(&name, VOLUME_MODE));
        if !report.spend(volume.text.len()) {
            return;
        }
        translation.volumes.push(volume);
    }
}

fn write(workload: Workload<'_>) -> Option<TranslatedJob> {
    let phase = hooks::phase(&workload);
    let Workload { job, site, items, intentions, waits_for, .. } = workload;
    if group_bytes(&job.task_groups[0]) > MAX_JOB_BYTES {
        site.fail(format!(
            "its job would have more than {} MiB, with all that it copies from other objects",
            MAX_JOB_BYTES >> 20
        ));
        return None;
    }
    let text = orch_jobspec::write(&job).map_err(|error| site.fail(format!("it gives no job: {error}"))).ok()?;
    let variable = Secrets { path: variable_path(&job.name), items, external: Vec::new() };
    Some(TranslatedJob {
        object: site.object.id.clone(),
        runs_once: job.is_batch() && job.periodic.is_none(),
        is_periodic: job.periodic.is_some(),
        variable: Some(variable).filter(|variable| !variable.items.is_empty()),
        file: JobFile { name: job.name, text },
        phase,
        intentions,
        waits_for: waits_for.into_iter().collect(),
    })
}
