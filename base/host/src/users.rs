//! Users and groups of the host, and which of them may run tasks.
//!
//! Read from `/etc/passwd` and `/etc/group` directly. The host's name services would load foreign code into the agent
//! and could block on the network.

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::ops::RangeInclusive;
use std::os::fd::{AsFd, AsRawFd as _};
use std::path::Path;
use std::str::FromStr;

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::unistd::{Gid, Uid};
use serde::{Deserialize, Serialize};

/// The most that is read of an image's `/etc/passwd` or `/etc/group`.
const MAX_IMAGE_FILE: u64 = 1 << 20;

/// The numeric user and groups of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserIds {
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups. They replace the supervisor's groups.
    pub groups: Vec<u32>,
}

impl UserIds {
    /// Makes them the owner of a pipe or terminal, if this process may. Only the owner can open `/dev/stdout`.
    pub fn give(&self, file: impl AsFd) {
        let uid = Uid::from_raw(self.uid);
        let gid = Gid::from_raw(self.gid);
        let _kept = nix::unistd::fchown(file, Some(uid), Some(gid));
    }
}

/// A set of user or group ids, written as `0,5,1000-2000`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IdRanges(Vec<RangeInclusive<u32>>);

/// The string is not a set of ids.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is neither an id nor a range of ids such as 1000-2000")]
pub struct InvalidIdRange(String);

impl IdRanges {
    /// Whether `id` is in the set.
    pub fn contains(&self, id: u32) -> bool {
        self.0.iter().any(|range| range.contains(&id))
    }
}

impl FromStr for IdRanges {
    type Err = InvalidIdRange;

    fn from_str(text: &str) -> Result<Self, InvalidIdRange> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let range = first.trim().parse().ok()?..=last.trim().parse().ok()?;
            (!range.is_empty()).then_some(range)
        };
        parts.map(|part| range(part).ok_or_else(|| InvalidIdRange(part.to_owned()))).collect::<Result<_, _>>().map(Self)
    }
}

/// The reason why a task cannot run as a user.
#[derive(Debug, thiserror::Error)]
pub enum UserError {
    #[error("cannot read {path}")]
    Database { path: &'static str, source: io::Error },
    #[error("user {0:?} does not exist in /etc/passwd")]
    NoUser(String),
    #[error("group {0:?} does not exist in /etc/group")]
    NoGroup(String),
    #[error("user id {0} is not in /etc/passwd, so its group is not known: write user id and group id as {0}:{0}")]
    NoPrimaryGroup(u32),
    #[error("this node does not let tasks run with {kind} id {id}")]
    Denied { kind: &'static str, id: u32 },
}

/// The users and groups that may not run tasks on this node.
#[derive(Debug, Clone, Copy)]
pub struct Denied<'a> {
    pub uids: &'a IdRanges,
    pub gids: &'a IdRanges,
}

/// Resolves `<user>` or `<user>:<group>`, each a name or a number. Blocks while it reads two files.
pub fn find(user: &str) -> Result<UserIds, UserError> {
    UserDatabase::read()?.find(user)
}

/// The ID of the group with this name, if there is one. Blocks while it reads two files.
pub fn group_id(name: &str) -> Option<u32> {
    UserDatabase::read().ok()?.gid(name).ok()
}

/// Resolves the user of a task; `None` means the agent's own user.
///
/// Returns `None` if the task can keep the agent's user. Blocks while it reads two files.
pub fn resolve(user: Option<&str>, denied: Denied<'_>) -> Result<Option<UserIds>, UserError> {
    let own = own_ids();
    let ids = match user {
        None => own.clone(),
        Some(user) => find(user)?,
    };
    denied.check(&ids)?;
    // Without privileges even a change to the same user is refused, and none is needed.
    let is_own = ids.uid == own.uid && ids.gid == own.gid && own.uid != 0;
    Ok((user.is_some() && !is_own).then_some(ids))
}

/// The home directory in `/etc/passwd` of `user`, or of the agent's own user for `None`; `/` if there is none. Blocks
/// while it reads two files.
pub fn home(user: Option<&UserIds>) -> String {
    let uid = user.map_or_else(|| nix::unistd::geteuid().as_raw(), |user| user.uid);
    UserDatabase::read().ok().and_then(|database| database.home(uid)).unwrap_or_else(|| "/".to_owned())
}

fn own_ids() -> UserIds {
    let groups = nix::unistd::getgroups().unwrap_or_default();
    UserIds {
        uid: nix::unistd::geteuid().as_raw(),
        gid: nix::unistd::getegid().as_raw(),
        groups: groups.into_iter().map(nix::unistd::Gid::as_raw).collect(),
    }
}

impl Denied<'_> {
    /// Fails if the user or one of the groups is denied.
    pub fn check(self, ids: &UserIds) -> Result<(), UserError> {
        if self.uids.contains(ids.uid) {
            return Err(UserError::Denied { kind: "user", id: ids.uid });
        }
        let groups = ids.groups.iter().copied().chain([ids.gid]);
        match groups.into_iter().find(|gid| self.gids.contains(*gid)) {
            Some(id) => Err(UserError::Denied { kind: "group", id }),
            None => Ok(()),
        }
    }
}

/// The contents of `/etc/passwd` and `/etc/group`.
#[derive(Default)]
pub struct UserDatabase {
    passwd: String,
    group: String,
}

impl fmt::Debug for UserDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserDatabase").finish_non_exhaustive()
    }
}

/// A numeric ID. To `setresuid`, the highest means "unchanged", so a task with it would stay root.
fn id_of(text: &str) -> Option<u32> {
    text.parse().ok().filter(|id| *id != u32::MAX)
}

struct Account<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
}

impl UserDatabase {
    fn read() -> Result<Self, UserError> {
        let read = |path: &'static str| {
            std::fs::read(Path::new(path))
                .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
                .map_err(|source| UserError::Database { path, source })
        };
        Ok(Self { passwd: read("/etc/passwd")?, group: read("/etc/group")? })
    }

    /// The users of the root file system at `root`. A file that cannot be read names no user. Blocks.
    pub fn of_image(root: &Path) -> Self {
        let read = |path| read_in_root(root, path).unwrap_or_default();
        Self { passwd: read("/etc/passwd"), group: read("/etc/group") }
    }

    /// Resolves `<user>` or `<user>:<group>`, each a name or a number.
    pub fn find(&self, text: &str) -> Result<UserIds, UserError> {
        let (user, group) = match text.split_once(':') {
            Some((user, group)) => (user, Some(group)),
            None => (text, None),
        };
        // As in other tools, a name of digits takes precedence over a number.
        let number = id_of(user);
        let account = self.account(|account| account.name == user);
        let account = account.or_else(|| self.account(|account| Some(account.uid) == number));
        let gid = group.map(|group| self.gid(group)).transpose()?;
        let (uid, gid) = match (&account, number, gid) {
            (Some(account), _, gid) => (account.uid, gid.unwrap_or(account.gid)),
            (None, Some(uid), Some(gid)) => (uid, gid),
            (None, Some(uid), None) => return Err(UserError::NoPrimaryGroup(uid)),
            (None, None, _) => return Err(UserError::NoUser(user.to_owned())),
        };
        let mut groups = account.map(|account| self.groups_of(account.name)).unwrap_or_default();
        groups.push(gid);
        groups.sort_unstable();
        groups.dedup();
        Ok(UserIds { uid, gid, groups })
    }

    fn account(&self, wanted: impl Fn(&Account<'_>) -> bool) -> Option<Account<'_>> {
        self.passwd.lines().filter_map(account).find(wanted)
    }

    /// The home directory of the user with this ID.
    pub fn home(&self, uid: u32) -> Option<String> {
        let line = self.passwd.lines().find(|line| account(line).is_some_and(|account| account.uid == uid))?;
        line.split(':').nth(5).filter(|home| home.starts_with('/')).map(str::to_owned)
    }

    fn gid(&self, group: &str) -> Result<u32, UserError> {
        let named = self.groups().find(|(name, _, _)| *name == group).map(|(_, gid, _)| gid);
        named.or_else(|| id_of(group)).ok_or_else(|| UserError::NoGroup(group.to_owned()))
    }

    fn groups_of(&self, user: &str) -> Vec<u32> {
        let member = |members: &str| members.split(',').any(|member| member.trim() == user);
        self.groups().filter(|(_, _, members)| member(members)).map(|(_, gid, _)| gid).collect()
    }

    /// The name, id and members of each group.
    fn groups(&self) -> impl Iterator<Item = (&str, u32, &str)> {
        self.group.lines().filter_map(|line| {
            let mut fields = line.split(':');
            let name = fields.next()?;
            let gid = fields.nth(1)?.parse().ok()?;
            Some((name, gid, fields.next().unwrap_or_default()))
        })
    }
}

/// Reads a regular file below `root`, which its links cannot leave.
fn read_in_root(root: &Path, path: &str) -> io::Result<String> {
    // As a location first: to open a device or a pipe of an image would have effects, or block.
    let resolve = ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(resolve);
    let location = File::from(openat2(File::open(root)?, path, how)?);
    if !location.metadata()?.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let mut bytes = Vec::new();
    File::open(format!("/proc/self/fd/{}", location.as_raw_fd()))?.take(MAX_IMAGE_FILE).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn account(line: &str) -> Option<Account<'_>> {
    let mut fields = line.split(':');
    let name = fields.next()?;
    let uid = id_of(fields.nth(1)?)?;
    let gid = id_of(fields.next()?)?;
    Some(Account { name, uid, gid })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn database() -> UserDatabase {
        UserDatabase {
            passwd:
                "root:x:0:0:root:/root:/bin/sh\n# note\nweb:x:33:33::/var/www:/bin/false\n4242:x:50:60::/:\nbroken\n"
                    .to_owned(),
            group: "root:x:0:\nweb:x:33:\nadm:x:4:syslog, web\nssl:x:105:web\nshort:x:9\n".to_owned(),
        }
    }

    fn ids(uid: u32, gid: u32, groups: &[u32]) -> UserIds {
        UserIds { uid, gid, groups: groups.to_vec() }
    }

    #[test]
    fn users_and_groups_are_found_by_name_and_number() {
        let database = database();
        for (text, expected) in [
            ("root", ids(0, 0, &[0])),
            ("web", ids(33, 33, &[4, 33, 105])),
            ("33", ids(33, 33, &[4, 33, 105])),
            ("web:adm", ids(33, 4, &[4, 105])),
            ("web:7", ids(33, 7, &[4, 7, 105])),
            ("1234:1234", ids(1234, 1234, &[1234])),
            ("4242", ids(50, 60, &[60])),
            ("root:short", ids(0, 9, &[9])),
        ] {
            assert_eq!(database.find(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn a_home_directory_is_found_by_user_id() {
        for (uid, home) in [(0, Some("/root")), (33, Some("/var/www")), (50, Some("/")), (7, None)] {
            assert_eq!(database().home(uid).as_deref(), home, "{uid}");
        }
    }

    #[test]
    fn an_error_names_the_unknown_user_or_group() {
        let database = database();
        for (text, part) in [
            ("nobody", "user \"nobody\""),
            ("web:none", "group \"none\""),
            ("777", "write user id and group id"),
            ("", "user \"\""),
            ("4294967295:1", "user \"4294967295\""),
            ("web:4294967295", "group \"4294967295\""),
        ] {
            let message = database.find(text).unwrap_err().to_string();
            assert!(message.contains(part), "{part:?} in {message:?}");
        }
    }

    #[test]
    fn every_group_of_a_user_is_checked_against_the_denied_ones() {
        let uids: IdRanges = "0, 10-20".parse().unwrap();
        let gids: IdRanges = "105".parse().unwrap();
        let denied = Denied { uids: &uids, gids: &gids };
        denied.check(&ids(21, 21, &[21])).unwrap();
        assert!(denied.check(&ids(15, 21, &[])).is_err());
        assert!(denied.check(&ids(21, 105, &[])).is_err());
        assert!(denied.check(&ids(33, 33, &[4, 33, 105])).is_err());
        assert!(
            "1-".parse::<IdRanges>().is_err() && "a".parse::<IdRanges>().is_err() && "9-1".parse::<IdRanges>().is_err()
        );
        assert_eq!("".parse::<IdRanges>().unwrap(), IdRanges::default());
    }
}
