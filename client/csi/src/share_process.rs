//! The process that touches a network share for the agent. A server that does not answer can block it for ever.

use std::io::{self, Write as _};
use std::net::{IpAddr, ToSocketAddrs as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount, umount};
use nix::sched::{CloneFlags, unshare};
use orch_model::csi::{Protocol, Share};
use serde::{Deserialize, Serialize};

/// The first argument of the process. It reads its order from standard input, because the order has the password.
pub const CHILD: &str = "__share";

/// Options that the program `mount` would turn into flags, or keep for itself.
const FLAGS: [(&str, MsFlags); 21] = [
    ("ro", MsFlags::MS_RDONLY),
    ("noexec", MsFlags::MS_NOEXEC),
    ("noatime", MsFlags::MS_NOATIME),
    ("nodiratime", MsFlags::MS_NODIRATIME),
    ("relatime", MsFlags::MS_RELATIME),
    ("strictatime", MsFlags::MS_STRICTATIME),
    ("sync", MsFlags::MS_SYNCHRONOUS),
    ("nosuid", MsFlags::MS_NOSUID),
    ("nodev", MsFlags::MS_NODEV),
    ("rw", MsFlags::empty()),
    ("async", MsFlags::empty()),
    ("exec", MsFlags::empty()),
    ("atime", MsFlags::empty()),
    ("diratime", MsFlags::empty()),
    ("norelatime", MsFlags::empty()),
    ("auto", MsFlags::empty()),
    ("noauto", MsFlags::empty()),
    ("nouser", MsFlags::empty()),
    ("defaults", MsFlags::empty()),
    ("nofail", MsFlags::empty()),
    ("_netdev", MsFlags::empty()),
];

#[derive(Serialize, Deserialize)]
pub(crate) enum ShareOrder {
    Mount {
        share: Share,
        options: Vec<String>,
        target: PathBuf,
    },
    Unmount {
        target: PathBuf,
    },
    /// Create the share's `subdir`. Only this process sees the mount at `scratch`.
    Create {
        share: Share,
        options: Vec<String>,
        scratch: PathBuf,
    },
    Delete {
        share: Share,
        options: Vec<String>,
        scratch: PathBuf,
    },
}

/// Runs the process. It prints the cause of a failure.
pub fn child_main() -> ExitCode {
    let order = serde_json::from_reader(io::stdin()).map_err(|_| "the order is malformed".to_owned());
    let Err(message) = order.and_then(carry_out) else { return ExitCode::SUCCESS };
    let _agent_is_gone = io::stdout().write_all(message.as_bytes());
    ExitCode::FAILURE
}

fn carry_out(order: ShareOrder) -> Result<(), String> {
    match order {
        ShareOrder::Mount { share, options, target } => mount_share(&share, &options, &target),
        ShareOrder::Unmount { target } => match umount(&target) {
            Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
            Err(error) => Err(format!("cannot unmount {}: {}", target.display(), error.desc())),
        },
        ShareOrder::Create { share, options, scratch } => {
            let dir = mount_privately(&share, &options, &scratch)?;
            // An existing directory keeps its mode.
            let mode = std::fs::Permissions::from_mode(share.mode);
            let create = || std::fs::create_dir_all(&dir).and_then(|()| std::fs::set_permissions(&dir, mode));
            if dir.is_dir() {
                Ok(())
            } else {
                create().map_err(|error| format!("cannot create {}: {error}", share.source()))
            }
        }
        ShareOrder::Delete { share, options, scratch } => {
            let dir = mount_privately(&share, &options, &scratch)?;
            orch_host::tree::remove(&dir).map_err(|error| format!("cannot delete {}: {error}", share.source()))
        }
    }
}

/// Mounts the whole share until this process ends, and returns the path of its `subdir`.
fn mount_privately(share: &Share, options: &[String], scratch: &Path) -> Result<PathBuf, String> {
    let private = || mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>);
    unshare(CloneFlags::CLONE_NEWNS)
        .and_then(|()| private())
        .map_err(|error| format!("cannot create a mount namespace: {error}"))?;
    let writable: Vec<_> = options.iter().filter(|option| *option != "ro").cloned().collect();
    mount_share(&Share { subdir: String::new(), ..share.clone() }, &writable, scratch)?;
    // A user of the share could have made a part of `subdir` a link to a directory of this node.
    std::os::unix::fs::chroot(scratch)
        .and_then(|()| std::env::set_current_dir("/"))
        .map_err(|error| format!("cannot enter the share: {error}"))?;
    Ok(Path::new("/").join(&share.subdir))
}

fn mount_share(share: &Share, options: &[String], target: &Path) -> Result<(), String> {
    let server = &share.server;
    let source = share.source();
    let found = (server.as_str(), 0).to_socket_addrs().map_err(|error| format!("cannot resolve {server}: {error}"))?;
    std::fs::create_dir_all(target).map_err(|error| format!("cannot create {}: {error}", target.display()))?;
    let mut addresses: Vec<_> = found.map(|found| found.ip()).collect();
    addresses.sort_by_key(IpAddr::is_ipv6);
    let mut failure = Errno::EHOSTUNREACH;
    for address in addresses {
        let (flags, data) = arguments(share.protocol, address, options);
        match mount(Some(source.as_str()), target, Some(share.protocol.file_system()), flags, Some(data.as_str())) {
            Ok(()) => return Ok(()),
            Err(error @ (Errno::ECONNREFUSED | Errno::EHOSTUNREACH | Errno::ENETUNREACH)) => failure = error,
            Err(error) => return Err(format!("cannot mount {source}: {}", cause(share.protocol, error))),
        }
    }
    Err(format!("cannot mount {source}: {}", failure.desc()))
}

/// The flags and data for mount(2). They name the server by `address`, because the kernel resolves no names.
fn arguments(protocol: Protocol, address: IpAddr, options: &[String]) -> (MsFlags, String) {
    let mut flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let mut data = vec![format!("{}={address}", if protocol == Protocol::Nfs { "addr" } else { "ip" })];
    for option in options {
        match FLAGS.iter().find(|(name, _)| name == option) {
            Some((_, flag)) => flags |= *flag,
            // Notes for other programs, such as `x-systemd.automount`.
            None if option.starts_with("x-") => {}
            None => data.push(option.clone()),
        }
    }
    (flags, data.join(","))
}

fn cause(protocol: Protocol, error: Errno) -> &'static str {
    match (protocol, error) {
        (Protocol::Smb, Errno::EACCES) => "the server refuses the user name or the password",
        (Protocol::Nfs, Errno::EACCES | Errno::EPERM) => "the server does not export it to this node",
        (_, Errno::ENOENT) => "the server has no such directory, or does not export it to this node",
        (_, Errno::EINVAL) => "the kernel refuses a mount flag; `dmesg` on the node names it",
        (_, Errno::EPROTONOSUPPORT | Errno::EOPNOTSUPP) => {
            "the server lacks this version of the protocol: set the mount flag `vers=`"
        }
        (_, Errno::ENODEV) => "the kernel of the node lacks the file system",
        (_, other) => other.desc(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_has_the_servers_address_and_gives_no_privileges() {
        let options = ["vers=4.1", "ro", "_netdev"].map(str::to_owned);
        let (flags, data) = arguments(Protocol::Nfs, [10, 0, 0, 7].into(), &options);
        assert_eq!(
            (flags, data.as_str()),
            (MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_RDONLY, "addr=10.0.0.7,vers=4.1")
        );
        assert_eq!(arguments(Protocol::Smb, [10, 0, 0, 7].into(), &[]).1, "ip=10.0.0.7");
    }

    #[test]
    fn options_of_an_fstab_do_not_reach_the_file_system() {
        let options = ["noauto", "exec", "strictatime", "x-systemd.automount", "nolock"].map(str::to_owned);
        let (flags, data) = arguments(Protocol::Nfs, [10, 0, 0, 7].into(), &options);
        assert!(flags.contains(MsFlags::MS_STRICTATIME));
        assert_eq!(data, "addr=10.0.0.7,nolock");
    }
}
