//! Agents recognise each other by their certificates.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use orch_tls::create::{self, AuthorityRequest, Subject};
use orch_tls::{
    Accepted, AgentName, AgentTls, Authority, CertificateInfo, Enrolled, EnrolmentReply, EnrolmentRequest, Membership,
    OperatorCertificate, Peer, Role, RpcFiles, Trust, key_hash, public_key,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

fn agent(role: Role, secret: Option<&[u8]>) -> AgentTls {
    AgentTls::open(None, role, "global", secret).unwrap()
}

fn membership(authority: &Authority, agent: &AgentTls, role: Role, id: &str) -> Membership {
    let name = AgentName { role, region: "global".into(), id: Some(id.into()) };
    Membership { chain: authority.issue(&name, &agent.public_key()).unwrap(), roots: authority.root().into() }
}

fn member(authority: &Authority, role: Role, id: &str) -> AgentTls {
    let agent = agent(role, None);
    agent.install(membership(authority, &agent, role, id)).unwrap();
    agent
}

fn root_hash(authority: &Authority) -> [u8; 32] {
    let der = CertificateDer::from_pem_slice(authority.root().as_bytes()).unwrap();
    key_hash(&public_key(&der).unwrap())
}

/// Connects `client` to `server` and sends a byte. Returns what the server knows of the client, and what the client read.
async fn meet(server: AgentTls, client: &AgentTls) -> (io::Result<Peer>, io::Result<u8>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accepted = tokio::spawn(async move {
        match server.accept(listener.accept().await.unwrap().0).await? {
            Accepted::Agent { mut stream, peer } => {
                stream.write_u8(7).await?;
                Ok(peer)
            }
            Accepted::Enrolment(_) => panic!("not an enrolment"),
        }
    });
    let read = async { client.connect(&address, b"").await?.read_u8().await }.await;
    (accepted.await.unwrap(), read)
}

#[tokio::test]
async fn members_of_a_cluster_know_each_others_role_and_id() {
    let authority = Authority::generate("a").unwrap();
    let server = member(&authority, Role::Server, "1");
    let client = member(&authority, Role::Client, "n1");
    let key = client.key_hash();
    let (peer, read) = meet(server, &client).await;
    assert_eq!(read.unwrap(), 7);
    let Peer::Member(member) = peer.unwrap() else { panic!("a member has a certificate") };
    assert_eq!((member.name.role, member.name.id.as_deref(), member.key), (Role::Client, Some("n1"), key));
}

#[tokio::test]
async fn strangers_and_clients_that_pose_as_servers_are_refused() {
    let ours = Authority::generate("a").unwrap();
    let theirs = Authority::generate("b").unwrap();
    let (peer, read) = meet(member(&ours, Role::Server, "1"), &member(&theirs, Role::Server, "2")).await;
    assert!(peer.is_err() && read.is_err(), "another authority");
    let (_, read) = meet(member(&ours, Role::Client, "1"), &member(&ours, Role::Server, "2")).await;
    assert!(read.is_err(), "a client's certificate is not a server's");
}

#[tokio::test]
async fn holders_of_a_secret_recognise_each_other_without_a_cluster() {
    let (peer, read) = meet(agent(Role::Server, Some(b"one")), &agent(Role::Server, Some(b"one"))).await;
    assert_eq!((peer.unwrap(), read.unwrap()), (Peer::SecretHolder, 7));
    let (peer, read) = meet(agent(Role::Server, Some(b"one")), &agent(Role::Server, Some(b"two"))).await;
    assert!(peer.is_err() && read.is_err());
}

#[tokio::test]
async fn servers_without_a_secret_encrypt_but_prove_nothing() {
    let (peer, read) = meet(agent(Role::Server, None), &agent(Role::Server, None)).await;
    assert_eq!((peer.unwrap(), read.unwrap()), (Peer::Anyone, 7));
    let (peer, read) = meet(agent(Role::Server, Some(b"secret")), &agent(Role::Server, None)).await;
    assert!(peer.is_err() && read.is_err(), "{peer:?}");
}

#[tokio::test]
async fn an_agent_enrols_with_the_cluster_that_its_token_names() {
    let authority = Arc::new(Authority::generate("a").unwrap());
    let server = Arc::new(member(&authority, Role::Server, "1"));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let issuer = Arc::clone(&authority);
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let Ok(Accepted::Enrolment(mut enrolment)) = server.accept(stream).await else { continue };
            let request = enrolment.request().await.unwrap();
            let name = AgentName { role: request.role, region: request.region, id: Some(request.id) };
            let chain = issuer.issue(&name, &enrolment.public_key).unwrap();
            let membership = Membership { chain, roots: issuer.root().into() };
            let enrolled = Enrolled { cluster_id: "c".into(), membership, key_encryption_keys: Vec::new() };
            enrolment.reply(&EnrolmentReply::Enrolled(Box::new(enrolled))).await.unwrap();
        }
    });
    let request = EnrolmentRequest {
        role: Role::Client,
        region: "global".into(),
        id: "n1".into(),
        name: "one".into(),
        node_pool: "default".into(),
        node_secret: String::new(),
        join_token: String::new(),
        machine_secret: String::new(),
        hosts: Vec::new(),
    };
    let client = agent(Role::Client, None);
    let refused = client.enrol(&address, Trust::Root([1; 32]), &request).await.unwrap_err();
    assert!(orch_tls::is_unknown_issuer(&refused), "{refused}");
    let reply = client.enrol(&address, Trust::Root(root_hash(&authority)), &request).await.unwrap();
    let EnrolmentReply::Enrolled(enrolled) = reply else { panic!("{reply:?}") };
    client.install(enrolled.membership).unwrap();
    let (peer, _) = meet(member(&authority, Role::Server, "2"), &client).await;
    assert!(matches!(peer.unwrap(), Peer::Member(_)));
}

/// CVE-2022-40716: a signing request named other services.
#[test]
fn a_certificate_has_the_names_that_the_cluster_knows_whatever_the_agent_shows() {
    let authority = Authority::generate("a").unwrap();
    let request = AuthorityRequest {
        subject: Subject { common_name: "server.global.nomad".into(), ..Subject::default() },
        valid_for: Duration::from_secs(3600),
        permitted_domains: Vec::new(),
    };
    let shown = create::authority(&request, SystemTime::now()).unwrap();
    assert!(shown.info.is_ca);
    let key = public_key(&CertificateDer::from_pem_slice(shown.certificate.as_bytes()).unwrap()).unwrap();
    let name = AgentName { role: Role::Client, region: "global".into(), id: Some("n1".into()) };
    let issued = CertificateDer::from_pem_slice(authority.issue(&name, &key).unwrap().as_bytes()).unwrap();
    let info = CertificateInfo::of(&issued).unwrap();
    assert_eq!((info.common_name.as_str(), info.is_ca), ("client.global.nomad", false));
    assert_eq!(info.dns_names, ["client.global.nomad"]);
}

#[test]
fn key_and_certificate_survive_a_restart_and_are_private() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("tls");
    let open = || AgentTls::open(Some(&dir), Role::Client, "a region", None);
    let authority = Authority::generate("a").unwrap();
    let first = open().unwrap();
    let issued = membership(&authority, &first, Role::Client, "n1");
    first.install(issued.clone()).unwrap();
    let second = open().unwrap();
    assert_eq!((second.key_hash(), second.membership().as_deref()), (first.key_hash(), Some(&issued)));
    for file in ["key.pem", "certificate.pem"] {
        assert_eq!(std::fs::metadata(dir.join(file)).unwrap().permissions().mode() & 0o777, 0o600, "{file}");
    }
    std::fs::write(dir.join("certificate.pem"), "garbage").unwrap();
    let error = open().unwrap_err().to_string();
    assert!(error.contains("certificate.pem is damaged"), "{error}");
}

#[test]
fn the_roots_outlast_damage_to_the_other_files() {
    let authority = Authority::generate("a").unwrap();
    let stranger = Authority::generate("b").unwrap();
    let cases = [
        ("certificate.pem", "", true),
        ("key.pem", "-----BEGIN", true),
        ("ca.pem", "", false),
        // Both files can be read, so either may be the wrong one.
        ("ca.pem", stranger.root(), false),
    ];
    for (file, content, is_kept) in cases {
        let dir = tempfile::tempdir().unwrap();
        let open = || AgentTls::open(Some(dir.path()), Role::Client, "global", None);
        let first = open().unwrap();
        first.install(membership(&authority, &first, Role::Client, "n1")).unwrap();
        std::fs::write(dir.path().join(file), content).unwrap();
        assert!(open().is_err(), "{file}");

        AgentTls::discard_damaged(dir.path()).unwrap();
        let second = open().unwrap();
        assert_eq!(second.membership(), None, "{file}");
        assert_eq!(second.trust_name(Trust::SecretOrFirst) == "known authority", is_kept, "{file}");
    }
}

#[test]
fn an_authority_is_restored_from_its_certificate_and_key() {
    let authority = Authority::generate("a").unwrap();
    let restored = Authority::restore(authority.root(), &authority.key()).unwrap();
    let client = agent(Role::Client, None);
    client.install(membership(&restored, &client, Role::Client, "n1")).unwrap();
}

#[tokio::test]
async fn an_agent_that_was_away_accepts_the_next_authority_but_not_the_other_way_round() {
    let former = Authority::generate("a").unwrap();
    let next = Authority::generate("b").unwrap();
    let server = agent(Role::Server, None);
    let issued = membership(&next, &server, Role::Server, "1");
    let vouching = former.cross_sign(next.root()).unwrap() + former.root();
    server.install(Membership { chain: issued.chain + &vouching, ..issued }).unwrap();
    let away = member(&former, Role::Client, "n1");
    let (peer, read) = meet(server, &away).await;
    assert!(peer.unwrap_err().to_string().contains("UnknownIssuer"), "its authority was retired");
    // The client has accepted the server, which then refused the client.
    assert!(read.unwrap_err().to_string().contains("received fatal alert"));
}

/// Files of an external CA: its root, and a certificate with the DNS name `name`.
fn operator_files(dir: &std::path::Path, name: &str, accepts_cluster_certificates: bool) -> RpcFiles {
    let now = SystemTime::now();
    let authority = dir.join("ca.pem");
    let certificate = dir.join(format!("{name}.pem"));
    let key = dir.join("ca-key.pem");
    if !authority.exists() {
        let request = AuthorityRequest {
            subject: Subject::default(),
            valid_for: Duration::from_secs(86_400),
            permitted_domains: Vec::new(),
        };
        let made = create::authority(&request, now).unwrap();
        std::fs::write(&authority, &made.certificate).unwrap();
        std::fs::write(&key, made.key.as_str()).unwrap();
    }
    let request = create::CertificateRequest {
        common_name: name.into(),
        dns_names: Vec::new(),
        ips: Vec::new(),
        valid_for: Duration::from_secs(3600),
    };
    let made = create::LocalAuthority::load(&authority, &key).unwrap().sign(&request, now).unwrap();
    std::fs::write(&certificate, format!("{}{}", made.certificate, made.key.as_str())).unwrap();
    RpcFiles {
        authorities: authority,
        key: certificate.clone(),
        certificate,
        verify_server_name: true,
        accepts_cluster_certificates,
        ..RpcFiles::default()
    }
}

fn with_files(agent: AgentTls, files: &RpcFiles) -> AgentTls {
    agent.with_operator_certificate(Some(Arc::new(OperatorCertificate::load(files).unwrap())))
}

#[tokio::test]
async fn certificates_of_an_operator_take_the_place_of_those_of_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let files = |name: &str| operator_files(dir.path(), name, false);
    let server = || with_files(agent(Role::Server, None), &files("server.global.nomad"));
    let client = with_files(agent(Role::Client, None), &files("client.global.nomad"));
    let (peer, read) = meet(server(), &client).await;
    let Peer::Member(member) = peer.unwrap() else { panic!("a member has a certificate") };
    assert_eq!((member.name.role, member.name.id.as_deref(), read.unwrap()), (Role::Client, None, 7));

    let elsewhere = tempfile::tempdir().unwrap();
    let foreign = operator_files(elsewhere.path(), "client.global.nomad", false);
    let (peer, read) = meet(server(), &with_files(agent(Role::Client, None), &foreign)).await;
    assert!(peer.is_err() && read.is_err(), "another authority");
    let (_, read) = meet(client, &server()).await;
    assert!(read.is_err(), "the certificate of a client is not that of a server");
    let authority = Authority::generate("a").unwrap();
    let (peer, read) = meet(server(), &self::member(&authority, Role::Client, "n1")).await;
    assert!(peer.is_err() && read.is_err(), "a certificate of the built-in CA");
}

#[tokio::test]
async fn a_server_needs_the_name_of_its_region_only_if_names_are_verified() {
    let dir = tempfile::tempdir().unwrap();
    let files = |name: &str| operator_files(dir.path(), name, false);
    for verify_server_name in [true, false] {
        let server = with_files(agent(Role::Server, None), &files("server.elsewhere.nomad"));
        let client =
            with_files(agent(Role::Client, None), &RpcFiles { verify_server_name, ..files("client.global.nomad") });
        let (_, read) = meet(server, &client).await;
        assert_eq!(read.is_err(), verify_server_name, "{read:?}");
    }
}

/// Agents change one by one, from the built-in CA to an external CA and back.
#[tokio::test]
async fn agents_that_are_changing_accept_and_use_both_kinds_of_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::generate("a").unwrap();
    let changing =
        |role, id: &str, name: &str| with_files(member(&authority, role, id), &operator_files(dir.path(), name, true));
    let changed = with_files(agent(Role::Server, None), &operator_files(dir.path(), "server.global.nomad", false));
    for server in [member(&authority, Role::Server, "1"), changing(Role::Server, "1", "server.global.nomad"), changed] {
        let server = Arc::new(server);
        let client = changing(Role::Client, "n1", "client.global.nomad");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            // The client may need a second attempt.
            loop {
                if let Ok(Accepted::Agent { mut stream, .. }) = server.accept(listener.accept().await.unwrap().0).await
                {
                    stream.write_u8(7).await.unwrap();
                }
            }
        });
        for _ in 0..2 {
            assert_eq!(client.connect(&address, b"").await.unwrap().read_u8().await.unwrap(), 7);
        }
    }
    let (peer, _) =
        meet(changing(Role::Server, "1", "server.global.nomad"), &member(&authority, Role::Client, "n2")).await;
    assert!(matches!(peer.unwrap(), Peer::Member(_)), "an agent that has not begun to change");
}

#[tokio::test]
async fn a_server_that_is_about_to_get_its_first_certificate_lets_a_member_wait() {
    let authority = Authority::generate("a").unwrap();
    let server = agent(Role::Server, None);
    let other = member(&authority, Role::Server, "2");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accept = async {
        let (stream, _) = listener.accept().await.unwrap();
        stream.readable().await.unwrap();
        // In this order, the server reads the other's greeting before it has the certificate.
        let install = async { server.install(membership(&authority, &server, Role::Server, "1")).unwrap() };
        tokio::join!(biased; server.accept(stream), install).0
    };
    let (accepted, connected) = tokio::join!(accept, other.connect(&address, b""));
    assert!(matches!(accepted.unwrap(), Accepted::Agent { peer: Peer::Member(_), .. }));
    connected.unwrap();
}
