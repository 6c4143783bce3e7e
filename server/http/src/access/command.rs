//! The last check before a write: a command about another namespace or pool than the route was authorised for is refused.

use orch_model::Namespace;
use orch_state::Command;

use super::Target;

/// The namespace or node pool that a command names.
pub(crate) fn target(command: &Command) -> Option<Target> {
    let namespace: &Namespace = match command {
        Command::RegisterJob(command) => &command.job.namespace,
        Command::DeregisterJob(command) => &command.job.namespace,
        Command::EvaluateJob(command) => &command.job.namespace,
        Command::SetJobStability(command) => &command.key.namespace,
        Command::RevertJob(command) => &command.key.namespace,
        Command::ScaleJob(command) => &command.key.namespace,
        Command::Autoscale(command) => &command.job.job.namespace,
        Command::AdvanceJob(command) => &command.job.job.namespace,
        Command::RetryJob(command) => &command.key.namespace,
        Command::ChangeRecommendations(command) => &command.job_key().namespace,
        Command::DispatchJob(command) => &command.job.namespace,
        Command::LaunchJob(command) => &command.job.namespace,
        Command::RollOutVariables(command) => &command.key.namespace,
        Command::TagJobVersion(command) => &command.key.namespace,
        Command::ChangeRollout(command) => &command.job_key()?.namespace,
        Command::ChangeCsiVolume(command) => &command.key().namespace,
        Command::AdvanceAttachment(command) => &command.volume.namespace,
        Command::ForceDetach(command) => &command.volume.namespace,
        Command::PutNodePool(command) => return Some(Target { name: command.pool.name.clone(), ..Target::default() }),
        Command::ChangeVariable(command) => {
            return Some(Target { name: command.path.clone(), ..Target::in_namespace(&command.namespace) });
        }
        // They name records by ID, whose namespace the router has checked, or belong to no namespace.
        Command::FormCluster(_)
        | Command::RegisterNode(_)
        | Command::DescribeNode(_)
        | Command::NodeTransitions(_)
        | Command::SetEligibility(_)
        | Command::EvaluateNode(_)
        | Command::PurgeNode(_)
        | Command::ApplyPlans(_)
        | Command::UpdateAllocs(_)
        | Command::StopAlloc(_)
        | Command::PutEvals(_)
        | Command::Reap(_)
        | Command::SetSchedulerConfig(_)
        | Command::SetAutopilot(_)
        | Command::RaiseVersion(_)
        | Command::ChangeDeployment(_)
        | Command::SetAllocHealth(_)
        | Command::RescheduleAllocs(_)
        | Command::CheckDigest(_)
        | Command::PutHostVolume(_)
        | Command::DeleteHostVolume(_)
        | Command::MoveVolumes(_)
        | Command::DeleteVolumeClaim(_)
        | Command::RestoreState(_)
        | Command::ConfirmMounts(_)
        | Command::PutNamespace(_)
        | Command::DeleteNamespace(_)
        | Command::DeleteNodePool(_)
        | Command::SetDrain(_)
        | Command::MigrateAllocs(_)
        | Command::CompleteDrain(_)
        | Command::ChangeRootKeys(_)
        | Command::AddSigningKey(_)
        | Command::ChangeAcl(_)
        | Command::ChangeLogin(_)
        | Command::ChangeQuota(_)
        | Command::ChangeRegion(_)
        | Command::Replicate(_)
        | Command::CreateAuthority(_)
        | Command::ChangeAuthority(_)
        | Command::CloseCluster(_)
        | Command::CreateJoinToken(_)
        | Command::EnrolAgent(_)
        | Command::RevokeAgent(_)
        | Command::RequireCertificates(_) => return None,
    };
    Some(Target::in_namespace(namespace))
}
