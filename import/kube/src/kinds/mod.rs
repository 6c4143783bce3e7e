//! The kinds that become jobs.

mod batch;

use crate::claims::{self, ClaimedVolume};
use crate::field::Field;
use crate::object::{Kind, Object, is_label};
use crate::pod;
use crate::selector::Selector;
use crate::surroundings::Surroundings;
use crate::workload::{self, Rollout, Workload};

pub(crate) fn read<'a>(object: &'a Object, surroundings: &mut Surroundings<'a>) -> Workload<'a> {
    let root = Field::of(object, surroundings.report);
    let mut workload = workload::empty(root.site(), surroundings.namespace);
    let kind = object.id.kind;
    if kind == Kind::Pod {
        let policy = pod::read(&root, &mut workload, surroundings);
        if policy == "Always" {
            workload.rollout = Some(Rollout::one_at_a_time(root.site()));
        } else {
            batch::of_pod(policy, &mut workload);
        }
        return workload;
    }
    root.skip_metadata();
    let spec = root.part("spec", kind.name());
    match kind {
        Kind::Job => batch::job(spec, &mut workload, surroundings),
        Kind::CronJob => batch::cron_job(&spec, &mut workload, surroundings),
        _ => replicated(&spec, &mut workload, surroundings),
    }
    workload
}

/// The kinds that keep a number of pods running.
fn replicated<'a>(spec: &Field<'a>, workload: &mut Workload<'a>, surroundings: &mut Surroundings<'a>) {
    let kind = workload.kind();
    if kind == Kind::DaemonSet {
        workload.job.r#type = "system".to_owned();
    } else {
        workload.group_mut().count = spec.get("replicas").count().unwrap_or(1);
    }
    if kind == Kind::StatefulSet {
        stateful_set(spec, workload, surroundings);
    }
    workload.rollout = Some(Rollout::read(spec, kind));
    let template = spec.get("template").named("Template");
    if pod::read(&template, workload, surroundings) != "Always" {
        template.fail(format!("the pods of a {} need the `restartPolicy` Always", kind.name()));
    }
    let written = spec.get("selector");
    let site = written.site();
    let selector =
        if kind == Kind::ReplicationController { Selector::of_map(&written) } else { Selector::read(written) };
    if !selector.matches(&workload.labels) {
        site.fail("it does not match the labels of the template");
    }
}

fn stateful_set<'a>(spec: &Field<'a>, workload: &mut Workload<'a>, surroundings: &mut Surroundings<'a>) {
    let id = &spec.object.id;
    let policy = spec.get("podManagementPolicy");
    if policy.choice(&["OrderedReady", "Parallel"]) == "OrderedReady" && workload.group().count > 1 {
        policy.warn("the instances start together, not in their order; updates replace one at a time");
    }
    let first = spec.get("ordinals").get("start");
    if first.count().is_some_and(|first| first > 0) {
        first.refuse("instances count from 0");
    }
    let retention = spec.get("persistentVolumeClaimRetentionPolicy");
    if ["whenDeleted", "whenScaled"].map(|when| retention.get(when).choice(&["Retain", "Delete"])).contains(&"Delete") {
        retention.warn("the volumes stay until `delete -volumes`");
    }
    for template in spec.get("volumeClaimTemplates").list() {
        ["apiVersion", "kind", "status"].into_iter().for_each(|name| template.get(name).skip());
        let metadata = template.get("metadata");
        metadata.skip();
        let label = metadata.get("name").checked(is_label, "a name of lower-case letters, digits and `-`");
        let stem = format!("{label}-{}", id.name);
        let prefix = format!("{stem}-");
        let mut similar = surroundings.claims.range(&*prefix..).map_while(|(name, _)| name.strip_prefix(&prefix));
        if similar.any(|index| index.parse::<u32>().is_ok()) {
            template.refuse("each instance gets a new volume, not the claim of its name that is applied");
        }
        let name = claims::volume_name(&stem, surroundings.namespace);
        let volume = ClaimedVolume { owner: id.clone(), name, is_per_instance: true, is_retained: false };
        if let Ok(claim) = surroundings.storage.claim(template.get("spec"), volume) {
            workload.group_mut().volumes.insert(label.to_owned(), claim.request(label));
            workload.claims.push(claim.clone());
            workload.own_claims.push(claim);
        }
    }
}
