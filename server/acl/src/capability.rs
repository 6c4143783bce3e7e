//! Capabilities: what policies grant.

use std::fmt;
use std::marker::PhantomData;

use serde::{Serialize, Serializer};

/// A kind of capability, of which policies grant sets.
pub trait Capability: Copy + fmt::Debug + 'static {
    /// All capabilities of this kind. There are at most 64.
    const ALL: &'static [Self];
    /// Takes away all others.
    const DENY: Self;

    /// Its name in policies.
    fn name(self) -> &'static str;

    /// Its bit in a set.
    fn bit(self) -> u64;

    /// The capability of this name.
    fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|capability| capability.name() == name)
    }
}

macro_rules! capabilities {
    ($(#[$about:meta])* $kind:ident { $($variant:ident = $name:literal,)+ }) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $kind {
            $(#[doc = concat!("`", $name, "`")] $variant,)+
        }

        impl Capability for $kind {
            const ALL: &'static [Self] = &[$(Self::$variant,)+];
            const DENY: Self = Self::Deny;

            fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            fn bit(self) -> u64 {
                1 << (self as u64)
            }
        }

        impl Serialize for $kind {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.name())
            }
        }
    };
}

capabilities! {
    /// A capability in a namespace.
    NamespaceCapability {
        Deny = "deny",
        ListJobs = "list-jobs",
        ParseJob = "parse-job",
        ReadJob = "read-job",
        SubmitJob = "submit-job",
        DispatchJob = "dispatch-job",
        ReadLogs = "read-logs",
        ReadFs = "read-fs",
        AllocExec = "alloc-exec",
        AllocNodeExec = "alloc-node-exec",
        AllocLifecycle = "alloc-lifecycle",
        SentinelOverride = "sentinel-override",
        CsiRegisterPlugin = "csi-register-plugin",
        CsiWriteVolume = "csi-write-volume",
        CsiReadVolume = "csi-read-volume",
        CsiListVolume = "csi-list-volume",
        CsiMountVolume = "csi-mount-volume",
        HostVolumeCreate = "host-volume-create",
        HostVolumeRegister = "host-volume-register",
        HostVolumeRead = "host-volume-read",
        HostVolumeWrite = "host-volume-write",
        HostVolumeDelete = "host-volume-delete",
        ListScalingPolicies = "list-scaling-policies",
        ReadScalingPolicy = "read-scaling-policy",
        ReadJobScaling = "read-job-scaling",
        ScaleJob = "scale-job",
        SubmitRecommendation = "submit-recommendation",
        RegisterJob = "register-job",
        RevertJob = "revert-job",
        DeregisterJob = "deregister-job",
        PurgeJob = "purge-job",
        EvaluateJob = "evaluate-job",
        PlanJob = "plan-job",
        TagJobVersion = "tag-job-version",
        StableJob = "stable-job",
        FailDeployment = "fail-deployment",
        PauseDeployment = "pause-deployment",
        PromoteDeployment = "promote-deployment",
        UnblockDeployment = "unblock-deployment",
        CancelDeployment = "cancel-deployment",
        SetAllocHealthDeployment = "set-alloc-health-deployment",
        GcAllocation = "gc-allocation",
        PauseAllocation = "pause-allocation",
        ForcePeriodicJob = "force-periodic-job",
        DeleteServiceRegistration = "delete-service-registration",
    }
}

capabilities! {
    /// A capability for node pools.
    NodePoolCapability {
        Deny = "deny",
        Read = "read",
        Write = "write",
        Delete = "delete",
    }
}

capabilities! {
    /// A capability for the host volumes that jobs mount.
    HostVolumeCapability {
        Deny = "deny",
        MountReadOnly = "mount-readonly",
        MountReadWrite = "mount-readwrite",
    }
}

capabilities! {
    /// A capability for the operation of the cluster.
    OperatorCapability {
        Deny = "deny",
        SnapshotSave = "snapshot-save",
        LicenseRead = "license-read",
        KeyringRotate = "keyring-rotate",
        KeyringRead = "keyring-read",
        KeyringDelete = "keyring-delete",
    }
}

capabilities! {
    /// A capability for variables.
    VariableCapability {
        Deny = "deny",
        List = "list",
        Read = "read",
        Write = "write",
        Destroy = "destroy",
    }
}

/// A set of capabilities. A set that contains `deny` grants nothing.
pub struct CapabilitySet<C> {
    bits: u64,
    of: PhantomData<C>,
}

impl<C: Capability> CapabilitySet<C> {
    /// Adds capabilities.
    pub fn extend(&mut self, more: &[C]) {
        self.bits |= more.iter().fold(0, |bits, capability| bits | capability.bit());
    }

    /// Adds the capabilities of another set.
    pub fn merge(&mut self, other: Self) {
        self.bits |= other.bits;
    }

    /// Whether the set grants one of `any`.
    pub fn grants(self, any: &[C]) -> bool {
        !self.is_denied() && any.iter().any(|capability| self.bits & capability.bit() != 0)
    }

    /// Whether the set grants anything.
    pub fn grants_something(self) -> bool {
        !self.is_denied() && self.bits != 0
    }

    /// Whether the set contains `deny`.
    pub fn is_denied(self) -> bool {
        self.bits & C::DENY.bit() != 0
    }

    /// The capabilities of the set.
    pub fn iter(self) -> impl Iterator<Item = C> {
        C::ALL.iter().copied().filter(move |capability| self.bits & capability.bit() != 0)
    }
}

impl<C> Clone for CapabilitySet<C> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<C> Copy for CapabilitySet<C> {}

impl<C> Default for CapabilitySet<C> {
    fn default() -> Self {
        Self { bits: 0, of: PhantomData }
    }
}

impl<C> PartialEq for CapabilitySet<C> {
    fn eq(&self, other: &Self) -> bool {
        self.bits == other.bits
    }
}

impl<C> Eq for CapabilitySet<C> {}

impl<C: Capability> fmt::Debug for CapabilitySet<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(C::name)).finish()
    }
}

impl<C: Capability> FromIterator<C> for CapabilitySet<C> {
    fn from_iter<I: IntoIterator<Item = C>>(capabilities: I) -> Self {
        let bits = capabilities.into_iter().fold(0, |bits, capability| bits | capability.bit());
        Self { bits, of: PhantomData }
    }
}

impl<C: Capability> Serialize for CapabilitySet<C> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter().map(C::name))
    }
}

/// What a policy grants for agents, nodes, the operation of the cluster, quotas or plugins. Of several policies, the greatest
/// level counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Only for plugins.
    List,
    Read,
    /// Includes reading.
    Write,
    /// Nothing, whatever other policies grant.
    Deny,
}

impl Level {
    /// Its name in policies.
    pub const fn name(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Read => "read",
            Self::Write => "write",
            Self::Deny => "deny",
        }
    }

    /// Whether this level includes `needed`.
    pub fn includes(self, needed: Self) -> bool {
        self != Self::Deny && self >= needed
    }
}
