//! The user of a task: that of the host, or else that of its image.

use std::path::Path;

use orch_driver::{Error, TaskSpec};
use orch_failure::ErrorChain;
use orch_host::users::{self, Denied, UserDatabase, UserError, UserIds};

use crate::config::Config;

/// The user of a task that names none.
const DEFAULT_USER: &str = "nobody";

/// The resolved user of a task.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TaskUser {
    /// `None` keeps the agent's user.
    pub(crate) ids: Option<UserIds>,
    pub(crate) home: String,
    pub(crate) warning: Option<String>,
}

/// Resolves the task's `user`. Blocks on the disk.
///
/// A user of the host takes precedence over the image's user of that name, because the files on its volumes have that ID.
pub(crate) fn resolve(spec: &TaskSpec, image: Option<&Path>, node: &Config) -> Result<TaskUser, Error> {
    let permanent = |error: UserError| Error::permanent(ErrorChain(&error));
    let name = spec.user.as_deref().filter(|user| !user.is_empty()).unwrap_or(DEFAULT_USER);
    let denied = Denied { uids: &node.denied_host_uids, gids: &node.denied_host_gids };
    let of_image = image.map(UserDatabase::of_image).unwrap_or_default();
    let in_image = of_image.find(name).ok();
    match (users::resolve(Some(name), denied), in_image) {
        (Ok(ids), in_image) => {
            let mut warning = None;
            if let (Some(host), Some(image)) = (&ids, in_image)
                && host.uid != image.uid
            {
                warning = Some(format!(
                    "the task runs as the host's user {name:?}, with ID {}: for the image's, write user = \"{}:{}\"",
                    host.uid, image.uid, image.gid
                ));
            }
            Ok(TaskUser { home: users::home(ids.as_ref()), ids, warning })
        }
        (Err(UserError::NoUser(_) | UserError::NoGroup(_) | UserError::NoPrimaryGroup(_)), Some(ids)) => {
            // An image can give any name the ID of root.
            if spec.denied_uids.contains(&ids.uid) {
                return Err(permanent(UserError::Denied { kind: "user", id: ids.uid }));
            }
            denied.check(&ids).map_err(permanent)?;
            let home = of_image.home(ids.uid).unwrap_or_else(|| "/".to_owned());
            Ok(TaskUser { ids: Some(ids), home, warning: None })
        }
        (Err(error), _) => Err(permanent(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "only-here:x:70:71::/srv:/bin/sh\nnobody:x:99:98::/:\ntoor:x:0:0::/:\nblocked:x:500:500::/:\n";

    fn resolved(user: &str) -> Result<TaskUser, Error> {
        let image = tempfile::tempdir().unwrap();
        std::fs::create_dir(image.path().join("etc")).unwrap();
        std::fs::write(image.path().join("users"), PASSWD).unwrap();
        // An absolute link leads to the image's own file.
        std::os::unix::fs::symlink("/users", image.path().join("etc/passwd")).unwrap();
        let spec = TaskSpec { user: Some(user.to_owned()), denied_uids: vec![0], ..TaskSpec::default() };
        resolve(&spec, Some(image.path()), &Config { denied_host_uids: "500".parse().unwrap(), ..Config::default() })
    }

    #[test]
    fn a_user_that_only_the_image_has_gets_the_ids_and_home_of_the_image() {
        let ids = Some(UserIds { uid: 70, gid: 71, groups: vec![71] });
        assert_eq!(resolved("only-here").unwrap(), TaskUser { ids, home: "/srv".into(), warning: None });
    }

    #[test]
    fn a_user_of_the_host_keeps_its_id_with_a_warning() {
        let user = resolved("nobody").unwrap();
        assert_eq!(user.ids.unwrap().uid, users::find("nobody").unwrap().uid);
        assert!(user.warning.unwrap().ends_with("write user = \"99:98\""));
    }

    #[test]
    fn the_denylists_hold_for_the_ids_that_an_image_gives_a_name() {
        for (user, id) in [("toor", "user id 0"), ("blocked", "user id 500")] {
            let error = resolved(user).unwrap_err().to_string();
            assert!(error.contains(id), "{error}");
        }
    }
}
