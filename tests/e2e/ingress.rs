//! Requests from outside, through the proxy of a node.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{bail, ensure};
use nix::sys::signal::Signal;
use orch_tests::http::Connection;
use orch_tests::{Agent, Cluster, Role, address, http, processes, wait_for};
use parking_lot::Mutex;

use super::SOON;

/// A web server that answers with its version.
fn shop(version: u32, count: u32) -> String {
    format!(
        r#"
job "shop" {{
  group "web" {{
    count = {count}
    network {{
      port "http" {{}}
    }}
    update {{
      min_healthy_time  = "0s"
      healthy_deadline  = "20s"
      progress_deadline = "30s"
    }}
    service {{
      name = "shop"
      port = "http"
      tags = ["traefik.enable=true", "traefik.http.routers.shop.rule=PathPrefix(`/`)"]
    }}
    task "server" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "printf %s {version} > local/version; exec python3 -m http.server $NOMAD_PORT_http --bind $NOMAD_IP_http --directory local"]
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
}}
"#
    )
}

/// Clients that send one request after the other.
struct Load {
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicUsize>,
    failures: Arc<Mutex<Vec<String>>>,
    threads: Vec<thread::JoinHandle<()>>,
}

impl Load {
    fn start(proxy: SocketAddr) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let answered = Arc::<AtomicUsize>::default();
        let failures = Arc::<Mutex<Vec<String>>>::default();
        let threads = (0..4).map(|_| {
            let stop = Arc::clone(&stop);
            let answered = Arc::clone(&answered);
            let failures = Arc::clone(&failures);
            thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    match http::get(proxy, "/version", SOON) {
                        Ok(_) => drop(answered.fetch_add(1, Ordering::Relaxed)),
                        Err(error) => failures.lock().push(format!("{error:#}")),
                    }
                    thread::sleep(Duration::from_millis(10));
                }
            })
        });
        let threads = threads.collect();
        Self { stop, answered, failures, threads }
    }

    #[track_caller]
    fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.threads.into_iter().for_each(|thread| thread.join().unwrap());
        assert!(self.answered.load(Ordering::Relaxed) > 100);
        assert_eq!(*self.failures.lock(), Vec::<String>::new());
    }
}

#[test]
fn no_request_fails_while_a_service_is_updated_and_the_agent_restarts() {
    let cluster = Cluster::empty();
    let (mut agent, proxy) = edge(&cluster, "");
    agent.start();
    let api = agent.api().with_timeout(SOON);
    api.wait_nodes(1, SOON);
    cluster.run_job_on(&agent, &shop(1, 2));
    let serves = |version: u32| {
        wait_for("the version is served", SOON, || {
            let body = http::get(proxy, "/version", SOON)?;
            ensure!(body == version.to_string(), "{body}\n{}", agent.log());
            Ok(())
        });
    };
    serves(1);
    let load = Load::start(proxy);
    for version in 2..=4 {
        agent.cli().ok(["job", "run", &cluster.write_job(&shop(version, 2)).display().to_string()]);
        serves(version);
    }
    // Requests wait while the only instance is replaced.
    for version in 5..=6 {
        agent.cli().ok(["job", "run", &cluster.write_job(&shop(version, 1)).display().to_string()]);
        serves(version);
    }
    let mut kept = Connection::open(proxy, SOON).unwrap();
    assert_eq!(kept.send("GET", "/version", b"").unwrap().text(), "6");
    agent.kill();
    thread::sleep(Duration::from_millis(500));
    agent.start();
    assert_eq!(kept.send("GET", "/version", b"").unwrap().text(), "6", "the proxy outlives the agent");

    // Another configuration needs another proxy, which takes the port over.
    agent.terminate();
    agent.configure("ingress {\n  access_log = true\n  threads = 3\n}\n");
    agent.start();
    let log = agent.data_dir().join("client/ingress/proxy.stdout.0");
    wait_for("the new proxy logs requests", SOON, || {
        let text = fs::read_to_string(&log)?;
        ensure!(text.lines().any(|line| line.contains("\"path\":\"/version\"")), "{text}");
        Ok(())
    });
    let pid = wait_for("the only proxy has its threads", SOON, || {
        let all = processes::of_directory(&agent.dir);
        let proxies: Vec<_> = all.iter().filter(|process| process.command.contains("__ingress")).collect();
        let [proxy] = proxies[..] else { bail!("{} proxies", proxies.len()) };
        let threads = fs::read_dir(format!("/proc/{}/task", proxy.pid))?.flatten();
        let names = threads.filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok());
        ensure!(names.filter(|name| name.starts_with("proxy-")).count() == 3);
        Ok(proxy.pid)
    });
    load.finish();

    // With the agent paused, no new proxy can have opened the port.
    agent.signal(Signal::SIGSTOP);
    processes::signal(pid, Signal::SIGKILL);
    wait_for("the proxy has ended", SOON, || {
        ensure!(!Path::new(&format!("/proc/{pid}")).exists());
        Ok(())
    });
    let waiting = Connection::open(proxy, SOON);
    agent.signal(Signal::SIGCONT);
    assert_eq!(waiting.unwrap().send("GET", "/version", b"").unwrap().text(), "6", "the port has stayed open");

    agent.cli().ok(["job", "stop", "-purge", "shop"]);
    let gone = wait_for("an unknown service is not served", SOON, || {
        let answer = Connection::open(proxy, SOON)?.send("GET", "/", b"")?;
        ensure!(answer.status == 404, "{}", answer.status);
        Ok(answer)
    });
    assert!(gone.text().contains("no service"));
}

/// An agent that is server, client and edge, with this in its `ingress` block.
fn edge(cluster: &Cluster, ingress: &str) -> (Agent, SocketAddr) {
    let ip = address::claim();
    let agent = cluster.agent("both", ip, Role::Both, "");
    let proxy = SocketAddr::from((ip, 8081));
    agent.configure(&format!("ingress {{\n  entrypoint \"web\" {{\n    address = \"{proxy}\"\n  }}\n{ingress}\n}}\n"));
    (agent, proxy)
}

#[test]
fn a_canary_gets_its_share_of_requests_until_it_is_promoted() {
    let cluster = Cluster::empty();
    let (mut agent, proxy) = edge(&cluster, "");
    agent.start();
    agent.api().wait_nodes(1, SOON);
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("examples/shop.hcl");
    let file = file.display().to_string();
    let ask = |path: &str| {
        let mut connection = Connection::open(proxy, SOON)?.with_host("shop.localhost");
        let answer = connection.send("GET", path, b"")?;
        ensure!(answer.status == 200, "{} {}", answer.status, answer.text());
        Ok(answer.text())
    };
    agent.cli().ok(["job", "run", &file]);
    let page = |version: u32| format!("version {version}: 3 goods, an empty cart\n");
    wait_for("the shop answers", SOON, || {
        let text = ask("/")?;
        ensure!(text == page(1), "{text}");
        Ok(())
    });
    assert_eq!(ask("/api/goods").unwrap(), "3 goods");
    agent.cli().ok(["job", "run", "-detach", "-var=version=2", &file]);
    // A tenth of the requests: of 100, none or more than 40 go there less than once in 30,000 times.
    let canary = || Ok::<_, anyhow::Error>((0..100).filter(|_| ask("/").is_ok_and(|text| text == page(2))).count());
    let share = wait_for("the canary answers", SOON, || {
        let share = canary()?;
        ensure!(share > 0);
        Ok(share)
    });
    assert!(share <= 40, "{share}");
    wait_for("the canary can be promoted", SOON, || {
        let promoted = agent.cli().run(["job", "promote", "-detach", "shop"]);
        ensure!(promoted.status == Some(0), "{promoted:?}");
        Ok(())
    });
    wait_for("only the new version answers", SOON, || {
        ensure!(canary()? == 100);
        Ok(())
    });
}

#[test]
fn each_job_of_a_burst_gets_its_route() {
    orch_tests::routes::serve(20).unwrap();
}
