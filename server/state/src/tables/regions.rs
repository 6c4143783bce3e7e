//! The tables of joined regions, of the tokens with which they join, and of rollouts over regions.

use std::sync::Arc;

use orch_model::region::{Region, RegionDescription, RegionToken};
use orch_model::{JobKey, Timestamp};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::region_rollout::RegionRollout;
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// The time for a new rollout of a job: `now`, unless the clock that has stamped the job's last change was ahead.
    pub fn next_rollout_stamp(&self, job: &JobKey, now: orch_model::Timestamp) -> orch_model::Timestamp {
        let last_change = self.region_rollout(job).map(|last| last.order.id.stamp).max(self.last_local_change(job));
        now.max(last_change.map(|stamp| stamp.plus(orch_model::Nanos(1))).unwrap_or_default())
    }

    /// A joined region. The local region has no record.
    pub fn region(&self, name: &str) -> Option<&Arc<Region>> {
        self.regions.get(name)
    }

    /// All joined regions by name.
    pub fn regions(&self) -> impl Iterator<Item = &Arc<Region>> {
        self.regions.values()
    }

    /// The token with the hash `secret`, or why it does not admit `region`.
    pub fn admit_region(
        &self,
        secret: &[u8; 32],
        region: &RegionDescription,
        now: Timestamp,
    ) -> Result<&RegionToken, String> {
        let RegionDescription { name, cluster_id, .. } = region;
        let admits = |token: &&RegionToken| {
            token.region == *name
                && token.expires_at > now
                && token.used_by.as_ref().is_none_or(|user| user == cluster_id)
        };
        self.region_tokens.get(secret).filter(admits).ok_or_else(|| {
            format!(
                "the token is unknown, used, expired or not for region {name:?}: `orch region join-token` makes one"
            )
        })
    }

    /// The newest rollout of a job over regions. It outlives the job, so that no region brings an older rollout back.
    pub fn region_rollout(&self, job: &JobKey) -> Option<&Arc<RegionRollout>> {
        self.region_rollouts.get(job)
    }

    /// When a user last changed a job in this region alone.
    pub fn last_local_change(&self, job: &JobKey) -> Option<Timestamp> {
        match self.region_rollout(job) {
            Some(rollout) => rollout.overridden_at,
            None => self.job(job).map(|job| job.submit_time),
        }
    }

    pub fn region_rollouts(&self) -> impl Iterator<Item = &Arc<RegionRollout>> {
        self.region_rollouts.values()
    }
}

impl Tx<'_> {
    pub(crate) fn put_region(&mut self, region: Region) {
        let fields = [u64::from(region.absence.is_some()), region.replicated.map_or(0, |index| index.0)];
        self.digest.name(DigestTag::Region, &region.description.name, &fields);
        self.state.regions.insert(region.description.name.clone(), Arc::new(region));
        self.touch(Table::Regions, None);
    }

    pub(crate) fn remove_region(&mut self, name: &str) {
        self.state.regions.remove(name);
        self.digest.name(DigestTag::Gone, name, &[]);
        self.touch(Table::Regions, None);
    }

    /// Stores a token, and removes the expired ones.
    pub(crate) fn put_region_token(&mut self, token: RegionToken) {
        self.digest.name(DigestTag::Region, &token.region, &[token.expires_at.0.cast_unsigned()]);
        let valid = self.state.region_tokens.values().filter(|other| other.expires_at > self.now).cloned();
        self.state.region_tokens = valid.map(|token| (token.secret, token)).collect();
        self.state.region_tokens.insert(token.secret, token);
    }

    pub(crate) fn put_region_rollout(&mut self, rollout: RegionRollout) {
        let fields = [u64::from(rollout.pending.is_some()), rollout.version.map_or(0, |version| version + 1)];
        self.digest.job(DigestTag::RegionRollout, &rollout.order.job, &fields);
        self.state.region_rollouts.insert(rollout.order.job.clone(), Arc::new(rollout));
        self.touch(Table::RegionRollouts, None);
    }

    pub(crate) fn remove_region_rollout(&mut self, job: &JobKey) {
        self.state.region_rollouts.remove(job);
        self.digest.job(DigestTag::Gone, job, &[]);
        self.touch(Table::RegionRollouts, None);
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.regions().try_for_each(|region| writer.put(RecordTag::Region, &**region))?;
    state.region_tokens.values().try_for_each(|token| writer.put(RecordTag::RegionToken, token))?;
    state.region_rollouts().try_for_each(|rollout| writer.put(RecordTag::RegionRollout, &**rollout))
}

pub(crate) fn load(loader: &mut SnapshotLoader, region: Region) {
    loader.state.regions.insert(region.description.name.clone(), Arc::new(region));
}

pub(crate) fn load_token(loader: &mut SnapshotLoader, token: RegionToken) {
    loader.state.region_tokens.insert(token.secret, token);
}

pub(crate) fn load_rollout(loader: &mut SnapshotLoader, rollout: RegionRollout) {
    loader.state.region_rollouts.insert(rollout.order.job.clone(), Arc::new(rollout));
}
