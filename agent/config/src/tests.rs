use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use orch_client::config::ShutdownDrain;
use orch_model::Nanos;
use orch_model::node::DrainDeadline;

use crate::keys::{self, SectionContents, Support};
use crate::{Agent, ConnectionLimit, Error, Flag, Host, LogFormat, LogLevel, Sources, load};

mod client_block;
mod server_block;
mod tls_block;

pub(crate) fn host() -> Host {
    Host {
        hostname: "box".into(),
        address: Some("10.0.0.7".parse().unwrap()),
        interfaces: vec![orch_client::Interface {
            name: "eth0".into(),
            up: true,
            default_route: true,
            addresses: vec![("10.0.0.7".parse().unwrap(), 24)],
        }],
        cores: 4,
        version: "1.2.3".into(),
        env: BTreeMap::from([("PATH".to_owned(), "/bin".to_owned())]),
        scratch_dir: "/tmp/scratch".into(),
    }
}

pub(crate) struct ConfigFiles(tempfile::TempDir, Vec<PathBuf>);

impl ConfigFiles {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap(), Vec::new())
    }

    pub(crate) fn with(mut self, name: &str, text: &str) -> Self {
        let path = self.0.path().join(name);
        std::fs::write(&path, text).unwrap();
        self.1.push(path);
        self
    }

    pub(crate) fn load(&self) -> Result<Agent, Error> {
        self.load_with(Sources::default())
    }

    pub(crate) fn load_with(&self, others: Sources) -> Result<Agent, Error> {
        load(&Sources { files: self.1.clone(), ..others }, &host())
    }
}

fn flags(dev: bool, flags: &[(&'static str, &'static str, &str)]) -> Result<Agent, Error> {
    let flags = flags.iter().map(|(name, key, value)| Flag { name, key, value: (*value).to_owned() }).collect();
    load(&Sources { dev, flags, ..Sources::default() }, &host())
}

pub(crate) const SERVER: &str = r#"data_dir = "/var/lib/orch"
bind_addr = "127.0.0.1"
server {
  enabled = true
  bootstrap_expect = 1
}
"#;

#[test]
fn a_development_agent_is_server_and_client_on_loopback_and_enables_raw_exec() {
    let agent = flags(true, &[]).unwrap();
    assert_eq!(agent.http.listen, ["127.0.0.1:4646".parse::<SocketAddr>().unwrap()]);
    assert_eq!(agent.scratch_dir, Some("/tmp/scratch".into()));
    let server = agent.server.unwrap();
    assert_eq!((server.bootstrap_expect, server.rpc_advertise.as_str()), (1, "127.0.0.1:4647"));
    let client = agent.client.unwrap();
    assert_eq!((client.dev, client.network_address), (true, Some("127.0.0.1".parse().unwrap())));
    assert_eq!(agent.plugins["raw_exec"]["enabled"], true);
    assert_eq!(agent.logging.level, LogLevel::Info);
    assert_eq!(agent.warnings, Vec::<String>::new());
}

#[test]
fn a_development_agent_keeps_a_configured_data_directory() {
    let agent = flags(true, &[("-data-dir", "data_dir", "/srv/orch")]).unwrap();
    assert_eq!(agent.scratch_dir, None);
    let client = agent.client.unwrap();
    assert_eq!((client.dev, client.state_dir), (false, "/srv/orch/client".into()));
}

#[test]
fn supported_keys_are_applied() {
    let text = r#"
region     = "eu"
datacenter = "fra1"
name       = "n1"
data_dir   = "/var/lib/orch"
bind_addr  = "10.1.2.3"
log_level  = "WARN"
log_json   = true
ports {
  http = 5646
  rpc  = 5647
}
advertise { rpc = "192.0.2.5" }
http_api_response_headers = { "X-A" = "b" }
http_allowed_hosts = ["orch.example.org", "https://ui.example.org:8443/"]
telemetry { prometheus_metrics = true }
server {
  enabled          = true
  bootstrap_expect = 3
  raft_multiplier  = 2
  num_schedulers   = 2
  job_gc_threshold = "1h"
  server_join {
    retry_join     = ["a", "b:9", "10.0.0.1"]
    retry_interval = "5s"
  }
}
client {
  enabled          = true
  node_class       = "big"
  node_pool        = "gpu"
  max_kill_timeout = "1m"
  min_dynamic_port = 25000
  max_dynamic_port = 26000
  options          = { "env.denylist" = "SECRET, KEY", "driver.denylist" = "mock_driver", "user.denylist" = "root,www" }
  meta { rack = "r1" }
  reserved {
    cpu            = 500
    memory         = 256
    disk           = 1024
    reserved_ports = "22,80-90"
  }
  host_network "public" {
    cidr           = "203.0.113.0/24"
    reserved_ports = "53"
  }
  host_volume "certs" {
    path      = "/etc/certs"
    read_only = true
  }
  host_volume "data" { path = "/srv/data" }
  host_volumes_dir = "/srv/made"
}
plugin "raw_exec" {
  config {
    enabled        = true
    denied_envvars = ["A"]
  }
}
"#;
    let agent = ConfigFiles::new().with("a.hcl", text).load().unwrap();
    assert_eq!((agent.name.as_str(), agent.region.as_str(), agent.datacenter.as_str()), ("n1", "eu", "fra1"));
    assert_eq!((agent.logging.level, agent.logging.format), (LogLevel::Warn, LogFormat::Json));
    assert_eq!(agent.http.listen, ["10.1.2.3:5646".parse::<SocketAddr>().unwrap()]);
    assert!(agent.http.prometheus);
    assert_eq!(agent.http.own_names, ["n1", "box", "10.1.2.3"]);
    assert_eq!(agent.http.allowed_hosts, ["orch.example.org", "ui.example.org:8443"]);
    let server = agent.server.unwrap();
    assert_eq!(server.retry_join, ["a:4647", "b:9", "10.0.0.1:4647"]);
    assert_eq!(server.rpc_advertise, "192.0.2.5:5647");
    assert_eq!((server.raft.multiplier, server.num_schedulers, server.bootstrap_expect), (2, 2, 3));
    assert_eq!((server.gc.jobs, server.retry_interval), (Duration::from_secs(3600), Duration::from_secs(5)));
    let client = agent.client.unwrap();
    assert_eq!((client.node_class.as_str(), client.node_pool.as_str()), ("big", "gpu"));
    assert_eq!(client.meta["rack"], "r1");
    assert_eq!((client.dynamic_ports.first, client.dynamic_ports.last), (25_000, 26_000));
    assert_eq!((client.reserved.cpu.0, client.reserved.memory.0, client.reserved.disk.0), (500, 256, 1024));
    assert_eq!(client.reserved.ports.to_string(), "22,80-90,5646,5647,4650");
    assert_eq!(client.host_networks["public"].cidr, "203.0.113.0/24");
    let volume = |name: &str| (client.host_volumes[name].path.to_str(), client.host_volumes[name].read_only);
    assert_eq!((volume("certs"), volume("data")), ((Some("/etc/certs"), true), (Some("/srv/data"), false)));
    assert_eq!(client.host_volumes_dir.to_str(), Some("/srv/made"));
    assert_eq!(client.env_denylist, BTreeSet::from(["SECRET".to_owned(), "KEY".to_owned()]));
    assert_eq!(client.user_denylist, BTreeSet::from(["root".to_owned(), "www".to_owned()]));
    assert_eq!(client.max_kill_timeout, Duration::from_secs(60));
    assert_eq!(agent.driver_denylist, BTreeSet::from(["mock_driver".to_owned()]));
    assert_eq!(agent.plugins["raw_exec"]["denied_envvars"], serde_json::json!(["A"]));
    assert_eq!(agent.shown["server"]["server_join"]["retry_join"], serde_json::json!(["a", "b:9", "10.0.0.1"]));
}

#[test]
fn an_external_account_binding_needs_both_keys_and_base64() {
    let load = |keys: &str| {
        let acme = format!("server {{\n acme {{\n {keys}\n }}\n}}");
        ConfigFiles::new().with("a.hcl", SERVER).with("b.hcl", &acme).load()
    };
    for encoded in ["-_8", "+/8="] {
        let agent = load(&format!("eab_key_id = \"k\"\n eab_hmac_key = \"{encoded}\"")).unwrap();
        let binding = agent.server.unwrap().acme.unwrap().binding.unwrap();
        assert_eq!((binding.key_id.as_str(), binding.hmac_key), ("k", vec![0xfb, 0xff]));
    }
    for (keys, expected) in [
        ("eab_key_id = \"k\"", "needs `eab_hmac_key`"),
        ("eab_hmac_key = \"AA\"", "needs `eab_key_id`"),
        ("eab_key_id = \"k\"\n eab_hmac_key = \"!\"", "must be in base64"),
    ] {
        let error = load(keys).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

/// CVE-2019-13509: a log and an endpoint for administrators showed secrets.
#[test]
fn the_settings_are_shown_without_secrets() {
    let text = format!(
        "{SERVER}http_api_response_headers {{ Authorization = \"s3cret\" }}\nclient {{ enabled = true\n meta {{ \
         API_TOKEN = \"s3cret\"\n rack = \"r1\" }} }}\nacl {{ enabled = true\n token_ttl = \"5s\" }}"
    );
    let agent = ConfigFiles::new().with("a.hcl", &text).load().unwrap();
    assert!(!agent.shown.to_string().contains("s3cret"), "{}", agent.shown);
    assert_eq!(
        (&agent.shown["client"]["meta"]["rack"], &agent.shown["acl"]["token_ttl"]),
        (&"r1".into(), &"5s".into())
    );
    assert_eq!(
        (agent.http.acl.mode, agent.http.acl.cache_ttl),
        (orch_http::AccessMode::Secured, Duration::from_secs(5))
    );
    for key in crate::keys::sections().flat_map(|section| match section.contents {
        crate::keys::SectionContents::Keys(keys) => keys,
        _ => &[],
    }) {
        let is_secret = ["encrypt", "replication_token", "circonus_api_token", "eab_hmac_key"].contains(&key.name);
        let shown = crate::value::SettingValue::Text("s3cret".into()).to_json_without_secrets(key.name);
        assert!(!is_secret || shown != "s3cret", "{}", key.name);
    }
}

#[test]
fn json_files_are_equivalent_to_hcl() {
    let text = r#"{"data_dir": "/d", "bind_addr": "127.0.0.1", "server": {"enabled": true, "bootstrap_expect": 1},
        "plugin": {"raw_exec": {"config": {"enabled": true}}}}"#;
    let agent = ConfigFiles::new().with("a.json", text).load().unwrap();
    assert_eq!(agent.server.unwrap().bootstrap_expect, 1);
    assert_eq!(agent.plugins["raw_exec"]["enabled"], true);
}

#[test]
fn later_files_override_earlier_ones_and_flags_override_files() {
    let files = ConfigFiles::new()
        .with("20.hcl", "region = \"b\"\ndatacenter = \"b\"\nname = \"b\"\nclient { servers = [\"y\"] }")
        .with("10.hcl", &format!("region = \"a\"\ndatacenter = \"a\"\nclient {{ servers = [\"x\"] }}\n{SERVER}"))
        .with("30.txt", "this is { no configuration");
    let sources = Sources {
        files: vec![files.0.path().to_owned()],
        flags: vec![
            Flag { name: "-region", key: "region", value: "flag".into() },
            Flag { name: "-client", key: "client.enabled", value: "true".into() },
        ],
        ..Sources::default()
    };
    let agent = load(&sources, &host()).unwrap();
    assert_eq!((agent.region.as_str(), agent.datacenter.as_str(), agent.name.as_str()), ("flag", "b", "b"));
    assert_eq!(agent.client.unwrap().servers, ["x:4647", "y:4647"]);
    assert_eq!(agent.files.len(), 2);
}

#[test]
fn all_errors_are_reported_with_their_position() {
    let text = "data_dir = \"/d\"\nserver {\n  enabled = true\n  bootstrap_expct = 3\n  num_schedulers = \"many\"\n}\nclint { }\n";
    let error = ConfigFiles::new().with("bad.hcl", text).load().unwrap_err().to_string();
    for part in [
        "bad.hcl:4:3: error: `server` has no attribute `bootstrap_expct`",
        "help: did you mean `bootstrap_expect`?",
        "bad.hcl:5:20: error: `num_schedulers` must be a whole number",
        "bad.hcl:7:1: error:",
        "did you mean `client`?",
    ] {
        assert!(error.contains(part), "{part:?} is missing in\n{error}");
    }
}

#[test]
fn keys_whose_absence_would_weaken_security_are_rejected() {
    for (text, part) in [
        ("tls { rpc = true }", "`tls.rpc` needs `ca_file`, `cert_file` and `key_file`"),
        ("tls { verify_https_client = true }", "`tls.verify_https_client` needs `http = true`"),
        ("tls {\n http = true\n cert_file = \"c\"\n}", "a.hcl:2:9: `tls.http` needs both `cert_file` and `key_file`"),
        (
            "tls {\n http = true\n cert_file = \"c\"\n key_file = \"k\"\n verify_https_client = true\n}",
            "`tls.verify_https_client` needs `ca_file`",
        ),
        (
            "tls {\n http = true\n tls_cipher_suites = \"TLS_RSA_WITH_AES_128_CBC_SHA\"\n}",
            "`tls.tls_cipher_suites` leaves no cipher suite that is secure",
        ),
        (
            "data_dir = \"/d\"\nserver {\n enabled = true\n bootstrap_expect = 1\n encrypt = \"abc\"\n}",
            "`server.encrypt` must be 16, 24 or 32 random bytes",
        ),
        ("server { non_voting_server = true }", "`server.non_voting_server` is refused"),
        (
            "data_dir = \"/d\"\nserver {\n enabled = true\n bootstrap_expect = 1\n client_introduction { enforcement = \"always\" }\n}",
            "`server.client_introduction.enforcement` must be none, warn or strict",
        ),
        (
            "bind_addr = \"{{ GetPublicIP }}\"",
            "`bind_addr` cannot be resolved: \"{{ GetPublicIP }}\" matches no address",
        ),
        ("data_dir = \"relative\"", "must be an absolute path"),
        ("ports { http = 70000 }", "must be from 0 to 65535, not 70000"),
        ("log_level = \"loud\"", "must be one of trace, debug"),
    ] {
        let error = ConfigFiles::new().with("a.hcl", text).load().unwrap_err().to_string();
        assert!(error.contains(part), "{text}: {part:?} is missing in\n{error}");
    }
    let flag = flags(true, &[("-encrypt", "server.encrypt", "abc")]).unwrap_err().to_string();
    assert!(flag.contains("`server.encrypt` must be 16, 24 or 32"), "{flag}");
}

#[test]
fn disabled_features_are_not_rejected() {
    let text = format!("{SERVER}acl {{ enabled = false }}\ntls {{ http = false }}\ndisable_update_check = true\n");
    let text = text
        + "audit {\n enabled = false\n sink \"file\" { type = \"file\" }\n}\nkeyring \"awskms\" { active = false }\n";
    let agent = ConfigFiles::new().with("a.hcl", &text).load().unwrap();
    assert_eq!(agent.warnings, Vec::<String>::new());
}

#[test]
fn ignored_keys_and_blocks_cause_one_warning_each() {
    let server = SERVER.replace("}", "  min_heartbeat_ttl = \"30s\"\n}");
    let text = format!("{server}consul {{ name = \"eu\" }}\n");
    let files = ConfigFiles::new().with("a.hcl", &text);
    let warnings = files.load().unwrap().warnings;
    let shown: Vec<&str> = warnings.iter().map(|warning| warning.rsplit_once("a.hcl:").unwrap().1).collect();
    assert_eq!(
        shown,
        [
            "6:23: `server.min_heartbeat_ttl` has no effect: failure detection does not depend on the size of the cluster: \
             only `heartbeat_grace` sets how long a node may be silent",
            "8:1: `consul` has no effect: only the cluster `default` is used",
        ]
    );
}

#[test]
fn heartbeat_grace_sets_the_failure_detection() {
    let load = |grace: &str| {
        let server = SERVER.replace("}", &format!("  heartbeat_grace = \"{grace}\"\n}}"));
        ConfigFiles::new().with("a.hcl", &server).load()
    };
    let detection = load("45s").unwrap().server.unwrap().detection;
    let secs = std::time::Duration::from_secs;
    assert_eq!((detection.silence, detection.restart), (secs(45), secs(45)));
    assert_eq!(detection.beat_interval(), secs(3));
    assert!(load("10ms").unwrap_err().to_string().contains("must be at least 1s"));
}

#[test]
fn a_server_may_wait_for_others_to_name_it() {
    let text = "data_dir = \"/d\"\nserver {\n enabled = true\n bootstrap_expect = 3\n}";
    let warnings = ConfigFiles::new().with("a.hcl", text).load().unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("has no addresses of the others")), "{warnings:?}");
}

#[test]
fn an_incomplete_configuration_is_rejected() {
    for (text, part) in [
        ("data_dir = \"/d\"", "the agent is neither server nor client"),
        ("server { enabled = true }", "`data_dir` is missing"),
        ("data_dir = \"/d\"\nclient {\n min_dynamic_port = 30000\n max_dynamic_port = 20000\n}", "the range is empty"),
    ] {
        let files = ConfigFiles::new().with("a.hcl", text);
        let sources = Sources {
            files: files.1.clone(),
            flags: if text.contains("dynamic") {
                vec![Flag { name: "-client", key: "client.enabled", value: "true".into() }]
            } else {
                Vec::new()
            },
            ..Sources::default()
        };
        let error = load(&sources, &host()).unwrap_err().to_string();
        assert!(error.contains(part), "{text}: {part:?} is missing in\n{error}");
    }
    let missing = load(&Sources { files: vec!["/nowhere.hcl".into()], ..Sources::default() }, &host()).unwrap_err();
    assert!(missing.to_string().contains("cannot read /nowhere.hcl"), "{missing}");
}

#[test]
fn configuration_files_are_hcl_1() {
    let text = r#"
data_dir = "/d"
bind_addr = "127.0.0.1"
server { enabled = "1", bootstrap_expect = "1" }
client
{
  enabled = true
  options {
    "driver.allowlist"     = "raw_exec"
    driver.raw_exec.enable = "1"
  }
  meta { "rack.name" = "r1" }
  meta { "row" = 7 }
  chroot_env { "/bin" = "/bin" }
  host_volume "data" { path = "/srv", read_only = true }
}
client = { node_class = "big", servers = "10.0.0.1" }
plugin "raw_exec" { config { enabled = true } }
vault { default_identity { aud = ["x"] } }
"#;
    let agent = ConfigFiles::new().with("a.hcl", text).load().unwrap();
    assert_eq!(agent.server.unwrap().bootstrap_expect, 1);
    assert_eq!(agent.driver_allowlist, Some(BTreeSet::from(["raw_exec".to_owned()])));
    assert_eq!(agent.plugins["raw_exec"]["enabled"], true);
    assert_eq!(agent.chroot_env["/bin"], "/bin");
    let client = agent.client.unwrap();
    assert_eq!((client.meta["rack.name"].as_str(), client.meta["row"].as_str()), ("r1", "7"));
    assert_eq!((client.node_class.as_str(), client.servers), ("big", vec!["10.0.0.1:4647".to_owned()]));
    assert!(client.host_volumes["data"].read_only);
    assert!(agent.warnings.is_empty(), "{:?}", agent.warnings);
}

#[test]
fn address_templates_are_expanded() {
    let text = r#"
data_dir  = "/d"
bind_addr = "{{ GetInterfaceIP \"eth0\" }}"
advertise { rpc = "{{ GetPrivateIP }}:5000" }
server {
  enabled          = true
  bootstrap_expect = 3
  retry_join       = ["{{ GetPrivateIPs }}", "10.0.0.8"]
}
client {
  enabled           = true
  network_interface = "{{ GetDefaultInterfaces | attr \"name\" }}"
  host_network "lan" { cidr = "{{ GetPrivateInterfaces | attr \"network\" }}" }
}
"#;
    let agent = ConfigFiles::new().with("a.hcl", text).load().unwrap();
    assert_eq!(agent.http.listen, ["10.0.0.7:4646".parse::<SocketAddr>().unwrap()]);
    let server = agent.server.unwrap();
    assert_eq!((server.rpc_advertise.as_str(), server.rpc_bind.to_string()), ("10.0.0.7:5000", "10.0.0.7:4647".into()));
    assert_eq!(server.retry_join, ["10.0.0.7:4647", "10.0.0.8:4647"]);
    let client = agent.client.unwrap();
    assert_eq!(client.network_interface.as_deref(), Some("eth0"));
    assert_eq!(client.host_networks["lan"].cidr, "10.0.0.0/24");
}

#[test]
fn a_client_without_servers_starts_with_a_warning() {
    let text = "data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\nclient {\n enabled = true\n server_join { retry_join = [\"\"] }\n}";
    let agent = ConfigFiles::new().with("a.hcl", text).load().unwrap();
    assert_eq!(agent.client.unwrap().servers, Vec::<String>::new());
    assert!(agent.warnings[0].starts_with("this client has no servers"), "{:?}", agent.warnings);
}

#[test]
fn a_missing_interface_is_rejected() {
    let error = client("network_interface = \"wlan7\"").unwrap_err().to_string();
    assert!(error.contains("`client.network_interface` is \"wlan7\", but this machine has only eth0"), "{error}");
}

fn client(keys: &str) -> Result<orch_client::Config, Error> {
    let text = format!("{CLIENT}client {{\n enabled = true\n servers = [\"a\"]\n{keys}\n}}\n");
    ConfigFiles::new().with("a.hcl", &text).load().map(|agent| agent.client.unwrap())
}

const CLIENT: &str = "data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\n";

#[test]
fn the_http_connection_limit_applies_to_loopback_only_if_configured() {
    let limit =
        |text: &str| ConfigFiles::new().with("a.hcl", &format!("{SERVER}{text}")).load().map(|a| a.http.connections);
    assert_eq!(limit("").unwrap(), ConnectionLimit { per_client: 100, for_loopback: false });
    let given = limit("limits { http_max_conns_per_client = 5 }").unwrap();
    assert_eq!(given, ConnectionLimit { per_client: 5, for_loopback: true });
    let error = limit("limits { http_max_conn = 5 }").unwrap_err().to_string();
    assert!(error.contains("`limits` has no attribute `http_max_conn`"), "{error}");
}

#[test]
fn log_rotation_is_configurable() {
    let file = |text: &str| ConfigFiles::new().with("a.hcl", &format!("{SERVER}{text}")).load().unwrap().logging.file;
    assert_eq!(file(""), None);
    let default = file("log_file = \"/var/log/\"").unwrap();
    assert_eq!(default.path, PathBuf::from("/var/log/orch.log"));
    assert_eq!(
        (default.rotate_bytes, default.rotate_after, default.max_files),
        (0, Duration::from_secs(24 * 3600), None)
    );
    let text =
        "log_file = \"/x/a.log\"\nlog_rotate_bytes = 1000\nlog_rotate_duration = \"1h\"\nlog_rotate_max_files = ";
    let given = file(&format!("{text}4")).unwrap();
    assert_eq!((given.rotate_bytes, given.rotate_after, given.max_files), (1000, Duration::from_secs(3600), Some(4)));
    assert_eq!(file(&format!("{text}-1")).unwrap().max_files, Some(0), "-1 keeps none");
    assert_eq!(file(&format!("{text}0")).unwrap().max_files, None, "0 keeps all");
}

#[test]
fn leaving_the_cluster_is_configurable_per_signal() {
    for (text, expected) in [
        ("", (false, false)),
        ("leave_on_interrupt = true", (true, false)),
        ("leave_on_terminate = true", (false, true)),
    ] {
        let agent = ConfigFiles::new().with("a.hcl", &format!("{SERVER}{text}\n")).load().unwrap();
        assert_eq!((agent.leave_on_interrupt, agent.leave_on_terminate), expected, "{text}");
        assert_eq!(agent.warnings, Vec::<String>::new(), "{text}");
    }
}

/// Remove a key from these lists once its feature exists.
#[test]
fn the_table_rejects_only_these_keys() {
    let mut refused = Vec::new();
    let mut ignored = 0;
    let mut seen = BTreeSet::new();
    for section in keys::sections() {
        match section.contents {
            SectionContents::Keys(keys) => {
                for key in keys {
                    let path = if section.path.is_empty() {
                        key.name.to_owned()
                    } else {
                        format!("{}.{}", section.path, key.name)
                    };
                    assert!(seen.insert(path.clone()), "{path} is in the table twice");
                    match key.support {
                        Support::Refused(_) => refused.push(path),
                        Support::Ignored(why) => {
                            assert!(!why.ends_with('.') && why.len() > 10, "{path}: {why}");
                            ignored += 1;
                        }
                        Support::Supported(about) => {
                            assert!(!about.ends_with('.') && about.len() > 10, "{path}: {about}")
                        }
                        Support::Redundant => {}
                    }
                }
            }
            SectionContents::Ignored(..) => ignored += 1,
            SectionContents::Refused(_) => refused.push(section.path.to_owned()),
            SectionContents::Plugin => {}
        }
    }
    assert_eq!(refused, ["server.non_voting_server", "client.template.function_denylist", "sentinel",]);
    assert!(ignored > 50, "{ignored}");
}
