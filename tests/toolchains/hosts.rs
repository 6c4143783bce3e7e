//! Builds the components, and runs them under orch and under `wasmtime serve`.

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::ensure;
use orch_tests::processes::Running;
use orch_tests::{Cluster, Role, address, tools, wait_for};
use wit_component::ComponentEncoder;

/// A debug build needs a minute or two to compile a component of 18 MB, and compiles one at a time.
pub(crate) const COMPILE_TIMEOUT: Duration = Duration::from_secs(600);

fn build(toolchains: &str) -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("toolchains/build");
    let built = Command::new(script).arg(toolchains).stderr(Stdio::inherit()).output().unwrap();
    assert!(built.status.success(), "toolchains/build failed: {}", built.status);
    String::from_utf8(built.stdout).unwrap().trim_end().into()
}

/// The component of a source file in Python or JavaScript.
pub(crate) fn script(source: &str) -> PathBuf {
    build("scripts").join(format!("{source}.wasm"))
}

/// The component of a crate in `rust/`.
pub(crate) fn rust(name: &str) -> PathBuf {
    let out = build("rust");
    let module = std::fs::read(out.join(format!("rust/wasm32-unknown-unknown/release/{name}.wasm"))).unwrap();
    let component = ComponentEncoder::default().module(&module).unwrap().encode().unwrap();
    let path = out.join(format!("{name}.rs.wasm"));
    // Another test may read it meanwhile.
    let file = tempfile::NamedTempFile::new_in(&out).unwrap();
    std::fs::write(&file, component).unwrap();
    file.persist(&path).unwrap();
    path
}

/// One agent that may run the components in the directory of `component`. Also returns the address of its ingress.
#[track_caller]
pub(crate) fn cluster(component: &Path) -> (Cluster, SocketAddr) {
    let modules = component.parent().unwrap().display();
    let mut cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    // The cache is kept for the next run.
    agent.configure(&format!(
        "plugin \"wasm\" {{\n config {{\n module_dirs = [\"{modules}\"]\n cache_dir = \"{modules}/compiled\"\n }}\n}}\n"
    ));
    let ingress = agent.add_ingress();
    agent.start();
    cluster.servers.push(agent);
    cluster.api().wait_nodes(1, COMPILE_TIMEOUT);
    (cluster, ingress)
}

/// Runs a component as the job `name`, with more lines of its `config` and its task. Returns its allocation and its address.
#[track_caller]
pub(crate) fn serve(cluster: &Cluster, name: &str, component: &Path, config: &str, task: &str) -> (String, SocketAddr) {
    let module = component.display();
    cluster.run_job(&format!(
        r#"
job "{name}" {{
  group "main" {{
    network {{
      port "http" {{}}
    }}
    service {{
      name = "{name}"
      port = "http"
      tags = ["traefik.http.routers.{name}.rule=Host(`{name}.test`)"]
    }}
    task "guest" {{
      driver = "wasm"
      config {{
        module = "{module}"
        port   = "http"
        {config}
      }}
      {task}
    }}
  }}
}}
"#
    ));
    let api = cluster.api();
    let alloc = api.wait_running(name, 1, COMPILE_TIMEOUT).remove(0).id;
    let address = api.port(&alloc, "http").unwrap();
    wait_listening(address);
    (alloc, address)
}

/// Runs a component under `wasmtime serve`, with more arguments.
#[track_caller]
pub(crate) fn serve_by_peer(component: &Path, arguments: &[&str]) -> (Running, SocketAddr) {
    let address = SocketAddr::from((address::claim(), 8080));
    let mut command = Command::new(tools::installed("wasmtime/bin/wasmtime"));
    command
        .args(["serve", "-S", "cli", "-C", "cache=n", "--addr", &address.to_string()])
        .args(arguments)
        .arg(component);
    let peer = Running::start(command.stderr(Stdio::null())).unwrap();
    wait_listening(address);
    (peer, address)
}

#[track_caller]
fn wait_listening(address: SocketAddr) {
    wait_for("the component listens", COMPILE_TIMEOUT, || {
        ensure!(TcpStream::connect(address).is_ok(), "{address} refuses");
        Ok(())
    });
}
