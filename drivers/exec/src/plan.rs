//! Turns a task's specification into the process that the supervisor starts. Reads the host and creates mount points.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use orch_driver::{Error, TaskDevice, TaskDirs, TaskMount, TaskSpec};
use orch_failure::ErrorChain;
use orch_host::cgroup::Limits;
use orch_host::programs::DEFAULT_PATH;
use orch_host::users::UserIds;
use orch_supervisor::{
    CgroupSpec, DriverTasks, LogSpec, NetworkSpec, PlannedTask, SpawnSpec, TaskPlanner, limits_of, quota_of,
};

use crate::config::{Config, NamespaceMode, TaskConfig};
use crate::host_path::HostPath;
use crate::merge::{self, Mounted, OverlayLink};
use crate::sandbox::{self, DeviceNode, Mountpoint, SandboxInput, SandboxPlan};
use crate::user::{self, TaskUser};
use crate::{host, image, mountpoints, resolver, upper};

/// Plans the process of `spec`. Blocks on the disk.
pub(crate) fn make(mut spec: TaskSpec, node: &Config) -> Result<PlannedTask, Error> {
    let task = TaskConfig::read(&spec.config, node)?;
    let held = host::held();
    // Only capabilities that the job names are an error. Default ones that the host lacks are left out below.
    let missing = task.requested - held;
    if !missing.is_empty() {
        return Err(Error::permanent(format_args!(
            "cap_add names {missing}, which this host does not let its tasks have"
        )));
    }
    // A table that the job provides gives way only to a `hostname` of the job.
    let has_hostname = spec.network.as_ref().is_some_and(|network| network.hostname.is_some());
    if (has_hostname || !spec.dirs.task.join("etc/hosts").exists())
        && let Some(host_path) = orch_driver::resolver::write_hosts(&spec)?
    {
        let task_path = orch_driver::resolver::HOSTS.into();
        let propagation = orch_driver::Propagation::Private;
        // First, so that a volume of the job at the same path covers this mount.
        spec.mounts.insert(
            0,
            TaskMount {
                host_path,
                task_path,
                read_only: true,
                propagation,
                copies_image: false,
                sub_path: Default::default(),
            },
        );
    }
    let mounts =
        spec.mounts.iter().map(|mount| Ok((mount.clone(), is_dir(mount)?))).collect::<Result<Vec<_>, Error>>()?;
    let layers = task.image.as_deref().map(|image| image::layers(image, &spec.dirs.task, &node.image_dirs)).transpose();
    let layers = layers.map_err(|error| Error::permanent(ErrorChain(&error)))?;
    // An image replaces all files of the host except those that only the host knows.
    let chroot = if layers.is_some() { image::host_files(&spec.dirs) } else { HostPath::existing(&node.chroot_env) };
    let resolver = resolver::file(spec.dns.as_ref(), &spec.dirs, &chroot)?;
    let mounted = mounted(&mounts, resolver.is_some(), &chroot);
    let (merged, chroot): (Vec<_>, _) =
        chroot.into_iter().partition(|path| merge::is_shared(path, &spec.dirs, &mounted));
    let uppers = upper::layers_for_task(&spec.dirs, layers.as_ref(), &merged);
    let image = layers.as_ref().map(|layers| layers.image.as_path());
    let TaskUser { ids: user, home, warning } = user::resolve(&spec, image, node)?;
    let additions = merge::find(&uppers, &spec.dirs, image, &mounted)?;
    let input = SandboxInput {
        dirs: &spec.dirs,
        logs: &spec.logs.dir,
        chroot,
        merged,
        uppers,
        additions,
        layers,
        mounts: &mounts,
        devices: spec.devices.iter().map(device_node).collect::<Result<_, _>>()?,
        resolver,
        programs: programs(&task.command, &spec.env),
        pid_mode: task.pid_mode,
        ipc_mode: task.ipc_mode,
        capabilities: task.capabilities & held,
        ambient: task.ambient() & held,
        pivot: !node.no_pivot_root,
    };
    let SandboxPlan { sandbox, mountpoints } =
        sandbox::plan(&input).map_err(|error| Error::permanent(ErrorChain(&error)))?;
    fill(&input, &mountpoints)?;
    own_program(&task.command, &spec)?;
    if let Some(user) = &user {
        give_secrets(&spec.dirs, user)?;
    }
    let mut warnings = Vec::from_iter(warning);
    if task.pid_mode == NamespaceMode::Host && !host::has_scopes() {
        let text = "with pid_mode \"host\" the task can signal other processes of its user: only Linux 6.12 and later can prevent it";
        warnings.push(text.to_owned());
    }
    let cpu_quota = if task.cpu_hard_limit { quota_of(&spec.limits) } else { None };
    let oom_score = task.oom_score_adj.unwrap_or_else(|| spec.limits.oom_score());
    let limits = Limits { pids_max: task.pids_limit, cpu_quota, ..limits_of(spec.limits) };
    let spawn = SpawnSpec {
        key: DriverTasks::key(Config::NAME, &spec.id),
        command: task.command.into(),
        args: task.args,
        env: environment(spec.env, home),
        work_dir: task.work_dir,
        user,
        cgroup: Some(CgroupSpec::Own(limits)),
        logs: LogSpec::of_task(spec.id.task, spec.logs),
        // With `None`, the task would inherit the supervisor's score.
        oom_score_adj: Some(oom_score),
        network: spec.network.as_ref().map(NetworkSpec::of_sandbox),
        sandbox: Some(Box::new(sandbox)),
    };
    Ok(PlannedTask { spawn, warnings })
}

/// The mounts that cover files of the task.
fn mounted(mounts: &[(TaskMount, bool)], has_resolver: bool, chroot: &[HostPath]) -> Vec<Mounted> {
    let resolver = has_resolver.then(|| Mounted { target: orch_driver::resolver::FILE.into(), is_dir: false });
    let files = chroot.iter().filter(|path| !path.is_dir);
    let files = files.map(|path| Mounted { target: path.target.clone(), is_dir: false });
    let volumes = mounts.iter().map(|(mount, is_dir)| Mounted { target: mount.task_path.clone(), is_dir: *is_dir });
    volumes.chain(files).chain(resolver).collect()
}

/// Fills the upper layers of overlays and creates mount points.
fn fill(input: &SandboxInput<'_>, mountpoints: &[Mountpoint]) -> Result<(), Error> {
    // The changes to an image last as long as the allocation.
    for upper in input.uppers.iter().filter(|_| input.layers.is_none()) {
        let made = upper.clear();
        made.map_err(|error| Error::failed(format!("{} cannot be made", upper.dir.display()), error))?;
    }
    for mountpoint in mountpoints {
        mountpoints::prepare(mountpoint, &input.uppers).map_err(|error| Error::permanent(ErrorChain(&error)))?;
    }
    for OverlayLink { upper, inside, content } in &input.additions.links {
        if let Some(upper) = input.uppers.get(*upper) {
            mountpoints::link(upper, inside, content).map_err(|error| Error::permanent(ErrorChain(&error)))?;
        }
    }
    Ok(())
}

fn is_dir(mount: &TaskMount) -> Result<bool, Error> {
    let facts = mount.host_path.metadata().map_err(|error| Error::StartFailed {
        message: format!("{} cannot be mounted: {error}", mount.host_path.display()),
        recoverable: true,
    })?;
    Ok(facts.is_dir())
}

fn device_node(device: &TaskDevice) -> Result<DeviceNode, Error> {
    let TaskDevice { host_path, task_path } = device;
    let facts = host_path.metadata().map_err(|error| Error::StartFailed {
        message: format!("the device {} cannot be given to the task: {error}", host_path.display()),
        recoverable: true,
    })?;
    let is_below_dev = task_path.starts_with("/dev") && task_path.components().count() > 2;
    if !facts.file_type().is_char_device() || !is_below_dev {
        let path = task_path.display();
        return Err(Error::permanent(format_args!("{path} is not a character device below /dev: use another driver")));
    }
    Ok(DeviceNode { path: task_path.clone(), major: libc::major(facts.rdev()), minor: libc::minor(facts.rdev()) })
}

/// The paths to try for a command, in order: the task's directories, then, for a name without a slash, its `PATH`.
fn programs(command: &str, env: &BTreeMap<String, String>) -> Vec<PathBuf> {
    if command.starts_with('/') {
        return vec![command.into()];
    }
    let own = ["/local", "/"].map(PathBuf::from);
    let path = env.get("PATH").map_or(DEFAULT_PATH, String::as_str);
    let searched = std::env::split_paths(path).filter(|directory| directory.is_absolute());
    let searched: Vec<PathBuf> = if command.contains('/') { Vec::new() } else { searched.collect() };
    own.into_iter().chain(searched).map(|directory| directory.join(command)).collect()
}

/// Makes the program executable if it is a file of the task, for example an artifact. A program of the host with that
/// name takes precedence.
fn own_program(command: &str, spec: &TaskSpec) -> Result<(), Error> {
    let dirs = &spec.dirs;
    let searched = programs(command, &spec.env);
    // The first two paths are the task's own directories, and the rest are from `PATH`.
    if !command.contains('/') && searched.iter().skip(2).any(|path| path.is_file()) {
        return Ok(());
    }
    let inside = command.trim_start_matches('/');
    let bases = if command.starts_with('/') { vec![&dirs.task] } else { vec![&dirs.local, &dirs.task] };
    for base in bases {
        orch_host::programs::make_executable(base, Path::new(inside))
            .map_err(|error| Error::failed(format!("{command} cannot be made executable"), error))?;
    }
    Ok(())
}

/// Adds variables that programs expect, as other container runtimes do.
fn environment(mut env: BTreeMap<String, String>, home: String) -> Vec<(String, String)> {
    env.entry("PATH".to_owned()).or_insert_with(|| DEFAULT_PATH.to_owned());
    env.entry("HOME".to_owned()).or_insert(home);
    env.into_iter().collect()
}

/// Gives the secrets to the task's user. The agent cannot do that, because it does not know the default user.
fn give_secrets(dirs: &TaskDirs, user: &UserIds) -> Result<(), Error> {
    std::os::unix::fs::lchown(&dirs.secrets, Some(user.uid), Some(user.gid))
        .map_err(|error| Error::failed(format!("{} cannot be given to the task", dirs.secrets.display()), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_of_the_task_take_precedence_over_those_of_the_host() {
        let env = BTreeMap::from([("PATH".to_owned(), "relative:/usr/bin".to_owned())]);
        let paths = |paths: &[&str]| paths.iter().map(PathBuf::from).collect::<Vec<_>>();
        assert_eq!(programs("/bin/sh", &env), paths(&["/bin/sh"]));
        assert_eq!(programs("bin/tool", &env), paths(&["/local/bin/tool", "/bin/tool"]));
        assert_eq!(programs("tool", &env), paths(&["/local/tool", "/tool", "/usr/bin/tool"]));
        assert!(programs("tool", &BTreeMap::new()).contains(&PathBuf::from("/usr/sbin/tool")));
    }

    mod needs_root {
        use serde_json::{Value, from_value, json};

        use super::*;

        /// The process of a task with these further options, on a node with these options of the plugin.
        fn planned(plugin: Value, mut config: Value) -> Result<SpawnSpec, Error> {
            let root = tempfile::tempdir().unwrap();
            let [task, local, secrets, shared, logs] =
                ["web", "web/local", "web/secrets", "alloc", "alloc/logs"].map(|path| {
                    std::fs::create_dir_all(root.path().join(path)).unwrap();
                    root.path().join(path)
                });
            config["command"] = json!("/bin/true");
            let mut spec =
                TaskSpec { config: from_value(config).unwrap(), user: Some("1234:1235".into()), ..TaskSpec::default() };
            (spec.dirs, spec.logs.dir) = (TaskDirs { task, local, secrets, shared }, logs);
            make(spec, &Config::read(&from_value(plugin).unwrap(), &BTreeMap::new())?).map(|task| task.spawn)
        }

        #[test]
        fn namespaces_of_the_host_are_chosen_by_the_task_or_else_the_node() {
            for (plugin, config, own_pid_and_ipc) in [
                (json!({}), json!({}), (true, true)),
                (json!({"default_pid_mode": "host"}), json!({}), (false, true)),
                (json!({"default_ipc_mode": "host"}), json!({}), (true, false)),
                (
                    json!({"default_pid_mode": "host"}),
                    json!({"pid_mode": "private", "ipc_mode": "host"}),
                    (true, false),
                ),
            ] {
                let namespaces = planned(plugin.clone(), config.clone()).unwrap().sandbox.unwrap().namespaces;
                assert_eq!((namespaces.pid, namespaces.ipc), own_pid_and_ipc, "{plugin} {config}");
            }
        }

        #[test]
        fn a_process_gets_its_directory_and_score_unless_its_user_is_denied() {
            let spawn = planned(json!({}), json!({"work_dir": "/local", "oom_score_adj": 7})).unwrap();
            assert_eq!((spawn.work_dir, spawn.oom_score_adj), ("/local".into(), Some(7)));
            for (key, id) in [("denied_host_uids", "1234"), ("denied_host_gids", "1235")] {
                let error = planned(json!({key: id}), json!({})).unwrap_err().to_string();
                assert!(error.contains(id), "{key}: {error}");
            }
        }
    }
}
