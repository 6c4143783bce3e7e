//! Allocations of a group that have no node: for lack of resources or quota, or after an eviction.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::why::{NearMiss, Reason, ReasonCode};
use orch_model::allocation::StopReason;
use orch_model::{Allocation, Timestamp};

use super::attributes::unknown_attribute;
use super::group::Group;
use crate::reasons::{Reasons, Weight};
use crate::wording::{count, job_name, verb};

impl Group<'_> {
    pub(super) fn add_unplaced(&self, reasons: &mut Reasons) {
        let Some(unplaced) = self.unplaced else { return };
        let number = unplaced.count as usize;
        if let Some(limit) = self.state.job_row(&self.job.key()).and_then(|row| self.state.parent_limit(row)) {
            return reasons.add(
                Weight::Waiting,
                ReasonCode::Queued,
                format!("The job waits, because {limit}"),
                Timestamp::NONE,
            );
        }
        if let Some(exceeded) = unplaced.explanation.quota_exhausted.first() {
            let namespace = self.job.namespace.as_str();
            let text = format!(
                "{} {} for the quota of namespace {namespace:?}: {exceeded}",
                count(number, "allocation"),
                verb(number, "waits", "wait")
            );
            return reasons.add(Weight::Stuck, ReasonCode::OverQuota, text, Timestamp::NONE);
        }
        let mut text = match number {
            0 => "No node can run the group".to_owned(),
            _ => format!("{} {} no node", count(number, "allocation"), verb(number, "has", "have")),
        };
        if let Some(cause) = self.unreachable_volume() {
            return reasons.push(Weight::Stuck, Reason { text: format!("{text}: {}", cause.text), ..cause });
        }
        match self.excluded.first() {
            Some(most) => {
                let nodes = usize::try_from(most.nodes).unwrap_or(usize::MAX);
                text.push_str(&format!(": {} on {}", most.reason, count(nodes, "node")));
            }
            None => text.push_str(&format!(": there are no nodes in node pool {:?}", self.job.node_pool)),
        }
        let nodes = self.state.nodes().map(|node| &*node.described);
        if let Some(unknown) = self.excluded.first().and_then(|most| unknown_attribute(nodes, &most.reason)) {
            text.push_str(&format!("; {unknown}"));
        } else if let Some(nearest) = unplaced.near_misses.first() {
            let nodes = count(nearest.nodes as usize, "node");
            text.push_str(&format!("; it would fit on {nodes} {}", near_miss(nearest).change));
        }
        reasons.add(Weight::Stuck, ReasonCode::Unplaced, text, Timestamp::NONE);
    }

    /// Why a group lacks allocations for the sake of another group.
    pub(super) fn add_other_groups(&self, reasons: &mut Reasons) {
        let wanted = self.allocs.iter().filter(|alloc| !alloc.is_terminal() || alloc.has_finished());
        if self.unplaced.is_some() || self.runs_on_every_node() || wanted.count() >= self.desired() {
            return;
        }
        if self.waits_for_others {
            let text = "The job has all_at_once, so this group waits until the others have nodes";
            reasons.add(Weight::Waiting, ReasonCode::Queued, text.to_owned(), Timestamp::NONE);
        }
        let of_others = self.deployment.filter(|deployment| !deployment.groups.contains_key(&self.spec.name));
        if let Some(deployment) = of_others
            && self.state.job_row(&self.job.key()).is_some_and(|row| row.is_halted_by(deployment, self.spec))
        {
            let text = format!("No allocation is added, because deployment {} is {}", deployment.id, deployment.status);
            reasons.add(Weight::Waiting, ReasonCode::FailedDeployment, text, Timestamp::NONE);
        }
    }

    /// Allocations that were evicted for other jobs and wait for a node.
    pub(super) fn add_evicted(&self, reasons: &mut Reasons) {
        if self.unplaced.is_none() {
            return;
        }
        let is_waiting =
            |alloc: &&&Arc<Allocation>| alloc.stop_reason == Some(StopReason::Preempted) && self.state.is_latest(alloc);
        let mut evicted: BTreeMap<String, usize> = BTreeMap::new();
        for alloc in self.allocs.iter().filter(is_waiting) {
            *evicted.entry(job_name(self.state, alloc.preempted_by())).or_default() += 1;
        }
        for (job, number) in evicted {
            let text = format!("{} {} evicted for {job}", count(number, "allocation"), verb(number, "was", "were"));
            reasons.add(Weight::Stuck, ReasonCode::Evicted, text, Timestamp::NONE);
        }
    }
}

pub(super) fn near_miss(near_miss: &orch_model::evaluation::NearMiss) -> NearMiss {
    let change = near_miss.change.replacen("if they ", verb(near_miss.nodes as usize, "if it ", "if they "), 1);
    NearMiss { change, nodes: u64::from(near_miss.nodes) }
}
