//! Tasks of `java`, `qemu` and `podman` in orch, and in Nomad with its plugin for Podman.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use anyhow::{Context as _, ensure};
use orch_tests::api::{Api, text};
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::nomad::{Nomad, search_path};
use orch_tests::{Cluster, Role, address, wait_for};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{Answers, assert_recorded, differences, peer, read_toml};
use crate::SOON;

const SUITE: &str = "drivers";
const DRIVERS: [&str; 3] = ["java", "podman", "qemu"];
/// The port `a` of each group is this one plus the number of its case.
const FIRST_PORT: usize = 19_100;

/// Stands in for `java` and the emulators.
const STAND_IN: &str = r#"#!/bin/busybox sh
case $1 in
    -version) printf 'openjdk version "17.0.1" 2021-10-19\nRuntime (build 17.0.1+12)\nVM (build 17.0.1+12)\n' >&2 ;;
    --version) echo 'QEMU emulator version 7.2.1 (a build)' ;;
    *) echo "${0##*/} as $(/bin/busybox id -u) in $PWD/"; printf '%s\n' "$@" ;;
esac
"#;
const PROGRAMS: [&str; 4] = ["java", "qemu-system-aarch64", "qemu-system-i386", "qemu-system-x86_64"];

/// `tests/compare/drivers/cases.toml` explains the fields.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct Case {
    config: Map<String, Value>,
    task: Map<String, Value>,
    script: String,
}

impl Case {
    fn job(self, name: &str, port: usize, root: &str) -> Value {
        let driver = name.split('-').next().unwrap();
        let mut config = self.config;
        if driver == "podman" {
            let program = json!({"image": IMAGE, "command": "sh", "args": ["-c", self.script]});
            config.extend(program.as_object().unwrap().clone());
        }
        let mut task =
            json!({"Name": "main", "Driver": driver, "Config": config, "Resources": {"CPU": 300, "MemoryMB": 128}});
        task.as_object_mut().unwrap().extend(self.task);
        let group = json!({
            "Name": "main", "Tasks": [task],
            "RestartPolicy": {"Attempts": 0, "Mode": "fail"}, "ReschedulePolicy": {"Attempts": 0, "Unlimited": false},
            "Networks": [{"ReservedPorts": [{"Label": "a", "Value": port}]}],
        });
        let job = json!({"ID": name, "Name": name, "Type": "batch", "TaskGroups": [group]});
        serde_json::from_str(&job.to_string().replace('~', root)).unwrap()
    }
}

fn answers(api: &Api, root: &Path) -> Answers {
    let root = root.to_str().unwrap();
    let mut answers = Answers::from([("attributes".to_owned(), attributes(api))]);
    let cases = read_toml::<BTreeMap<String, Case>>("drivers/cases.toml");
    let names: Vec<_> = cases.keys().cloned().collect();
    for (index, (name, case)) in cases.into_iter().enumerate() {
        api.register(&case.job(&name, FIRST_PORT + index, root)).unwrap();
    }
    for name in names {
        let answer = wait_for(&format!("{name} has ended"), SOON, || outcome(api, &name));
        answers.insert(name, answer.replace(root, "~"));
    }
    answers
}

fn attributes(api: &Api) -> String {
    wait_for("the node has all drivers", SOON, || {
        let id = api.nodes()?.pop().context("there is no node")?.id;
        let node = api.get(&format!("/v1/node/{id}"))?;
        ensure!(DRIVERS.iter().all(|name| node["Drivers"][name]["Healthy"] == true), "{}", node["Drivers"]);
        let all: BTreeMap<String, String> = serde_json::from_value(node["Attributes"].clone())?;
        let own = all.iter().filter(|(key, _)| DRIVERS.iter().any(|name| key.starts_with(&format!("driver.{name}"))));
        // Nomad reports no permissions, and measures neither the disk of an engine nor what it enforces.
        let own = own.filter(|(key, _)| ![".permits", ".data_dir", ".unenforced"].iter().any(|end| key.ends_with(end)));
        // These depend on the machine.
        let varying = ["podman.version", "podman.cgroupVersion"];
        let line = |(key, value): (&String, &String)| match key.strip_prefix("driver.") {
            Some(name) if varying.contains(&name) => format!("{key} = {}\n", value.replace(char::is_numeric, "")),
            _ => format!("{key} = {value}\n"),
        };
        Ok(format!("? node\n{}", own.map(line).collect::<String>()))
    })
}

fn outcome(api: &Api, job: &str) -> anyhow::Result<String> {
    let alloc = api.get(&format!("/v1/job/{job}/allocations"))?[0].take();
    let state = &alloc["TaskStates"]["main"];
    ensure!(state["State"] == "dead", "{alloc}");
    let mut events = state["Events"].as_array().into_iter().flatten();
    let Some(end) = events.find(|event| event["Type"] == "Terminated") else {
        return Ok("? start\nrefused\n".to_owned());
    };
    let id = text(&alloc["ID"]);
    let output = api.stdout(&id, "main")?;
    ensure!(output.ends_with('\n'), "{output:?} of {state}");
    let output = without_prefixes(&output);
    // A path in the task's directory is the same as a relative one.
    let task_dir = output.split([' ', '\n']).find(|word| word.ends_with(&format!("{id}/main/")));
    let output =
        task_dir.map_or_else(|| output.clone(), |dir| output.replacen(dir, "its directory", 1).replace(dir, ""));
    Ok(format!("? start\nexit code {}\n{}", end["ExitCode"], output.replace('\r', "")))
}

/// Removes Podman's `TIME stdout F` from each line, which Nomad keeps. Other tests show that orch has none.
fn without_prefixes(output: &str) -> String {
    output.split_inclusive('\n').map(|line| line.split_once(" stdout F ").map_or(line, |(_, text)| text)).collect()
}

/// Creates the stand-ins and the image. Returns the settings of the block `client`, and the plugins.
fn prepare(root: &Path, engine: &Engine) -> (String, String) {
    for name in ["bin", "images"] {
        fs::create_dir(root.join(name)).unwrap();
    }
    fs::write(root.join("images/disk"), "").unwrap();
    for path in PROGRAMS.map(|name| root.join("bin").join(name)) {
        fs::write(&path, STAND_IN).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let bin = root.join("bin");
    let images = root.join("images");
    let client = format!(
        r#"
  network_interface = "lo"
  # The logs of ended allocations are the answers, however full the disk is.
  gc_disk_usage_threshold  = 100
  gc_inode_usage_threshold = 100
  options = {{ "driver.allowlist" = "java,podman,qemu" }}
  chroot_env {{
    "/bin/busybox" = "/bin/busybox"
    "/etc/passwd"  = "/etc/passwd"
    {bin:?} = {bin:?}
  }}
"#
    );
    let qemu = format!(
        r#"
plugin "qemu" {{
  config {{
    image_paths         = [{images:?}]
    args_allowlist      = ["-smp"]
    emulators_allowlist = ["x86_64", "aarch64"]
  }}
}}
"#
    );
    (client, qemu + &engine.agent_hcl())
}

#[test]
fn java_qemu_and_podman_run_tasks_as_in_nomad() {
    let cluster = Cluster::empty();
    let root = cluster.dir();
    let engine = Engine::podman();
    engine.enter_network();
    let (client, plugins) = prepare(root, &engine);
    if let Some(plugin) = peer("nomad-driver-podman") {
        let plugin_dir = root.join("plugins");
        fs::create_dir(&plugin_dir).unwrap();
        symlink(plugin, plugin_dir.join("nomad-driver-podman")).unwrap();
        let nomad = Nomad::dev(&cluster, &format!("plugin_dir = {plugin_dir:?}\nclient {{{client}}}\n{plugins}"));
        assert_recorded("drivers/answers.txt", &answers(&nomad.as_ref().unwrap().api(), root));
    }
    let mut agent = cluster.agent("both", address::claim(), Role::Both, &client);
    // Nomad's plugin allows both by default.
    let permissions = "allow_privileged = true\nvolumes { enabled = true }\nsocket_path";
    agent.configure(&plugins.replace("socket_path", permissions));
    agent.configure("plugin \"exec\" {\nconfig {\ndenied_host_gids = \"\"\n}\n}\n");
    agent.set_search_path(search_path(&cluster));
    agent.start();
    differences::assert_only_listed(SUITE, answers(&agent.api().with_timeout(SOON), root));
}
