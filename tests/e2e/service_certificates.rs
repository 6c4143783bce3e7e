//! Certificates for services, from files and from a certificate authority of the test's own.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};
use orch_tests::http::Connection;
use orch_tests::{Cluster, Role, address, wait_for};

use super::SOON;

const HOST: &str = "shop.example.com";

/// The key of the external account binding `customer`.
const HMAC_KEY: &str = "YSBrZXkgb2YgdGhlIGN1c3RvbWVyLCAzMiBieXRlcy4";

/// Processes that end with the test.
struct Processes(Vec<Child>);

impl Drop for Processes {
    fn drop(&mut self) {
        for process in &mut self.0 {
            // It may have ended by itself.
            drop(process.kill());
            drop(process.wait());
        }
    }
}

/// Starts the authority, and name servers that send it to this address. Returns them with its URL.
fn start_authority(dir: &Path, ip: Ipv4Addr, needs_binding: bool) -> (Processes, String) {
    let file = |name: &str| dir.join(name).display().to_string();
    let names = format!("subjectAltName=IP:{ip}");
    // An authority that starts again keeps the certificate of its own address.
    if !dir.join("ca.pem").exists() {
        let made = Command::new("openssl")
            .args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2"])
            .args(["-subj", "/CN=test", "-addext", &names])
            .args([
                "-addext",
                "basicConstraints=critical,CA:FALSE",
                "-keyout",
                &file("ca.key"),
                "-out",
                &file("ca.pem"),
            ])
            .output()
            .unwrap();
        assert!(made.status.success(), "{made:?}");
    }
    let config = serde_json::json!({ "pebble": {
        "listenAddress": format!("{ip}:14000"),
        "managementListenAddress": format!("{ip}:15000"),
        "certificate": file("ca.pem"),
        "privateKey": file("ca.key"),
        "httpPort": 8080,
        "tlsPort": 8443,
        "externalAccountBindingRequired": needs_binding,
        "externalAccountMACKeys": { "customer": HMAC_KEY },
    } });
    fs::write(dir.join("pebble.json"), config.to_string()).unwrap();
    let run = |program: &str, args: &[&str]| {
        let log = fs::File::create(dir.join(format!("{program}.log"))).unwrap();
        let mut command = Command::new(program);
        // Otherwise it waits some seconds before each check, as authorities do that are busy.
        command.args(args).env("PEBBLE_VA_NOSLEEP", "1").stdin(Stdio::null());
        command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()
    };
    let dns = format!("{ip}:8053");
    let management = format!("{ip}:8055");
    let names = ["-defaultIPv4", &ip.to_string(), "-defaultIPv6", "", "-dns01", &dns, "-management", &management];
    let names = [&names[..], &["-http01", "", "-https01", "", "-tlsalpn01", ""]].concat();
    let names = run("pebble-challtestsrv", &names);
    let authority = run("pebble", &["-config", &file("pebble.json"), "-dnsserver", &dns]);
    let processes = Processes(vec![names, authority]);
    // After a refused connection, the leader waits for minutes.
    wait_for("the authority listens", SOON, || Ok(std::net::TcpStream::connect((ip, 14_000))?));
    (processes, format!("https://{ip}:14000/dir"))
}

/// The name of those who have signed the certificate for the shop.
fn issuer(edge: SocketAddr) -> anyhow::Result<String> {
    let shown = Command::new("openssl")
        .args(["s_client", "-connect", &edge.to_string(), "-servername", HOST, "-verify_quiet"])
        .stdin(Stdio::null())
        .output()?;
    let text = String::from_utf8_lossy(&shown.stdout).into_owned();
    let line = text.lines().find_map(|line| line.strip_prefix("issuer="));
    line.map(str::to_owned).with_context(|| format!("no certificate: {text}"))
}

/// The name `websecure` alone would mean TLS. The certificate is for no name that the test asks for.
const ENTRY_POINTS: &str = r#"
ingress {
  entrypoint "files" {
    address   = "HOST:8441"
    cert_file = "DIR/own.pem"
    key_file  = "DIR/own.key"
  }
  entrypoint "encrypted" {
    address = "HOST:8442"
    tls     = true
  }
  entrypoint "websecure" {
    address = "HOST:8443"
    tls     = false
  }
}
"#;

#[test]
fn an_entry_point_has_tls_and_a_certificate_as_its_block_says() {
    let cluster = Cluster::empty();
    let ip = address::claim();
    let mut agent = cluster.agent("both", ip, Role::Both, "");
    let own = rcgen::generate_simple_self_signed(["other.example".to_owned()]).unwrap();
    fs::write(agent.dir.join("own.pem"), own.cert.pem()).unwrap();
    fs::write(agent.dir.join("own.key"), own.signing_key.serialize_pem()).unwrap();
    agent.configure(&ENTRY_POINTS.replace("HOST", &ip.to_string()).replace("DIR", agent.dir.to_str().unwrap()));
    agent.start();
    wait_for("the entry point without TLS answers", SOON, || {
        Connection::open((ip, 8443).into(), SOON)?.send("GET", "/", b"")
    });
    for (port, expected) in [(8441, "rcgen self signed cert"), (8442, "orch ingress")] {
        wait_for("the entry point has its certificate", SOON, || {
            let issuer = issuer((ip, port).into())?;
            ensure!(issuer.contains(expected), "{port}: {issuer}");
            Ok(())
        });
    }
}

#[test]
fn a_service_gets_a_certificate_by_http_and_by_tls() {
    let own_rule = format!("traefik.http.routers.shop.rule=Host(`{HOST}`)");
    // Its name is in its tags, or in the default rule of the node.
    for (challenge, tag, domain) in
        [("http-01", &*own_rule, "example.org"), ("tls-alpn-01", "traefik.enable=true", "example.com")]
    {
        let cluster = Cluster::empty();
        let ip = address::claim();
        let needs_binding = challenge == "tls-alpn-01";
        let (authority, directory) = start_authority(cluster.dir(), ip, needs_binding);
        let ca = cluster.dir().join("ca.pem");
        let acme = format!(
            "server {{\n  acme {{\n    directory = \"{directory}\"\n    ca_file   = \"{}\"\n    challenge = \"{challenge}\"\n  }}\n}}\n",
            ca.display()
        );
        let mut agent = cluster.agent("both", ip, Role::Both, "");
        let binding = format!("acme {{\n    eab_key_id = \"customer\"\n    eab_hmac_key = \"{HMAC_KEY}\"");
        agent.configure(&if needs_binding { acme.replace("acme {", &binding) } else { acme });
        agent.configure(&format!(
            "ingress {{\n  entrypoint \"web\" {{\n    address = \"{ip}:8080\"\n  }}\n  entrypoint \"websecure\" {{\n    address = \
             \"{ip}:8443\"\n  }}\n  default_rule = \"Host(`{{{{ .Name }}}}.{domain}`)\"\n}}\n"
        ));
        agent.start();
        agent.api().wait_nodes(1, SOON);
        let job = orch_tests::jobs::web("shop", 1).replace(
            "task \"server\"",
            &format!(
                "service {{\n  name = \"shop\"\n  port = \"http\"\n  tags = [\"{tag}\", \
                 \"traefik.http.routers.shop.tls.certresolver=any\"]\n}}\ntask \"server\""
            ),
        );
        cluster.run_job_on(&agent, &job);
        wait_for("the certificate is used", SOON, || {
            let issuer = issuer((ip, 8443).into())?;
            ensure!(issuer.contains("Pebble"), "{issuer}\n{}", agent.log());
            Ok(())
        });
        let stored = agent.cli().ok(["var", "list", "ingress/"]);
        agent.cli().ok(["var", "get", "ingress/certificates/shop_example_com"]);
        assert!(!stored.contains("ingress/orders/"), "{stored}");

        // It forgets all accounts.
        drop(authority);
        let _authority = start_authority(cluster.dir(), ip, needs_binding);
        agent.cli().ok(["var", "purge", "ingress/certificates/shop_example_com"]);
        wait_for("a new account gets a certificate", SOON, || {
            ensure!(agent.cli().ok(["var", "list", "ingress/"]).contains("certificates/"), "{}", agent.log());
            Ok(())
        });
    }
}
