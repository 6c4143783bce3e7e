//! Drops all privileges that the program does not need, so that a vulnerability in the engine exposes little besides
//! the task's own files.

use std::path::Path;

use caps::CapSet;
use landlock::{
    ABI, Access, AccessFs, AccessNet, BitFlags, NetPort, PathBeneath, PathFd, Ruleset, RulesetAttr, RulesetCreatedAttr,
    RulesetError, RulesetStatus, Scope,
};
use orch_host::confine::become_user;

use super::grants::OpenDir;
use crate::plan::RunPlan;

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

/// Restricts access to files and ports, changes to the task's user and drops all capabilities, irrevocably.
///
/// Must be called before other threads are started, because the restrictions apply to the calling thread and the
/// threads that it starts. Returns warnings about restrictions that the host does not support.
pub(super) fn confine(plan: &RunPlan, dirs: &[OpenDir]) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    match restrict(plan, dirs) {
        Ok(RulesetStatus::NotEnforced) => {
            warnings.push(
                "this kernel has no Landlock: only the Wasm engine prevents access to other files of the host"
                    .to_owned(),
            );
        }
        Ok(RulesetStatus::FullyEnforced | RulesetStatus::PartiallyEnforced) => {}
        Err(error) => return Err(format!("cannot restrict the process with Landlock: {error}")),
    }
    if let Some(user) = &plan.user {
        become_user(user).map_err(|error| format!("cannot change to user {}: {}", user.uid, error.errno))?;
        // A process that changed its user is not dumpable, and cannot open /proc/self/fd, through which `Grants` opens
        // directories.
        nix::sys::prctl::set_dumpable(true).map_err(|error| format!("cannot make the process dumpable: {error}"))?;
    }
    // The kernel clears the ambient set together with the inheritable one.
    for set in [CapSet::Inheritable, CapSet::Effective, CapSet::Permitted] {
        caps::clear(None, set).map_err(|error| format!("cannot drop capabilities: {error}"))?;
    }
    Ok(warnings)
}

fn restrict(plan: &RunPlan, dirs: &[OpenDir]) -> Result<RulesetStatus, RulesetError> {
    let mut net = BitFlags::from(AccessNet::BindTcp);
    if plan.allowed_hosts.is_empty() {
        net |= AccessNet::ConnectTcp;
    }
    let mut rules = Ruleset::default()
        .handle_access(AccessFs::from_all(LANDLOCK_ABI))?
        .handle_access(net)?
        .scope(Scope::from_all(LANDLOCK_ABI))?
        .create()?;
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
