//! `orch notify` with real agents and receivers. When a message is due is tested in `server/notify`.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Result, ensure};
use orch_tests::processes::Running;
use orch_tests::{Cli, Cluster, address, http, jobs, wait_for};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::SOON;

/// Takes messages in the JSON format.
#[derive(Default)]
struct Receiver {
    is_failing: AtomicBool,
    /// By the ID of a message, which a repetition shares: the status and subject of each alert.
    messages: Mutex<Vec<(Value, String)>>,
}

impl Receiver {
    fn start() -> (Arc<Self>, String) {
        let listener = TcpListener::bind((address::claim(), 0)).unwrap();
        let url = format!("http://{}/s3cret-hook", listener.local_addr().unwrap());
        let receiver = Arc::new(Self::default());
        let serving = Arc::clone(&receiver);
        // A server that is killed leaves half a request.
        std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(serving.serve(&stream))));
        (receiver, url)
    }

    fn serve(&self, mut stream: &TcpStream) -> Result<()> {
        let mut reader = BufReader::new(stream);
        let head: Vec<_> = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let message: Value = serde_json::from_reader(reader.take(length.unwrap_or(0)))?;
        let is_failing = self.is_failing.load(Ordering::SeqCst);
        if !is_failing {
            let words = |alert: &Value| ["Status", "Subject"].map(|field| alert[field].as_str().unwrap()).join(" ");
            let alerts = message["Alerts"].as_array().unwrap().iter();
            self.messages.lock().extend(alerts.map(|alert| (message["ID"].clone(), words(alert))));
        }
        let status = if is_failing { "500 Broken" } else { "200 OK" };
        Ok(write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")?)
    }

    #[track_caller]
    fn wait_for(&self, expected: &[&str]) {
        wait_for(&format!("the receiver has {expected:?}"), SOON, || {
            let mut messages = self.messages.lock().clone();
            messages.dedup();
            ensure!(messages.iter().map(|(_, words)| words).eq(expected), "{messages:?}");
            Ok(())
        });
    }
}

/// Without a client, each job is a problem.
fn run_waiting_job(cluster: &Cluster, cli: &Cli, id: &str) {
    let file = cluster.write_job(&jobs::shell(id, 1, "sleep 600", ""));
    cli.ok(["job", "run", "-detach", file.to_str().unwrap()]);
}

#[test]
fn a_new_leader_delivers_what_the_receiver_has_refused_and_repeats_nothing() {
    let mut cluster = Cluster::builder().servers(3).clients(0).start();
    let (receiver, url) = Receiver::start();
    let leader = cluster.wait_leader();
    let follower = &cluster.servers[(leader + 1) % 3];
    let (cli, api) = (follower.cli(), follower.api());
    cli.ok(["notify", "add", "team", "-url", &url, "-after", "1s"]);
    run_waiting_job(&cluster, &cli, "first");
    receiver.wait_for(&["firing first"]);
    cli.wait_shown(&["notify", "list", "-json"], &["\"Firing\": 1", "\"Undelivered\": 0"]);

    receiver.is_failing.store(true, Ordering::SeqCst);
    run_waiting_job(&cluster, &cli, "second");
    cli.wait_shown(&["notify", "list"], &["failing: it answers with status 500 (1 undelivered)"]);
    cli.assert_refused(&["notify", "test", "team"], "answers with status 500");
    let overview = api.get_text("/v1/orch/overview").unwrap();
    assert!(overview.contains("answers with status 500") && !overview.contains("s3cret"), "{overview}");

    cluster.servers[leader].kill();
    receiver.is_failing.store(false, Ordering::SeqCst);
    receiver.wait_for(&["firing first", "firing second"]);
    cli.ok(["job", "stop", "-detach", "first"]);
    receiver.wait_for(&["firing first", "firing second", "resolved first"]);
    assert!(cluster.servers.iter().all(|server| !server.log().contains("s3cret")));
}

#[test]
fn alertmanager_accepts_an_alert_gets_it_again_after_a_restart_and_resolves_it() {
    let cluster = Cluster::builder().servers(1).clients(0).start();
    let address = SocketAddr::from((address::claim(), 9093));
    let config = json!({ "route": { "receiver": "nobody" }, "receivers": [{ "name": "nobody" }] });
    fs::write(cluster.dir().join("alertmanager.yml"), config.to_string()).unwrap();
    let start = || {
        let mut command = Command::new("prometheus-alertmanager");
        command.args(["--config.file=alertmanager.yml", "--storage.path=alerts", "--cluster.listen-address="]);
        Running::start(command.arg(format!("--web.listen-address={address}")).current_dir(cluster.dir())).unwrap()
    };
    let wait_for_alerts = |expected: Value| {
        wait_for(&format!("Alertmanager has {expected}"), SOON, || {
            let alerts: Vec<Value> = serde_json::from_str(&http::get(address, "/api/v2/alerts", SOON)?)?;
            let labels: Value = alerts.iter().map(|alert| alert["labels"].clone()).collect();
            ensure!(labels == expected, "{labels}");
            Ok(())
        });
    };
    let firing = json!([{
        "alertname": "OrchJobUnhealthy", "namespace": "default", "region": "global", "severity": "critical", "subject": "web",
        "cluster": "prod",
    }]);

    let alertmanager = start();
    let cli = cluster.cli();
    let url = format!("http://{address}");
    cli.ok(["notify", "add", "ops", "-url", &url, "-format", "alertmanager", "-after", "1s", "-label", "cluster=prod"]);
    run_waiting_job(&cluster, &cli, "web");
    wait_for_alerts(firing.clone());
    drop(alertmanager);
    let _restarted = start();
    wait_for_alerts(firing);
    cli.ok(["job", "stop", "-detach", "web"]);
    wait_for_alerts(json!([]));
}

#[test]
fn each_flag_of_add_reaches_the_notifier() {
    let cluster = Cluster::builder().servers(1).clients(0).start();
    let cli = cluster.cli();
    let file = cluster.dir().join("webhook.txt");
    fs::write(&file, "\u{feff}http://127.0.0.1:9/topic\r\n").unwrap();
    let url = format!("@{}", file.display());
    for format in ["slack", "discord", "ntfy", "alertmanager", "json"] {
        let flags = ["-format", format, "-scope", "namespace", "-after", "1h", "-link", "https://orch.test/ui/"];
        cli.ok([&["notify", "add", "team", "-url", &url], &flags[..]].concat());
        let stored = &cluster.api().get("/v1/orch/notifiers").unwrap()[0];
        let texts = ["Origin", "Format", "Scope", "Link"].map(|field| &stored[field]);
        assert_eq!(texts, ["http://127.0.0.1:9", format, "namespace", "https://orch.test"]);
        assert_eq!(stored["After"], 3_600_000_000_000_u64);
    }
    let mut from_stdin = cli.command(["notify", "add", "team", "-url", "-"]);
    let added = from_stdin.stdin(fs::File::open(&file).unwrap()).output().unwrap();
    assert!(String::from_utf8_lossy(&added.stdout).contains("to http://127.0.0.1:9,"), "{added:?}");
    cli.ok(["notify", "mute", "team", "-for", "3d"]);
    assert!(cli.ok(["notify", "list"]).contains("muted until"));
    cli.ok(["notify", "mute", "team", "-for", "0"]);
    assert!(!cli.ok(["notify", "list"]).contains("muted until"));
}

/// A dead man's switch, which counts its calls.
fn switch() -> (Arc<AtomicUsize>, String) {
    let listener = TcpListener::bind((address::claim(), 0)).unwrap();
    let url = format!("http://{}/ping/s3cret", listener.local_addr().unwrap());
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head: Vec<_> =
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            if head.first().is_some_and(|line| line.starts_with("GET /ping/s3cret ")) {
                counted.fetch_add(1, Ordering::SeqCst);
                drop(write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"));
            }
        }
    });
    (calls, url)
}

#[test]
fn a_new_leader_goes_on_with_the_heartbeat_and_reports_the_lost_server() {
    let mut cluster = Cluster::builder().servers(3).clients(0).start();
    let (receiver, url) = Receiver::start();
    let (calls, switch) = switch();
    let leader = cluster.wait_leader();
    let cli = cluster.servers[(leader + 1) % 3].cli();
    cli.ok(["notify", "add", "team", "-url", &url, "-after", "1s"]);
    assert!(cli.ok(["notify", "add", "alive", "-heartbeat", &switch, "-every", "1s"]).contains("every 1s"));
    cli.ok(["notify", "test", "alive"]);
    cli.assert_refused(&["notify", "mute", "alive"], "the switch raises its alarm");

    let name = format!("s{}", leader + 1);
    cluster.servers[leader].kill();
    receiver.wait_for(&[&format!("firing {name}")]);
    let before = calls.load(Ordering::SeqCst);
    wait_for("the new leader calls the switch", SOON, || {
        ensure!(calls.load(Ordering::SeqCst) > before);
        Ok(())
    });
    cluster.servers[leader].start();
    receiver.wait_for(&[&format!("firing {name}"), &format!("resolved {name}")]);
}
