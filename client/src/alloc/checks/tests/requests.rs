//! The requests that an instance gets from the checks that the client runs itself.

use std::time::{Duration, SystemTime};

use axum::Router;
use axum::http::{HeaderMap, Method, Uri};
use bytes::Bytes;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use orch_tls::create::{AuthorityRequest, Subject, authority};
use orch_tls::{CertificateSource, HttpsFiles, ReloadableCertificate, TLS_FIRST_BYTE};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::probe::{CheckVerdict, Probes};

/// The response `SERVING` of the gRPC health protocol.
const SERVING: &[u8] = &[0, 0, 0, 0, 2, 0x08, 1];

fn self_signed() -> TlsAcceptor {
    let dir = tempfile::tempdir().unwrap();
    let valid_for = Duration::from_secs(24 * 3600);
    let request = AuthorityRequest { subject: Subject::default(), valid_for, permitted_domains: Vec::new() };
    let created = authority(&request, SystemTime::now()).unwrap();
    let certificate = dir.path().join("cert.pem");
    let key = dir.path().join("key.pem");
    std::fs::write(&certificate, &created.certificate).unwrap();
    std::fs::write(&key, created.key.as_str()).unwrap();
    let files = HttpsFiles { source: CertificateSource::Files { certificate, key }, ..HttpsFiles::default() };
    ReloadableCertificate::load(&files).unwrap().config().into()
}

/// Describes each request before it responds.
fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    transport: String,
    requests: mpsc::Sender<String>,
) {
    let router = Router::new().fallback(move |method: Method, uri: Uri, headers: HeaderMap, body: Bytes| async move {
        let target = uri.path_and_query().unwrap();
        let values = Vec::from_iter(headers.get_all("x-a"));
        let text: String = body.iter().filter(|byte| byte.is_ascii_graphic()).map(|byte| char::from(*byte)).collect();
        let request = format!("{transport} {method} {target} {values:?} {text}");
        requests.try_send(request.trim_end().to_owned()).unwrap();
        SERVING
    });
    tokio::spawn(async move {
        let builder = Builder::new(TokioExecutor::new());
        drop(builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router)).await);
    });
}

/// A healthy instance that speaks HTTP and gRPC, with and without TLS.
async fn instance() -> (SocketAddr, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let tls = self_signed();
    let address = listener.local_addr().unwrap();
    let (sender, requests) = mpsc::channel(8);
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let mut first = [0];
            if stream.peek(&mut first).await.is_err() || first != [TLS_FIRST_BYTE] {
                serve(stream, "plain".to_owned(), sender.clone());
            } else if let Ok(stream) = tls.accept(stream).await {
                let transport = format!("tls({})", stream.get_ref().1.server_name().unwrap_or_default());
                serve(stream, transport, sender.clone());
            }
        }
    });
    (address, requests)
}

/// Runs a check with these keys against `address`.
async fn run(probes: &Probes, address: SocketAddr, keys: &Value) -> Outcome {
    let (_, mut monitor) = started_at(address, Vec::new(), &json!({}), &merged(json!({"Timeout": "1m"}), keys));
    let run = monitor.due(START).remove(0);
    let (probe, timeout) = monitor.probe(run).unwrap();
    let target = match &*probe {
        Probe::Http(http) => format!("{}:{}", http.host, http.port),
        Probe::Tcp { host, port } | Probe::Grpc { host, port, .. } => format!("{host}:{port}"),
        Probe::Port { .. } | Probe::PublishedPort { .. } | Probe::Script { .. } | Probe::Inside(..) => {
            panic!("{probe:?}")
        }
    };
    assert_eq!(target, address.to_string(), "no request may leave the test");
    probes.run(&probe, timeout.to_std()).await
}

#[tokio::test]
async fn the_keys_of_a_check_decide_which_request_the_instance_gets() {
    let (address, mut requests) = instance().await;
    let probes = Probes::default();
    let https = json!({"Protocol": "https", "TLSSkipVerify": true});
    let grpcs = json!({"Type": "grpc", "GRPCUseTLS": true, "TLSSkipVerify": true});
    let named = json!({"TLSServerName": "shop.test"});
    for (keys, expected) in [
        (json!({}), Some("plain GET / []")),
        (json!({"Type": "tcp"}), None),
        (json!({"Path": "/up?deep=1"}), Some("plain GET /up?deep=1 []")),
        (json!({"Method": "PUT", "Body": "ping"}), Some("plain PUT / [] ping")),
        (json!({"Header": {"X-A": ["1", "2"]}}), Some(r#"plain GET / ["1", "2"]"#)),
        (https.clone(), Some("tls() GET / []")),
        (merged(https, &named), Some("tls(shop.test) GET / []")),
        (json!({"Type": "grpc"}), Some("plain POST /grpc.health.v1.Health/Check []")),
        (json!({"Type": "grpc", "GRPCService": "cart"}), Some("plain POST /grpc.health.v1.Health/Check [] cart")),
        (grpcs.clone(), Some("tls() POST /grpc.health.v1.Health/Check []")),
        (merged(grpcs, &named), Some("tls(shop.test) POST /grpc.health.v1.Health/Check []")),
    ] {
        let outcome = run(&probes, address, &keys).await;
        assert_eq!(outcome.verdict, CheckVerdict::Passing, "{keys}: {}", outcome.output);
        assert_eq!(requests.try_recv().ok().as_deref(), expected, "{keys}");
    }
    for keys in [
        json!({"Protocol": "https"}),
        json!({"Protocol": "https", "TLSServerName": "shop.test"}),
        json!({"Type": "grpc", "GRPCUseTLS": true}),
    ] {
        let outcome = run(&probes, address, &keys).await;
        assert!(
            outcome.verdict == CheckVerdict::Critical && outcome.output.contains("certificate"),
            "{keys}: {outcome:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_of_a_silent_instance_fails_at_its_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let outcome = run(&Probes::default(), silent.local_addr().unwrap(), &json!({"Timeout": "7s"})).await;
    assert_eq!(outcome, Outcome::critical("no response within 7s"));
}
