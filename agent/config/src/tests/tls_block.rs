//! HTTPS, and the ports that other machines reach.

use super::*;

#[test]
fn https_needs_client_certificates_only_on_request() {
    let load = |verify: &str| {
        let tls = "tls {\n http = true\n ca_file = \"ca\"\n cert_file = \"cert\"\n key_file = \"key\"\n tls_min_version = \"tls13\"\n";
        let text = format!("{}{tls}{verify}}}\n", SERVER.replace("127.0.0.1", "0.0.0.0"));
        let agent = ConfigFiles::new().with("a.hcl", &text).load().unwrap();
        (agent.http.https.unwrap(), agent.open_ports)
    };
    let (open, ports) = load("");
    assert_eq!((open.files.client_authorities, open.handshake_timeout), (None, Some(Duration::from_secs(5))));
    assert_eq!(open.files.min_version, orch_tls::suites::MinVersion::Tls13);
    assert_eq!(ports, ["0.0.0.0:4646", "0.0.0.0:4647"]);
    let (closed, ports) = load("verify_https_client = true\n");
    assert_eq!(closed.files.client_authorities, Some("ca".into()));
    assert_eq!(ports, ["0.0.0.0:4647"]);
}

#[test]
fn https_without_files_asks_the_built_in_ca_for_the_hosts_of_the_api() {
    let tls = "tls { http = true }\nhttp_allowed_hosts = [\"https://orch.example.org:8443\", \"[fd00::1]:1\"]\n";
    let text = format!("{}{tls}", SERVER.replace("127.0.0.1", "0.0.0.0"));
    let source = ConfigFiles::new().with("a.hcl", &text).load().unwrap().http.https.unwrap().files.source;
    let orch_tls::CertificateSource::BuiltIn { hosts } = source else { panic!("{source:?}") };
    for host in ["10.0.0.7", "box", "orch.example.org", "fd00::1", "localhost"] {
        assert!(hosts.iter().any(|candidate| candidate == host), "{host} is missing in {hosts:?}");
    }
}

#[test]
fn the_certificate_of_a_server_on_all_addresses_names_those_that_it_does_not_advertise() {
    let text = SERVER.replace("127.0.0.1", "0.0.0.0") + "tls { http = true }\nadvertise { http = \"192.0.2.5\" }\n";
    let source = ConfigFiles::new().with("a.hcl", &text).load().unwrap().http.https.unwrap().files.source;
    let hosts = ["10.0.0.7", "127.0.0.1", "192.0.2.5", "::1", "box", "localhost"].map(str::to_owned).into();
    assert_eq!(source, orch_tls::CertificateSource::BuiltIn { hosts });
}

#[test]
fn more_hosts_than_a_certificate_of_the_built_in_ca_has_are_refused() {
    let load = |count: usize| {
        let names: Vec<String> = (0..count).map(|n| format!("h{n}.example.org")).collect();
        ConfigFiles::new()
            .with("a.hcl", &format!("{SERVER}tls {{ http = true }}\nhttp_allowed_hosts = {names:?}\n"))
            .load()
    };
    load(60).unwrap();
    let error = load(61).unwrap_err().to_string();
    assert!(error.contains("`http_allowed_hosts` gives the API 65 hosts"), "{error}");
}

#[test]
fn ports_beyond_loopback_are_open_without_access_control() {
    let agent = ConfigFiles::new().with("a.hcl", &SERVER.replace("127.0.0.1", "0.0.0.0")).load().unwrap();
    assert_eq!(agent.open_ports, ["0.0.0.0:4646", "0.0.0.0:4647"]);
    assert_eq!(agent.server.unwrap().rpc_advertise, "10.0.0.7:4647");
    let on_loopback = ConfigFiles::new().with("a.hcl", &SERVER.replace("127.0.0.1", "127.7.0.1")).load().unwrap();
    assert_eq!(on_loopback.warnings, Vec::<String>::new());
}
