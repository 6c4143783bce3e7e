//! With default settings, an isolated task reads no file, variable or volume of its agent or of others.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::{Agent, Cluster, Role, address, wait_for};

use crate::SOON;

/// The content of everything that a task must not read.
const MARK: &str = "marked-7f3a";
/// Prints whatever the task can find.
const SEARCH: &str = "env; cat /proc/[0-9]*/environ /hidden/file /volume/file; echo searched";
const JAVA_SEARCH: &str = r#"class Search { public static void main(String[] words) throws Exception {
    new ProcessBuilder(words).inheritIO().start().waitFor(); } }"#;

/// A way to the mark: lines of the task and of its `config`, and the operator's line that permits them.
struct Way {
    task: &'static str,
    config: String,
    line: &'static str,
}

fn job(id: &str, driver: &str, task: &str, config: &str) -> String {
    let program = match driver {
        "java" => format!("class = \"/local/Search.java\"\nargs = [\"sh\", \"-c\", {SEARCH:?}]"),
        "exec" => format!("command = \"sh\"\nargs = [\"-c\", {SEARCH:?}]"),
        _ => format!("image = {IMAGE:?}\nnetwork_mode = \"none\"\ncommand = \"sh\"\nargs = [\"-c\", {SEARCH:?}]"),
    };
    format!(
        "job {id:?} {{\ntype = \"batch\"\ntask \"main\" {{\ndriver = {driver:?}\n{task}\nconfig {{\n{program}\n{config}\n}}\n\
         env {{\nCOPY = \"$${{MARKED}}\"\n}}\n\
         template {{\ndestination = \"local/Search.java\"\ndata = {JAVA_SEARCH:?}\n}}\n}}\n}}\n"
    )
}

/// Runs the job, and returns what it has printed.
fn found(cluster: &Cluster, agent: &Agent, id: &str, job: &str) -> String {
    agent.cli().ok(["job", "run", "-detach", cluster.write_job(job).to_str().unwrap()]);
    wait_for("the task has searched", SOON, || {
        let alloc = agent.api().allocs(id)?.pop().context("there is no allocation")?;
        let output = agent.api().stdout(&alloc.id, "main")?;
        ensure!(output.contains("searched"), "{alloc}: {output}");
        Ok(output)
    })
}

fn start(agent: &mut Agent, driver: &str, has_permissions: bool) {
    agent.start();
    wait_for("the node has the driver", SOON, || {
        let info = agent.api().get("/v1/nodes")?[0]["Drivers"][driver].clone();
        let permits = &info["Attributes"][format!("driver.{driver}.permits")];
        ensure!(info["Healthy"] == true && permits.is_string() == has_permissions, "{info}");
        Ok(())
    });
}

/// Shows that the ways are closed on a node with `plugin`, and that each leads to the mark once `plugin` has its line.
fn assert_isolated(cluster: &Cluster, driver: &str, client: &str, plugin: &str, ways: &[Way]) {
    let mut agent = cluster.agent("both", address::claim(), Role::Both, client);
    agent.wrap(&format!("env MARKED={MARK}"));
    agent.configure(plugin);
    start(&mut agent, driver, false);
    let output = found(cluster, &agent, "plain", &job("plain", driver, "", ""));
    assert!(!output.contains(MARK), "{output}");
    let job_of = |id: &str, way: &Way| job(id, driver, way.task, &way.config);
    for way in ways {
        let file = cluster.write_job(&job_of("refused", way));
        let refusal = agent.cli().run(["job", "run", "-detach", file.to_str().unwrap()]);
        assert!(refusal.stderr.contains(way.line), "{refusal:?}");
        assert!(!refusal.stderr.contains("gids") || refusal.stderr.contains("plugin \"exec\""), "{refusal:?}");
    }

    agent.kill();
    let lines: std::collections::BTreeSet<_> = ways.iter().map(|way| way.line).collect();
    // A later block replaces the earlier one.
    agent.configure(&plugin.replacen("config {", &format!("config {{\n{}\n", Vec::from_iter(lines).join("\n")), 1));
    start(&mut agent, driver, true);
    for (number, way) in ways.iter().enumerate() {
        let id = format!("permitted-{number}");
        let output = found(cluster, &agent, &id, &job_of(&id, way));
        assert!(output.contains(MARK), "{}: {output}", way.line);
    }
}

/// Writes a file that only root and its group may read, and returns its directory.
fn hide(parent: &Path) -> String {
    let directory = parent.join("hidden");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("file"), MARK).unwrap();
    fs::set_permissions(directory.join("file"), fs::Permissions::from_mode(0o640)).unwrap();
    directory.to_str().unwrap().to_owned()
}

#[test]
fn a_task_in_a_sandbox_reads_no_file_of_root_and_no_variable_of_the_agent() {
    for driver in ["exec", "java"] {
        let cluster = Cluster::empty();
        let usual = ["/bin", "/etc", "/lib", "/lib64", "/usr"].map(|path| format!("{path:?} = {path:?}\n")).concat();
        let client = format!("chroot_env {{\n{usual}{:?} = \"/hidden\"\n}}", hide(cluster.dir()));
        let ways = [
            Way {
                task: "",
                config: "cap_add = [\"dac_override\"]".into(),
                line: "allow_caps = [\"net_bind_service\", \"dac_override\"]",
            },
            Way { task: "user = \"nobody:root\"", config: String::new(), line: "denied_host_gids = \"\"" },
        ];
        let plugins = "plugin \"exec\" {\nconfig {\n}\n}\nplugin \"java\" {}\n";
        assert_isolated(&cluster, driver, &client, plugins, &ways);
    }
}

fn assert_container_is_isolated(cluster: &Cluster, engine: &Engine, further: Option<Way>) {
    let write = format!("echo {MARK} > /volume/file");
    engine.docker(&["create", "--name=other", "--network=none", "-v", "of-other:/volume", IMAGE, "sh", "-c", &write]);
    engine.docker(&["start", "other"]);
    engine.docker(&["wait", "other"]);
    let config = "mount {\nsource = \"of-other\"\ntarget = \"/volume\"\n}".to_owned();
    let ways: Vec<_> =
        [Way { task: "", config, line: "volumes { enabled = true }" }].into_iter().chain(further).collect();
    assert_isolated(cluster, engine.driver, "", &engine.agent_hcl(), &ways);
}

#[test]
fn a_container_of_docker_reads_no_volume_of_others() {
    let cluster = Cluster::empty();
    assert_container_is_isolated(&cluster, &Engine::start(), None);
}

#[test]
fn a_container_of_podman_reads_no_volume_of_others_and_no_file_of_the_node() {
    let cluster = Cluster::empty();
    let config = format!("volumes = [\"{}:/hidden\"]", hide(cluster.dir()));
    let way = Way { task: "", config, line: "volumes { enabled = true }" };
    assert_container_is_isolated(&cluster, &Engine::podman(), Some(way));
}
