//! The `server` block, and the blocks `acl`, `autopilot`, `limits` and `tls` beside it.

use orch_tls::suites::{CipherSuites, MinVersion};

use super::*;

const RPC_TLS: &str = "tls {\n rpc = true\n ca_file = \"ca\"\n cert_file = \"cert\"\n key_file = \"key\"\n}\n";

fn agent(text: &str) -> Agent {
    ConfigFiles::new().with("a.hcl", SERVER).with("b.hcl", text).load().unwrap()
}

#[test]
fn each_key_of_a_server_sets_its_own_field() {
    let text = r#"
ports { rpc = 0 }
advertise { rpc = "s1.example.org" }
autopilot { max_trailing_logs = 7 }
server {
  job_gc_interval             = "1m"
  deployment_gc_threshold     = "2m"
  acl_token_gc_threshold      = "3m"
  root_key_gc_threshold       = "4m"
  root_key_rotation_threshold = "5m"
  ingress_pools               = ["edge"]
  acme { email = "ops@example.org" }
}
"#;
    let server = agent(text).server.unwrap();
    let gc = &server.gc;
    let keyring = &server.keyring;
    let durations = [gc.interval, gc.deployments, gc.acl_tokens, keyring.keep_unused, keyring.rotation_age];
    assert_eq!(durations.map(|duration| duration.as_secs() / 60), [1, 2, 3, 4, 5]);
    assert_eq!((server.rpc_advertise.as_str(), server.autopilot.max_trailing_logs), ("s1.example.org:0", 7));
    assert_eq!(server.ingress_pools, ["edge"]);
    assert_eq!(server.acme.unwrap().email.as_deref(), Some("ops@example.org"));
}

#[test]
fn the_retry_interval_of_server_join_wins_and_zero_is_the_default() {
    for (keys, secs) in [
        ("", 1),
        ("retry_interval = \"5s\"", 5),
        ("retry_interval = \"5s\"\n server_join { retry_interval = \"7s\" }", 7),
        ("retry_interval = \"0s\"", 1),
    ] {
        let server = agent(&format!("server {{\n{keys}\n}}")).server.unwrap();
        assert_eq!(server.retry_interval, Duration::from_secs(secs), "{keys}");
    }
}

#[test]
fn strict_introduction_is_warned_of_if_certificates_of_the_operator_admit_clients() {
    for (level, tls, expected) in
        [("warn", RPC_TLS, (false, 0)), ("strict", "", (true, 0)), ("strict", RPC_TLS, (true, 1))]
    {
        let agent = agent(&format!("{tls}server {{\n client_introduction {{ enforcement = {level:?} }}\n}}"));
        assert_eq!((agent.server.unwrap().requires_introduction, agent.warnings.len()), expected, "{level} {tls}");
    }
}

#[test]
fn policy_ttl_and_role_ttl_only_shorten_the_token_ttl() {
    for (keys, secs) in [
        ("", 30),
        ("token_ttl = \"5m\"", 300),
        ("policy_ttl = \"5m\"\n role_ttl = \"5m\"", 30),
        ("token_ttl = \"5m\"\n policy_ttl = \"1m\"", 60),
        ("role_ttl = \"2s\"", 2),
    ] {
        assert_eq!(agent(&format!("acl {{\n{keys}\n}}")).http.acl.cache_ttl, Duration::from_secs(secs), "{keys}");
    }
}

#[test]
fn version_and_cipher_suites_are_set_for_both_ports() {
    const SUITE: &str = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
    let expected = (MinVersion::Tls13, CipherSuites::parse(SUITE).unwrap().0);
    for http in [true, false] {
        let keys = format!("http = {http}\n tls_min_version = \"tls13\"\n tls_cipher_suites = {SUITE:?}");
        let agent = agent(&format!("{RPC_TLS}tls {{\n{keys}\n verify_server_hostname = {http}\n}}"));
        let rpc = agent.rpc_files.unwrap();
        assert_eq!(((rpc.min_version, rpc.cipher_suites), rpc.verify_server_name), (expected.clone(), http));
        let https = agent.http.https.map(|https| (https.files.min_version, https.files.cipher_suites));
        assert_eq!(https, http.then(|| expected.clone()));
    }
}

#[test]
fn the_rpc_port_has_its_own_limits() {
    let limits = |text: &str| {
        let limits =
            ConfigFiles::new().with("a.hcl", &format!("{SERVER}{text}")).load().unwrap().server.unwrap().rpc_limits;
        (limits.conns_per_client, limits.for_loopback, limits.handshake_timeout)
    };
    assert_eq!(limits(""), (100, false, Duration::from_secs(5)));
    let given = limits("limits {\n rpc_max_conns_per_client = 0\n rpc_handshake_timeout = \"0s\"\n}");
    assert_eq!(given, (0, true, Duration::ZERO));
}
