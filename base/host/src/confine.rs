//! Drops the privileges of this process, for children of the agent that handle untrusted input.
//!
//! A process that could not change its user always gets an error, so none stays root silently. The supervisor has a version
//! of its own for tasks, because it may call only async-signal-safe functions between fork and exec.

use nix::errno::Errno;
use nix::unistd::{Gid, Uid, setgroups, setresgid, setresuid};

use crate::users::{self, UserIds};

/// User and group ID of `nobody` on all common distributions.
const NOBODY_ID: u32 = 65_534;

/// User and group ID of the relay. No task may have it, or it could signal the relay. Neither distributions nor systemd assign it.
pub const RELAY_ID: u32 = 65_531;

/// The process has kept some of its former IDs.
#[derive(Debug, thiserror::Error)]
#[error("cannot change the {part}: {errno}")]
pub struct ConfineError {
    part: &'static str,
    pub errno: Errno,
}

/// Changes the user and the groups of this process, irrevocably.
///
/// # Errors
/// The kernel has refused a change. The other changes are still made, and the error names the most important failure.
pub fn become_user(user: &UserIds) -> Result<(), ConfineError> {
    let supplementary: Vec<_> = user.groups.iter().copied().map(Gid::from_raw).collect();
    let gid = Gid::from_raw(user.gid);
    let uid = Uid::from_raw(user.uid);
    // The user comes last: afterwards the process may not change its groups.
    let groups = setgroups(&supplementary).map_err(|errno| ConfineError { part: "supplementary groups", errno });
    let group = setresgid(gid, gid, gid).map_err(|errno| ConfineError { part: "group", errno });
    // To the kernel, the highest ID means "unchanged", and the call succeeds.
    let changed = if user.uid == u32::MAX { Err(Errno::EINVAL) } else { setresuid(uid, uid, uid) };
    changed.map_err(|errno| ConfineError { part: "user", errno }).and(group).and(groups)
}

/// Changes to the user `nobody` if this process is root.
///
/// # Errors
/// As [`become_user`].
pub fn become_nobody() -> Result<(), ConfineError> {
    if Uid::effective().is_root() { become_user(&unprivileged_ids(users::find("nobody").ok())) } else { Ok(()) }
}

/// Changes to [`RELAY_ID`] if this process is root.
///
/// # Errors
/// As [`become_user`].
pub fn become_relay() -> Result<(), ConfineError> {
    let relay = UserIds { uid: RELAY_ID, gid: RELAY_ID, groups: Vec::new() };
    if Uid::effective().is_root() { become_user(&relay) } else { Ok(()) }
}

/// The IDs of the account `nobody`, or [`NOBODY_ID`] if the account is missing or has an ID of root.
fn unprivileged_ids(account: Option<UserIds>) -> UserIds {
    let usable = account.filter(|account| account.uid != 0 && account.gid != 0);
    let (uid, gid) = usable.map_or((NOBODY_ID, NOBODY_ID), |account| (account.uid, account.gid));
    UserIds { uid, gid, groups: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_never_stays_root() {
        let ids = |uid, gid| UserIds { uid, gid, groups: Vec::new() };
        assert_eq!(unprivileged_ids(Some(UserIds { groups: vec![0], ..ids(99, 98) })), ids(99, 98));
        for account in [None, Some(ids(0, 98)), Some(ids(99, 0))] {
            assert_eq!(unprivileged_ids(account), ids(65_534, 65_534));
        }
    }
}
