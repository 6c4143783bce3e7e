//! What users do with components, whatever their language.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use orch_tests::file_server::FileServer;
use orch_tests::{Cluster, api, http, processes, wait_for};

use crate::hosts::{self, COMPILE_TIMEOUT};
use crate::probe::{Callee, call};

/// Timeout of everything except compilation. Generous, for machines under load.
const SOON: Duration = Duration::from_secs(60);

pub(crate) fn run_program(component: &Path) {
    let (cluster, _) = hosts::cluster(component);
    let module = component.display();
    cluster.run_job(&format!(
        r#"
job "command" {{
  type = "batch"
  task "guest" {{
    driver = "wasm"
    config {{
      module = "{module}"
      args   = ["one", "two"]
    }}
    env {{
      GREETING = "hello"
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
    assert_eq!(api.stdout(&ended.id, "guest").unwrap(), "one two hello\n");
}

/// `component` is an example in `language`.
pub(crate) fn outlive_agent(component: &Path, language: &str) {
    let (mut cluster, _) = hosts::cluster(component);
    let (alloc, guest) = hosts::serve(&cluster, "app", component, "", "");
    let assert_responds = || assert_eq!(http::get(guest, "/cart", SOON).unwrap(), format!("{language} at /cart\n"));
    // Their environment is empty, so they are found by their arguments.
    let tasks = |cluster: &Cluster| {
        let mut all = processes::of_directory(cluster.dir());
        all.retain(|process| process.command.contains(&alloc));
        all
    };
    assert_responds();
    let before = tasks(&cluster);
    assert_eq!(before.len(), 1, "{before:?}");

    cluster.servers[0].kill();
    assert_responds();
    cluster.servers[0].start();
    wait_for("the agent has restored the task", SOON, || {
        let now = cluster.api().allocs("app")?;
        ensure!(now.len() == 1 && now[0].runs() && now[0].restarts == 0, "{}", api::list(&now));
        Ok(())
    });
    assert_responds();
    assert_eq!(tasks(&cluster), before, "the restart of the agent replaced the task");
}

pub(crate) fn use_data(component: &Path) {
    let (cluster, _) = hosts::cluster(component);
    let cli = cluster.cli();
    cli.ok(["var", "put", "nomad/jobs/data", "password=of the job", "COLOR=red"]);
    cli.ok(["var", "put", "nomad/jobs/data/main/guest", "password=of the task"]);
    cli.ok(["kv", "put", "shop/currency", "EUR"]);
    let (_, guest) = hosts::serve(&cluster, "data", component, "", "env { COLOR = \"blue\" }");
    for visits in [2, 4] {
        let expected = format!(
            r"[['blue', 'of the task', None], [b'EUR', b'\xff\x00', None], {visits}, ['binary', 'currency', 'visits'], 'temporary']"
        );
        assert_eq!(http::get(guest, "/", SOON).unwrap(), expected);
    }
    assert_eq!(cli.ok(["kv", "get", "shop/visits"]), "4\n");
}

pub(crate) fn trust_own_ca(probe: &Path) {
    let (cluster, _) = hosts::cluster(probe);
    let callee = Callee::start();
    let file = format!("template {{\n destination = \"local/ca.pem\"\n data = {:?}\n}}", callee.authority);
    let (_, guest) =
        hosts::serve(&cluster, "probe", probe, "allowed_hosts = [\"127.0.0.1\"]\nca_file = \"ca.pem\"", &file);
    let order = format!("GET /fetch HTTP/1.1\r\nx-scheme: https\r\nx-authority: {}\r\nx-path: /", callee.tls);
    let answer = call(guest, "probe.test", &order, "");
    assert!(answer.contains("secret"), "{answer}");
}

pub(crate) fn break_off(probe: &Path) {
    let (cluster, ingress) = hosts::cluster(probe);
    let module = probe.display();
    for (name, protocol) in [("bytes", "tcp"), ("requests", "http")] {
        cluster.run_job(&format!(
            r#"
job "{name}" {{
  group "main" {{
    network {{ mode = "mesh" }}
    service {{
      name = "{name}"
      port = "8000"
      tags = ["traefik.http.routers.{name}.rule=Host(`{name}.test`)"]
      meta {{ orch_protocol = "{protocol}" }}
    }}
    task "guest" {{
      driver = "wasm"
      config {{
        module        = "{module}"
        port          = "8000"
        allowed_hosts = ["bytes:8000", "requests:8000"]
      }}
    }}
  }}
}}
"#
        ));
    }
    for host in ["bytes.test", "requests.test"] {
        wait_for("the ingress has the route", COMPILE_TIMEOUT, || {
            let answer = call(ingress, host, "GET /stream HTTP/1.1", "");
            ensure!(answer.ends_with("first second"), "{answer}");
            Ok(())
        });
        for request in ["GET /trap-late HTTP/1.1", "GET /trap-late HTTP/1.0"] {
            assert_eq!(call(ingress, host, request, ""), "broken", "{host}: {request}");
        }
    }
    for (caller, callee) in [("bytes.test", "requests:8000"), ("requests.test", "bytes:8000")] {
        let answer =
            call(ingress, caller, &format!("GET /fetch HTTP/1.1\r\nx-authority: {callee}\r\nx-path: /trap-late"), "");
        assert!(answer.contains("\"first \" Some(ErrorCode::"), "{callee}: {answer}");
    }
    let why = ["job", "why", "bytes"];
    cluster.cli().wait_shown(&why, &["Task \"guest\" serves 64 requests at a time"]);
}

/// The job of the guide, in a cluster of its own.
struct GuideJob {
    cluster: Cluster,
    ingress: SocketAddr,
    file: PathBuf,
}

impl GuideJob {
    /// With more `blocks` in its group, which sleeps after `idle`.
    fn start(component: &Path, blocks: &str, idle: &str) -> Self {
        let (cluster, ingress) = hosts::cluster(component);
        let job = include_str!("../../examples/function/job.hcl").replace("\"1m\"", &format!("{idle:?}"));
        let blocks = format!("{blocks}\nupdate {{ min_healthy_time = \"1s\" }}\nnetwork {{");
        let file = cluster.write_job(&job.replace("network {", &blocks));
        Self { cluster, ingress, file }
    }

    fn deploy(&self, module: &[u8]) {
        self.deploy_expecting(module, module);
    }

    /// With the checksum of `expected`.
    fn deploy_expecting(&self, served: &[u8], mut expected: &[u8]) {
        let source = format!("-var=source=http://{}/app.wasm", FileServer::start(served).unwrap().address);
        let sha256 = format!("-var=sha256={}", orch_host::checksum::sha256(&mut expected).unwrap());
        self.cluster.cli().ok(["job", "run", "-detach", &source, &sha256, self.file.to_str().unwrap()]);
    }

    fn wait_version(&self, version: u64, expected: &str) {
        wait_for(&format!("version {version} is {expected}"), COMPILE_TIMEOUT, || {
            let deployment = self.cluster.api().get("/v1/job/app/deployment")?;
            ensure!(deployment["JobVersion"] == version && deployment["Status"] == expected, "{deployment}");
            Ok(())
        });
    }
}

fn get_cart(ingress: SocketAddr) -> String {
    call(ingress, "app.localhost", "GET /cart HTTP/1.1", "")
}

/// Runs the job of the guide with `component`, an example in `language`, and more `blocks` in its group. Updates it under load.
pub(crate) fn update(component: &Path, language: &str, blocks: &str) {
    let guide = GuideJob::start(component, blocks, "1m");
    let (cluster, ingress) = (&guide.cluster, guide.ingress);
    let first = std::fs::read(component).unwrap();
    guide.deploy(&first);
    guide.wait_version(0, "successful");

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut answers = Vec::new();
            while !is_done.load(Ordering::Relaxed) {
                answers.push(get_cart(ingress));
                std::thread::sleep(Duration::from_millis(5));
            }
            answers
        });
        let _stop_load = Finally(|| is_done.store(true, Ordering::Relaxed));
        // With a custom section whose name no earlier run has compiled.
        guide.deploy(&[&first[..], &[0, 37, 36], uuid::Uuid::new_v4().to_string().as_bytes()].concat());
        guide.wait_version(1, "successful");
        guide.deploy(&first[..first.len() / 2]);
        wait_for("the broken version has failed", COMPILE_TIMEOUT, || {
            let allocs = cluster.api().allocs("app")?;
            ensure!(allocs.iter().any(|alloc| alloc.client == "failed"), "{}", api::list(&allocs));
            Ok(())
        });
        cluster.cli().wait_shown(&["job", "why", "app"], &["not valid WebAssembly"]);
        is_done.store(true, Ordering::Relaxed);
        let mut failed = load.join().unwrap();
        failed.retain(|answer| !answer.contains(&format!("{language} at /cart")));
        assert_eq!(failed, [""; 0]);
    });
}

/// Deploys a broken module, and then one that cannot be downloaded, while the job of the guide sleeps. `component` is an
/// example in `language`.
pub(crate) fn wake_after_broken_update(component: &Path, language: &str) {
    let guide = GuideJob::start(component, "", "3s");
    let module = std::fs::read(component).unwrap();
    let broken = &module[..module.len() / 2];
    guide.deploy(&module);
    guide.wait_version(0, "successful");
    for (version, served, expected) in [(1, broken, broken), (2, broken, b"another")] {
        wait_for("the job sleeps", SOON, || {
            let allocs = guide.cluster.api().allocs("app")?;
            let has_ended = allocs.iter().all(|alloc| ["complete", "failed"].contains(&alloc.client.as_str()));
            ensure!(has_ended, "{}", api::list(&allocs));
            Ok(())
        });
        guide.deploy_expecting(served, expected);
        let answer = get_cart(guide.ingress);
        assert!(answer.contains(&format!("{language} at /cart")), "version {version}: {answer}");
        guide.wait_version(version, "failed");
    }
}

/// Runs a function when it is dropped, also by a panic.
struct Finally<F: Fn()>(F);

impl<F: Fn()> Drop for Finally<F> {
    fn drop(&mut self) {
        self.0();
    }
}
