//! Bodies on the connections to instances, and when these are used again.

use http_body_util::{BodyExt as _, Full, StreamBody};

use super::*;

const GET: &str = "GET / HTTP/1.1\r\nHost: a.b\r\nConnection: close\r\n\r\n";
const EMPTY: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

/// A proxy for one instance, which the test plays.
async fn proxy_with_listener(tags: &[&str]) -> (TestProxy, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut proxy = TestProxy::start().await;
    proxy.serve(&[(1, listener.local_addr().unwrap())], tags);
    (proxy, listener)
}

async fn send(proxy: &TestProxy, request: &str) -> TcpStream {
    let mut client = TcpStream::connect(proxy.address).await.unwrap();
    write(&mut client, request).await;
    client
}

async fn write(stream: &mut TcpStream, text: &str) {
    stream.write_all(text.as_bytes()).await.unwrap();
}

async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(stream.read_u8().await.unwrap_or_else(|error| panic!("{error} after {text:?}")).into());
    }
    text
}

async fn read_rest(stream: &mut TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    text
}

/// The next connection, and the head of its request.
async fn accept(listener: &TcpListener) -> (TcpStream, String) {
    let (mut stream, _) = listener.accept().await.unwrap();
    let head = read_until(&mut stream, "\r\n\r\n").await;
    (stream, head)
}

#[tokio::test]
async fn a_connection_carries_requests_until_the_instance_sends_too_much() {
    let (proxy, listener) = proxy_with_listener(&[RULE]).await;
    let mut client = send(&proxy, GET).await;
    let (mut instance, _) = accept(&listener).await;
    for (response, expected) in [
        ("HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 Fine\r\ncontent-length: 2\r\n\r\nhi", "HTTP/1.1 200 Fine"),
        ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n", "hi\r\n0\r\n\r\n"),
        (EMPTY, "content-length: 0"),
    ] {
        write(&mut instance, response).await;
        let answer = read_rest(&mut client).await;
        assert!(answer.contains(expected), "{answer}");
        client = send(&proxy, GET).await;
        read_until(&mut instance, "\r\n\r\n").await;
    }
    write(&mut instance, &EMPTY.repeat(2)).await;
    assert_eq!(read_rest(&mut instance).await, "", "an unsolicited response closes the connection");
}

#[tokio::test]
async fn an_idle_connection_that_its_instance_has_closed_is_closed_too() {
    let (proxy, listener) = proxy_with_listener(&[RULE]).await;
    for _ in 0..2 {
        let mut client = send(&proxy, "POST / HTTP/1.1\r\nHost: a.b\r\nConnection: close\r\n\r\n").await;
        let (mut instance, head) = accept(&listener).await;
        assert!(head.contains("content-length: 0\r\n"), "{head}");
        write(&mut instance, EMPTY).await;
        assert!(read_rest(&mut client).await.starts_with("HTTP/1.1 200"));
        instance.shutdown().await.unwrap();
        assert_eq!(read_rest(&mut instance).await, "");
    }
}

#[tokio::test]
async fn a_response_that_is_cut_off_does_not_look_complete() {
    let (proxy, listener) = proxy_with_listener(&[RULE]).await;
    let mut client = send(&proxy, GET).await;
    let (mut instance, _) = accept(&listener).await;
    write(&mut instance, "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\n").await;
    read_until(&mut client, "hi\r\n").await;
    drop(instance);
    assert_eq!(read_rest(&mut client).await, "");
}

#[tokio::test]
async fn the_instance_sees_the_end_of_a_client() {
    let (proxy, listener) = proxy_with_listener(&[RULE]).await;
    for request in
        ["GET / HTTP/1.1\r\nHost: a.b\r\n\r\n", "PUT / HTTP/1.1\r\nHost: a.b\r\nTransfer-Encoding: chunked\r\n\r\n"]
    {
        let client = send(&proxy, request).await;
        let (mut instance, _) = accept(&listener).await;
        drop(client);
        assert_eq!(read_rest(&mut instance).await, "", "{request}");
    }
}

#[tokio::test]
async fn an_instance_can_answer_before_it_has_read_the_body() {
    let (proxy, listener) = proxy_with_listener(&[RULE]).await;
    let mut client = send(&proxy, "POST / HTTP/1.1\r\nHost: a.b\r\nContent-Length: 4\r\n\r\nab").await;
    let (mut instance, _) = accept(&listener).await;
    write(&mut instance, "HTTP/1.1 202 Accepted\r\ncontent-length: 0\r\n\r\n").await;
    assert!(read_until(&mut client, "\r\n\r\n").await.starts_with("HTTP/1.1 202"));
    write(&mut client, "cd").await;
    assert_eq!(read_rest(&mut instance).await, "abcd");
}

#[tokio::test]
async fn a_middleware_cannot_change_where_a_body_ends() {
    let tags = with("traefik.http.middlewares.m.headers.customrequestheaders.Content-Length=1");
    let (proxy, listener) = proxy_with_listener(&tags).await;
    let _client = send(&proxy, "POST / HTTP/1.1\r\nHost: a.b\r\nContent-Length: 4\r\n\r\nabcd").await;
    let (_, head) = accept(&listener).await;
    assert!(head.contains("content-length: 4\r\n") && !head.contains("content-length: 1"), "{head}");
}

#[tokio::test]
async fn a_request_without_host_or_path_is_completed() {
    let (proxy, listener) = proxy_with_listener(&["urlprefix-/"]).await;
    let _client = send(&proxy, "GET / HTTP/1.0\r\n\r\n").await;
    let (_, head) = accept(&listener).await;
    assert!(head.contains(&format!("\r\nhost: {}\r\n", listener.local_addr().unwrap())), "{head}");
    let _client = send(&proxy, "GET http://a.b?c HTTP/1.1\r\n\r\n").await;
    let (_, head) = accept(&listener).await;
    assert!(head.starts_with("GET /?c HTTP/1.1\r\nhost: a.b\r\n"), "{head}");
}

#[tokio::test]
async fn large_bodies_flow_in_both_directions_at_once() {
    let (proxy, listener) = proxy_with_listener(&["urlprefix-/"]).await;
    tokio::spawn(async move {
        loop {
            let echo = async |request: Request<Incoming>| Ok::<_, Infallible>(Response::new(request.into_body()));
            let stream = TokioIo::new(listener.accept().await.unwrap().0);
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(stream, service_fn(echo)));
        }
    });
    // More than the buffers of all sockets hold.
    let data = Bytes::from((0..=250).collect::<Vec<u8>>().repeat(100_000));
    for is_http2 in [false, true] {
        let client = Client::builder(TokioExecutor::new()).http2_only(is_http2).build_http();
        let frames = [data.slice(..5), Bytes::new(), data.slice(5..)].map(|piece| Ok(http_body::Frame::data(piece)));
        for body in [Full::new(data.clone()).boxed(), StreamBody::new(futures::stream::iter(frames)).boxed()] {
            let request = Request::post(format!("http://{}/", proxy.address)).body(body).unwrap();
            let echoed = client.request(request).await.unwrap().into_body().collect().await.unwrap().to_bytes();
            assert!(echoed == data, "{} bytes", echoed.len());
        }
    }
}

#[tokio::test]
async fn a_refused_upload_can_be_finished_and_is_the_last_of_its_connection() {
    let (proxy, _listener) = proxy_with_listener(&[RULE]).await;
    let body = "x".repeat(20_000_000);
    let mut client =
        send(&proxy, &format!("PUT / HTTP/1.1\r\nHost: c.d\r\nContent-Length: {}\r\n\r\n", body.len())).await;
    write(&mut client, &body).await;
    let answer = read_rest(&mut client).await;
    assert!(answer.starts_with("HTTP/1.1 404") && answer.contains("connection: close"), "{answer}");
}

#[tokio::test]
async fn an_invalid_body_is_the_fault_of_the_client() {
    let (proxy, _listener) = proxy_with_listener(&[RULE]).await;
    let mut client = send(&proxy, "PUT / HTTP/1.1\r\nHost: a.b\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n").await;
    let answer = read_rest(&mut client).await;
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
}

#[tokio::test]
async fn an_upload_that_is_reset_without_an_error_does_not_look_complete() {
    let (proxy, listener) = proxy_with_listener(&["urlprefix-/"]).await;
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let mut client = send(&proxy, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
    // SETTINGS, the HEADERS of `POST http://a/`, and DATA.
    let start = [frame(4, 0, 0, b""), frame(1, 4, 1, b"\x83\x86\x84\x01\x01a"), frame(0, 0, 1, b"abc")];
    client.write_all(&start.concat()).await.unwrap();
    let (mut instance, _) = accept(&listener).await;
    read_until(&mut instance, "abc\r\n").await;
    // RST_STREAM with NO_ERROR.
    client.write_all(&frame(3, 0, 1, &[0; 4])).await.unwrap();
    assert_eq!(read_rest(&mut instance).await, "");
}

#[tokio::test]
async fn an_instance_that_speaks_http2_gets_the_host_as_authority_also_after_it_has_closed_a_connection() {
    let (proxy, listener) =
        proxy_with_listener(&[RULE, "traefik.http.services.a.loadbalancer.server.scheme=h2c"]).await;
    for _ in 0..2 {
        let mut client = send(&proxy, GET).await;
        let stream = TokioIo::new(listener.accept().await.unwrap().0);
        let echo = service_fn(async |request: Request<Incoming>| {
            Ok::<_, Infallible>(Response::new(format!("{} {:?}", request.uri(), request.headers().get(HOST))))
        });
        let mut connection =
            std::pin::pin!(Builder::new(TokioExecutor::new()).serve_connection(stream, echo).into_owned());
        tokio::select! {
            answer = read_rest(&mut client) => assert!(answer.ends_with("http://a.b/ None"), "{answer}"),
            ended = &mut connection => panic!("{ended:?}"),
        }
        connection.as_mut().graceful_shutdown();
        connection.await.unwrap();
    }
}

#[tokio::test]
async fn a_request_is_repeated_on_a_new_connection_if_the_idle_ones_are_stale() {
    let (proxy, listener) = proxy_with_listener(&[RULE]).await;
    let mut open = Vec::new();
    for _ in 0..4 {
        open.push((send(&proxy, GET).await, accept(&listener).await.0));
    }
    for (mut client, mut instance) in open {
        write(&mut instance, EMPTY).await;
        read_rest(&mut client).await;
        // Closes the connection just when its next request arrives.
        tokio::spawn(async move { instance.read_u8().await });
    }
    tokio::spawn(async move { write(&mut accept(&listener).await.0, EMPTY).await });
    let answer = proxy.ask(GET).await;
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

#[tokio::test]
async fn a_large_upload_or_an_upgrade_does_not_take_a_connection_that_gives_up_on_a_busy_instance() {
    let (proxy, listener) = proxy_with_listener(&[RULE]).await;
    let mut client = send(&proxy, GET).await;
    let (mut idle, _) = accept(&listener).await;
    write(&mut idle, EMPTY).await;
    read_rest(&mut client).await;
    for request in [
        "PUT / HTTP/1.1\r\nHost: a.b\r\nContent-Length: 1000000\r\n\r\nx",
        "GET / HTTP/1.1\r\nHost: a.b\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
    ] {
        let _client = send(&proxy, request).await;
        tokio::select! {
            (_, head) = accept(&listener) => assert_eq!(head[..3], request[..3]),
            _ = idle.read_u8() => panic!("{request:?} has the connection with the short timeout"),
        }
    }
}
