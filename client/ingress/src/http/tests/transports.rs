//! Instances that speak HTTPS, with and without verification of their certificates.

use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::TlsAcceptor;

use super::*;

/// An instance with a self-signed certificate for `inner.test`, which answers with the name that it is asked for. Returns it
/// with a transport that trusts the certificate.
async fn encrypted_instance() -> (SocketAddr, Transport) {
    let rcgen::CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed(["inner.test".into()]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, cert.pem()).unwrap();
    let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let key = PrivatePkcs8KeyDer::from(signing_key.serialize_der());
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let acceptor = TlsAcceptor::from(Arc::new(builder.with_single_cert(vec![cert.der().clone()], key.into()).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let Ok(stream) = acceptor.accept(listener.accept().await.unwrap().0).await else { continue };
            let name = format!("asked for {}", stream.get_ref().1.server_name().unwrap_or("no name"));
            let answer =
                move |_: Request<Incoming>| std::future::ready(Ok::<_, Infallible>(Response::new(name.clone())));
            let builder = Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(TokioIo::new(stream), service_fn(answer)).into_owned());
        }
    });
    (address, Transport::verified(Some(file.path())).unwrap())
}

fn serve_by(proxy: &mut TestProxy, instances: &[(u64, SocketAddr)], transport: &str) {
    let tag = format!("traefik.http.services.a.loadbalancer.serverstransport={transport}@file");
    proxy.serve(instances, &[RULE, "traefik.http.services.a.loadbalancer.server.scheme=https", &tag]);
}

#[tokio::test]
async fn a_transport_decides_which_certificates_are_accepted() {
    let (address, trusting) = encrypted_instance().await;
    let (_, other) = encrypted_instance().await;
    let named = |transport: &Transport, name| transport.clone().with_server_name(name).unwrap();
    let cases = [
        ("skip", Some(Transport::unverified()), "asked for no name"),
        ("skip-named", Some(named(&Transport::unverified(), "x.test")), "asked for x.test"),
        ("verified", Some(named(&trusting, "inner.test")), "asked for inner.test"),
        ("by-address", Some(trusting.clone()), "HTTP/1.1 502"),
        ("other-name", Some(named(&trusting, "x.test")), "HTTP/1.1 502"),
        ("other-ca", Some(named(&other, "inner.test")), "HTTP/1.1 502"),
        ("undefined", None, "the tags of the service"),
    ];
    let transports = cases.iter().filter_map(|(name, it, _)| Some(((*name).to_owned(), it.clone()?))).collect();
    let mut proxy = TestProxy::with_config(Config { transports, ..Config::default() }).await;
    for (name, _, expected) in cases {
        serve_by(&mut proxy, &[(1, address)], name);
        for kind in ["text/plain", "application/grpc"] {
            let request = format!("GET / HTTP/1.1\r\nhost: a.b\r\ncontent-type: {kind}\r\nconnection: close\r\n\r\n");
            let answer = proxy.ask(&request).await;
            assert!(answer.contains(expected), "{name}, {kind}: {answer}");
        }
    }
}

#[tokio::test]
async fn without_a_transport_a_certificate_is_verified() {
    let (address, _) = encrypted_instance().await;
    let mut proxy = TestProxy::start().await;
    proxy.serve(&[(1, address)], &[RULE, "traefik.http.services.a.loadbalancer.server.scheme=https"]);
    assert_eq!(status_of(&proxy, "GET / HTTP/1.1").await, "502");
}

#[tokio::test]
async fn an_instance_with_a_rejected_certificate_is_passed_over() {
    let (trusted, transport) = encrypted_instance().await;
    let (other, _) = encrypted_instance().await;
    let transports = [("inner".to_owned(), transport.with_server_name("inner.test").unwrap())].into();
    let mut proxy = TestProxy::with_config(Config { transports, ..Config::default() }).await;
    serve_by(&mut proxy, &[(1, other), (2, trusted)], "inner");
    for _ in 0..10 {
        assert_eq!(status_of(&proxy, "POST / HTTP/1.1").await, "200");
    }
}
