//! The commands of rules 8: keys, variables, access control, certificates and logins.

use orch_model::keyring::{RecoverableKey, RootKey, RootKeyState, SealedRecord, WrappedKey};
use orch_model::quota::{DeviceLimit, Limit, Quota, RegionLimits};
use orch_model::variable::VariableLock;

use super::*;

pub(super) fn commands_of_rules_8() -> Vec<Command> {
    let mut commands = vec![Command::RaiseVersion(RaiseVersion { version: 8 })];
    commands.extend(keyring_commands());
    commands.extend(variable_commands());
    commands.extend(acl_commands());
    commands.extend(enrolment_commands());
    commands.extend(encryption_commands());
    commands.push(signing_key_command());
    commands.push(Command::RollOutVariables(RollOutVariables {
        key: key("web"),
        version: 1,
        eval_id: EvalId::from_uuid(uuid(73)),
    }));
    commands.extend(login_commands());
    commands.push(close_cluster());
    commands.extend(quota_commands());
    commands
}

/// Replaces the CA and the root key of [`enrolment_commands`] and [`keyring_commands`].
fn close_cluster() -> Command {
    let key_id = RootKeyId::from_uuid(uuid(4));
    let key = Sealed { key_id, bytes: [8; 4].into() };
    Command::CloseCluster(Box::new(CloseCluster {
        token: AclToken {
            accessor: AclTokenId::from_uuid(uuid(90)),
            secret_hash: SecretHash([9; 32]),
            secret: key.clone(),
            name: "first".into(),
            kind: AclTokenKind::Management,
            policies: Vec::new(),
            roles: Vec::new(),
            global: true,
            created: Timestamp(0),
            expires: None,
            create_index: StateIndex(0),
            modify_index: StateIndex(0),
        },
        authority: Box::new(CertificateAuthority {
            certificate: "closed".into(),
            key,
            predecessors: Vec::new(),
            created_at: Timestamp(0),
            create_index: StateIndex(0),
        }),
        root_key: testing::root_key(key_id, RootKeyState::Active),
        former: (StateIndex(114), RootKeyId::from_uuid(uuid(2))),
        servers: vec![RaftId(1)],
    }))
}

/// Encrypts variable `app/db`, token 1 and the CA's key with another root key, and that key with another
/// key-encryption key, which can be recovered.
fn encryption_commands() -> Vec<Command> {
    let id = RootKeyId::from_uuid(uuid(1));
    let reseal = |record, former: [u8; 4]| {
        let sealed = Sealed { key_id: id, bytes: [3; 4].into() };
        Resealed { record, former: u32::from_be_bytes(former).into(), sealed }
    };
    let variable = SealedRecord::Variable { namespace: "default".into(), path: "app/db".into() };
    let records = vec![
        reseal(variable, [2; 4]),
        reseal(SealedRecord::AclToken(testing::acl_token(1).accessor), [0, 0, 0, 1]),
        reseal(SealedRecord::CertificateAuthority(StateIndex(114)), [7; 4]),
    ];
    let wrapped = vec![WrappedKey { wrapped_by: "awskms:alias/orch".into(), bytes: [4; 4].into() }];
    let recoverable = RecoverableKey { id: "kek".into(), bytes: [5; 4].into(), created: Timestamp(0) };
    let changes = [
        ChangeRootKeys::Reseal(records),
        ChangeRootKeys::Rewrap { id, wrapped, check_index: StateIndex(87) },
        ChangeRootKeys::PutRecoverable(recoverable),
    ];
    changes.map(Command::ChangeRootKeys).into()
}

/// A CA, a token that admits one node, and the node, which is revoked.
fn enrolment_commands() -> Vec<Command> {
    let key = Sealed { key_id: RootKeyId::from_uuid(uuid(2)), bytes: [7; 4].into() };
    let authority = CertificateAuthority {
        certificate: "root".into(),
        key: key.clone(),
        predecessors: Vec::new(),
        created_at: Timestamp(0),
        create_index: StateIndex(0),
    };
    let former = FormerAuthority { certificate: "root".into(), key, cross_signed: None };
    let next =
        CertificateAuthority { certificate: "next".into(), predecessors: vec![former.clone()], ..authority.clone() };
    let signed = vec![FormerAuthority { cross_signed: Some("next by root".into()), ..former }];
    let token = JoinToken {
        secret: [1; 32],
        for_servers: false,
        client_uses: None,
        node_pool: String::new(),
        agent_name: String::new(),
        uses: 2,
        expires_at: Timestamp(i64::MAX),
    };
    let id = AgentId::Client(node_id(1));
    let agent = EnrolledAgent {
        id,
        name: "n1".into(),
        key: [2; 32],
        node_pool: "default".into(),
        is_revoked: false,
        enrolled_at: Timestamp(0),
        has_joined: false,
        authority: StateIndex(0),
        create_index: StateIndex(0),
        modify_index: StateIndex(0),
    };
    vec![
        Command::CreateAuthority(CreateAuthority { authority }),
        Command::CreateJoinToken(CreateJoinToken { token }),
        Command::EnrolAgent(EnrolAgent { agent, replaces_key: false, join_token: Some([1; 32]) }),
        Command::RevokeAgent(RevokeAgent { id, is_revoked: true }),
        Command::RequireCertificates(RequireCertificates { required: CertificatesRequired::All }),
        Command::ChangeAuthority(ChangeAuthority::Replace { authority: Box::new(next), former: StateIndex(109) }),
        Command::ChangeAuthority(ChangeAuthority::CrossSign { authority: StateIndex(114), predecessors: signed }),
        Command::ChangeAuthority(ChangeAuthority::RetireOthers { authority: StateIndex(114) }),
    ]
}

/// A quota that the default namespace uses, and another that is deleted.
fn quota_commands() -> Vec<Command> {
    let devices = vec![DeviceLimit { name: "nvidia/gpu".into(), count: Limit(1) }];
    let limits = RegionLimits { region: "global".into(), cpu: Limit(100_000), devices, ..RegionLimits::default() };
    let quota = |name: &str| {
        let limits = vec![limits.clone()];
        Quota { name: name.into(), region: "global".into(), limits, ..Quota::default() }
    };
    let namespace = NamespaceSpec { quota: "small".into(), ..NamespaceSpec::named(&"default".into()) };
    vec![
        Command::ChangeQuota(ChangeQuota::Put(quota("small"))),
        Command::ChangeQuota(ChangeQuota::Put(quota("unused"))),
        Command::ChangeQuota(ChangeQuota::Delete { name: "unused".into() }),
        Command::PutNamespace(PutNamespace { namespace: namespace.into() }),
    ]
}

/// An auth method with a rule, and a one-time token that is used.
fn login_commands() -> Vec<Command> {
    let time = Timestamp(0);
    let none = StateIndex(0);
    let method = AuthMethod {
        name: "sso".into(),
        kind: AuthMethodKind::Oidc,
        global: false,
        token_name_format: "${auth_method_name}".into(),
        max_token_ttl: Nanos::from_secs(3600),
        is_default: true,
        config: AuthMethodConfig { client_id: "orch".into(), ..AuthMethodConfig::default() },
        create_time: time,
        modify_time: time,
        create_index: none,
        modify_index: none,
    };
    let rule = BindingRule {
        id: AclBindingRuleId::from_uuid(uuid(74)),
        description: "all".into(),
        auth_method: "sso".into(),
        selector: String::new(),
        kind: BindingKind::Policy,
        name: "deploy".into(),
        create_time: time,
        modify_time: time,
        create_index: none,
        modify_index: none,
    };
    let accessor = AclTokenId::from_uuid(uuid(75));
    let changes = [
        ChangeLogin::PutMethod(Box::new(method)),
        ChangeLogin::PutRule(rule),
        ChangeLogin::CreateOneTimeToken { secret: [3; 32], accessor, ttl: Nanos::from_secs(600) },
        ChangeLogin::UseOneTimeToken { secret: [3; 32] },
    ];
    changes.map(Command::ChangeLogin).into()
}

fn signing_key_command() -> Command {
    let key = testing::signing_key(SigningKeyId::from_uuid(uuid(72)), SigningAlgorithm::EdDsa);
    Command::AddSigningKey(AddSigningKey { key, former: None })
}

/// Variable `app/db`, which is written, locked, renewed and unlocked, and `old`, which is deleted.
fn variable_commands() -> Vec<Command> {
    let items = |byte| Sealed { key_id: RootKeyId::from_uuid(uuid(2)), bytes: [byte; 4].into() };
    let ttl = Nanos::from_secs(15);
    let delay = Nanos::from_secs(10);
    let renewed = Timestamp(0);
    let lock = VariableLock { id: uuid(70), ttl, delay, renewed };
    let put = |byte| VariableChange::Put {
        items: items(byte),
        check_index: Some(StateIndex(0)),
        lock: None,
        same_since: None,
        readers: None,
    };
    let changes = [
        ("app/db", put(1)),
        ("app/db", VariableChange::Lock { lock, items: items(2), replace: true }),
        ("app/db", VariableChange::Renew { lock: lock.id }),
        ("app/db", VariableChange::Unlock { lock: lock.id }),
        ("app/db", VariableChange::Lock { lock, items: items(9), replace: false }),
        ("app/db", VariableChange::Expire { lock: lock.id }),
        ("old", put(4)),
        ("old", VariableChange::Delete { check_index: None, lock: None }),
    ];
    let command = |(path, change): (&str, _)| ChangeVariable { namespace: "default".into(), path: path.into(), change };
    changes.map(|change| Command::ChangeVariable(Box::new(command(change)))).into()
}

/// Root key 1, replaced by 2, which was published a day before. Key 3 comes and goes.
fn keyring_commands() -> Vec<Command> {
    let id = |number| RootKeyId::from_uuid(uuid(number));
    let prepublished = RootKey {
        publish_at: Some(Timestamp(86_401_000_000_000)),
        ..testing::root_key(id(2), RootKeyState::Prepublished)
    };
    let first = FormerKey { id: None, rekey: false };
    let changes = [
        ChangeRootKeys::Add { key: testing::root_key(id(1), RootKeyState::Active), former: first },
        ChangeRootKeys::Add { key: prepublished, former: first },
        ChangeRootKeys::Activate { id: id(2), former: FormerKey { id: Some(id(1)), rekey: true } },
        ChangeRootKeys::EndRekeying { id: id(1) },
        ChangeRootKeys::Add { key: testing::root_key(id(3), RootKeyState::Prepublished), former: first },
        ChangeRootKeys::Delete { id: id(3), force: false },
    ];
    changes.map(Command::ChangeRootKeys).into()
}

/// A policy, a role and three tokens, of which the last is deleted.
fn acl_commands() -> impl Iterator<Item = Command> {
    let id = AclRoleId::from_uuid(uuid(7));
    let workloads = WorkloadScope { namespace: "default".into(), job_id: "web".into(), ..WorkloadScope::default() };
    let policy = AclPolicy {
        name: "deploy".into(),
        description: "for CI".into(),
        rules: "namespace \"default\" { policy = \"write\" }".into(),
        workloads: Some(workloads),
        ..AclPolicy::default()
    };
    let role = AclRole { id, name: "ops".into(), policies: vec!["deploy".into()], ..AclRole::default() };
    let manager = AclToken { kind: AclTokenKind::Management, global: true, ..testing::acl_token(1) };
    let client = AclToken { roles: vec![id], expires: Some(Timestamp(9_000_000_000)), ..testing::acl_token(2) };
    let renamed = AclToken { name: "ci".into(), ..client.clone() };
    let changes = [
        ChangeAcl::Bootstrap { token: manager, reset: None },
        ChangeAcl::PutPolicy(policy.clone()),
        ChangeAcl::PutPolicy(AclPolicy { name: "old".into(), workloads: None, ..policy }),
        ChangeAcl::DeletePolicy { name: "old".into() },
        ChangeAcl::PutRole(role.clone()),
        ChangeAcl::PutRole(AclRole { id: AclRoleId::from_uuid(uuid(8)), name: "old".into(), ..role }),
        ChangeAcl::DeleteRole { id: AclRoleId::from_uuid(uuid(8)) },
        ChangeAcl::CreateToken(client),
        ChangeAcl::CreateToken(testing::acl_token(3)),
        ChangeAcl::UpdateToken(renamed),
        ChangeAcl::DeleteTokens { accessors: vec![testing::acl_token(3).accessor] },
    ];
    changes.into_iter().map(|change| Command::ChangeAcl(Box::new(change)))
}
