//! Records with a namespace that paths name by their ID alone.

use orch_model::ids::VolumeClaimId;
use orch_model::{AllocId, DeploymentId, EvalId, HostVolumeId, Namespace};
use orch_state::State;

/// The kind of a record whose namespace decides about access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Object {
    Alloc,
    Eval,
    Deployment,
    HostVolume,
    VolumeClaim,
    /// The `scaling` block of a group. Its ID contains namespace and job.
    ScalingPolicy,
    Recommendation,
}

impl Object {
    /// The namespace of the record with this ID; `None` if it does not exist.
    pub(crate) fn namespace(self, id: &str, state: &State) -> Option<Namespace> {
        match self {
            Self::Alloc => state.alloc(&id.parse::<AllocId>().ok()?).map(|alloc| alloc.job.namespace.clone()),
            Self::Eval => state.eval(&id.parse::<EvalId>().ok()?).map(|eval| eval.namespace.clone()),
            Self::Deployment => state
                .deployment(&id.parse::<DeploymentId>().ok()?)
                .map(|deployment| deployment.job_key().namespace.clone()),
            Self::HostVolume => {
                state.host_volume(&id.parse::<HostVolumeId>().ok()?).map(|volume| volume.namespace.clone())
            }
            Self::VolumeClaim => {
                let id: VolumeClaimId = id.parse().ok()?;
                state.volume_claims().find(|claim| claim.id == id).map(|claim| claim.job.namespace.clone())
            }
            Self::ScalingPolicy => None,
            Self::Recommendation => state
                .recommendations()
                .find(|recommendation| recommendation.id == id)
                .map(|recommendation| recommendation.namespace.clone()),
        }
    }
}
