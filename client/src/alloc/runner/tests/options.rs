//! The effect of options of a job and of the client on the start and stop of a task.

use orch_driver::{FsIsolation, TaskSpec};

use super::*;
use crate::alloc::hooks::{self, PrepareError};
use crate::config::HostVolume;

/// An allocation of one task, whose job, group and task have these further keys.
pub(super) fn alloc_with([in_job, in_group, in_task]: [Value; 3]) -> Allocation {
    let mut job = serde_json::to_value(job(&[json!({})])).unwrap();
    for (pointer, keys) in [("", in_job), ("/TaskGroups/0", in_group), ("/TaskGroups/0/Tasks/0", in_task)] {
        let block = job.pointer_mut(pointer).unwrap().as_object_mut().unwrap();
        block.extend(keys.as_object().unwrap().clone());
    }
    alloc(serde_json::from_value(job).unwrap())
}

fn task_with(keys: Value) -> Allocation {
    alloc_with([json!({}), json!({}), keys])
}

/// A machine whose tasks can have mounts.
pub(super) fn machine() -> Machine {
    let mut machine = Machine::new();
    machine.driver = MockDriver::isolated(FsIsolation::Chroot);
    machine
}

/// What the driver gets to start the task.
async fn prepare(machine: &Machine, config: Config, alloc: &Allocation) -> Result<TaskSpec, PrepareError> {
    let (runner, ..) = machine.runner(config, alloc);
    hooks::prepare(&runner.hooks, &runner.setup(0, 0)).await
}

async fn spec_of(alloc: &Allocation) -> TaskSpec {
    let machine = machine();
    prepare(&machine, machine.config(), alloc).await.unwrap()
}

#[tokio::test]
async fn options_of_job_group_and_task_reach_the_driver() {
    let dns = json!({"Servers": ["192.0.2.53"], "Searches": ["lan"], "Options": ["ndots:2"]});
    let spec = spec_of(&alloc_with([
        json!({"ID": "shop", "Name": "Shop", "Meta": {"a": "job"}}),
        json!({"Networks": [{"DNS": dns}]}),
        json!({
            "User": "nobody", "Config": {"exit_code": 3}, "Resources": {"CPU": 250, "MemoryMB": 64},
            "LogConfig": {"MaxFiles": 3, "MaxFileSizeMB": 2, "Disabled": true},
        }),
    ]))
    .await;
    let variables = ["NOMAD_JOB_ID", "NOMAD_JOB_NAME", "NOMAD_META_a"].map(|name| spec.env[name].as_str());
    assert_eq!(variables, ["shop", "Shop", "job"]);
    assert_eq!((spec.user.as_deref(), &spec.config["exit_code"]), (Some("nobody"), &json!(3)));
    assert_eq!((spec.limits.cpu.0, spec.limits.memory.0), (250, 64));
    assert_eq!((spec.logs.max_files, spec.logs.max_file_bytes, spec.logs.disabled), (3, 2 << 20, true));
    assert_eq!(json!(spec.dns), dns);
}

#[tokio::test]
async fn memory_max_reaches_the_driver_only_with_oversubscription() {
    let mut alloc = task_with(json!({"Resources": {"CPU": 10, "MemoryMB": 64, "MemoryMaxMB": 96}}));
    for (oversubscribed, expected) in [(false, None), (true, Some(96))] {
        alloc.oversubscribed = oversubscribed;
        assert_eq!(spec_of(&alloc).await.limits.memory_max.map(|max| max.0), expected);
    }
}

#[tokio::test]
async fn a_volume_is_read_only_if_the_group_or_the_mount_says_so() {
    for (in_group, in_mount) in [(false, false), (true, false), (false, true)] {
        let machine = machine();
        let mut config = machine.config();
        config.host_volumes.insert("data".into(), HostVolume { path: machine.dir.path().into(), read_only: false });
        let alloc = alloc_with([
            json!({}),
            json!({"Volumes": {"v": {"Type": "host", "Source": "data", "ReadOnly": in_group}}}),
            json!({"VolumeMounts": [{"Volume": "v", "Destination": "/v", "ReadOnly": in_mount}]}),
        ]);
        let spec = prepare(&machine, config, &alloc).await.unwrap();
        assert_eq!(spec.mounts[0].read_only, in_group || in_mount);
    }
}

#[tokio::test]
async fn the_client_decides_which_users_and_variables_tasks_get() {
    let alloc = task_with(json!({"User": "nobody"}));
    for (denied, checked, is_allowed) in
        [("root", "mock_driver", true), ("nobody", "exec", true), ("nobody", "mock_driver", false)]
    {
        let machine = machine();
        let mut config = machine.config();
        (config.user_denylist, config.user_checked_drivers) = ([denied.into()].into(), [checked.into()].into());
        config.env_allowlist = ["KEPT".into(), "HIDDEN".into()].into();
        config.host_env = ["KEPT", "HIDDEN", "OTHER"].map(|name| (name.to_owned(), String::new())).into();
        config.env_denylist = ["HIDDEN".into()].into();
        let inherited = |spec: TaskSpec| ["KEPT", "HIDDEN", "OTHER"].map(|name| spec.env.contains_key(name));
        let found = prepare(&machine, config, &alloc).await.ok().map(inherited);
        assert_eq!(found, is_allowed.then_some([true, false, false]), "{denied} {checked}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_is_stopped_with_its_kill_signal() {
    for (name, number) in [("", 2), ("SIGTERM", 15)] {
        let machine = Machine::new();
        let mut running = machine.run(&task_with(json!({"KillSignal": name})));
        running.until_status(ClientStatus::Running).await;
        running.stop();
        let end = running.until_status(ClientStatus::Complete).await;
        time_of(&end, |kind| matches!(kind, EventKind::Terminated(end) if end.signal == Some(number)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_client_can_raise_the_limit_on_kill_timeouts() {
    let machine = Machine::new();
    let config = Config { max_kill_timeout: Duration::from_secs(90), ..machine.config() };
    let mut running = machine.run_with(config, &task_with(json!({"KillTimeout": "10m"})));
    running.until_status(ClientStatus::Running).await;
    running.stop();
    let end = running.until_status(ClientStatus::Complete).await;
    time_of(&end, |kind| *kind == EventKind::Killing { timeout: Nanos::from_secs(90) });
}

#[tokio::test(start_paused = true)]
async fn the_restart_policy_of_a_task_overrides_that_of_its_group() {
    let policy = |attempts| json!({"Attempts": attempts, "Interval": "1h", "Delay": "1s", "Mode": "fail"});
    for (own, expected) in [(Value::Null, 1), (policy(3), 3)] {
        let machine = Machine::new();
        let task = json!({"RestartPolicy": own, "Config": {"run_for": "1s", "exit_code": 1}});
        let mut running = machine.run(&alloc_with([json!({}), json!({"RestartPolicy": policy(1)}), task]));
        assert_eq!(running.until_status(ClientStatus::Failed).await.tasks[0].restarts, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_script_can_run_at_the_first_start_and_has_a_timeout() {
    for (runs_first, timeout, expected) in [
        (false, "1s", ClientStatus::Complete),
        (true, "9s", ClientStatus::Complete),
        (true, "1s", ClientStatus::Failed),
    ] {
        let script =
            json!({"Command": "reload", "Timeout": timeout, "FailOnError": true, "RunOnFirstRender": runs_first});
        let template =
            json!({"EmbeddedTmpl": "x", "DestPath": "local/x", "ChangeMode": "script", "ChangeScript": script});
        let task = json!({"Templates": [template], "Config": {"run_for": "1m", "exec_command": {"run_for": "5s"}}});
        let machine = Machine::new();
        let mut running = machine.run(&alloc_with([json!({"Type": "batch"}), json!({}), task]));
        let end = running.until("the end", |update| update.client_status.is_terminal()).await;
        assert_eq!(end.client_status, expected, "{runs_first} {timeout}: {:?}", end.tasks[0].events);
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_script_runs_its_command_with_interpolated_arguments() {
    let script =
        json!({"Command": "reload-${NOMAD_TASK_NAME}", "Args": ["-j", "a ${NOMAD_JOB_ID}"], "RunOnFirstRender": true});
    let template = json!({"EmbeddedTmpl": "x", "DestPath": "local/x", "ChangeMode": "script", "ChangeScript": script});
    let task = json!({"Templates": [template], "Config": {"run_for": "1m"}});
    let machine = Machine::new();
    machine.run(&alloc_with([json!({"Type": "batch"}), json!({}), task])).until_status(ClientStatus::Complete).await;
    assert_eq!(machine.driver.last_command(), ["reload-task0", "-j", "a web"]);
}

mod needs_root {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[tokio::test]
    async fn a_template_is_read_from_its_source_and_written_with_its_owner_and_mode() {
        let template = json!({
            "SourcePath": "local/in", "DestPath": "local/out", "LeftDelim": "[[", "RightDelim": "]]",
            "Perms": "640", "Uid": 5, "Gid": 7,
        });
        let machine = machine();
        let alloc = task_with(json!({"Templates": [template]}));
        let local = machine.config().alloc_dir.join(alloc.id.to_string()).join("task0/local");
        std::fs::create_dir_all(&local).unwrap();
        std::fs::write(local.join("in"), "[[ 1 ]] {{ 2 }}").unwrap();
        prepare(&machine, machine.config(), &alloc).await.unwrap();
        assert_eq!(std::fs::read_to_string(local.join("out")).unwrap(), "1 {{ 2 }}");
        let file = local.join("out").metadata().unwrap();
        assert_eq!((file.mode() & 0o7777, file.uid(), file.gid()), (0o640, 5, 7));
    }

    #[tokio::test]
    async fn the_directory_for_secrets_has_the_size_of_the_job() {
        for (given, expected) in [(0, 1 << 20), (3, 3 << 20)] {
            let machine = machine();
            let alloc = task_with(json!({"Resources": {"CPU": 10, "SecretsMB": given}}));
            let spec = prepare(&machine, machine.config(), &alloc).await.unwrap();
            let found = nix::sys::statvfs::statvfs(&spec.dirs.secrets).unwrap();
            assert_eq!(found.blocks() * found.fragment_size(), expected);
        }
    }
}
