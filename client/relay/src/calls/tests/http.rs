//! Requests to a service with `orch_protocol`, and connections of the ingress.

use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioIo};
use orch_model::mesh::HttpOptions;
use orch_proxy::mesh::{Callee, Handover, HandoverSocket, HandoverTarget};

use super::*;
use crate::calls::ingress;
use crate::mesh::stream::TaskStream as _;

/// A service that repeats requests after 503, and its instance.
async fn start() -> (Site, TcpListener) {
    let mut site = Site::new();
    let http = Some(HttpOptions { retried_statuses: [503].into(), timeout: None });
    site.offer("a", MeshOptions { http, ..MeshOptions::default() });
    let instance = site.start("a", ServiceStatus::Passing, &[]).await;
    (site, instance)
}

async fn status_of(target: &Arc<Target>, method: &str) -> String {
    let mut task = connect(target).await;
    task.write_all(format!("{method} / HTTP/1.1\r\nHost: db\r\n\r\n").as_bytes()).await.unwrap();
    let mut start = [0; 12];
    task.read_exact(&mut start).await.unwrap();
    String::from_utf8_lossy(&start[9..]).into_owned()
}

#[tokio::test]
async fn retries_are_for_idempotent_requests_and_add_a_fifth_after_a_burst() {
    let (site, instance) = start().await;
    let (seen, requests) = tokio::sync::watch::channel(0);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = instance.accept().await {
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            seen.send_modify(|count| *count += 1);
            stream.write_all(b"HTTP/1.1 503 No\r\nConnection: close\r\n\r\n").await.unwrap();
        }
    });
    let target = site.target(PORT);
    for (method, count, total) in [("POST", 1, 1), ("GET", 12, 25), ("GET", 50, 85)] {
        for _ in 0..count {
            assert_eq!(status_of(&target, method).await, "503");
        }
        assert_eq!(*requests.borrow(), total);
    }
    assert!(site.target(PORT + 1).known_route().unwrap().http.is_none(), "other ports carry bytes");
}

#[tokio::test]
async fn an_answer_without_a_length_ends_as_its_instance_has_ended_it() {
    let (site, instance) = start().await;
    for (version, is_cut) in [("1.0", false), ("1.0", true), ("1.1", false), ("1.1", true)] {
        let mut task = connect(&site.target(PORT)).await;
        task.write_all(format!("GET / HTTP/{version}\r\nConnection: close\r\n\r\n").as_bytes()).await.unwrap();
        let (mut served, _) = instance.accept().await.unwrap();
        assert!(served.read(&mut [0; 1024]).await.unwrap() > 0);
        served.write_all(b"HTTP/1.0 200 OK\r\n\r\nabc").await.unwrap();
        task.read_u8().await.unwrap();
        if is_cut {
            served.reset();
        }
        drop(served);
        assert_eq!(task.read_to_end(&mut Vec::new()).await.is_err(), is_cut, "{version}");
    }
}

#[tokio::test]
async fn the_ingress_tells_a_reset_from_an_end_and_its_hop_is_not_metered() {
    let (site, instance) = start().await;
    let mut meters = site.put_to_sleep("a", None);
    let (near, far) = HandoverSocket::pair().unwrap();
    tokio::spawn(ingress::serve(Arc::clone(&site.caller), HandoverSocket::new(far).unwrap()));
    let relay = HandoverSocket::new(near).unwrap();
    let callee = Callee::of(&site.instances[0], PORT).unwrap();
    let target = HandoverTarget::Instance { callee, service: identity("db").label() };
    let handover = Handover { target, lost_after: Duration::ZERO };
    for is_cut in [false, true] {
        let mut stream = relay.connect(&handover).await.unwrap();
        let (served, _) = instance.accept().await.unwrap();
        if is_cut {
            served.reset();
        }
        drop(served);
        assert_eq!(stream.read_to_end(&mut Vec::new()).await.is_err(), is_cut);
    }
    assert_eq!(meters.next_report().await, []);
}

/// Sends a request on a new connection, and returns the instance's end of the connection on which it arrives.
async fn send_http2(target: &Arc<Target>, instance: &TcpListener) -> TcpStream {
    let stream = TokioIo::new(connect(target).await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    tokio::spawn(
        async move { sender.send_request(hyper::Request::get("http://db/").body(String::new()).unwrap()).await },
    );
    instance.accept().await.unwrap().0
}

#[tokio::test]
async fn each_http2_connection_gets_its_own_to_the_instance_which_is_not_pinged() {
    const PING: [u8; 9] = [0, 0, 8, 6, 0, 0, 0, 0, 0];
    let (site, instance) = start().await;
    let target = site.target(PORT);
    let mut first = send_http2(&target, &instance).await;
    let _second = send_http2(&target, &instance).await;
    tokio::time::pause();
    let mut received = Vec::new();
    for _ in 0..30 {
        tokio::time::timeout(Duration::from_secs(1), first.read_to_end(&mut received)).await.unwrap_err();
    }
    assert!(received.starts_with(b"PRI") && !received.windows(PING.len()).any(|frame| frame == PING));
}

#[tokio::test]
async fn a_grpc_caller_learns_that_it_may_repeat_a_refused_call_and_reopen_a_broken_stream() {
    let (site, instance) = start().await;
    let (mut sender, connection) = h2::client::handshake(connect(&site.target(PORT)).await).await.unwrap();
    tokio::spawn(connection);
    let server = tokio::spawn(async move {
        let mut served = h2::server::handshake(instance.accept().await.unwrap().0).await.unwrap();
        served.accept().await.unwrap().unwrap().1.send_reset(h2::Reason::REFUSED_STREAM);
        let _stream = served.accept().await.unwrap().unwrap().1.send_response(hyper::Response::new(()), false);
        served.accept().await;
    });
    let request = hyper::Request::post("http://db/").header("content-type", "application/grpc").body(()).unwrap();
    let (refused, _body) = sender.send_request(request.clone(), false).unwrap();
    assert_eq!(refused.await.unwrap_err().reason(), Some(h2::Reason::REFUSED_STREAM));
    let (response, _body) = sender.send_request(request, false).unwrap();
    let mut stream = response.await.unwrap().into_body();
    server.abort();
    assert_eq!(stream.trailers().await.unwrap().unwrap()["grpc-status"], "14");
}

#[tokio::test]
async fn a_busy_connection_to_an_instance_is_replaced_after_a_while() {
    let (site, instance) = start().await;
    let target = site.target(PORT);
    tokio::spawn(async move {
        for status in [200, 201] {
            let (mut served, _) = instance.accept().await.unwrap();
            while served.read(&mut [0; 1024]).await.is_ok_and(|count| count > 0) {
                served
                    .write_all(format!("HTTP/1.1 {status} OK\r\nContent-Length: 0\r\n\r\n").as_bytes())
                    .await
                    .unwrap();
            }
        }
    });
    for (seconds, expected) in [(0, "200"), (1, "200"), (30, "201")] {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(seconds)).await;
        tokio::time::resume();
        assert_eq!(status_of(&target, "GET").await, expected);
    }
}

#[tokio::test]
async fn an_upload_that_is_not_read_stalls_no_other_call_and_can_be_cancelled() {
    let (site, instance) = start().await;
    let (mut sender, connection) = h2::client::handshake(connect(&site.target(PORT)).await).await.unwrap();
    tokio::spawn(connection);
    let (calls, mut arrived) = mpsc::channel(2);
    tokio::spawn(async move {
        let mut server = h2::server::Builder::new();
        let accepted = instance.accept().await.unwrap().0;
        let mut served = server.initial_connection_window_size(1 << 20).handshake::<_, &[u8]>(accepted).await.unwrap();
        while let Some(Ok(call)) = served.accept().await {
            calls.send(call).await.unwrap();
        }
    });
    let request = hyper::Request::post("http://db/").header("content-type", "application/grpc").body(()).unwrap();
    let (_response, mut upload) = sender.send_request(request.clone(), false).unwrap();
    upload.send_data(vec![0; 8 << 20].into(), false).unwrap();
    let (mut unread, mut reply) = arrived.recv().await.unwrap();
    let mut window = 65_535;
    while window > 0 {
        window -= unread.body_mut().data().await.unwrap().unwrap().len();
    }

    let (_response, mut other) = sender.ready().await.unwrap().send_request(request, false).unwrap();
    other.send_data("other".into(), true).unwrap();
    let (mut other, _reply) = arrived.recv().await.unwrap();
    assert_eq!(other.body_mut().data().await.unwrap().unwrap(), "other");

    upload.send_reset(h2::Reason::CANCEL);
    assert_eq!(std::future::poll_fn(|context| reply.poll_reset(context)).await.unwrap(), h2::Reason::CANCEL);
}

#[tokio::test]
async fn a_body_in_a_coding_that_would_be_lost_is_refused() {
    let (site, _instance) = start().await;
    let mut task = connect(&site.target(PORT)).await;
    task.write_all(b"POST / HTTP/1.1\r\nHost: db\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n").await.unwrap();
    let mut start = [0; 12];
    task.read_exact(&mut start).await.unwrap();
    assert_eq!(&start, b"HTTP/1.1 501");
}

#[tokio::test]
async fn a_request_that_cannot_be_repeated_takes_no_connection_that_its_instance_may_be_closing() {
    let (site, instance) = start().await;
    let target = site.target(PORT);
    tokio::spawn(async move {
        for status in [200, 201] {
            let (mut served, _) = instance.accept().await.unwrap();
            let response = format!("HTTP/1.1 {status} OK\r\nContent-Length: 0\r\n\r\n");
            while served.read(&mut [0; 1024]).await.is_ok_and(|count| count > 0) {
                served.write_all(response.as_bytes()).await.unwrap();
            }
        }
    });
    for (method, expected) in [("POST", "200"), ("GET", "200"), ("POST", "201")] {
        assert_eq!(status_of(&target, method).await, expected);
        tokio::time::pause();
        tokio::time::sleep(Duration::from_secs(2)).await;
        tokio::time::resume();
    }
}

#[tokio::test]
async fn a_reset_without_an_error_code_does_not_complete_a_response() {
    let (site, instance) = start().await;
    let (mut sender, connection) = h2::client::handshake(connect(&site.target(PORT)).await).await.unwrap();
    tokio::spawn(connection);
    let (response, _) = sender.send_request(hyper::Request::get("http://db/").body(()).unwrap(), true).unwrap();
    let mut served = h2::server::handshake(instance.accept().await.unwrap().0).await.unwrap();
    let (_request, mut reply) = served.accept().await.unwrap().unwrap();
    tokio::spawn(async move { served.accept().await.is_some() });
    let mut sent = reply.send_response(hyper::Response::new(()), false).unwrap();
    let mut received = response.await.unwrap().into_body();
    sent.send_reset(h2::Reason::NO_ERROR);
    received.data().await.unwrap().unwrap_err();
}
