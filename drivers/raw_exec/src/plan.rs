//! Turns a task's specification into the process that the supervisor starts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orch_driver::{Error, TaskDirs, TaskLimits, TaskSpec};
use orch_failure::ErrorChain;
use orch_host::cgroup::Hierarchies;
use orch_host::users::{self, Denied};
use orch_supervisor::{CgroupSpec, DriverTasks, LogSpec, NetworkSpec, SpawnSpec, TaskPlanner, limits_of};

use crate::command;
use crate::config::{Config, TaskConfig, is_denied};

/// Plans the process of `spec`. Blocks on the disk.
pub(crate) fn make(spec: TaskSpec, node: &Config) -> Result<SpawnSpec, Error> {
    let task = TaskConfig::read(&spec.config)?;
    let denied = Denied { uids: &node.denied_host_uids, gids: &node.denied_host_gids };
    let user = users::resolve(spec.user.as_deref(), denied).map_err(|error| Error::permanent(ErrorChain(&error)))?;
    let command =
        command::find(&task.command, &spec.dirs, &spec.env).map_err(|error| Error::permanent(ErrorChain(&error)))?;
    let network = NetworkSpec::of_task(&spec)?;
    let oom_score = task.oom_score_adj.unwrap_or_else(|| spec.limits.oom_score());
    let mut env = spec.env;
    env.entry("HOME".to_owned()).or_insert_with(|| users::home(user.as_ref()));
    Ok(SpawnSpec {
        key: DriverTasks::key(Config::NAME, &spec.id),
        command,
        work_dir: work_dir(&task, &spec.dirs)?,
        user,
        cgroup: Some(cgroup(&task, spec.limits)?),
        logs: LogSpec::of_task(spec.id.task, spec.logs),
        oom_score_adj: Some(oom_score),
        network,
        sandbox: None,
        env: environment(env, &node.denied_envvars, &task.denied_envvars),
        args: task.args,
    })
}

fn work_dir(task: &TaskConfig, dirs: &TaskDirs) -> Result<PathBuf, Error> {
    let directory = task.work_dir.as_ref().map_or_else(|| dirs.task.clone(), |path| dirs.task.join(path));
    if directory.is_dir() {
        return Ok(directory);
    }
    Err(Error::permanent(format_args!("working directory {} does not exist", directory.display())))
}

fn environment(
    env: BTreeMap<String, String>,
    denied_by_node: &[String],
    denied_by_task: &[String],
) -> Vec<(String, String)> {
    env.into_iter().filter(|(name, _)| !is_denied(name, denied_by_node) && !is_denied(name, denied_by_task)).collect()
}

fn cgroup(task: &TaskConfig, limits: TaskLimits) -> Result<CgroupSpec, Error> {
    if task.cgroup_v2_override.is_none() && task.cgroup_v1_override.is_empty() {
        return Ok(CgroupSpec::Own(limits_of(limits)));
    }
    let host =
        Hierarchies::detect().map_err(|error| Error::failed("cannot find the control groups of this host", error))?;
    let v2 = task.cgroup_v2_override.iter().map(|path| ("version 2".to_owned(), host.v2.as_deref(), path));
    let v1 = task
        .cgroup_v1_override
        .iter()
        .map(|(controller, path)| (format!("version 1 controller {controller}"), host.v1_root(controller), path));
    v2.chain(v1)
        .map(|(tree, root, path)| existing(&tree, root, path))
        .collect::<Result<_, _>>()
        .map(CgroupSpec::Existing)
}

fn existing(tree: &str, root: Option<&Path>, path: &str) -> Result<PathBuf, Error> {
    let Some(root) = root else {
        return Err(Error::permanent(format_args!("this host has no control groups of {tree} for {path:?}")));
    };
    let inside = Path::new(path).strip_prefix(root).unwrap_or(Path::new(path.trim_start_matches('/')));
    let directory = root.join(inside);
    if directory.is_dir() {
        Ok(directory)
    } else {
        Err(Error::permanent(format_args!("control group {} does not exist", directory.display())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_variables_are_removed() {
        let env = ["KEEP", "NODE_TOKEN", "TASK_TOKEN"].map(|name| (name.to_owned(), "1".to_owned()));
        let left = environment(env.into(), &["NODE_*".to_owned()], &["TASK_*".to_owned()]);
        assert_eq!(left, [("KEEP".to_owned(), "1".to_owned())]);
    }

    #[test]
    fn an_existing_control_group_is_found_with_and_without_its_mount_point() {
        let tree = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(tree.path().join("mine/task")).unwrap();
        let root = Some(tree.path());
        let expected = tree.path().join("mine/task");
        for path in ["mine/task", "/mine/task", &expected.display().to_string()] {
            assert_eq!(existing("version 2", root, path).unwrap(), expected);
        }
        let missing = existing("version 2", root, "other").unwrap_err().to_string();
        assert!(missing.contains("does not exist"), "{missing}");
        assert!(existing("version 2", None, "mine/task").unwrap_err().to_string().contains("no control groups"));
    }

    fn planned(config: serde_json::Value, node: &Config) -> Result<SpawnSpec, Error> {
        let mut spec = TaskSpec { config: serde_json::from_value(config).unwrap(), ..TaskSpec::default() };
        spec.dirs.task = "/".into();
        make(spec, node)
    }

    #[test]
    fn a_task_that_names_a_missing_control_group_does_not_start() {
        let plain = serde_json::json!({"command": "/bin/sh"});
        assert!(matches!(planned(plain.clone(), &Config::default()).unwrap().cgroup, Some(CgroupSpec::Own(_))));
        for (key, value) in
            [("cgroup_v2_override", "missing".into()), ("cgroup_v1_override", serde_json::json!({"cpu": "missing"}))]
        {
            let mut config = plain.clone();
            config[key] = value;
            // A host without that version of control groups names the path too.
            let error = planned(config, &Config::default()).unwrap_err().to_string();
            assert!(error.contains("control group") && error.contains("missing"), "{key}: {error}");
        }
    }

    #[test]
    fn a_denied_group_cannot_run_tasks() {
        let node = Config { denied_host_gids: "0-4294967294".parse().unwrap(), ..Config::default() };
        let error = planned(serde_json::json!({"command": "/bin/sh"}), &node).unwrap_err().to_string();
        assert!(error.contains("group id"), "{error}");
    }
}
