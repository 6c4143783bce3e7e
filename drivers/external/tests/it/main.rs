//! Real plugins under a real supervisor: the example in Python, and Nomad's plugin for Podman.

#![allow(clippy::unwrap_used, reason = "tests")]

mod needs_docker;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_driver::conformance::{self, Command, Config, Fixture, Program};
use orch_driver::{Driver, TaskSpec};
use orch_driver_external::{ExternalDriver, NodeFacts, PluginProgram};
use orch_supervisor::testing::{self, EXITS_ON_USR1, TestNode};
use orch_tests::storage::repository;
use orch_tests::tools;
use serde_json::{Value, json};

fn example_source() -> PathBuf {
    repository().join("examples/driver/plugins/process")
}

/// A node with one plugin.
struct PluginNode {
    node: TestNode,
    program: PluginProgram,
    /// What each task of the plugin needs in its `config`. Only tasks in an image have some.
    common: Config,
}

impl PluginNode {
    fn new(path: PathBuf, config: Value, common: Value) -> Self {
        let node = TestNode::new(env!("CARGO_BIN_EXE_orch-external-test-supervisor"));
        let [config, common] = [config, common].map(|value| serde_json::from_value(value).unwrap());
        Self {
            program: PluginProgram { path, args: Vec::new(), config, dir: node.root.path().join("plugin") },
            node,
            common,
        }
    }

    fn example() -> Self {
        let mut node = Self::new(example_source(), json!({}), json!({}));
        node.use_python_plugin("process", &example_source());
        node
    }

    /// Makes `source` the plugin `name`, run by the Python that has gRPC.
    fn use_python_plugin(&mut self, name: &str, source: &Path) {
        let script = format!("exec '{}' '{}'", tools::python(), source.display());
        self.program.path = testing::install_script(self.node.root.path(), name, &script);
    }

    async fn load(&self) -> Result<ExternalDriver, String> {
        let facts = NodeFacts { cores: [(0, 2000)].into(), ..NodeFacts::default() };
        ExternalDriver::load(self.program.clone(), facts, self.node.connect().await).await
    }

    /// Asserts that a task keeps its output and its exit code through the death of its agent, and then of its plugin.
    async fn assert_survives(&self) {
        let mut spec = self.node.spec(json!({}));
        (spec.config, spec.env) = (self.config(&Program::ExitsOnUsr1).unwrap(), self.env());
        let handle = self.load().await.unwrap().start(spec.clone()).await.unwrap();
        assert!(testing::first_line(&testing::stdout(&spec)).await.ends_with("ready"));
        let supervisor = self.node.connect().await;
        let entries = supervisor.list().await.unwrap();
        let first =
            entries.iter().find(|entry| entry.key.as_str().starts_with("plugin.") && entry.exit.is_none()).unwrap();

        let driver = self.load().await.unwrap();
        driver.recover(&handle).await.unwrap();
        assert!(first.process.is_running(), "the plugin outlives its agent");
        first.process.open().unwrap().unwrap().signal(9).unwrap();
        assert!(tokio::time::timeout(Duration::from_secs(1), driver.wait(&spec.id)).await.is_err(), "the task goes on");
        driver.signal(&spec.id, "SIGUSR1").await.unwrap();
        assert_eq!(driver.wait(&spec.id).await.unwrap().code, Some(7));
        driver.destroy(&spec.id).await.unwrap();
    }
}

#[async_trait]
impl Fixture for PluginNode {
    async fn open(&self) -> Arc<dyn Driver> {
        let driver = self.load().await.unwrap();
        testing::wait_healthy(&driver).await;
        Arc::new(driver)
    }

    fn config(&self, program: &Program) -> Option<Config> {
        // The kernel drops signals to the first process of a container unless it has a handler for them.
        let config = match program {
            Program::Forever => {
                serde_json::from_value(testing::shell(&format!("trap 'exit 143' TERM; {EXITS_ON_USR1}"))).unwrap()
            }
            other => testing::conformance_config(other, Path::new("/no/such/program")),
        };
        Some(self.common.clone().into_iter().chain(config).collect())
    }

    fn invalid_configs(&self) -> Vec<(Config, &'static str)> {
        let mut wrong = self.config(&Program::Exit(0)).unwrap();
        wrong.insert("args".into(), "1".into());
        vec![(wrong, "args"), (Config::new(), if self.common.is_empty() { "command" } else { "image" })]
    }

    fn root(&self) -> PathBuf {
        self.node.root.path().to_owned()
    }

    fn command(&self, command: &Command) -> Option<Vec<String>> {
        match command {
            // The protocol can neither give a command variables of its own, nor kill it.
            Command::ShowsVariable | Command::Ticks(_) => None,
            // Under Nomad, too, the plugin for Podman never ends a command's input, and sizes its terminal late.
            Command::Copies(_) | Command::ShowsTerminal => None,
            Command::Reads(_) | Command::Makes(_) => Some(command.in_shell()),
        }
    }

    fn output(&self, spec: &TaskSpec, stream: &str) -> std::io::Result<String> {
        let read = |stream: &str| std::fs::read_to_string(spec.logs.dir.join(format!("{}.{stream}.0", spec.id.task)));
        if self.common.is_empty() {
            return read(stream);
        }
        // Podman writes both streams to stdout, as `TIME STREAM F TEXT`.
        let all = read("stdout")?;
        let mark = format!(" {stream} F ");
        Ok(all.split_inclusive('\n').filter_map(|line| Some(line.split_once(&mark)?.1)).collect())
    }

    /// Plugins take the paths inside a container from the variables that a client gives each task.
    fn env(&self) -> BTreeMap<String, String> {
        [
            ("PATH", "/usr/bin:/bin"),
            ("NOMAD_ALLOC_DIR", "/alloc"),
            ("NOMAD_TASK_DIR", "/local"),
            ("NOMAD_SECRETS_DIR", "/secrets"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
    }

    fn work_dir(&self, spec: &TaskSpec) -> PathBuf {
        if self.common.is_empty() { spec.dirs.task.clone() } else { "/local".into() }
    }
}

#[tokio::test]
async fn the_example_passes_the_conformance_suite() {
    let node = PluginNode::example();
    assert_eq!(conformance::check(&node).await.skipped, [""; 0]);
    node.node.close().await;
}

#[tokio::test]
async fn a_task_of_the_example_outlives_its_agent_and_its_plugin() {
    let node = PluginNode::example();
    node.assert_survives().await;
    node.node.close().await;
}

/// The plugin for Podman does so if it looks at the container while that is stopping.
#[tokio::test]
async fn a_killed_task_has_not_succeeded_although_its_plugin_says_so() {
    let mut node = PluginNode::example();
    let source = node.node.root.path().join("plugin.py");
    let example = std::fs::read_to_string(example_source()).unwrap();
    let changed = example
        .replace(r#"exit={"code": max(code, 0), "signal": max(-code, 0)}"#, "exit={}")
        .replace("Path(__file__)", &format!("Path({:?})", example_source().to_str().unwrap()));
    assert!(changed.contains("m.Ended(exit={})"));
    std::fs::write(&source, changed).unwrap();
    node.use_python_plugin("always-succeeds", &source);
    let driver = node.load().await.unwrap();
    for timeout in [Duration::ZERO, Duration::from_secs(1)] {
        let mut spec = node.node.spec(json!({}));
        (spec.config, spec.env) = (node.config(&Program::IgnoresSignals).unwrap(), node.env());
        driver.start(spec.clone()).await.unwrap();
        assert!(testing::first_line(&testing::stdout(&spec)).await.ends_with("ready"));
        driver.stop(&spec.id, Some("SIGTERM"), timeout).await.unwrap();
        assert_eq!(driver.wait(&spec.id).await.unwrap().signal, Some(9), "with a timeout of {timeout:?}");
        driver.destroy(&spec.id).await.unwrap();
    }
    node.node.close().await;
}

#[tokio::test]
async fn a_program_that_is_no_usable_plugin_is_refused_with_the_cause() {
    let mut node = PluginNode::example();
    node.program.config.insert("colour".into(), "red".into());
    assert!(node.load().await.unwrap_err().contains("its `config`: colour is unknown"));
    for (name, script, cause) in [
        ("silent", "exit 1", "it has ended without naming its socket"),
        ("other", "echo hello; sleep 1000", "its first line is \"hello\""),
        ("deaf", "echo '1|2|unix|none|grpc|'; sleep 1000", "cannot connect to"),
    ] {
        node.program.path = testing::install_script(node.node.root.path(), name, script);
        let error = node.load().await.unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    node.node.close().await;
}

#[tokio::test]
async fn a_plugin_that_blocks_until_its_output_is_read_becomes_healthy() {
    const PRINTS: &str = r#"
import queue
pipe = queue.Queue(1)
def stream(_request, context):
    while context.is_active():
        yield m.PluginOutput(data=pipe.get())
def printing(request, context):
    for _ in range(100):
        pipe.put(b"x" * 1024)
    yield from fingerprint(request, context)
DRIVER["Fingerprint"] = handler(printing, is_stream=True)
server = grpc.server(ThreadPoolExecutor(max_workers=1000), [
    grpc.method_handlers_generic_handler("plugin.GRPCStdio", {"StreamStdio": handler(stream, is_stream=True)}),"#;
    let mut node = PluginNode::example();
    let source = node.node.root.path().join("plugin.py");
    let changed = std::fs::read_to_string(example_source())
        .unwrap()
        .replace("server = grpc.server(ThreadPoolExecutor(max_workers=1000), [", PRINTS)
        .replace("Path(__file__)", &format!("Path({:?})", example_source().to_str().unwrap()));
    assert!(changed.contains(PRINTS));
    std::fs::write(&source, changed).unwrap();
    node.use_python_plugin("prints", &source);
    testing::wait_healthy(&node.load().await.unwrap()).await;
    node.node.close().await;
}
