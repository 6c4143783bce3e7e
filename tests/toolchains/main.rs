//! WebAssembly components from Python and JavaScript, run as tasks.
//!
//! `make test-wasm-toolchains` runs these tests. They are not part of `make test-system`, because `build` downloads the
//! toolchains.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use orch_tests::processes::{self, Process};
use orch_tests::{Cluster, Role, address, api, http, wait_for};

/// Timeout of everything except compilation. Generous, for machines under load.
const SOON: Duration = Duration::from_secs(60);
/// A debug build needs a minute or two to compile a component of 18 MB, and compiles one at a time.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(600);

/// The task of each service, which is also the label of its port, and its response to `GET /cart`.
const SERVICES: [(&str, &str); 2] = [("python", "Python at /cart\n"), ("javascript", "JavaScript at /cart\n")];

/// Builds the components, and starts an agent that may run them. Returns the directory of the components.
#[track_caller]
fn cluster() -> (Cluster, String) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("toolchains/build");
    let built = Command::new(script).stderr(Stdio::inherit()).output().unwrap();
    assert!(built.status.success(), "toolchains/build failed: {}", built.status);
    let modules = String::from_utf8(built.stdout).unwrap().trim_end().to_owned();

    let mut cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    // The cache is kept for the next run.
    agent.configure(&format!(
        r#"
plugin "wasm" {{
  config {{
    module_dirs = ["{modules}"]
    cache_dir   = "{modules}/compiled"
  }}
}}
"#
    ));
    agent.start();
    cluster.servers.push(agent);
    cluster.api().wait_nodes(1, SOON);
    (cluster, modules)
}

#[test]
fn a_python_program_gets_its_arguments_and_environment_and_completes() {
    let (cluster, modules) = cluster();
    cluster.run_job(&format!(
        r#"
job "command" {{
  type = "batch"
  group "main" {{
    task "python" {{
      driver = "wasm"
      config {{
        module = "{modules}/command.py.wasm"
        args   = ["one", "two"]
      }}
      env {{
        GREETING = "hello"
      }}
    }}
  }}
}}
"#
    ));
    let api = cluster.api().with_timeout(SOON);
    let ended = wait_for("the program has exited", COMPILE_TIMEOUT, || {
        let allocs = api.allocs("command")?;
        let ended = allocs.iter().find(|alloc| ["complete", "failed"].contains(&alloc.client.as_str())).cloned();
        ended.with_context(|| api::list(&allocs))
    });
    let alloc = api.get(&format!("/v1/allocation/{}", ended.id)).unwrap();
    assert_eq!(ended.client, "complete", "{}", alloc["TaskStates"]);
    assert_eq!(api.stdout(&ended.id, "python").unwrap(), "one two hello\n");
}

#[test]
fn web_services_in_python_and_javascript_respond_with_and_without_their_agent() {
    let (mut cluster, modules) = cluster();
    cluster.run_job(&format!(
        r#"
job "services" {{
  group "main" {{
    network {{
      port "python" {{}}
      port "javascript" {{}}
    }}
    task "python" {{
      driver = "wasm"
      config {{
        module = "{modules}/service.py.wasm"
        port   = "python"
      }}
    }}
    task "javascript" {{
      driver = "wasm"
      config {{
        module = "{modules}/service.js.wasm"
        port   = "javascript"
      }}
    }}
  }}
}}
"#
    ));
    let api = cluster.api().with_timeout(SOON);
    let alloc = api.wait_running("services", 1, COMPILE_TIMEOUT).remove(0);
    wait_for("both tasks are running", COMPILE_TIMEOUT, || {
        let alloc = api.get(&format!("/v1/allocation/{}", alloc.id))?;
        let states = &alloc["TaskStates"];
        ensure!(SERVICES.iter().all(|(task, _)| states[*task]["State"] == "running"), "{states}");
        Ok(())
    });
    let services = SERVICES.map(|(label, text)| (api.port(&alloc.id, label).unwrap(), text));
    wait_for_responses(&services);
    let before = tasks(&cluster, &alloc.id);
    assert_eq!(before.len(), services.len(), "{before:?}");

    cluster.servers[0].kill();
    wait_for_responses(&services);
    cluster.servers[0].start();
    wait_for("the agent has restored the tasks", SOON, || {
        let now = api.allocs("services")?;
        ensure!(now.len() == 1 && now[0].runs() && now[0].restarts == 0, "{}", api::list(&now));
        Ok(())
    });
    wait_for_responses(&services);
    assert_eq!(tasks(&cluster, &alloc.id), before, "the restart of the agent replaced tasks");
}

/// Waits until each service sends the expected response.
#[track_caller]
fn wait_for_responses(services: &[(SocketAddr, &str)]) {
    for (address, expected) in services {
        wait_for(&format!("{address} responds {expected:?}"), SOON, || {
            let text = http::get(*address, "/cart", SOON)?;
            ensure!(text == *expected, "{text}");
            Ok(())
        });
    }
}

/// The processes that run the components of an allocation. Their environment is empty, so they are found by their
/// arguments.
fn tasks(cluster: &Cluster, alloc: &str) -> Vec<Process> {
    let mut all = processes::of_directory(cluster.dir());
    all.retain(|process| process.command.contains(alloc));
    all
}
