mod connections;
mod ip_strategies;
mod outcomes;
mod transports;

use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::service::service_fn;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::Builder;
use orch_model::allocation::ServiceStatus;
use orch_model::service::ServiceRegistration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::auth_services::AuthServices;
use crate::builder::TableBuilder;

struct TestProxy {
    address: SocketAddr,
    builder: TableBuilder,
    tables: watch::Sender<Arc<Table>>,
    middlewares: Arc<MiddlewareRunner>,
}

impl TestProxy {
    async fn start() -> Self {
        Self::with_config(Config::default()).await
    }

    async fn with_config(config: Config) -> Self {
        let (tables, table) = watch::channel(Arc::default());
        let config = Arc::new(Config {
            addresses: orch_proxy::AddressPolicy { serves_loopback: true, denied_ports: Vec::new() },
            ..config
        });
        let middlewares = Arc::new(MiddlewareRunner::new(Arc::clone(&config)));
        let proxy = Proxy::new(
            Arc::clone(&config),
            table,
            Arc::default(),
            Arc::new(Traffic::new(None)),
            Arc::clone(&middlewares),
        );
        let proxy = Arc::new(proxy);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            loop {
                let (stream, client) = listener.accept().await.unwrap();
                let from = Arc::new(HttpConnection::new(Connection {
                    entry_point: 0,
                    is_tls: false,
                    client,
                    own: address,
                    socket: None,
                }));
                let proxy = Arc::clone(&proxy);
                tokio::spawn(async move {
                    let service = service_fn(move |request| Arc::clone(&proxy).serve(Arc::clone(&from), request));
                    let builder = Builder::new(TokioExecutor::new());
                    drop(builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await);
                });
            }
        });
        Self { address, builder: TableBuilder::new(config), tables, middlewares }
    }

    /// Serves these instances, by number and address.
    fn serve(&mut self, instances: &[(u64, SocketAddr)], tags: &[&str]) {
        let instance = |(number, address): &(u64, SocketAddr)| ServiceRegistration {
            id: number.to_string(),
            service_name: "shop".into(),
            create_index: *number,
            tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
            address: address.ip().to_string(),
            port: address.port(),
            status: ServiceStatus::Passing,
            ..ServiceRegistration::default()
        };
        let instances = instances.iter().map(instance).collect();
        self.builder.update([("shop".to_owned(), instances)].into(), true);
        self.tables.send_replace(Arc::new(self.builder.build().0));
    }

    /// Sends a request, and returns all that comes back until the connection ends.
    async fn ask(&self, request: &str) -> String {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }
}

/// An instance that answers each connection with what it has read, after `head`.
async fn instance(head: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut buffer = vec![0; 4096];
                let length = stream.read(&mut buffer).await.unwrap();
                stream.write_all(head.as_bytes()).await.unwrap();
                stream.write_all(&buffer[..length]).await.unwrap();
                if head.contains("101") {
                    let length = stream.read(&mut buffer).await.unwrap_or(0);
                    drop(stream.write_all(&buffer[..length]).await);
                }
            });
        }
    });
    address
}

const RULE: &str = "traefik.http.routers.a.rule=Host(`a.b`)";
const ECHO: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n";

#[tokio::test]
async fn instances_learn_about_the_client_and_not_what_it_claims() {
    let mut proxy = TestProxy::start().await;
    let strip = ["traefik.http.routers.a.middlewares=m", "traefik.http.middlewares.m.stripprefix.prefixes=/api"];
    proxy.serve(&[(1, instance(ECHO).await)], &[&[RULE][..], &strip].concat());
    let answer = proxy
        .ask("GET /api/x?y=1 HTTP/1.1\r\nHost: A.b:80\r\nX-Forwarded-For: 1.2.3.4\r\nX_Real_IP: 1.2.3.4\r\nX-Forwarded-Tls-Client-Cert: 1.2.3.4\r\nConnection: close, x-secret\r\nX-Secret: 1\r\n\r\n")
        .await
        .to_lowercase();
    for part in ["get /x?y=1 http/1.1", "x-forwarded-for: 127.0.0.1", "x-forwarded-proto: http", "host: a.b:80"] {
        assert!(answer.contains(part), "{part} in {answer}");
    }
    assert!(!answer.contains("x-secret") && !answer.contains("1.2.3.4"), "{answer}");
    let other = proxy.ask("GET / HTTP/1.1\r\nHost: c.d\r\nConnection: close\r\n\r\n").await;
    assert!(other.starts_with("HTTP/1.1 404"), "{other}");
}

#[tokio::test]
async fn a_get_keeps_its_body_of_unknown_length() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut proxy = TestProxy::start().await;
    proxy.serve(&[(1, listener.local_addr().unwrap())], &[RULE]);
    tokio::spawn(async move {
        let echo =
            service_fn(async |request: Request<Incoming>| Ok::<_, Infallible>(Response::new(request.into_body())));
        let stream = TokioIo::new(listener.accept().await.unwrap().0);
        drop(Builder::new(TokioExecutor::new()).serve_connection(stream, echo).await);
    });
    let head = "GET / HTTP/1.1\r\nHost: a.b\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n";
    let answer = proxy.ask(&format!("{head}5\r\nhello\r\n0\r\n\r\n")).await;
    assert!(answer.contains("hello"), "{answer}");
}

#[tokio::test]
async fn requests_wait_while_the_only_instance_is_replaced() {
    let mut proxy = TestProxy::start().await;
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    proxy.serve(&[(1, closed)], &[RULE]);
    proxy.serve(&[], &[RULE]);
    let asked = tokio::spawn({
        let address = proxy.address;
        async move {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(b"GET / HTTP/1.1\r\nHost: a.b\r\nConnection: close\r\n\r\n").await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            answer
        }
    });
    // One that refuses connections is passed over.
    proxy.serve(&[(1, closed), (2, instance(ECHO).await)], &[RULE]);
    assert!(asked.await.unwrap().starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_request_that_ends_its_instance_is_repeated_once_at_most() {
    let mut proxy = TestProxy::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    proxy.serve(&[(1, listener.local_addr().unwrap())], &[RULE]);
    let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let read = stream.read(&mut [0; 4096]).await.unwrap();
            sender.send(read).unwrap();
        }
    });
    for (method, expected) in [("GET", 2), ("POST", 1)] {
        let answer = proxy.ask(&format!("{method} / HTTP/1.1\r\nHost: a.b\r\nConnection: close\r\n\r\n")).await;
        assert!(answer.starts_with("HTTP/1.1 502"), "{answer}");
        let received = std::iter::from_fn(|| requests.try_recv().ok()).count();
        assert_eq!(received, expected, "{method}");
    }
}

#[tokio::test]
async fn a_connection_can_change_its_protocol() {
    let mut proxy = TestProxy::start().await;
    let switch = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    proxy.serve(&[(1, instance(switch).await)], &[RULE]);
    let mut stream = TcpStream::connect(proxy.address).await.unwrap();
    let request = b"GET / HTTP/1.1\r\nHost: a.b\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut buffer = vec![0; 4096];
    let mut answer = String::new();
    while !answer.contains("x-forwarded-for") {
        let length = stream.read(&mut buffer).await.unwrap();
        assert!(length > 0, "{answer}");
        answer.push_str(&String::from_utf8_lossy(&buffer[..length]));
    }
    assert!(answer.starts_with("HTTP/1.1 101"), "{answer}");
    while !answer.ends_with("\r\n\r\n") {
        let length = stream.read(&mut buffer).await.unwrap();
        answer.push_str(&String::from_utf8_lossy(&buffer[..length]));
    }
    stream.write_all(b"ping").await.unwrap();
    let length = stream.read(&mut buffer).await.unwrap();
    assert_eq!(&buffer[..length], b"ping");
}

/// Tags of a route with one middleware.
fn with(middleware: &'static str) -> [&'static str; 3] {
    [RULE, "traefik.http.routers.a.middlewares=m", middleware]
}

async fn status_of(proxy: &TestProxy, request: &str) -> String {
    let answer = proxy.ask(&format!("{request}\r\nHost: a.b\r\nConnection: close\r\n\r\n")).await;
    answer.split(' ').nth(1).unwrap_or_default().to_owned()
}

#[tokio::test]
async fn only_users_with_the_right_password_get_an_answer() {
    let mut proxy = TestProxy::start().await;
    let tag = "traefik.http.middlewares.m.basicauth.users=ann:$$apr1$$lZL6V/ci$$eIMz/iKDkbtys/uU7LEK00";
    proxy.serve(&[(1, instance(ECHO).await)], &with(tag));
    for (credentials, expected) in [("", "401"), ("ann:password", "200"), ("ann:other", "401"), ("bob:password", "401")]
    {
        let encoded = BASE64_STANDARD.encode(credentials);
        let status = status_of(&proxy, &format!("GET / HTTP/1.1\r\nAuthorization: Basic {encoded}")).await;
        assert_eq!(status, expected, "{credentials}");
    }
}

#[tokio::test]
async fn another_server_can_decide_about_requests() {
    let mut proxy = TestProxy::start().await;
    let allows = instance("HTTP/1.1 200 OK\r\nx-user: ann\r\nconnection: close\r\n\r\n").await;
    let refuses = instance("HTTP/1.1 403 Forbidden\r\nconnection: close\r\n\r\n").await;
    let only_this_machine = "169.254.1.1:80".parse().unwrap();
    for (authority, expected) in [(allows, "200"), (refuses, "403"), (only_this_machine, "503")] {
        let tags = [
            RULE,
            "traefik.http.routers.a.middlewares=m",
            &format!("traefik.http.middlewares.m.forwardauth.address=http://{authority}/verify"),
            "traefik.http.middlewares.m.forwardauth.authresponseheaders=X-User",
            "traefik.http.middlewares.m.forwardauth.maxResponseBodySize=8192",
        ];
        proxy.serve(&[(1, instance(ECHO).await)], &tags);
        let answer = proxy.ask("GET /x HTTP/1.1\r\nHost: a.b\r\nConnection: close\r\n\r\n").await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {expected}")), "{answer}");
        assert_eq!(answer.contains("x-user: ann"), expected == "200", "{answer}");
    }
}

#[tokio::test]
async fn a_middleware_of_the_configuration_applies_to_the_routes_that_name_it() {
    let middlewares = [("m".to_owned(), vec!["addprefix.prefix=/own".to_owned()])].into();
    let mut proxy = TestProxy::with_config(Config { middlewares, ..Config::default() }).await;
    proxy.serve(&[(1, instance(ECHO).await)], &[RULE, "traefik.http.routers.a.middlewares=m@file"]);
    let answer = proxy.ask("GET /x HTTP/1.1\r\nHost: a.b\r\nConnection: close\r\n\r\n").await;
    assert!(answer.contains("GET /own/x "), "{answer}");
}

#[tokio::test]
async fn a_service_that_decides_about_requests_is_found_by_its_name() {
    let mut proxy = TestProxy::start().await;
    let port = instance("HTTP/1.1 403 Forbidden\r\nconnection: close\r\n\r\n").await.port();
    // The first refuses connections.
    let instances = ["127.0.0.2", "127.0.0.1"].map(|address| ServiceRegistration {
        address: address.into(),
        status: ServiceStatus::Passing,
        ..ServiceRegistration::default()
    });
    proxy.middlewares.forward_auth.services.store(Arc::new(AuthServices {
        instances: [("login".to_owned(), instances.into())].into(),
        ..AuthServices::default()
    }));
    let tag = format!("traefik.http.middlewares.m.forwardauth.address=http://login.service.consul:{port}/verify?a");
    proxy.serve(&[(1, instance(ECHO).await)], &[RULE, "traefik.http.routers.a.middlewares=m", &tag]);
    for _ in 0..10 {
        let answer = proxy.ask("GET /x HTTP/1.1\r\nHost: a.b\r\nConnection: close\r\n\r\n").await;
        for part in ["HTTP/1.1 403", "GET /verify?a ", &format!("host: login.service.consul:{port}\r")] {
            assert!(answer.contains(part), "{part} in {answer}");
        }
    }
}

#[tokio::test]
async fn limits_of_a_route_are_kept() {
    let mut proxy = TestProxy::start().await;
    let address = instance(ECHO).await;
    proxy.serve(
        &[(1, address)],
        &[
            &with("traefik.http.middlewares.m.ratelimit.average=1")[..],
            &["traefik.http.middlewares.m.ratelimit.period=1h"],
        ]
        .concat(),
    );
    assert_eq!(status_of(&proxy, "GET / HTTP/1.1").await, "200");
    assert_eq!(status_of(&proxy, "GET / HTTP/1.1").await, "429");
    proxy.serve(&[(1, address)], &with("traefik.http.middlewares.m.buffering.maxrequestbodybytes=3"));
    assert_eq!(status_of(&proxy, "POST / HTTP/1.1\r\nContent-Length: 4").await, "413");
    proxy.serve(&[(1, address)], &with("traefik.http.middlewares.m.ipallowlist.sourcerange=10.0.0.0/8"));
    assert_eq!(status_of(&proxy, "GET / HTTP/1.1").await, "403");
}

#[tokio::test]
async fn redirects_keep_path_and_method() {
    let mut proxy = TestProxy::start().await;
    let to_https = [
        "traefik.http.routers.a.middlewares=m",
        "traefik.http.middlewares.m.redirectscheme.scheme=https",
        "traefik.http.middlewares.m.redirectscheme.permanent=true",
    ];
    proxy.serve(&[(1, ([127, 0, 0, 1], 1).into())], &[&[RULE][..], &to_https].concat());
    for (method, status) in [("GET", "301"), ("POST", "308")] {
        let answer = proxy.ask(&format!("{method} /x?y HTTP/1.1\r\nHost: a.b\r\nConnection: close\r\n\r\n")).await;
        assert!(answer.contains(status) && answer.contains("https://a.b/x?y"), "{answer}");
    }
}

#[tokio::test]
async fn a_changed_path_cannot_climb_and_a_user_cannot_be_claimed() {
    let mut proxy = TestProxy::start().await;
    let instance = instance(ECHO).await;
    let mut ask = async |options: &[&str], request: &str| {
        let options = options.iter().map(|option| format!("traefik.http.middlewares.m.{option}"));
        let tags: Vec<_> = options.chain([RULE.into(), "traefik.http.routers.a.middlewares=m".into()]).collect();
        proxy.serve(&[(1, instance)], &tags.iter().map(String::as_str).collect::<Vec<_>>());
        proxy.ask(&format!("{request}\r\nHost: a.b\r\nConnection: close\r\n\r\n")).await
    };
    let stripped = ask(&["stripprefix.prefixes=/a"], "GET /a..%2Fx HTTP/1.1").await;
    let replaced =
        ask(&["replacepathregex.regex=^/a", "replacepathregex.replacement=/public/"], "GET /a../x HTTP/1.1").await;
    assert!(stripped.starts_with("HTTP/1.1 400") && replaced.starts_with("HTTP/1.1 400"), "{stripped}\n{replaced}");
    let login = ["basicauth.users=ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=", "basicauth.headerfield=X-User"];
    let seen = ask(&login, "GET / HTTP/1.1\r\nAuthorization: Basic YW5uOnNlY3JldA==\r\nX_User: root").await;
    assert!(seen.contains("x-user: ann") && !seen.contains("root"), "{seen}");
}

#[tokio::test]
async fn options_of_fabio_apply_in_its_order() {
    let mut proxy = TestProxy::start().await;
    let instance = instance(ECHO).await;
    for (options, expected) in [
        ("redirect=301,https://$host$path", ["301", "location: https://a.b/v1/x?y\r"]),
        ("redirect=303,https://c.d/$path", ["303", "location: https://c.d/v1/x?y\r"]),
        ("redirect=302,https://c.d$path?z strip=/v1 prepend=/v2", ["302", "location: https://c.d/v2/x?z\r"]),
        ("redirect=301,https://c.d/", ["301", "location: https://c.d/\r"]),
        ("redirect=301,http://a.b$path", ["200", "GET /v1/x?y "]),
        ("prepend=/v2 strip=/v1", ["200", "GET /v2/x?y "]),
        ("redirect=301,https://c.d/ allow=ip:10.0.0.1", ["403", "not allowed"]),
        ("weight=0.1", ["503", "the tags of the service"]),
    ] {
        proxy.serve(&[(1, instance)], &[&format!("urlprefix-a.b/ {options}")]);
        let answer = proxy.ask("GET /v1/x?y HTTP/1.1\r\nHost: a.b\r\nConnection: close\r\n\r\n").await;
        assert!(answer[9..].starts_with(expected[0]) && answer.contains(expected[1]), "{options}: {answer}");
    }
}

#[tokio::test]
async fn instances_can_speak_https() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut proxy = TestProxy::start().await;
    proxy.serve(
        &[(1, listener.local_addr().unwrap())],
        &[
            RULE,
            "traefik.http.services.a.loadbalancer.server.scheme=https",
            "traefik.http.services.a.loadbalancer.serverstransport=unverified",
        ],
    );
    let acceptor = tokio_rustls::TlsAcceptor::from(
        crate::tls::config("web", Arc::default(), tokio::sync::watch::channel(Arc::default()).1).unwrap(),
    );
    tokio::spawn(async move {
        loop {
            let stream = TokioIo::new(acceptor.accept(listener.accept().await.unwrap().0).await.unwrap());
            let version = async |request: Request<Incoming>| {
                Ok::<_, Infallible>(Response::new(format!("by {:?}", request.version())))
            };
            tokio::spawn(Builder::new(TokioExecutor::new()).serve_connection(stream, service_fn(version)).into_owned());
        }
    });
    for (kind, expected) in [("text/plain", "by HTTP/1.1"), ("application/grpc", "by HTTP/2.0")] {
        let answer = proxy
            .ask(&format!("GET / HTTP/1.1\r\nhost: a.b\r\ncontent-type: {kind}\r\nconnection: close\r\n\r\n"))
            .await;
        assert!(answer.contains(expected), "{answer}");
    }
}

#[tokio::test]
async fn a_client_cannot_get_around_a_route_or_its_headers() {
    let mut proxy = TestProxy::start().await;
    let admin =
        ["traefik.http.routers.b.rule=Host(`a.b`) && PathPrefix(`/admin`)", "traefik.http.routers.b.middlewares=m"];
    proxy.serve(
        &[(1, instance(ECHO).await)],
        &[RULE, admin[0], admin[1], "traefik.http.middlewares.m.ipallowlist.sourcerange=10.0.0.1"],
    );
    let refused = proxy.ask("GET /x/..//%61dmin HTTP/1.1\r\nhost: a.b\r\nconnection: close\r\n\r\n").await;
    assert!(refused.starts_with("HTTP/1.1 403"), "{refused}");
    let seen =
        proxy.ask("GET / HTTP/1.1\r\nhost: a.b\r\nupgrade: h2c\r\nconnection: close, upgrade, x-real-ip\r\n\r\n").await;
    assert!(seen.contains("x-real-ip: 127.0.0.1") && !seen.contains("h2c"), "{seen}");
}

#[tokio::test]
async fn cookies_of_http2_arrive_in_one_header() {
    let mut proxy = TestProxy::start().await;
    proxy.serve(&[(1, instance(ECHO).await)], &["urlprefix-/"]);
    let client = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let request = Request::get(format!("http://{}/", proxy.address)).header("cookie", "a=1").header("cookie", "b=2");
    let response = client.request(request.body(String::new()).unwrap()).await.unwrap();
    let seen = http_body_util::BodyExt::collect(response.into_body()).await.unwrap().to_bytes();
    assert!(String::from_utf8_lossy(&seen).contains("cookie: a=1; b=2\r\n"), "{seen:?}");
}

#[tokio::test]
async fn a_cookie_keeps_a_client_at_its_instance_without_naming_it() {
    let mut proxy = TestProxy::start().await;
    let first = instance("HTTP/1.1 200 First\r\nconnection: close\r\n\r\n").await;
    let second = instance("HTTP/1.1 200 Second\r\nconnection: close\r\n\r\n").await;
    proxy.serve(&[(1, first), (2, second)], &[RULE, "traefik.http.services.a.loadbalancer.sticky.cookie=true"]);
    let answer = proxy.ask("GET / HTTP/1.1\r\nhost: a.b\r\nconnection: close\r\n\r\n").await;
    let cookie = answer.split_once("set-cookie: ").unwrap().1.split_once(';').unwrap().0;
    assert!(!["1", "2"].contains(&cookie.strip_prefix("orch_shop=").unwrap()));
    for _ in 0..20 {
        let next =
            proxy.ask(&format!("GET / HTTP/1.1\r\nhost: a.b\r\ncookie: {cookie}\r\nconnection: close\r\n\r\n")).await;
        assert_eq!(next.lines().next(), answer.lines().next());
    }
}

#[tokio::test]
async fn a_grpc_client_learns_why_it_is_refused() {
    let mut proxy = TestProxy::start().await;
    proxy.serve(&[(1, instance(ECHO).await)], &with("traefik.http.middlewares.m.digestauth.users=a:b"));
    let answer =
        proxy.ask("POST / HTTP/1.1\r\nhost: a.b\r\ncontent-type: application/grpc\r\nconnection: close\r\n\r\n").await;
    assert!(answer.contains("grpc-status: 14\r\ngrpc-message: the tags of the service"), "{answer}");
}
