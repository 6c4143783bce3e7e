//! Each request has one outcome in the meter of its service.

use ::http::HeaderName;
use ::http::header::CONTENT_TYPE;
use http_body_util::{BodyExt as _, Full};
use orch_model::load::{MeteredService, Outcomes};
use orch_proxy::meter::Meters;
use tokio::time::timeout;

use super::*;

const GET: &str = "GET / HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n";

async fn metered_proxy(instance: SocketAddr) -> (TestProxy, Meters) {
    let mut proxy = TestProxy::start().await;
    let mut meters = Meters::default();
    meters.configure(vec![MeteredService { name: "shop".into(), ..MeteredService::default() }]);
    proxy.builder.set_metered(meters.services());
    proxy.serve(&[(1, instance)], &["traefik.http.routers.a.rule=PathPrefix(`/`)"]);
    (proxy, meters)
}

/// Attempts and errors, as soon as there is an attempt.
async fn counted(meters: &mut Meters) -> (u64, u64) {
    let mut outcomes = Outcomes::default();
    let wait = async {
        while outcomes.attempts() == 0 {
            meters.next_report().await.iter().for_each(|traffic| outcomes.add(&traffic.outcomes));
        }
    };
    timeout(Duration::from_secs(30), wait).await.unwrap();
    (outcomes.attempts(), outcomes.errors)
}

#[tokio::test]
async fn a_response_is_an_error_by_its_status_or_if_it_breaks_off() {
    for (head, errors) in [
        ("HTTP/1.1 404 Not Found\r\n\r\n", 0),
        ("HTTP/1.1 200 OK\r\ncontent-length: 9999\r\n\r\n", 1),
        ("HTTP/1.1 500 Broken\r\ncontent-length: 9999\r\n\r\n", 1),
    ] {
        let (proxy, mut meters) = metered_proxy(instance(head).await).await;
        proxy.ask(GET).await;
        assert_eq!(counted(&mut meters).await, (1, errors), "{head}");
    }
}

#[tokio::test]
async fn a_request_whose_caller_gives_up_is_an_error() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (proxy, mut meters) = metered_proxy(silent.local_addr().unwrap()).await;
    let mut caller = TcpStream::connect(proxy.address).await.unwrap();
    caller.write_all(GET.as_bytes()).await.unwrap();
    let _connection = silent.accept().await.unwrap();
    drop(caller);
    assert_eq!(counted(&mut meters).await, (1, 1));
}

#[tokio::test]
async fn a_response_that_stalls_after_its_head_counts_once_while_its_caller_waits() {
    for (header, expected) in [
        ("content-length: 100", (1, 1, 0)),
        ("transfer-encoding: chunked", (1, 0, 1)),
        ("content-type: text/event-stream", (1, 0, 0)),
    ] {
        let stalling = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (proxy, mut meters) = metered_proxy(stalling.local_addr().unwrap()).await;
        let mut caller = TcpStream::connect(proxy.address).await.unwrap();
        caller.write_all(GET.as_bytes()).await.unwrap();
        let (mut connection, _) = stalling.accept().await.unwrap();
        connection.read_u8().await.unwrap();
        connection.write_all(format!("HTTP/1.1 200 OK\r\n{header}\r\n\r\n").as_bytes()).await.unwrap();
        caller.read_u8().await.unwrap();
        tokio::time::pause();
        let mut outcomes = Outcomes::default();
        for _ in 0..30 {
            meters.next_report().await.iter().for_each(|traffic| outcomes.add(&traffic.outcomes));
        }
        tokio::time::resume();
        assert_eq!((outcomes.attempts(), outcomes.errors, outcomes.stalls), expected, "{header}");
    }
}

#[tokio::test]
async fn a_websocket_is_a_success_while_it_is_open() {
    let head = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    let (proxy, mut meters) = metered_proxy(instance(head).await).await;
    let mut caller = TcpStream::connect(proxy.address).await.unwrap();
    caller.write_all(GET.replace("close", "upgrade\r\nupgrade: websocket").as_bytes()).await.unwrap();
    assert_eq!(counted(&mut meters).await, (1, 0));
}

/// An instance that answers calls with a status in its `"head"` or its `"trailers"`.
async fn grpc_instance(place: &'static str, status: u16) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let answer = move |_| async move {
        let fields = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), status.into())]);
        let trailers = (place == "trailers").then(|| Ok(fields.clone()));
        let mut response = Response::new(Full::<Bytes>::default().with_trailers(std::future::ready(trailers)));
        if place == "head" {
            *response.headers_mut() = fields;
        }
        Ok::<_, Infallible>(response)
    };
    tokio::spawn(async move {
        let stream = TokioIo::new(listener.accept().await.unwrap().0);
        drop(Builder::new(TokioExecutor::new()).serve_connection(stream, service_fn(answer)).await);
    });
    address
}

#[tokio::test]
async fn a_grpc_call_is_an_error_if_its_status_blames_the_server() {
    for (place, status, errors) in [("trailers", 0, 0), ("head", 5, 0), ("head", 13, 1), ("trailers", 14, 1)] {
        let (proxy, mut meters) = metered_proxy(grpc_instance(place, status).await).await;
        let client = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
        let call = Request::post(format!("http://{}/", proxy.address)).header(CONTENT_TYPE, "application/grpc");
        client.request(call.body(Full::<Bytes>::default()).unwrap()).await.unwrap().collect().await.unwrap();
        assert_eq!(counted(&mut meters).await, (1, errors), "{status} in the {place}");
    }
}
