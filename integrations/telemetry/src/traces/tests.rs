use std::time::Duration;

use orch_model::Timestamp;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::*;

const CALLER: &str = "00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-01";

fn eval(number: u128) -> EvalId {
    EvalId::from_uuid(Uuid::from_u128(number))
}

fn span(name: &str) -> Span {
    Span::new(SpanContext::evaluation(eval(1)), name, Timestamp(1), Timestamp(2))
}

fn tracer(endpoint: &str, sample_percent: f64) -> (Tracer, Exporter) {
    let settings = TraceSettings { endpoint: endpoint.into(), headers: BTreeMap::new(), ca_file: None, sample_percent };
    Tracer::new(&settings, Vec::new()).unwrap()
}

/// Answers one request with `status`, and returns the names of its spans.
async fn answer(listener: &TcpListener, status: u16) -> Vec<Value> {
    let accepted = tokio::time::timeout(Duration::from_secs(60), listener.accept()).await.unwrap();
    let mut stream = BufReader::new(accepted.unwrap().0);
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > "\r\n".len() {}
    assert!(head.starts_with("POST /v1/traces "), "{head}");
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    stream.read_exact(&mut body).await.unwrap();
    stream.write_all(format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n").as_bytes()).await.unwrap();
    let body: Value = serde_json::from_slice(&body).unwrap();
    body["resourceSpans"][0]["scopeSpans"][0]["spans"]
        .as_array()
        .unwrap()
        .iter()
        .map(|span| span["name"].clone())
        .collect()
}

/// Agents of different versions must derive the same IDs.
#[test]
fn a_span_is_encoded_with_the_ids_of_its_evaluation() {
    let span = Span {
        parent: Some(SpanContext::request(eval(1))),
        link: SpanContext::from_traceparent(CALLER),
        events: vec![(Timestamp(2), "Started")],
        error: Some("failed".into()),
        ..span("evaluation").with("job", "a\"b")
    };
    let encoded: Value = serde_json::from_str(&otlp::encode(&[], &[span])).unwrap();
    let expected = json!({
        "traceId": "00000000000000000000000000000001", "spanId": "a1fd780354ad4abc", "parentSpanId": "8b9be2462c9a3e5d",
        "name": "evaluation", "kind": 1, "startTimeUnixNano": "1", "endTimeUnixNano": "2",
        "attributes": [{ "key": "job", "value": { "stringValue": "a\"b" } }],
        "links": [{ "traceId": "0af7651916cd43dd8448eb211c80319c", "spanId": "00f067aa0ba902b7" }],
        "events": [{ "timeUnixNano": "2", "name": "Started" }],
        "status": { "code": 2, "message": "failed" },
    });
    assert_eq!(encoded["resourceSpans"][0]["scopeSpans"][0]["spans"], json!([expected]));
}

#[test]
fn an_invalid_traceparent_is_ignored() {
    let changes =
        [("00-0a", "ff-0a"), ("00f067aa0ba902b7", "0000000000000000"), ("-0af", "-+af"), ("-01", ""), ("9c-", "-")];
    for (from, to) in changes {
        assert_eq!(SpanContext::from_traceparent(&CALLER.replace(from, to)), None, "{to}");
    }
}

#[test]
fn the_share_of_traced_evaluations_follows_the_percentage() {
    for (percent, expected) in [(0.0, 0), (25.0, 64), (100.0, 256)] {
        let (tracer, _) = tracer("http://127.0.0.1:1", percent);
        assert_eq!((0..256).filter(|number| tracer.samples(eval(number << 24 | 0xff_ffff))).count(), expected);
    }
}

#[tokio::test]
async fn a_batch_is_repeated_only_while_the_collector_is_unavailable() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (tracer, exporter) = tracer(&format!("http://{}/v1/traces", listener.local_addr().unwrap()), 100.0);
    let collect = async {
        tracer.record(span("a"));
        assert_eq!([answer(&listener, 503).await, answer(&listener, 400).await], [["a"], ["a"]]);
        tracer.record(span("b"));
        assert_eq!(answer(&listener, 200).await, ["b"]);
    };
    tokio::select! {
        () = exporter.run(CancellationToken::new()) => unreachable!(),
        () = collect => {}
    }
}

#[test]
fn spans_beyond_the_queue_are_dropped() {
    let (tracer, _exporter) = tracer("http://127.0.0.1:1", 100.0);
    (0..=QUEUED_SPANS).for_each(|_| tracer.record(span("a")));
    assert_eq!((tracer.queue.capacity(), tracer.queue.max_capacity()), (0, QUEUED_SPANS));
}
