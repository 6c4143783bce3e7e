use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::{Address, Client, Config, Error, LogOptions, QueryOptions};

/// An agent that repeats what it is asked, and how many connections it took.
async fn agent() -> (Client, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = connections.clone();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            counted.fetch_add(1, Ordering::SeqCst);
            tokio::spawn(
                hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer)),
            );
        }
    });
    let address = Address::Tcp { host: "127.0.0.1".into(), port };
    let config = Config { address, namespace: "team".into(), token: "secret".into(), ..Config::default() };
    (Client::new(config), connections)
}

async fn answer(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, http::Error> {
    let token = request.headers().get("x-nomad-token").is_some_and(|token| token == "secret");
    let body = |text: &str| Full::new(Bytes::from(text.to_owned()));
    match request.uri().path() {
        _ if !token => Response::builder().status(403).body(body("Permission denied")),
        "/v1/jobs" => Response::builder()
            .header("X-Nomad-Index", "42")
            .header("X-Nomad-KnownLeader", "true")
            .header("X-Nomad-LastContact", "7")
            .header("X-Nomad-NextToken", "default.b")
            .body(body(r#"[{"ID":"a","Status":"running","JobSummary":null,"Datacenters":null}]"#)),
        "/v1/agent/health" => {
            Response::builder().status(500).body(body(r#"{"client":{"ok":false,"message":"no known servers"}}"#))
        }
        "/v1/orch/acl/permissions" => Response::builder().body(body(r#"{"Management":true,"AccessorID":"a"}"#)),
        "/v1/node/pools" => Response::builder().body(body("{")),
        "/v1/client/fs/logs/x" => {
            Response::builder().body(body(r#"{"Offset":6,"Data":"aGVsbG8K","File":"f"}{}{"FileEvent":"file deleted"}"#))
        }
        path if path.starts_with("/v1/job/") => Response::builder().status(404).body(body("job not found")),
        _ => Response::builder().body(body(&request.uri().to_string())),
    }
}

#[tokio::test]
async fn no_token_is_sent_in_plain_text_to_an_agent_that_wants_https() {
    for (refusal, expected) in [("needs_https", 0), ("permission_denied", 1)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        // Unlike the address, the name does not show that the agent is on this machine.
        let address = Address::Tcp { host: "localhost".into(), port: listener.local_addr().unwrap().port() };
        let tokens = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&tokens);
        let refuse = service_fn(move |request: Request<Incoming>| {
            counted.fetch_add(request.headers().get_all("x-nomad-token").iter().count(), Ordering::SeqCst);
            async move {
                Response::builder().status(403).header("x-orch-error", refusal).body(Full::new(Bytes::from(refusal)))
            }
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let http = hyper::server::conn::http1::Builder::new();
                tokio::spawn(http.serve_connection(TokioIo::new(stream), refuse.clone()));
            }
        });
        let client = Client::new(Config { address, token: "secret".into(), ..Config::default() });
        let error = client.jobs(&QueryOptions::default()).await.unwrap_err();
        assert!(error.to_string().contains(refusal), "{error}");
        assert_eq!(tokens.load(Ordering::SeqCst), expected, "{refusal}");
    }
}

#[tokio::test]
async fn reads_return_response_metadata_and_reuse_connections() {
    let (client, connections) = agent().await;
    for _ in 0..5 {
        let (jobs, meta) = client.jobs(&QueryOptions::default()).await.unwrap();
        assert_eq!(jobs[0].id, "a");
        assert_eq!((meta.index, meta.known_leader, meta.last_contact.as_millis()), (42, true, 7));
        assert_eq!(meta.next_token.as_deref(), Some("default.b"));
    }
    assert_eq!(connections.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn errors_contain_the_http_status_and_message() {
    let (client, _) = agent().await;
    let error = client.job("a/b", &QueryOptions::default()).await.unwrap_err();
    assert!(error.is_not_found());
    assert_eq!(error.to_string(), "job not found (HTTP 404)");
    let stranger = Client::new(Config { token: String::new(), ..client.config().clone() });
    assert_eq!(stranger.system_gc().await.unwrap_err().to_string(), "Permission denied (HTTP 403)");
    let error = client.node_pools(&QueryOptions::default()).await.unwrap_err();
    assert_eq!(error.to_string(), "cannot understand the answer to /v1/node/pools");
}

#[tokio::test]
async fn an_unreachable_agent_is_reported_with_a_remedy() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    drop(listener);
    let client = Client::new(Config { address: Address::Tcp { host: "127.0.0.1".into(), port }, ..Config::default() });
    let error = client.leader().await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
    let text = error.to_string();
    assert!(text.starts_with(&format!("cannot reach an agent at http://127.0.0.1:{port}: ")), "{text}");
    assert!(text.ends_with("(is it running? set ORCH_ADDR or -address)"), "{text}");
}

#[tokio::test]
async fn the_health_of_an_unhealthy_agent_is_returned() {
    let (client, _) = agent().await;
    let health = client.agent_health().await.unwrap();
    assert_eq!((health.server, health.client.unwrap().message.as_str()), (None, "no known servers"));
}

#[tokio::test]
async fn raw_requests_keep_their_query_and_add_the_clients_namespace() {
    let (client, _) = agent().await;
    let answer = client.raw(Method::GET, "/v1/anything?x=%20y", None).await.unwrap();
    assert_eq!((answer.status, &answer.body[..]), (StatusCode::OK, &b"/v1/anything?x=%20y&namespace=team"[..]));
}

#[tokio::test]
async fn a_client_for_another_region_names_it_in_requests() {
    let (client, _) = agent().await;
    let answer = client.in_region("east").raw(Method::GET, "/v1/anything", None).await.unwrap();
    let uri = String::from_utf8_lossy(&answer.body);
    assert!(uri.contains("region=east") && uri.contains("namespace=team"), "{uri}");
}

#[tokio::test]
async fn the_permissions_of_the_clients_token_are_returned() {
    let (client, _) = agent().await;
    let permissions = client.acl_permissions().await.unwrap();
    assert_eq!((permissions.management, permissions.accessor_id.as_str()), (true, "a"));
}

#[tokio::test]
async fn frames_are_returned_until_the_stream_ends() {
    let (client, _) = agent().await;
    let mut frames = client.logs("x", &LogOptions::default()).await.unwrap();
    assert_eq!(&frames.next().await.unwrap().unwrap().data.0[..], b"hello\n");
    assert!(frames.next().await.unwrap().unwrap().is_heartbeat());
    assert_eq!(frames.next().await.unwrap().unwrap().file_event, "file deleted");
    assert_eq!(frames.next().await.unwrap(), None);
}
