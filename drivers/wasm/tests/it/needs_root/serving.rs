//! Components that serve HTTP requests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use orch_driver::task_api::CHECK_USER_AGENT;
use orch_driver::{Driver, Progress, RequestStats, TaskHandle};
use orch_driver_wasm::WasmDriver;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::guests;
use crate::node::{Node, eventually, log, with_port};

struct Service {
    node: Node,
    driver: WasmDriver,
    handle: TaskHandle,
    url: String,
    stderr: std::path::PathBuf,
    /// Progress events of the task.
    events: Arc<Mutex<Vec<String>>>,
}

impl Service {
    async fn start(more: Value) -> Self {
        let node = Node::new();
        let driver = node.driver().await;
        let mut config = json!({"module": guests::service(), "port": "http"});
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let (mut spec, url) = with_port(node.spec(config));
        let events = Arc::<Mutex<Vec<String>>>::default();
        let sink = Arc::clone(&events);
        spec.progress = Progress::new(move |event| sink.lock().push(event));
        let stderr = log(&spec, "stderr");
        let handle = driver.start(spec).await.unwrap();
        Self { node, driver, handle, url, stderr, events }
    }

    async fn get(&self, path: &str) -> (u16, String) {
        get(&reqwest::Client::new(), &self.url, path).await
    }

    async fn stats(&self) -> RequestStats {
        self.driver.stats(&self.handle.id).await.unwrap().requests.unwrap()
    }

    async fn wait_logged(&self, part: &str) {
        eventually(part, || std::fs::read_to_string(&self.stderr).ok().filter(|text| text.contains(part))).await;
    }

    async fn end(self) {
        self.driver.destroy(&self.handle.id).await.unwrap();
        self.node.close().await;
    }
}

async fn get(client: &reqwest::Client, url: &str, path: &str) -> (u16, String) {
    let answer = client.get(format!("{url}{path}")).send().await.unwrap();
    (answer.status().as_u16(), answer.text().await.unwrap())
}

#[tokio::test]
async fn every_request_gets_a_new_instance_over_http_1_and_http_2() {
    let service = Service::start(json!({})).await;
    let http2 = reqwest::Client::builder().http2_prior_knowledge().build().unwrap();
    for client in [reqwest::Client::new(), http2] {
        assert_eq!(get(&client, &service.url, "/hello").await, (200, "hello\n".to_owned()));
        for _ in 0..3 {
            assert_eq!(get(&client, &service.url, "/count").await, (200, "1".to_owned()));
        }
    }
    service.end().await;
}

#[tokio::test]
async fn a_failed_request_does_not_affect_others_and_is_reported() {
    let service = Service::start(json!({"timeout": "100ms"})).await;
    for (path, status) in [("/trap", 500), ("/silent", 500), ("/grow", 507), ("/spin", 504), ("/sleep/60000", 504)] {
        assert_eq!(service.get(path).await.0, status, "{path}");
        assert_eq!(service.get("/hello").await.0, 200, "after {path}");
    }
    eventually("the errors in the log", || {
        let text = std::fs::read_to_string(&service.stderr).unwrap_or_default();
        let parts =
            ["a request failed: GET /trap: trap: wasm trap", "wasm backtrace:", "out of memory", "timeout of 100ms"];
        parts.iter().all(|part| text.contains(part)).then_some(())
    })
    .await;
    let events = eventually("an event for the first failure", || {
        let events = service.events.lock().clone();
        events.iter().any(|text| text.contains("trap")).then_some(events)
    })
    .await;
    assert_eq!(events.iter().filter(|text| text.contains("a request failed")).count(), 1, "{events:?}");
    assert_eq!(service.stats().await.failed, 5);
    service.end().await;
}

#[tokio::test]
async fn an_instance_is_reused_as_often_as_the_task_says_but_not_after_a_failure() {
    // With one slot, a request finds the instance of the one before.
    let service = Service::start(json!({"requests_per_instance": 3, "max_concurrency": 1})).await;
    let mut answers = Vec::new();
    for path in ["/count", "/count", "/count", "/count", "/trap", "/count"] {
        answers.push(service.get(path).await.1);
    }
    assert_eq!(answers, ["1", "2", "3", "1", "Internal Server Error", "1"]);
    service.end().await;
}

#[tokio::test]
async fn a_burst_waits_for_memory_and_only_the_request_that_leaks_fails() {
    let service = Service::start(json!({})).await;
    // Each holds 4 of the 32 MiB. None has run before.
    let paths = (0..24).map(|number| if number == 12 { "/grow" } else { "/hold" });
    let answers = join_all(paths.clone().map(|path| service.get(path))).await;
    for (path, (status, _)) in paths.zip(answers) {
        assert_eq!(status, if path == "/grow" { 507 } else { 200 }, "{path}");
    }
    assert_eq!(service.stats().await, RequestStats { limit: 7, failed: 1, abandoned: 0, rejected: 0 });
    service.end().await;
}

#[tokio::test]
async fn a_request_has_limits_of_its_own() {
    let service = Service::start(json!({"max_request_memory": 2})).await;
    assert_eq!((service.get("/hold").await.0, service.get("/handles").await.0), (507, 500));
    service.wait_logged("exceeded the 2 MiB of max_request_memory").await;
    service.wait_logged("more than 10000 open handles").await;
    service.end().await;
}

#[tokio::test]
async fn what_a_request_makes_the_host_hold_counts_as_its_memory() {
    let service = Service::start(json!({})).await;
    for (status, _) in join_all((0..4).map(|_| service.get("/headers"))).await {
        assert_eq!(status, 507);
    }
    assert_eq!(service.get("/hold").await.0, 200);
    service.end().await;
}

#[tokio::test]
async fn unfinished_heads_leave_room_for_requests() {
    let service = Service::start(json!({})).await;
    let head = format!("GET /hello HTTP/1.1\r\nHost: a\r\nA: {}", "a".repeat(120_000));
    let mut callers = Vec::new();
    // Together they have more bytes than the process may.
    for _ in 0..800 {
        let mut caller = TcpStream::connect(service.url.trim_start_matches("http://")).await.unwrap();
        let _maybe_refused = caller.write_all(head.as_bytes()).await;
        callers.push(caller);
    }
    assert_eq!(service.get("/hold").await.0, 200);
    service.end().await;
}

#[tokio::test]
async fn a_health_check_gets_in_when_no_further_request_may_wait() {
    let service = Service::start(json!({"timeout": "1h"})).await;
    let mut callers = Vec::new();
    for _ in 0..800 {
        let mut caller = TcpStream::connect(service.url.trim_start_matches("http://")).await.unwrap();
        caller.write_all(b"GET /sleep/3600000 HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        callers.push(caller);
    }
    service.wait_logged("the requests that wait have taken their part of the task's memory").await;
    let checker = reqwest::Client::builder().user_agent(CHECK_USER_AGENT).build().unwrap();
    assert_eq!(get(&checker, &service.url, "/hello").await.0, 200);
    service.end().await;
}

#[tokio::test]
async fn a_health_check_gets_in_while_requests_wait_and_a_request_whose_caller_leaves_is_counted() {
    let service = Service::start(json!({"max_concurrency": 1, "timeout": "1h"})).await;
    let impatient = reqwest::Client::builder().timeout(Duration::from_millis(500)).build().unwrap();
    let leave = async |path: &str| impatient.get(format!("{}{path}", service.url)).send().await.unwrap_err();
    leave("/sleep/3600000").await;
    service.wait_logged("GET /sleep/3600000: its caller left before the response").await;
    leave("/hello?secret").await;
    service.wait_logged("GET /hello: its caller left while it waited for its turn").await;
    let checker = reqwest::Client::builder().user_agent(CHECK_USER_AGENT).build().unwrap();
    assert_eq!(get(&checker, &service.url, "/hello").await.0, 200);
    assert_eq!(service.stats().await, RequestStats { limit: 1, failed: 0, abandoned: 2, rejected: 0 });
    service.end().await;
}

#[tokio::test]
async fn requests_beyond_max_concurrency_wait_until_their_timeout() {
    let service = Service::start(json!({"max_concurrency": 2})).await;
    let client = reqwest::Client::new();
    let timed = |requests: usize| {
        let client = client.clone();
        let url = service.url.clone();
        async move {
            let began = Instant::now();
            let answers = join_all((0..requests).map(|_| get(&client, &url, "/sleep/200"))).await;
            assert!(answers.iter().all(|(status, _)| *status == 200), "{answers:?}");
            began.elapsed()
        }
    };
    // Two run at a time, so six take three rounds.
    assert!(timed(6).await >= Duration::from_millis(600));
    service.end().await;
    let service = Service::start(json!({"timeout": "300ms", "max_concurrency": 1})).await;
    let url = service.url.clone();
    let client = reqwest::Client::new();
    let answers = join_all((0..3).map(|_| get(&client, &url, "/sleep/250"))).await;
    let refused = answers.iter().filter(|(status, _)| *status == 503).count();
    assert!(refused >= 1, "no request was rejected after its timeout: {answers:?}");
    service.end().await;
}

#[tokio::test]
async fn a_request_that_computes_does_not_block_others() {
    let service = Service::start(json!({"timeout": "20s"})).await;
    let client = reqwest::Client::new();
    let spinning: Vec<_> = (0..8).map(|_| tokio::spawn(client.get(format!("{}/spin", service.url)).send())).collect();
    for _ in 0..5 {
        let answer = tokio::time::timeout(Duration::from_secs(10), service.get("/hello")).await.unwrap();
        assert_eq!(answer.0, 200);
    }
    spinning.iter().for_each(tokio::task::JoinHandle::abort);
    service.end().await;
}

#[tokio::test]
async fn a_stop_finishes_open_requests_and_rejects_new_ones() {
    let service = Service::start(json!({})).await;
    let running = tokio::spawn(reqwest::get(format!("{}/sleep/500", service.url)));
    // Their responses show that the server has accepted the earlier request, too.
    for _ in 0..3 {
        service.get("/hello").await;
    }
    service.driver.stop(&service.handle.id, None, Duration::from_secs(20)).await.unwrap();
    let answer = running.await.unwrap().unwrap();
    assert_eq!((answer.status().as_u16(), answer.text().await.unwrap().as_str()), (200, "slept\n"));
    assert!(service.driver.wait(&service.handle.id).await.unwrap().success());
    assert!(reqwest::get(format!("{}/hello", service.url)).await.is_err());
    service.end().await;
    let stubborn = Service::start(json!({"timeout": "1h"})).await;
    let running = tokio::spawn(reqwest::get(format!("{}/sleep/3600000", stubborn.url)));
    for _ in 0..3 {
        stubborn.get("/hello").await;
    }
    stubborn.driver.stop(&stubborn.handle.id, None, Duration::from_millis(200)).await.unwrap();
    assert_eq!(stubborn.driver.wait(&stubborn.handle.id).await.unwrap().signal, Some(9));
    running.abort();
    stubborn.end().await;
}

#[tokio::test]
async fn a_component_can_only_send_requests_to_allowed_hosts() {
    let target = Service::start(json!({})).await;
    let host = target.url.trim_start_matches("http://").to_owned();
    let closed = Service::start(json!({})).await;
    // 15 is "HTTP-request-denied".
    assert_eq!(closed.get(&format!("/fetch/{host}")).await, (200, "2015".to_owned()));
    eventually("the denied connection in the log", || {
        let text = std::fs::read_to_string(&closed.stderr).unwrap_or_default();
        text.contains(&format!("connection to {host} denied: add it to allowed_hosts")).then_some(())
    })
    .await;
    closed.end().await;
    let open = Service::start(json!({"allowed_hosts": [&host]})).await;
    assert_eq!(open.get(&format!("/fetch/{host}")).await, (200, "200".to_owned()));
    for other in ["127.0.0.1:1", "localhost:80", "example.com", "2130706433:80"] {
        assert_eq!(open.get(&format!("/fetch/{other}")).await, (200, "2015".to_owned()), "{other}");
    }
    open.end().await;
    target.end().await;
}
