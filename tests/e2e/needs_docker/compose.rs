//! `orch compose`, with both engines.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::ensure;
use orch_tests::cli::{self, Output};
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::{Agent, Cluster, Role, address, http, wait_for};

use crate::SOON;

/// The image has its programs in `/bin`, so the service starts only if the volume gets them.
const PROBE: &str = r#"
services:
  probe:
    image: local/probe:latest
    command: sleep 1000
    init: true
    stdin_open: true
    group_add: ["77"]
    environment:
      TEXT: $${NOMAD_JOB_ID}
    volumes:
      - programs:/bin
      - ./made:/made
      - /secrets
    secrets: [key]
    ports: ["127.0.0.1:8081:80"]
secrets:
  key:
    file: ./key.txt
volumes:
  programs:
"#;

const DAILY: &str = r#"
services:
  keeper:
    image: busybox:1.36
    command: sleep 1000
    init: true
    volumes: [/scratch, "shared:/shared"]
    tmpfs: ["/fast:exec,uid=7"]
  tests:
    image: busybox:1.36
    command: sh -c 'echo tested; exit 4'
    restart: "no"
    profiles: [ci]
  sick:
    image: busybox:1.36
    command: sleep 1000
    init: true
    healthcheck: {test: "false", interval: 1s, timeout: 1s, retries: 1}
    profiles: [broken]
volumes:
  shared: {name: shared}
"#;

const GUEST: &str = r#"
services:
  reader: {image: "busybox:1.36", command: sleep 1000, init: true, volumes: ["shared:/shared"]}
volumes:
  shared: {external: true}
"#;

const SHOP: &str = r#"
name: shop
services:
  db: {image: "busybox:1.36", command: sleep 1000, init: true, volumes: ["./data:/data"]}
  web: {image: "busybox:1.36", command: sleep 1000, init: true}
"#;

/// The example, on an agent that allows bind mounts.
struct Project {
    agent: Agent,
    directory: PathBuf,
    engine: Engine,
    _cluster: Cluster,
}

impl Project {
    /// The engine must see the file systems in memory that the agent mounts for secrets.
    fn new(start_sharing: fn(&Path) -> Engine) -> Self {
        let cluster = Cluster::empty();
        let engine = start_sharing(cluster.dir());
        engine.enter_network();
        for name in ["docker.io/library/busybox:1.36", "docker.io/local/probe:latest"] {
            engine.docker(&["tag", IMAGE, name]);
        }
        let directory = cluster.dir().join("project");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("compose.yaml"), include_str!("../../../examples/compose/compose.yaml")).unwrap();
        let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
        agent.configure(&engine.agent_hcl().replace("config {", "config {\n    volumes { enabled = true }"));
        agent.start();
        wait_for("the node has found its engine", SOON, || {
            let nodes = agent.api().get("/v1/nodes")?;
            let is_healthy = |driver| nodes[0]["Drivers"][driver]["Healthy"] == true;
            ensure!(nodes[0]["Status"] == "ready" && ["docker", "podman"].into_iter().any(is_healthy), "{nodes}");
            Ok(())
        });
        Self { agent, directory, engine, _cluster: cluster }
    }

    fn of(compose: &str) -> Self {
        let project = Self::new(Engine::sharing);
        fs::write(project.directory.join("compose.yaml"), compose).unwrap();
        project
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = self.agent.cli().command([&["compose"], args].concat());
        let engine = self.engine.endpoint();
        command.current_dir(&self.directory).env("DOCKER_HOST", &engine).env("CONTAINER_HOST", &engine);
        command
    }

    fn run(&self, args: &[&str]) -> Output {
        cli::output(&mut self.command(args))
    }

    #[track_caller]
    fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert_eq!(output.status, Some(0), "{args:?}: {output:?}");
        output.stdout
    }

    fn containers(&self) -> String {
        super::containers(&self.engine)
    }
}

fn visit() -> String {
    http::get(([127, 0, 0, 1], 8080).into(), "/", SOON).unwrap()
}

fn keeps_its_data_until_it_is_removed(project: &Project) {
    project.ok(&["up", "--wait"]);
    assert_eq!(visit(), "Visit 1\n");
    let containers = project.containers();
    project.ok(&["up", "--wait"]);
    assert_eq!(project.containers(), containers, "a second `up` has replaced a container");
    let counted = project.run(&["run", "--rm", "counter", "sh", "-c", "wc -l < /data/visits; exit 3"]);
    assert_eq!((counted.status, counted.stdout.as_str()), (Some(3), "1\n"), "{counted:?}");

    let binary = project.command(&["run", "counter", "printf", "\\377\\n"]).output().unwrap();
    assert_eq!(binary.status.success(), binary.stdout == [0xff, b'\n'], "{binary:?}");

    project.ok(&["down"]);
    project.ok(&["up", "--wait"]);
    assert_eq!(visit(), "Visit 2\n");
    project.ok(&["down", "-v"]);
    project.agent.cli().wait_shown(&["volume", "trash", "list"], &["visits_data"]);
}

fn gives_a_container_what_the_file_says(project: &Project) {
    fs::write(project.directory.join("compose.override.yaml"), PROBE).unwrap();
    fs::write(project.directory.join("key.txt"), "secret\n").unwrap();
    project.ok(&["up", "--wait"]);
    assert_eq!(visit(), "Visit 1\n");
    let script = "echo $TEXT; cat /run/secrets/key; id -G | grep -ow 77; readlink /proc/1/fd/0 | grep -vc null; touch /made/file; grep -w probe /etc/hosts | grep -cF $NOMAD_ALLOC_IP";
    assert_eq!(project.ok(&["exec", "-T", "probe", "sh", "-c", script]), "${NOMAD_JOB_ID}\nsecret\n77\n1\n1\n");
    assert!(project.directory.join("made/file").exists());
    let listed = project.ok(&["ps"]);
    assert!(listed.contains("127.0.0.1:8081") && listed.contains("0.0.0.0:8080"), "{listed}");

    project.ok(&["up", "--wait", "-upload"]);
    let uploaded = project.run(&["exec", "-T", "probe", "sh", "-c", "ls /made; touch /made/other"]);
    assert_eq!((uploaded.status, uploaded.stdout.as_str()), (Some(1), "file\n"), "{uploaded:?}");
    project.ok(&["down"]);
}

fn takes_over_the_volume_of_the_engine(project: &Project) {
    project.engine.docker(&[
        "run",
        "--rm",
        "--net=none",
        "-v",
        "visits_data:/data",
        IMAGE,
        "sh",
        "-c",
        "seq 6 > /data/visits",
    ]);
    project.ok(&["up", "--wait", "web"]);
    assert_eq!(visit(), "Visit 7\n");
    project.ok(&["down"]);
}

#[test]
fn the_daily_commands_of_compose_keep_data_and_report_failures() {
    let project = Project::of(DAILY);
    fs::write(project.directory.join("guest.yaml"), GUEST).unwrap();
    project.ok(&["up", "-d"]);
    let script = "id -u; pwd; echo $A; stat -c %u /fast";
    assert_eq!(
        project.ok(&["exec", "-u", "9", "-w", "/bin", "-e", "A=b", "keeper", "sh", "-c", script]),
        "9\n/bin\nb\n7\n"
    );

    project.ok(&["exec", "keeper", "touch", "/scratch/kept"]);
    project.ok(&["restart"]);
    let before = project.ok(&["ps", "-q"]);
    project.ok(&["up", "--wait", "--force-recreate"]);
    let recreated = project.ok(&["ps", "-q"]);
    project.ok(&["up", "--wait"]);
    assert!(before != recreated && project.ok(&["ps", "-q"]) == recreated);
    assert_eq!(project.ok(&["exec", "keeper", "ls", "/scratch"]), "kept\n");
    assert!(project.run(&["up", "-d", "--scale", "keeper=2"]).stderr.contains("would lose the data"));
    project.ok(&["up", "--wait", "-V"]);
    assert_eq!(project.ok(&["exec", "keeper", "ls", "/scratch"]), "");

    for _ in 0..2 {
        let tested = project.run(&["up", "--exit-code-from", "tests", "tests"]);
        assert!(tested.status == Some(4) && tested.stdout.contains("tested"), "{tested:?}");
    }
    // The service of the inactive profile stays stopped.
    project.ok(&["up", "--wait"]);
    assert_eq!(project.ok(&["ps", "--services"]), "keeper\n");
    let sick = project.run(&["up", "--wait", "sick"]);
    assert!(sick.status == Some(1) && sick.stderr.contains("unhealthy"), "{sick:?}");

    let guest = |verb: &[&str]| project.ok(&[&["-p", "guest", "-f", "guest.yaml"], verb].concat());
    guest(&["up", "-d"]);
    guest(&["stop"]);
    project.ok(&["down", "-v"]);
    let volumes = project.agent.api().get("/v1/volumes?type=host").unwrap();
    assert!(volumes[0]["Name"] == "shared" && volumes[1].is_null(), "{volumes}");
}

#[test]
fn no_service_starts_on_a_directory_that_a_container_of_compose_writes_to() {
    let project = Project::of(SHOP);
    project.ok(&["up", "--wait"]);
    project.ok(&["stop"]);
    let mount = format!("--volume={}/data:/data", project.directory.display());
    let label = "--label=com.docker.compose.project=shop";
    project.engine.docker(&["run", "-d", "--net=none", "--name=shop-db-1", label, &mount, IMAGE, "sleep", "1000"]);
    for command in [&["up", "-d"][..], &["start"], &["restart", "db"], &["run", "db", "true"]] {
        let refused = project.run(command);
        assert!(refused.status == Some(1) && refused.stderr.contains("shop-db-1 ("), "{command:?}: {refused:?}");
    }
    project.ok(&["up", "--wait", "web"]);
    assert_eq!(project.ok(&["ps", "--services"]), "web\n");
    project.engine.docker(&["rm", "--force", "shop-db-1"]);
    project.ok(&["start"]);
}

#[test]
fn run_fails_if_it_would_drop_input_and_does_not_wait_for_an_idle_pipe() {
    let project = Project::of(SHOP);
    let mut command = project.command(&["run", "-T", "db", "touch", "/data/ran"]);
    let dump = fs::File::open(project.directory.join("compose.yaml")).unwrap();
    let refused = command.stdin(dump).output().unwrap();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && said.contains("orch compose exec -T db"), "{refused:?}");
    assert!(!project.directory.join("data/ran").exists());

    let (idle, _writer) = std::io::pipe().unwrap();
    assert!(command.stdin(idle).output().unwrap().status.success());

    let script = "touch /data/began; until [ -e /data/written ]; do sleep 0.1; done";
    let (late, mut writer) = std::io::pipe().unwrap();
    let running = project.command(&["run", "db", "sh", "-c", script]).stdin(late).stderr(Stdio::piped()).spawn();
    wait_for("the command has begun", SOON, || Ok(fs::metadata(project.directory.join("data/began"))?));
    writer.write_all(b"dump").unwrap();
    fs::write(project.directory.join("data/written"), "").unwrap();
    let failed = running.unwrap().wait_with_output().unwrap();
    assert!(!failed.status.success() && String::from_utf8_lossy(&failed.stderr).contains("came late"), "{failed:?}");
}

#[test]
fn up_does_not_undo_what_another_command_has_changed_meanwhile() {
    let project = Project::of(SHOP);
    // Runs `other` while `up` asks for the engine's version, which is after it has read the job.
    let up_beside = |args: &[&str], other: &str| {
        let wrapper = project.directory.join("docker");
        let orch = cli::binary().display().to_string();
        let script =
            format!("#!/bin/sh\nPATH=${{PATH#*:}}\n[ $1 = version ] && '{orch}' {other} >&2\nexec docker \"$@\"\n");
        fs::write(&wrapper, script).unwrap();
        fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();
        let path = format!("{}:/usr/local/bin:/usr/bin:/bin", project.directory.display());
        cli::output(project.command(&[&["up", "-d"], args].concat()).env("PATH", path))
    };
    let assert_conflict = |output: Output, running: &str| {
        assert!(output.status == Some(1) && output.stderr.contains("has changed while this command ran"), "{output:?}");
        assert_eq!(project.ok(&["ps", "--services"]), running);
    };
    assert_conflict(up_beside(&["web"], "compose up -d db"), "db\n");
    // Both want the same.
    let same = up_beside(&["web"], "compose up -d web");
    assert_eq!(same.status, Some(0), "{same:?}");
    assert_conflict(up_beside(&["--force-recreate", "web"], "compose stop db"), "web\n");
}

#[test]
fn a_secret_that_changes_with_its_service_is_no_conflict() {
    let project = Project::of(&(SHOP.replace("true}", "true, secrets: [key]}") + "secrets: {key: {file: key.txt}}\n"));
    for key in ["first", "second"] {
        fs::write(project.directory.join("key.txt"), key).unwrap();
        project.ok(&["up", "--wait", "--force-recreate", "web"]);
        assert_eq!(project.ok(&["exec", "-T", "web", "cat", "/run/secrets/key"]), key);
    }
}

/// A database that takes a moment to end, and notices a second one. Its directory is a path and a volume.
fn database(service: &str, volume: &str) -> String {
    let script = "[ -e /data/busy ] && touch /data/two-writers; touch /data/busy; echo start >> /rows/log; \
                  trap 'sleep 2; rm /data/busy; exit' TERM; while sleep 0.1; do :; done";
    let settings =
        format!("image: busybox:1.36, command: [sh, -c, {script:?}], volumes: ['./data:/data', '{volume}:/rows']");
    format!("services:\n  {service}: {{{settings}}}\nvolumes:\n  {volume}: {{name: {volume}}}\n")
}

#[test]
fn a_rename_neither_starts_a_service_without_its_data_nor_beside_its_former_self() {
    let mut project = Project::of(&database("db", "rows"));
    let up = |project: &Project, text: String| {
        fs::write(project.directory.join("compose.yaml"), text).unwrap();
        project.run(&["up", "--wait", "--remove-orphans"])
    };
    project.ok(&["up", "--wait"]);
    let refused = up(&project, database("db", "other"));
    assert!(refused.status == Some(1) && refused.stderr.contains("starts without its data"), "{refused:?}");
    assert_eq!(up(&project, database("pg", "rows")).status, Some(0));

    let moved = project.directory.with_file_name("moved");
    fs::rename(&project.directory, &moved).unwrap();
    project.directory = moved;
    project.ok(&["up", "--wait"]);
    wait_for("the third start is logged", SOON, || {
        ensure!(project.ok(&["exec", "-T", "pg", "cat", "/rows/log"]) == "start\n".repeat(3));
        Ok(())
    });
    assert!(!project.directory.join("data/two-writers").exists());
    assert!(project.agent.api().get("/v1/job/project").is_err());
}

#[test]
fn one_project_runs_in_two_namespaces_on_one_node() {
    let project = Project::of(GUEST.replace("{external: true}", "{}").as_str());
    project.agent.cli().ok(["namespace", "apply", "staging"]);
    let staging = |args: &[&str]| project.ok(&[&["-namespace", "staging"], args].concat());
    project.ok(&["up", "--wait"]);
    project.ok(&["exec", "-T", "reader", "touch", "/shared/production"]);
    staging(&["up", "--wait"]);
    assert_eq!(staging(&["exec", "-T", "reader", "ls", "/shared"]), "");
    staging(&["down", "-v"]);
    let volumes = project.agent.api().get("/v1/volumes?type=host&namespace=*").unwrap();
    assert!(volumes[0]["Name"] == "project_shared" && volumes[1].is_null(), "{volumes}");
}

#[test]
fn a_compose_project_runs_with_docker() {
    let project = Project::new(Engine::sharing);
    keeps_its_data_until_it_is_removed(&project);
    gives_a_container_what_the_file_says(&project);
    project.ok(&["down", "-v"]);
    takes_over_the_volume_of_the_engine(&project);
}

#[test]
fn a_compose_project_runs_with_podman() {
    let project = Project::new(Engine::podman_sharing);
    keeps_its_data_until_it_is_removed(&project);
    gives_a_container_what_the_file_says(&project);
}

#[test]
fn up_starts_a_service_again_that_has_served_and_ended_with_success() {
    let project = Project::of(
        r#"
name: shop
services:
  db:
    image: busybox:1.36
    command: sh -c 'until rm /data/end; do sleep 0.2; done; sleep 3'
    init: true
    volumes: ["./data:/data"]
    healthcheck: {test: "true", interval: 1s}
"#,
    );
    let cli = project.agent.cli();
    project.ok(&["up", "--wait"]);
    fs::write(project.directory.join("data/end"), "").unwrap();
    cli.wait_shown(&["job", "why", "shop"], &["It has served, ended with code 0"]);
    let again = project.run(&["up", "--wait"]);
    assert!(again.status == Some(0) && again.stderr.contains("Healthy"), "{again:?}");
}
