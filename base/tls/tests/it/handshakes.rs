use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use jiff::Timestamp;
use orch_tls::suites::{CipherSuites, MinVersion};
use orch_tls::{CertificateSource, ClientFiles, HttpsFiles, ReloadableCertificate};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, RootCertStore, ServerConnection};

use super::openssl::{run, self_signed};
use super::{YEAR, new_authority, new_certificate};

/// Connects a client to a port with this certificate. Returns how the handshake went, or the error that ended it.
fn connect(port: &ReloadableCertificate, client: &Arc<ClientConfig>, name: &str) -> Result<HandshakeKind, String> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    let mut agent = ServerConnection::new(port.config()).unwrap();
    let serving = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let result = agent.complete_io(&mut stream).map_err(|error| error.to_string());
        // Tickets follow the handshake.
        agent.send_close_notify();
        while agent.wants_write() && agent.write_tls(&mut stream).is_ok() {}
        result.map(|_| ())
    });
    let mut stream = TcpStream::connect(addr).unwrap();
    let mut connection = ClientConnection::new(client.clone(), ServerName::try_from(name.to_owned()).unwrap()).unwrap();
    let mut result = connection.complete_io(&mut stream).map_err(|error| error.to_string());
    while result.as_ref().is_ok_and(|(read, _)| *read > 0) {
        result = connection.complete_io(&mut stream).map_err(|error| error.to_string());
    }
    drop(stream);
    serving.join().unwrap()?;
    result.map(|_| connection.handshake_kind().unwrap())
}

fn client(files: ClientFiles) -> Arc<ClientConfig> {
    Arc::new(files.load().unwrap())
}

fn trusting(authority: &Path) -> ClientFiles {
    ClientFiles { authorities: Some(authority.to_owned()), ..ClientFiles::default() }
}

fn port((certificate, key): (PathBuf, PathBuf)) -> HttpsFiles {
    HttpsFiles { source: CertificateSource::Files { certificate, key }, ..HttpsFiles::default() }
}

#[test]
fn sessions_are_resumed_until_the_certificate_is_reloaded() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, signer) = new_authority(dir.path(), "ca", &[]);
    let files = port(new_certificate(dir.path(), "agent", &signer, SystemTime::now()));
    let certificate = ReloadableCertificate::load(&files).unwrap();
    let client = client(trusting(&ca));
    assert_ne!(connect(&certificate, &client, "localhost"), Ok(HandshakeKind::Resumed));
    assert_eq!(connect(&certificate, &client, "localhost"), Ok(HandshakeKind::Resumed));
    certificate.reload(&files, Timestamp::now()).unwrap();
    assert_ne!(connect(&certificate, &client, "localhost"), Ok(HandshakeKind::Resumed));
}

#[test]
fn only_clients_with_a_certificate_of_the_authority_get_in() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, signer) = new_authority(dir.path(), "ca", &[]);
    let (foreign, foreign_signer) = new_authority(dir.path(), "foreign", &[]);
    let mut files = port(new_certificate(dir.path(), "agent", &signer, SystemTime::now()));
    files.client_authorities = Some(ca.clone());
    let certificate = ReloadableCertificate::load(&files).unwrap();
    assert!(certificate.needs_client_certificate());
    let with = |identity| client(ClientFiles { identity, ..trusting(&ca) });

    let own = with(Some(new_certificate(dir.path(), "client", &signer, SystemTime::now())));
    for _ in 0..2 {
        // A resumed session would skip the check.
        assert!(connect(&certificate, &own, "localhost").is_ok_and(|kind| kind != HandshakeKind::Resumed));
    }
    let stranger = with(Some(new_certificate(dir.path(), "stranger", &foreign_signer, SystemTime::now())));
    assert!(connect(&certificate, &stranger, "localhost").unwrap_err().contains("UnknownIssuer"));
    assert!(connect(&certificate, &with(None), "localhost").unwrap_err().contains("peer sent no certificates"));

    // The client checks the agent as well.
    let error = connect(&certificate, &client(trusting(&foreign)), "localhost").unwrap_err();
    assert!(error.contains("UnknownCA"), "{error}");
    let anyone = ClientFiles { skip_verify: true, ..ClientFiles::default() };
    files.client_authorities = None;
    certificate.reload(&files, Timestamp::now()).unwrap();
    assert!(connect(&certificate, &client(anyone), "other.example").is_ok());
}

#[test]
fn a_port_accepts_only_the_configured_versions_and_cipher_suites() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, signer) = new_authority(dir.path(), "ca", &[]);
    let usual = port(new_certificate(dir.path(), "agent", &signer, SystemTime::now()));
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca).unwrap()).unwrap();
    let suites = [
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        cipher_suite::TLS13_AES_128_GCM_SHA256,
    ];
    let accepted = |files: &HttpsFiles| {
        suites.map(|suite| {
            let provider = Arc::new(CryptoProvider { cipher_suites: vec![suite], ..default_provider() });
            let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[suite.version()]);
            let client = client.unwrap().with_root_certificates(roots.clone()).with_no_client_auth();
            connect(&ReloadableCertificate::load(files).unwrap(), &Arc::new(client), "localhost").is_ok()
        })
    };
    assert_eq!(accepted(&usual), [true, true, true]);
    let (cipher_suites, _) = CipherSuites::parse("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384").unwrap();
    assert_eq!(accepted(&HttpsFiles { cipher_suites, ..usual.clone() }), [false, true, true]);
    assert_eq!(accepted(&HttpsFiles { min_version: MinVersion::Tls13, ..usual }), [false, false, true]);
}

#[test]
fn an_agent_presents_its_intermediate_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let request = "req -newkey rsa:2048 -nodes";
    run(dir.path(), "req -x509 -newkey rsa:2048 -nodes -subj /CN=root -keyout root-key.pem -out root.pem");
    run(
        dir.path(),
        &format!(
            "{request} -x509 -CA root.pem -CAkey root-key.pem -subj /CN=between -keyout between-key.pem -out between.pem"
        ),
    );
    run(
        dir.path(),
        &format!(
            "{request} -x509 -CA between.pem -CAkey between-key.pem -subj /CN=agent -addext subjectAltName=DNS:localhost -addext basicConstraints=critical,CA:FALSE -keyout agent-key.pem -out agent.pem"
        ),
    );
    let in_dir = |name: &str| dir.path().join(name);
    let client = client(trusting(&in_dir("root.pem")));
    let alone = ReloadableCertificate::load(&port((in_dir("agent.pem"), in_dir("agent-key.pem")))).unwrap();
    assert!(connect(&alone, &client, "localhost").is_err());
    let chain = fs::read_to_string(in_dir("agent.pem")).unwrap() + &fs::read_to_string(in_dir("between.pem")).unwrap();
    fs::write(in_dir("chain.pem"), chain).unwrap();
    let whole = ReloadableCertificate::load(&port((in_dir("chain.pem"), in_dir("agent-key.pem")))).unwrap();
    assert!(connect(&whole, &client, "localhost").is_ok());
}

#[test]
fn a_self_signed_certificate_is_trusted_if_the_client_names_it() {
    let dir = tempfile::tempdir().unwrap();
    let files = self_signed(dir.path(), "agent", "rsa:2048");
    let (other, _) = self_signed(dir.path(), "other", "rsa:2048");
    let certificate = ReloadableCertificate::load(&port(files.clone())).unwrap();
    assert!(connect(&certificate, &client(trusting(&files.0)), "localhost").is_ok());
    assert!(connect(&certificate, &client(trusting(&files.0)), "other.example").is_err());
    assert!(connect(&certificate, &client(trusting(&other)), "localhost").is_err());
}

#[test]
fn a_valid_certificate_is_not_replaced_by_an_expired_or_missing_one() {
    let dir = tempfile::tempdir().unwrap();
    let (_, signer) = new_authority(dir.path(), "ca", &[]);
    let now = SystemTime::now();
    let old = port(new_certificate(dir.path(), "old", &signer, now - YEAR - YEAR / 2));
    let new = port(new_certificate(dir.path(), "new", &signer, now));
    let certificate = ReloadableCertificate::load(&old).unwrap();
    assert!(certificate.check_validity(Timestamp::now()).is_err());
    certificate.reload(&new, Timestamp::now()).unwrap();
    let in_use = certificate.info();
    assert!(certificate.reload(&old, Timestamp::now()).unwrap_err().to_string().contains("expired on"));
    assert!(certificate.reload(&HttpsFiles::default(), Timestamp::now()).is_err());
    assert_eq!(certificate.info(), in_use);
}

/// CVE-2023-32187: handshakes added names to the certificate of k3s.
#[test]
fn a_name_that_a_client_asks_for_does_not_enter_the_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, signer) = new_authority(dir.path(), "ca", &[]);
    let files = port(new_certificate(dir.path(), "agent", &signer, SystemTime::now()));
    let certificate = ReloadableCertificate::load(&files).unwrap();
    let client = client(trusting(&ca));
    let before = certificate.info();
    for _ in 0..2 {
        let refused = connect(&certificate, &client, "stranger.example").unwrap_err();
        assert!(refused.contains("BadCertificate"), "{refused}");
    }
    assert_eq!(certificate.info(), before);
}
