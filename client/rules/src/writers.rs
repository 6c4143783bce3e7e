//! Which allocations of a node must not use a volume together.

use std::sync::Arc;

use orch_model::{AllocId, Allocation};

/// An allocation with its volumes. `D` identifies a directory, which can have several names.
#[derive(Debug, Clone)]
pub struct Holder<D> {
    pub alloc: Arc<Allocation>,
    pub written: Vec<WrittenVolume<D>>,
    /// Whether it was told to stop.
    pub is_stopping: bool,
}

/// A host volume to which an allocation may write.
#[derive(Debug, Clone)]
pub struct WrittenVolume<D> {
    pub name: String,
    /// `None` while its directory is missing.
    pub directory: Option<D>,
    pub is_single_writer: bool,
    pub is_configured: bool,
    /// Whether the job has no `access_mode` for it, and so has not asked for a second writer.
    pub is_unstated: bool,
}

/// Another allocation that writes to a volume which allows one writer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rival {
    pub volume: String,
    pub alloc: AllocId,
    /// Whether both allocations may run anyway. Two jobs have always been able to share a configured volume.
    pub is_tolerated: bool,
}

impl<D: PartialEq> Holder<D> {
    /// The volumes that two allocations should not use together.
    pub fn rivals(&self, other: &Self) -> Vec<Rival> {
        let rival = |volume, is_tolerated| Rival { volume, alloc: other.alloc.id, is_tolerated };
        let is_other_job = self.alloc.job_key() != other.alloc.job_key();
        let pairs = self.written.iter().flat_map(|own| other.written.iter().map(move |theirs| [own, theirs]));
        let host = pairs.filter(|[own, theirs]| own.is_same(theirs)).filter_map(|pair| {
            // Admission misses a writer that is stopping, is submitted at the same moment, or has another name for the volume.
            let are_sole = self.alloc.job.sole_writer && other.alloc.job.sole_writer && pair[1].is_unstated;
            if pair[0].is_unstated && (other.is_stopping || are_sole) {
                return Some(rival(pair[0].name.clone(), false));
            }
            let mut exclusive = pair.into_iter().filter(|claim| claim.is_single_writer).peekable();
            exclusive.peek()?;
            Some(rival(pair[0].name.clone(), is_other_job && exclusive.all(|claim| claim.is_configured)))
        });
        let csi = self.alloc.csi_volumes().filter(|ask| {
            other.alloc.csi_volumes().any(|other_ask| other_ask.key == ask.key && other_ask.usage.excludes(ask.usage))
        });
        host.chain(csi.map(|ask| rival(ask.key.id, false))).collect()
    }
}

impl<D: PartialEq> WrittenVolume<D> {
    fn is_same(&self, other: &Self) -> bool {
        self.name == other.name || self.directory.is_some() && self.directory == other.directory
    }
}
