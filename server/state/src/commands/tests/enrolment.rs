//! Tests of the certificates of agents.

use orch_model::RootKeyId;
use orch_model::acl::{AclToken, AclTokenKind, SecretHash};
use orch_model::enrolment::{AgentId, CertificateAuthority, CertificatesRequired, EnrolledAgent, JoinToken};
use orch_model::ids::AclTokenId;
use orch_model::keyring::{RootKeyState, Sealed};

use super::*;

fn server(key: u8) -> EnrolledAgent {
    EnrolledAgent {
        id: AgentId::Server(RaftId(1)),
        name: "a".into(),
        key: [key; 32],
        node_pool: String::new(),
        is_revoked: false,
        enrolled_at: Timestamp::default(),
        has_joined: false,
        authority: StateIndex(0),
        create_index: StateIndex(0),
        modify_index: StateIndex(0),
    }
}

fn enrol(agent: EnrolledAgent, replaces_key: bool, join_token: Option<u8>) -> Command {
    Command::EnrolAgent(EnrolAgent { agent, replaces_key, join_token: join_token.map(|secret| [secret; 32]) })
}

fn token(secret: u8, uses: u32, expires: i64) -> Command {
    let token = JoinToken {
        secret: [secret; 32],
        for_servers: true,
        client_uses: None,
        node_pool: String::new(),
        agent_name: String::new(),
        uses,
        expires_at: Timestamp(expires * 1_000_000_000),
    };
    Command::CreateJoinToken(CreateJoinToken { token })
}

#[track_caller]
fn assert_refused(reply: &Reply, why: &str) {
    let Reply::Rejected(Rejection { kind: RejectionKind::Forbidden, message, .. }) = reply else { panic!("{reply:?}") };
    assert!(message.contains(why), "{message}");
}

#[test]
fn the_first_key_of_an_agent_counts_unless_it_proves_itself_otherwise() {
    let mut log = Log::default();
    assert_eq!(log.apply(enrol(server(1), false, None)).reply, Reply::Done);
    assert_eq!(log.apply(enrol(server(1), false, None)).reply, Reply::Done, "a repeated request");
    assert_refused(&log.apply(enrol(server(2), false, None)).reply, "is known by another key");
    assert_eq!(log.apply(enrol(server(2), true, None)).reply, Reply::Done);
    assert_eq!(log.state.enrolled_agent(server(2).id).unwrap().key, [2; 32]);
}

#[test]
fn a_revoked_agent_does_not_return() {
    let mut log = Log::default();
    let revoke = |is_revoked| Command::RevokeAgent(RevokeAgent { id: server(1).id, is_revoked });
    assert!(matches!(log.apply(revoke(true)).reply, Reply::Rejected(_)), "it is unknown");
    log.apply(enrol(server(1), false, None));
    log.apply(revoke(true));
    for key in [1, 2] {
        assert_refused(&log.apply(enrol(server(key), true, None)).reply, "is revoked");
    }
    log.apply(revoke(false));
    assert_eq!(log.apply(enrol(server(1), false, None)).reply, Reply::Done);
}

#[test]
fn a_join_token_admits_as_many_agents_as_it_says_until_it_expires() {
    let mut log = Log::default();
    let join = |id, secret| enrol(EnrolledAgent { id: AgentId::Server(RaftId(id)), ..server(1) }, false, Some(secret));
    log.apply(token(7, 2, 100));
    assert_refused(&log.apply(join(1, 8)).reply, "unknown or has expired");
    assert_eq!(log.apply(join(1, 7)).reply, Reply::Done);
    assert_eq!(log.apply(join(1, 7)).reply, Reply::Done, "a repeated request does not count");
    assert_eq!(log.apply(join(2, 7)).reply, Reply::Done);
    assert_refused(&log.apply(join(3, 7)).reply, "has been used already");
    log.apply(token(9, 1, 0));
    assert_refused(&log.apply(join(3, 9)).reply, "has expired");
    log.apply(token(10, 1, 100));
    let client = EnrolledAgent { id: AgentId::Client(node_id(1)), ..server(1) };
    assert_refused(&log.apply(enrol(client, false, Some(10))).reply, "is for servers, not for clients");
}

#[test]
fn a_join_token_for_both_roles_admits_as_many_clients_as_servers() {
    let mut log = Log::default();
    let Command::CreateJoinToken(CreateJoinToken { token }) = token(7, 1, 100) else { unreachable!() };
    log.apply(Command::CreateJoinToken(CreateJoinToken { token: JoinToken { client_uses: Some(1), ..token } }));
    let mut join = |id| log.apply(enrol(EnrolledAgent { id, ..server(1) }, false, Some(7))).reply;
    assert_eq!(join(AgentId::Client(node_id(1))), Reply::Done);
    assert_refused(&join(AgentId::Client(node_id(2))), "has been used already");
    assert_eq!(join(AgentId::Server(RaftId(1))), Reply::Done);
    assert_refused(&join(AgentId::Server(RaftId(2))), "has been used already");
}

#[test]
fn a_join_token_replaces_the_key_only_of_the_agent_it_names() {
    let mut log = Log::default();
    log.apply(enrol(server(1), false, None));
    log.apply(token(7, 1, 100));
    assert_refused(&log.apply(enrol(server(2), false, Some(7))).reply, "-server -name=\"a\"");
    assert_eq!(log.state.join_token(&[7; 32]).unwrap().uses, 1);
    let named = |secret, name: &str| {
        let Command::CreateJoinToken(CreateJoinToken { token }) = token(secret, 1, 100) else { unreachable!() };
        Command::CreateJoinToken(CreateJoinToken { token: JoinToken { agent_name: name.into(), ..token } })
    };
    log.apply(named(8, "b"));
    let renamed = EnrolledAgent { name: "b".into(), ..server(2) };
    assert_refused(&log.apply(enrol(renamed, false, Some(8))).reply, "is known by another key");
    log.apply(named(9, "a"));
    assert_eq!(log.apply(enrol(server(2), false, Some(9))).reply, Reply::Done);
    assert_eq!(log.state.enrolled_agent(server(2).id).unwrap().key, [2; 32]);
}

#[test]
fn the_requirement_of_certificates_never_falls() {
    let mut log = Log::default();
    for required in [CertificatesRequired::All, CertificatesRequired::Servers] {
        log.apply(Command::RequireCertificates(RequireCertificates { required }));
    }
    assert_eq!(log.state.certificates_required(), CertificatesRequired::All);
}

fn authority(certificate: &str) -> CertificateAuthority {
    CertificateAuthority {
        certificate: certificate.into(),
        key: Sealed { key_id: RootKeyId::from_uuid(Uuid::from_u128(1)), bytes: [1; 4].into() },
        predecessors: Vec::new(),
        created_at: Timestamp::default(),
        create_index: StateIndex(0),
    }
}

#[test]
fn an_authority_is_replaced_once_and_valid_until_it_is_retired() {
    let mut log = Log::default();
    let first = log.apply(Command::CreateAuthority(CreateAuthority { authority: authority("a") })).index;
    let replace = |certificate: &str, former| {
        let authority = Box::new(authority(certificate));
        Command::ChangeAuthority(ChangeAuthority::Replace { authority, former })
    };
    let second = log.apply(replace("b", first)).index;
    assert_eq!(log.apply(replace("b", first)).reply, Reply::Done, "a repeated request");
    assert!(matches!(log.apply(replace("c", first)).reply, Reply::Rejected(_)), "another server was faster");
    let valid = |log: &Log| {
        log.state.certificate_authorities().map(|authority| authority.certificate.clone()).collect::<Vec<_>>()
    };
    assert_eq!(valid(&log), ["a", "b"]);
    let retire = |authority| Command::ChangeAuthority(ChangeAuthority::RetireOthers { authority });
    log.apply(retire(first));
    assert_eq!(valid(&log), ["a", "b"], "the newest one is never retired");
    log.apply(retire(second));
    assert_eq!(valid(&log), ["b"]);
}

#[test]
fn a_renewed_certificate_is_recorded_but_a_late_request_changes_nothing() {
    let mut log = Log::default();
    let by = |authority| enrol(EnrolledAgent { authority: StateIndex(authority), ..server(1) }, false, None);
    for (authority, recorded) in [(1, 1), (5, 5), (1, 5)] {
        log.apply(by(authority));
        assert_eq!(log.state.enrolled_agent(server(1).id).unwrap().authority, StateIndex(recorded));
    }
}

#[test]
fn a_cluster_is_closed_once_with_new_keys() {
    let mut log = Log::default();
    let authority_index = log.apply(Command::CreateAuthority(CreateAuthority { authority: authority("a") })).index;
    let key = |number| testing::root_key(RootKeyId::from_uuid(Uuid::from_u128(number)), RootKeyState::Active);
    let first = FormerKey { id: None, rekey: false };
    log.apply(Command::ChangeRootKeys(ChangeRootKeys::Add { key: key(1), former: first }));
    let close = |token: u8, former| {
        let token = AclToken {
            accessor: AclTokenId::from_uuid(Uuid::from_u128(token.into())),
            secret_hash: SecretHash([token; 32]),
            secret: authority("a").key,
            name: "first".into(),
            kind: AclTokenKind::Management,
            policies: Vec::new(),
            roles: Vec::new(),
            global: true,
            created: Timestamp(0),
            expires: None,
            create_index: StateIndex(0),
            modify_index: StateIndex(0),
        };
        let former = (former, key(1).id);
        Command::CloseCluster(Box::new(CloseCluster {
            token,
            authority: Box::new(authority("b")),
            root_key: key(2),
            former,
            servers: vec![RaftId(1)],
        }))
    };
    assert!(matches!(log.apply(close(1, StateIndex(0))).reply, Reply::Rejected(_)), "made for another authority");
    assert!(!log.state.is_closed() && log.state.acl_tokens().next().is_none());
    let stranger = EnrolledAgent { id: AgentId::Server(RaftId(2)), ..server(2) };
    log.apply(enrol(server(1), false, None));
    log.apply(enrol(stranger.clone(), false, None));
    assert_eq!(log.apply(close(1, authority_index)).reply, Reply::Done);
    let is_revoked = |id| log.state.enrolled_agent(id).unwrap().is_revoked;
    assert_eq!(
        [is_revoked(server(1).id), is_revoked(stranger.id)],
        [false, true],
        "only members keep their certificates"
    );
    assert!(log.state.is_closed() && log.state.certificate_authority().unwrap().certificate == "b");
    assert_eq!(log.state.active_root_key().unwrap().id, key(2).id);
    assert_eq!(log.apply(close(1, authority_index)).reply, Reply::Done, "a repeated request");
    assert!(matches!(log.apply(close(2, authority_index)).reply, Reply::Rejected(_)), "nobody gets a second token");
    let late = EnrolledAgent { id: AgentId::Client(node_id(3)), ..server(3) };
    assert_refused(&log.apply(enrol(late, false, None)).reply, "the cluster is closed");
}

#[test]
fn a_node_stays_in_the_pool_of_its_join_token() {
    let mut log = Log::default();
    log.apply(Command::CreateJoinToken(CreateJoinToken {
        token: JoinToken {
            secret: [1; 32],
            for_servers: false,
            client_uses: None,
            node_pool: "edge".into(),
            agent_name: String::new(),
            uses: 1,
            expires_at: Timestamp(i64::MAX),
        },
    }));
    let agent = EnrolledAgent { id: AgentId::Client(node_id(1)), node_pool: "edge".into(), ..server(1) };
    assert_eq!(log.apply(enrol(agent, false, Some(1))).reply, Reply::Done);
    let described = |pool: &str| NodeDescription { node_pool: pool.into(), ..testing::node(1).description() };
    assert_refused(&log.apply(register_node(1, described("prod"))).reply, "for node pool \"edge\", not \"prod\"");
    assert_eq!(log.apply(register_node(1, described("edge"))).reply, Reply::Session { epoch: 1 });
    let moved = DescribeNode { node_id: node_id(1), epoch: 1, description: Arc::new(described("prod")) };
    assert_refused(&log.apply(Command::DescribeNode(moved)).reply, "node pool");
}

#[test]
fn removing_the_lost_key_of_an_authority_makes_way_for_another() {
    let mut log = Log::default();
    let lost = testing::root_key(RootKeyId::from_uuid(Uuid::from_u128(1)), RootKeyState::Active);
    let id = lost.id;
    let former = FormerKey { id: None, rekey: false };
    log.apply(Command::ChangeRootKeys(ChangeRootKeys::Add { key: lost, former }));
    log.apply(Command::CreateAuthority(CreateAuthority { authority: authority("a") }));
    assert_eq!(log.state.certificate_authority().unwrap().key.key_id, id);
    log.apply(Command::ChangeRootKeys(ChangeRootKeys::Delete { id, force: true }));
    assert!(log.state.certificate_authority().is_none(), "its key cannot be decrypted any more");
}
