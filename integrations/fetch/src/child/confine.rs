//! Confines this process before it reads untrusted data: resource limits, another user, Landlock.

use std::path::Path;

use landlock::{
    ABI, Access, AccessFs, AccessNet, BitFlags, CompatLevel, Compatible, PathBeneath, PathFd, Ruleset, RulesetAttr,
    RulesetCreated, RulesetCreatedAttr, RulesetStatus, Scope, path_beneath_rules,
};
use nix::sys::prctl::set_no_new_privs;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};
use nix::unistd::Uid;
use orch_host::confine::become_user;
use orch_host::users::UserIds;

use crate::config::ExtraPath;
use crate::failure::{Failure, FailureKind};
use crate::protocol::{Confinement, ConfinementGap, FetchSpec, OUT};
use crate::source::Location;

/// Landlock features to use. Older kernels enforce those that they support.
const ABI_WANTED: ABI = ABI::V6;

/// Files that git, ssh, shared libraries, name resolution and TLS need.
const READABLE_PATHS: [&str; 44] = [
    "/usr",
    "/bin",
    "/sbin",
    "/lib",
    "/lib32",
    "/lib64",
    "/nix/store",
    "/etc/alternatives",
    "/etc/ca-certificates",
    "/etc/crypto-policies",
    "/etc/gai.conf",
    "/etc/group",
    "/etc/host.conf",
    "/etc/hosts",
    "/etc/ld.so.cache",
    "/etc/ld.so.conf",
    "/etc/ld.so.conf.d",
    "/etc/ld.so.preload",
    "/etc/localtime",
    "/etc/mime.types",
    "/etc/networks",
    "/etc/nsswitch.conf",
    "/etc/passwd",
    "/etc/pki",
    "/etc/protocols",
    "/etc/resolv.conf",
    "/etc/services",
    "/etc/ssh/ssh_known_hosts",
    "/etc/ssl/cert.pem",
    "/etc/ssl/certs",
    "/etc/ssl/openssl.cnf",
    "/etc/static",
    "/etc/timezone",
    "/run/NetworkManager/resolv.conf",
    "/run/resolvconf",
    "/run/systemd/resolve",
    "/var/lib/ca-certificates",
    "/dev/full",
    "/dev/random",
    "/dev/urandom",
    "/dev/zero",
    "/proc/self",
    "/proc/sys",
    "/sys/devices/system/cpu",
];

/// Memory limit, so that a crafted archive or repository cannot exhaust the node.
const MAX_MEMORY_BYTES: u64 = 4 << 30;

/// What a child keeps.
pub(crate) struct Cage<'a> {
    pub(crate) confinement: &'a Confinement,
    pub(crate) writable: Option<&'a Path>,
    /// Besides the system's libraries and certificates.
    pub(crate) readable: Vec<&'a Path>,
    pub(crate) has_network: bool,
    pub(crate) memory_bytes: u64,
    /// Of each file that it writes.
    pub(crate) file_bytes: Option<u64>,
}

/// Confines the download of an artifact, and prepares its scratch directory.
pub(super) fn confine_download(spec: &FetchSpec, gaps: &mut Vec<ConfinementGap>) -> Result<(), Failure> {
    let downloaded = spec.limits.download_bytes;
    let unpacked = spec.limits.unpacked_bytes;
    let cage = Cage {
        confinement: &spec.confinement,
        writable: Some(&spec.scratch),
        readable: local_source(spec).into_iter().collect(),
        has_network: true,
        memory_bytes: MAX_MEMORY_BYTES,
        // For git. This process counts its own bytes.
        file_bytes: (downloaded > 0 && unpacked > 0).then(|| downloaded.max(unpacked).saturating_add(1 << 20)),
    };
    confine(&cage, gaps)?;
    make_directories(&spec.scratch)
}

/// Confines this process as far as the kernel and its user permit. `gaps` gets the parts that failed.
pub(crate) fn confine(cage: &Cage<'_>, gaps: &mut Vec<ConfinementGap>) -> Result<(), Failure> {
    umask(Mode::from_bits_truncate(0o022));
    set_limit(Resource::RLIMIT_CORE, 0, gaps);
    set_limit(Resource::RLIMIT_DATA, cage.memory_bytes, gaps);
    if let Some(bytes) = cage.file_bytes {
        set_limit(Resource::RLIMIT_FSIZE, bytes, gaps);
    }
    // Before the user changes: afterwards some of the paths cannot be opened.
    let ruleset = if cage.confinement.isolate { Some(ruleset_for(cage)?) } else { None };
    if let Some((uid, gid)) = cage.confinement.user
        && let Err(error) = become_user(&UserIds { uid, gid, groups: Vec::new() })
    {
        gaps.push(ConfinementGap::User(error.to_string()));
    }
    match ruleset {
        None => {
            set_no_new_privs().map_err(|error| local_failure(format!("cannot set no_new_privs: {error}")))?;
        }
        Some(ruleset) => match ruleset.restrict_self() {
            Ok(status) if status.ruleset == RulesetStatus::NotEnforced => {
                gaps.push(ConfinementGap::Isolation("Landlock is not available or disabled in this kernel".into()));
            }
            Ok(_) => {}
            Err(error) => return Err(local_failure(format!("cannot enable Landlock: {error}"))),
        },
    }
    Ok(())
}

fn local_failure(reason: String) -> Failure {
    Failure::new(FailureKind::Local, reason)
}

fn set_limit(resource: Resource, to: u64, gaps: &mut Vec<ConfinementGap>) {
    let lowered = getrlimit(resource).and_then(|(_, hard)| setrlimit(resource, to.min(hard), to.min(hard)));
    if let Err(error) = lowered {
        gaps.push(ConfinementGap::Isolation(format!("cannot set {resource:?}: {error}")));
    }
}

fn ruleset_for(cage: &Cage<'_>) -> Result<RulesetCreated, Failure> {
    let read = AccessFs::from_read(ABI_WANTED);
    let all = AccessFs::from_all(ABI_WANTED);
    let device = AccessFs::ReadFile | AccessFs::WriteFile;
    let build = || -> Result<RulesetCreated, landlock::RulesetError> {
        let mut ruleset = Ruleset::default().set_compatibility(CompatLevel::BestEffort).handle_access(all)?;
        if !cage.has_network {
            ruleset = ruleset.handle_access(AccessNet::from_all(ABI_WANTED))?;
        }
        let mut rules = ruleset
            .scope(Scope::from_all(ABI_WANTED))?
            .create()?
            .add_rules(path_beneath_rules(READABLE_PATHS, read))?
            .add_rules(path_beneath_rules(&cage.readable, read))?
            .add_rules(path_beneath_rules(["/dev/null"], device))?
            .add_rules(path_beneath_rules(cage.writable, all))?;
        for extra in &cage.confinement.extra {
            rules = add_extra_path(rules, extra)?;
        }
        Ok(rules)
    };
    build().map_err(|error| local_failure(format!("cannot prepare Landlock: {error}")))
}

/// Path of the file or the git repository to fetch, if it is on this node.
fn local_source(spec: &FetchSpec) -> Option<&Path> {
    match &spec.source.place {
        Location::File { path } => Some(Path::new(path)),
        Location::Git(git) if spec.allow_file => git.url.strip_prefix("file://").map(Path::new),
        Location::Git(_) | Location::Http { .. } | Location::S3(_) => None,
    }
}

/// Adds a configured path. Missing paths are ignored.
fn add_extra_path(rules: RulesetCreated, extra: &ExtraPath) -> Result<RulesetCreated, landlock::RulesetError> {
    let Ok(open) = PathFd::new(&extra.path) else { return Ok(rules) };
    let mut access = BitFlags::<AccessFs>::empty();
    if extra.read {
        access |= AccessFs::ReadFile | AccessFs::ReadDir;
    }
    if extra.write {
        access |= AccessFs::WriteFile | AccessFs::Truncate;
    }
    if extra.execute {
        access |= AccessFs::Execute;
    }
    if extra.create {
        access |= AccessFs::from_write(ABI_WANTED) & !(AccessFs::WriteFile | AccessFs::Truncate | AccessFs::IoctlDev);
    }
    if !extra.path.is_dir() {
        access &= AccessFs::from_file(ABI_WANTED);
    }
    if access.is_empty() { Ok(rules) } else { rules.add_rule(PathBeneath::new(open, access)) }
}

pub(crate) fn make_directories(scratch: &Path) -> Result<(), Failure> {
    let user = Uid::effective();
    for name in ["home", "tmp", OUT] {
        let path = scratch.join(name);
        std::fs::create_dir(&path).map_err(Failure::local(format!(
            "user {user} cannot create {} (all parent directories need the mode bit o+x)",
            path.display()
        )))?;
    }
    Ok(())
}
