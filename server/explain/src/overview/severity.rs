//! The kinds of problems.

/// How bad a problem is. The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    NoLeader,
    /// Before the jobs, whose problems it often causes.
    LostNode,
    /// The cluster has less tolerance than it was built with.
    AbsentServer,
    /// The engine of running tasks does not answer.
    UnhealthyDriver,
    ReadOnlyDisk,
    /// The ingress or the relay of a node.
    FailedProxy,
    UnreachableInstance,
    /// Tokens that were deleted in the authoritative region stay valid meanwhile.
    Replication,
    /// Requests need no token.
    Open,
    /// Batch work fails there, and succeeds on other nodes.
    AvoidedNode,
    FailingJob,
    DegradedJob,
    WaitingJob,
    UnservedRoute,
    /// It gets no readings.
    BlindAutoscaler,
    /// The first in line has kept room idle for an hour, and gained none.
    StalledReservation,
    ExpiringCertificate,
    FailedCertificateOrder,
    FailedBackup,
    FailedSource,
    /// That of a Compose project or a pack.
    UnappliedRevision,
    UnavailableVolume,
    /// An instance runs on another volume than the one that has its data.
    SwitchedVolume,
    /// A deployment has failed, and the former version runs again.
    Revert,
    FailedNotifier,
    /// One that is paused, or whose canaries wait for their promotion.
    HeldDeployment,
    Drain,
    /// A template or upstream relies on a service of another namespace without naming that.
    UnnamedNamespace,
    /// A stored job that admission would refuse if it were new.
    RiskyJob,
    /// A CSI plugin whose job does not say whether a detach is a fence.
    UndeclaredFence,
    /// A node without allocations, such as one that was drained and then shut down.
    LostEmptyNode,
    FullNode,
    WrongClock,
    FullDisk,
    LowDisk,
    ImpairedMesh,
    Unenforced,
    /// Backups cannot restore the secrets.
    NoRecoveryKey,
}

impl Severity {
    /// The name of its alerts. Severities between which one problem moves share it. Receivers match on these names.
    pub const fn alert_kind(self) -> &'static str {
        match self {
            Self::NoLeader => "NoLeader",
            Self::LostNode | Self::LostEmptyNode => "NodeLost",
            Self::Replication => "ReplicationFailed",
            Self::FailingJob | Self::DegradedJob | Self::WaitingJob => "JobUnhealthy",
            Self::UnservedRoute => "RouteUnserved",
            Self::BlindAutoscaler => "AutoscalerLacksData",
            Self::ReadOnlyDisk => "DiskReadOnly",
            Self::FailedProxy => "ProxyDown",
            Self::UnreachableInstance => "InstanceUnreachable",
            Self::AvoidedNode => "NodeAvoided",
            Self::StalledReservation => "ReservationStalled",
            Self::ExpiringCertificate => "CertificateExpiring",
            Self::FailedCertificateOrder => "CertificateOrderFailed",
            Self::FailedBackup => "BackupFailed",
            Self::FailedSource => "SourceFailed",
            Self::UnappliedRevision => "RevisionNotApplied",
            Self::UnavailableVolume => "VolumeUnavailable",
            Self::SwitchedVolume => "VolumeSwitched",
            Self::AbsentServer => "ServerAbsent",
            Self::UnhealthyDriver => "DriverUnhealthy",
            Self::Revert => "JobReverted",
            Self::FailedNotifier => "NotifierFailed",
            Self::HeldDeployment => "DeploymentHeld",
            Self::Drain => "NodeDraining",
            Self::UnnamedNamespace => "NamespaceUnnamed",
            Self::RiskyJob => "JobAtRisk",
            Self::UndeclaredFence => "FenceUndeclared",
            Self::FullNode => "NodeFull",
            Self::WrongClock => "ClockWrong",
            Self::FullDisk | Self::LowDisk => "DiskFull",
            Self::ImpairedMesh => "MeshImpaired",
            Self::Unenforced => "LimitsUnenforced",
            Self::Open => "ClusterOpen",
            Self::NoRecoveryKey => "RecoveryKeyMissing",
        }
    }
}
