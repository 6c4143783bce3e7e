//! The driver `java` with the JVM of this machine.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use async_trait::async_trait;
use orch_driver::conformance::{Config, Fixture, Program, check};
use orch_driver::{Driver, TaskSpec};
use orch_driver_exec::{Java, JavaConfig, default_chroot_env};
use orch_host::programs::DEFAULT_PATH;
use orch_supervisor::testing::{TestNode, wait_healthy};
use orch_supervisor::{HostPrograms, TaskPlanner as _};
use serde_json::{Value, from_value, json};

use crate::node::new_node;

/// The programs of the conformance suite.
const SOURCE: &str = r#"
public class Programs implements sun.misc.SignalHandler {
    public void handle(sun.misc.Signal signal) { System.exit(7); }

    public static void main(String[] args) throws Exception {
        switch (args[0]) {
            case "exit": System.exit(Integer.parseInt(args[1]));
            case "print": System.out.print(args[1]); System.err.print(args[2]); return;
            case "show": System.out.println(System.getenv("ORCH_CHECK")); System.out.println(System.getProperty("user.dir")); return;
            case "ignore":
                for (String name : new String[] {"HUP", "INT", "TERM", "USR1"}) sun.misc.Signal.handle(new sun.misc.Signal(name), SIG_IGN);
                break;
            case "usr1": sun.misc.Signal.handle(new sun.misc.Signal("USR1"), new Programs());
        }
        if (!args[0].equals("sleep")) System.out.println("ready");
        Thread.sleep(Long.MAX_VALUE);
    }
}
"#;

struct JavaFixture(TestNode);

impl JavaFixture {
    /// A driver whose tasks see the directory `classes` of the node.
    async fn driver(&self) -> Java {
        let root = self.0.root.path();
        let paths = default_chroot_env().into_iter().chain([(root.join("classes"), "/classes".into())]);
        let chroot_env = paths.map(|(from, to)| (from.display().to_string(), to.display().to_string())).collect();
        let programs = HostPrograms::new(DEFAULT_PATH.to_owned(), root.join("version"));
        let config = JavaConfig::read(&BTreeMap::new(), &BTreeMap::new(), &chroot_env, programs);
        self.0.driver(config.unwrap()).await
    }
}

#[async_trait]
impl Fixture for JavaFixture {
    async fn open(&self) -> Arc<dyn Driver> {
        let driver = self.driver().await;
        wait_healthy(&driver).await;
        Arc::new(driver)
    }

    fn config(&self, program: &Program) -> Option<Config> {
        let args = match program {
            Program::Forever | Program::Unstartable => json!(["sleep"]),
            Program::Exit(code) => json!(["exit", code]),
            Program::IgnoresSignals => json!(["ignore"]),
            Program::ExitsOnUsr1 => json!(["usr1"]),
            Program::Prints { stdout, stderr } => json!(["print", stdout, stderr]),
            Program::ShowsSurroundings => json!(["show"]),
        };
        let work_dir = if *program == Program::Unstartable { "/no/such/directory" } else { "/local" };
        let jvm_options = ["-Xint", "-XX:+UseSerialGC", "-XX:-UsePerfData"];
        let config = json!({"class": "Programs", "class_path": "/classes", "jvm_options": jvm_options, "args": args, "work_dir": work_dir});
        Some(from_value(config).unwrap())
    }

    fn invalid_configs(&self) -> Vec<(Config, &'static str)> {
        [
            (json!({}), "jar_path or class must be specified"),
            (json!({"class": "A", "command": "sh"}), "command is not a known key"),
            (json!({"class": "A", "cap_add": ["sys_admin"]}), "cap_add"),
        ]
        .map(|(config, key)| (from_value(config).unwrap(), key))
        .into()
    }

    fn root(&self) -> PathBuf {
        self.0.root.path().to_owned()
    }

    fn local_dir(&self, _: &TaskSpec) -> PathBuf {
        "/local".into()
    }

    fn work_dir(&self, _: &TaskSpec) -> PathBuf {
        "/local".into()
    }
}

#[tokio::test]
async fn java_passes_the_conformance_suite() {
    // The suite makes its directories with the default mode, and tasks run as nobody.
    nix::sys::stat::umask(nix::sys::stat::Mode::empty());
    let fixture = JavaFixture(new_node());
    let source = fixture.root().join("Programs.java");
    let classes = fixture.root().join("classes");
    std::fs::write(&source, SOURCE).unwrap();
    let compiled = Command::new("javac").args(["-J-XX:TieredStopAtLevel=1", "-d"]).args([classes, source]).output();
    assert!(compiled.as_ref().expect("a JDK is installed").status.success(), "{compiled:?}");
    assert_eq!(check(&fixture).await.skipped, [""; 0]);
    fixture.0.close().await;
}

#[test]
fn a_jvm_has_the_namespaces_and_capabilities_of_its_task_or_else_the_plugin() {
    let node = new_node();
    let sandbox = |plugin: Value, task: Value| {
        let programs = HostPrograms::new(DEFAULT_PATH.to_owned(), PathBuf::new());
        let config = JavaConfig::read(&from_value(plugin).unwrap(), &BTreeMap::new(), &BTreeMap::new(), programs);
        let sandbox = config.unwrap().plan(node.spec(task)).unwrap().spawn.sandbox.unwrap();
        (sandbox.namespaces.pid, sandbox.namespaces.ipc, sandbox.privileges.bounding)
    };
    let plugin = json!({"default_pid_mode": "host", "default_ipc_mode": "host", "allow_caps": ["chown", "kill"]});
    assert_eq!(sandbox(plugin.clone(), json!({"class": "A"})), (false, false, 1 | 1 << 5));
    let own =
        json!({"class": "A", "pid_mode": "private", "ipc_mode": "private", "cap_drop": ["all"], "cap_add": ["kill"]});
    assert_eq!(sandbox(plugin, own), (true, true, 1 << 5));
}
