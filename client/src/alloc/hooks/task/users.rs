//! The denylist of task users.

use async_trait::async_trait;
use orch_driver::start_step;

use super::{PrepareError, PreparedTask, TaskHook, TaskSetup};

/// Rejects users on the node's denylist, and the relay's user.
pub(super) struct UserHook;

#[async_trait]
impl TaskHook for UserHook {
    fn name(&self) -> &'static str {
        "validate_user"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        let driver = &setup.task()?.driver;
        let Some(user) = prepared.user.clone() else { return Ok(()) };
        let config = &setup.context.config;
        let is_checked = config.user_checked_drivers.contains(driver);
        let mut denylist: Vec<_> = config.user_denylist.iter().filter(|_| is_checked).cloned().collect();
        // Containers cannot see the relay's process.
        let is_container = setup.task()?.is_container();
        denylist.extend((!is_container).then(|| orch_host::confine::RELAY_ID.to_string()));
        if denylist.is_empty() {
            return Ok(());
        }
        let denied = format!("running as {user:?} is not allowed for tasks of the driver {driver:?} on this node");
        let check = move || {
            let uids = denylist.iter().filter_map(|name| uid_of(name)).collect();
            (is_denied(&user, denylist.iter().map(String::as_str)), uids)
        };
        match start_step(check).await {
            Ok((false, uids)) => {
                prepared.denied_uids = uids;
                Ok(())
            }
            Ok((true, _)) => Err(PrepareError::Invalid(denied)),
            Err(error) => Err(PrepareError::Setup(error.to_string())),
        }
    }
}

/// Whether `user` (`name`, `uid`, `name:group` or `uid:gid`) is on the denylist. Names and IDs of the same user match.
/// Blocks.
fn is_denied<'a>(user: &str, denylist: impl IntoIterator<Item = &'a str>) -> bool {
    let user = user.split_once(':').map_or(user, |(user, _group)| user);
    let uid = uid_of(user);
    denylist.into_iter().any(|other| other == user || uid.is_some() && uid_of(other) == uid)
}

/// The ID of a user; `None` if the host has no user of that name.
fn uid_of(user: &str) -> Option<u32> {
    user.parse().ok().or_else(|| Some(orch_host::users::find(user).ok()?.uid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_user_matches_by_name_and_id() {
        for (user, expected) in [
            ("root", true),
            ("0", true),
            ("root:root", true),
            ("0:0", true),
            ("Administrator", true),
            ("nobody", false),
            ("nobody:root", false),
            ("65534", false),
            ("unknown-user", false),
        ] {
            assert_eq!(is_denied(user, crate::Config::USER_DENYLIST), expected, "{user}");
        }
        assert!(!is_denied("root", ["nobody"]));
    }
}
