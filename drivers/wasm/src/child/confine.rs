//! Drops all privileges that the program does not need, so that a vulnerability in the engine exposes little besides
//! the task's own files.

use std::path::Path;

use landlock::{
    ABI, Access, AccessFs, AccessNet, BitFlags, NetPort, PathBeneath, PathFd, Ruleset, RulesetAttr, RulesetCreatedAttr,
    RulesetError, RulesetStatus, Scope,
};
use orch_host::confine::{become_nobody, become_user};
use rustix::thread::{CapabilitySet, CapabilitySets};

use super::code::CodeFile;
use super::grants::OpenDir;
use crate::plan::{RunPlan, TaskUser};

/// Newest supported version of Landlock. Older kernels apply the rules that they support.
const LANDLOCK_ABI: ABI = ABI::V6;
/// Files that resolving host names and verifying certificates need.
const NETWORK_FILES: [&str; 17] = [
    "/etc/resolv.conf",
    "/etc/hosts",
    "/etc/host.conf",
    "/etc/nsswitch.conf",
    "/etc/gai.conf",
    "/run/NetworkManager/resolv.conf",
    "/run/resolvconf",
    "/run/systemd/resolve",
    "/etc/ca-certificates",
    "/etc/ssl",
    "/etc/pki",
    "/etc/ld.so.cache",
    "/lib",
    "/lib64",
    "/usr/lib",
    "/usr/share/ca-certificates",
    "/var/lib/ca-certificates",
];

/// Restricts access to files and ports, changes to the task's user and drops capabilities, irrevocably.
///
/// Must be called before other threads are started, because the restrictions apply to the calling thread and the
/// threads that it starts. Returns warnings about restrictions that the host does not support.
pub(super) fn confine(plan: &RunPlan, dirs: &[OpenDir], code: &CodeFile) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    match restrict(plan, dirs, code) {
        Ok(RulesetStatus::NotEnforced) => {
            warnings.push(
                "this kernel has no Landlock: only the Wasm engine prevents access to other files of the host"
                    .to_owned(),
            );
        }
        Ok(RulesetStatus::FullyEnforced | RulesetStatus::PartiallyEnforced) => {}
        Err(error) => return Err(format!("cannot restrict the process with Landlock: {error}")),
    }
    let kept = match &plan.user {
        // Its files belong to the default user of `exec`, so that tasks of a group can share them. The capability opens
        // the files of other owners within its own directories, such as a volume of root.
        TaskUser::Default => {
            rustix::thread::set_keep_capabilities(true)
                .map_err(|error| format!("cannot keep capabilities: {error}"))?;
            become_nobody().map_err(|error| format!("cannot change to user nobody: {}", error.errno))?;
            CapabilitySet::DAC_OVERRIDE
        }
        TaskUser::Named(Some(user)) => {
            become_user(user).map_err(|error| format!("cannot change to user {}: {}", user.uid, error.errno))?;
            CapabilitySet::empty()
        }
        TaskUser::Named(None) => CapabilitySet::empty(),
    };
    keep_only(kept)?;
    Ok(warnings)
}

/// Leaves the process nothing but the files that it has open. Must be called before other threads are started.
pub(super) fn confine_compiler() -> Result<(), String> {
    let restrict = || {
        let rules = Ruleset::default()
            .handle_access(AccessFs::from_all(LANDLOCK_ABI))?
            .handle_access(AccessNet::from_all(LANDLOCK_ABI))?
            .scope(Scope::from_all(LANDLOCK_ABI))?;
        rules.create()?.restrict_self()
    };
    restrict().map_err(|error| format!("cannot restrict the process with Landlock: {error}"))?;
    become_nobody().map_err(|error| format!("cannot change to user nobody: {}", error.errno))?;
    keep_only(CapabilitySet::empty())
}

fn keep_only(wanted: CapabilitySet) -> Result<(), String> {
    let set = || {
        let kept = rustix::thread::capabilities(None)?.permitted & wanted;
        // The kernel clears the ambient set together with the inheritable one.
        let sets = CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() };
        rustix::thread::set_capabilities(None, sets)
    };
    set().map_err(|error| format!("cannot drop capabilities: {error}"))
}

fn restrict(plan: &RunPlan, dirs: &[OpenDir], code: &CodeFile) -> Result<RulesetStatus, RulesetError> {
    let mut net = BitFlags::from(AccessNet::BindTcp);
    if plan.allowed_hosts.is_empty() {
        net |= AccessNet::ConnectTcp;
    }
    let mut rules = Ruleset::default()
        .handle_access(AccessFs::from_all(LANDLOCK_ABI))?
        .handle_access(net)?
        .scope(Scope::from_all(LANDLOCK_ABI))?
        .create()?
        .add_rule(PathBeneath::new(code, AccessFs::ReadFile))?;
    let denied = AccessFs::Execute | AccessFs::MakeChar | AccessFs::MakeBlock;
    for OpenDir { fd, guest: _, read_only } in dirs {
        let access = if *read_only { AccessFs::from_read(LANDLOCK_ABI) } else { AccessFs::from_all(LANDLOCK_ABI) };
        rules = rules.add_rule(PathBeneath::new(fd, access & !denied))?;
    }
    for port in &plan.ports {
        rules = rules.add_rule(NetPort::new(*port, AccessNet::BindTcp))?;
    }
    if !plan.allowed_hosts.is_empty() {
        for path in NETWORK_FILES {
            let Ok(fd) = PathFd::new(path) else { continue };
            let access =
                if Path::new(path).is_dir() { AccessFs::from_read(LANDLOCK_ABI) } else { AccessFs::ReadFile.into() };
            rules = rules.add_rule(PathBeneath::new(fd, access))?;
        }
    }
    Ok(rules.restrict_self()?.ruleset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_of_common_distributions_are_readable() {
        // Landlock checks the targets of links, so these are the files that links in /etc/ssl and /etc/pki lead to.
        for file in [
            "/etc/ssl/certs/ca-certificates.crt",
            "/usr/share/ca-certificates/mozilla/ISRG_Root_X1.crt",
            "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
            "/var/lib/ca-certificates/ca-bundle.pem",
            "/etc/ca-certificates/extracted/tls-ca-bundle.pem",
        ] {
            assert!(NETWORK_FILES.iter().any(|path| Path::new(file).starts_with(path)), "{file}");
        }
    }
}
