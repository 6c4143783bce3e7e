//! Traces from several agents, and which metrics reach sinks and callers without a token.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};
use orch_tests::api::text;
use orch_tests::metric_sink::MetricSink;
use orch_tests::{Cluster, Role, address, jobs, wait_for};
use parking_lot::Mutex;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};

use super::SOON;

const CALLER_TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

/// Takes spans over HTTPS, from callers with the right header, until the process ends.
struct Collector {
    /// The block `traces` for agents.
    configuration: String,
    /// Each with the name of its agent in `agent`.
    spans: Arc<Mutex<Vec<Value>>>,
}

impl Collector {
    fn start(cluster: &Cluster) -> Result<Self> {
        let ip = address::claim();
        let ca_file = cluster.dir().join("collector.pem");
        let signed = rcgen::generate_simple_self_signed([ip.to_string()])?;
        fs::write(&ca_file, signed.cert.pem())?;
        let key = PrivatePkcs8KeyDer::from(signed.signing_key.serialize_der());
        let tls = rustls::ServerConfig::builder().with_no_client_auth();
        let tls = Arc::new(tls.with_single_cert(vec![signed.cert.der().clone()], key.into())?);
        let listener = TcpListener::bind((ip, 0))?;
        let configuration = format!(
            "telemetry {{\n traces {{\n endpoint = \"https://{}\"\n ca_file = {ca_file:?}\n \
             headers = {{ x-team = \"hunter2\" }}\n }}\n}}\n",
            listener.local_addr()?
        );
        let spans = Arc::<Mutex<Vec<Value>>>::default();
        let collected = Arc::clone(&spans);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let connection = rustls::ServerConnection::new(Arc::clone(&tls)).unwrap();
                let received = receive(rustls::StreamOwned::new(connection, stream));
                collected.lock().extend(received.unwrap_or_default());
            }
        });
        Ok(Self { configuration, spans })
    }

    /// The spans of an evaluation's trace.
    fn trace(&self, eval_id: &str) -> Vec<Value> {
        self.spans.lock().iter().filter(|span| span["traceId"] == eval_id.replace('-', "")).cloned().collect()
    }
}

fn receive(stream: impl Read + Write) -> Result<Vec<Value>> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head)? > "\r\n".len() {}
    ensure!(head.starts_with("POST /v1/traces ") && head.contains("x-team: hunter2\r\n"));
    let mut body =
        vec![0; head.lines().find_map(|line| line.strip_prefix("content-length: ")).context(head.clone())?.parse()?];
    stream.read_exact(&mut body)?;
    stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")?;
    stream.get_mut().flush()?;
    let mut batch = serde_json::from_slice::<Value>(&body)?["resourceSpans"][0].take();
    let agent = attribute(&batch["resource"], "service.instance.id");
    let mut spans: Vec<Value> = serde_json::from_value(batch["scopeSpans"][0]["spans"].take())?;
    spans.iter_mut().for_each(|span| span["agent"] = agent.clone().into());
    Ok(spans)
}

fn attribute(owner: &Value, key: &str) -> String {
    let found = owner["attributes"].as_array().into_iter().flatten().find(|pair| pair["key"] == key);
    found.map(|pair| text(&pair["value"]["stringValue"])).unwrap_or_default()
}

/// `AGENT: NAME < PARENT` for each span, with `!` after those that have failed.
fn outline(trace: &[Value]) -> BTreeSet<String> {
    let line = |span: &Value| {
        let parent = trace.iter().find(|other| other["spanId"] == span["parentSpanId"]);
        let parent = parent.map_or_else(|| text(&span["parentSpanId"]), |parent| text(&parent["name"]));
        let mark = if span["status"]["code"] == 2 { "!" } else { "" };
        format!("{}: {}{mark} < {parent}", text(&span["agent"]), text(&span["name"]))
    };
    trace.iter().map(line).collect()
}

#[test]
fn a_trace_leads_from_the_request_to_the_running_task() {
    let cluster = Cluster::empty();
    let collector = Collector::start(&cluster).unwrap();
    let mut server = cluster.agent("s1", address::claim(), Role::Server { expect: 1, join: Vec::new() }, "");
    let mut client = cluster.agent("c1", address::claim(), Role::Client { servers: vec![server.ip] }, "");
    for agent in [&mut server, &mut client] {
        agent.configure(&collector.configuration);
        agent.start();
    }
    // Otherwise the first evaluation would be blocked, and another one would place the job.
    wait_for("the node is ready and has its driver", SOON, || {
        let node = server.api().get("/v1/nodes")?[0].clone();
        ensure!(node["Status"] == "ready" && node["Drivers"]["raw_exec"]["Healthy"] == true, "{node}");
        Ok(())
    });
    assert!(!server.api().get_text("/v1/agent/self").unwrap().contains("hunter2"));

    let mut broken = jobs::sleeper("broken");
    broken["TaskGroups"][0]["Tasks"][0]["Config"]["command"] = json!("/none");
    broken["TaskGroups"][0]["RestartPolicy"] = json!({"Attempts": 0, "Mode": "fail"});
    for (job, mark) in [(jobs::sleeper("web"), ""), (broken, "!")] {
        // Through the client, which forwards the header.
        let mut command = std::process::Command::new("curl");
        command.args(["-sS", "--noproxy", "*", "-X", "PUT", "-d", &json!({ "Job": job }).to_string()]);
        command.args(["-H", &format!("traceparent: 00-{CALLER_TRACE}-00f067aa0ba902b7-01")]);
        let response = orch_tests::cli::output(command.arg(format!("http://{}/v1/jobs", client.api().address())));
        let eval_id = text(&serde_json::from_str::<Value>(&response.stdout).unwrap()["EvalID"]);
        let expected = BTreeSet::from([
            "s1: PUT /v1/jobs < ".to_owned(),
            "s1: evaluation < PUT /v1/jobs".to_owned(),
            "s1: wait in broker < evaluation".to_owned(),
            "s1: schedule < evaluation".to_owned(),
            "s1: commit plan < evaluation".to_owned(),
            format!("c1: start allocation{mark} < evaluation"),
            format!("c1: start task{mark} < start allocation"),
        ]);
        let trace = wait_for("the trace is complete", SOON, || {
            let trace = collector.trace(&eval_id);
            ensure!(outline(&trace) == expected, "{:#?}", outline(&trace));
            Ok(trace)
        });
        let span = |name: &str| trace.iter().find(|span| span["name"] == name).unwrap();
        assert_eq!(span("PUT /v1/jobs")["links"][0]["traceId"], CALLER_TRACE);
        assert_eq!(attribute(span("start allocation"), "orch.job.id"), job["ID"]);
        let events = span("start task")["events"].as_array().unwrap();
        assert_eq!(events.iter().any(|event| event["name"] == "Started"), mark.is_empty(), "{events:?}");
    }
}

#[test]
fn sinks_get_filtered_metrics_and_a_closed_cluster_names_no_job() {
    let cluster = Cluster::empty();
    let sink = MetricSink::udp().unwrap();
    let mut server = cluster.agent("s1", address::claim(), Role::Server { expect: 1, join: Vec::new() }, "");
    server.configure(&format!(
        r#"telemetry {{
  prometheus_metrics  = true
  statsd_address      = "{}"
  collection_interval = "100ms"
  disable_hostname    = true
  filter_default      = false
  prefix_filter       = ["+nomad.nomad.job_s", "-nomad.nomad.job_status.dead"]
  disable_dispatched_job_summary_metrics = true
}}
"#,
        sink.address
    ));
    server.start();
    let api = server.api();
    let mut work = jobs::sleeper("work");
    (work["Type"], work["ParameterizedJob"]) = (json!("batch"), json!({}));
    wait_for("the job is registered", SOON, || api.register(&work));
    api.put("/v1/job/work/dispatch", &json!({})).unwrap();
    // Twice, so that all lines of one interval with the child have arrived.
    wait_for("the sink knows of the pending child", SOON, || {
        ensure!(sink.lines("nomad.nomad.job_status.pending:1.000000|g").len() > 1);
        Ok(())
    });
    let is_allowed = |line: &String| line.starts_with("nomad.nomad.job_s") && !line.contains("dead");
    assert!(sink.lines("").iter().all(|line| is_allowed(line) && !line.contains("dispatch")), "{:#?}", sink.lines(""));
    assert!(!sink.lines("nomad.nomad.job_summary.queued.work.main.default:").is_empty());

    let scrape = || api.get_text("/v1/metrics?format=prometheus").unwrap();
    assert!(scrape().contains("job=\"work\""));
    server.cli().ok(["operator", "secure"]);
    assert!(scrape().contains("\nnomad_nomad_job_status_pending 1\n") && !scrape().contains("\"work\""));
}
