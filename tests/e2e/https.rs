//! The API over HTTPS, with certificates of `orch tls`, for `orch`, curl and Python.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::ensure;
use nix::sys::signal::Signal;
use orch_tests::api::HTTP_PORT;
use orch_tests::cli::{binary, output};
use orch_tests::{Agent, Cluster, Output, Role, address, jobs, wait_for};

use super::SOON;

/// Sends requests until its standard input ends, over old and new connections, and prints how many succeeded and failed.
const LOAD: &str = r#"
import http.client, ssl, sys, threading
host, port, authority = sys.argv[1], int(sys.argv[2]), sys.argv[3]
context = ssl.create_default_context(cafile=authority)
stop, results, errors = threading.Event(), [0, 0], []

def ask(connection):
    try:
        connection.request("GET", "/v1/status/leader")
        answer = connection.getresponse()
        answer.read()
        results[0 if answer.status == 200 else 1] += 1
    except Exception as error:
        results[1] += 1
        errors.append(repr(error))

def run(reuse):
    connection = http.client.HTTPSConnection(host, port, context=context, timeout=10)
    while not stop.is_set():
        ask(connection)
        if not reuse:
            connection.close()

threads = [threading.Thread(target=run, args=(n % 2 == 0,)) for n in range(4)]
[thread.start() for thread in threads]
sys.stdin.read()
stop.set()
[thread.join() for thread in threads]
print(*results, *errors)
"#;

/// Ends the monitor sooner.
const UPDATE: &str = "update {\n  min_healthy_time = \"100ms\"\n}";

/// `orch tls` with space-separated arguments, which writes into `dir`.
#[track_caller]
fn tls(dir: &Path, args: &str) {
    let made = output(Command::new(binary()).arg("tls").args(args.split(' ')).current_dir(dir));
    assert_eq!(made.status, Some(0), "{made:?}");
}

/// An agent with HTTPS, and certificates in its directory: its own and one for clients.
fn agent(cluster: &Cluster) -> Agent {
    let ip = address::claim();
    let mut agent = cluster.agent("dev", ip, Role::Dev, "");
    let dir = agent.dir.clone();
    tls(&dir, "ca create");
    tls(&dir, &format!("cert create -server -additional-ipaddress={ip}"));
    tls(&dir, "cert create -cli");
    agent.configure(&format!(
        "tls {{\n  http = true\n  ca_file = \"{0}/nomad-agent-ca.pem\"\n  cert_file = \"{0}/global-server-nomad.pem\"\n  \
         key_file = \"{0}/global-server-nomad-key.pem\"\n  verify_https_client = false\n}}\n",
        dir.display()
    ));
    agent.start();
    agent.api().wait_nodes(1, SOON);
    agent
}

/// Runs `orch` over HTTPS.
#[track_caller]
fn orch(agent: &Agent, args: &[&str], env: &[(&str, &str)]) -> Output {
    let mut command = Command::new(binary());
    command.args(args).current_dir(&agent.dir).env("NOMAD_ADDR", format!("https://{}:{HTTP_PORT}", agent.ip));
    output(command.envs(env.iter().copied()))
}

/// Runs curl with space-separated options and a path of the API. Returns status, protocol and body.
#[track_caller]
fn curl(agent: &Agent, options: &str, path: &str) -> Output {
    let options = options.split(' ').filter(|option| !option.is_empty());
    let mut command = Command::new("curl");
    command.args(["--silent", "--show-error", "--max-time", "20", "--write-out", " %{http_code} %{http_version}"]);
    output(command.args(options).arg(format!("https://{}:{HTTP_PORT}{path}", agent.ip)).current_dir(&agent.dir))
}

/// Sends SIGHUP and waits until the certificate has been reloaded.
#[track_caller]
fn reload(agent: &Agent) {
    let reloads = || agent.log().matches("HTTPS certificate reloaded").count();
    let before = reloads();
    agent.signal(Signal::SIGHUP);
    wait_for("the certificate is reloaded", SOON, || {
        ensure!(reloads() > before, "{}", agent.log());
        Ok(())
    });
}

#[test]
fn the_built_in_ca_issues_the_certificates_of_a_running_server_and_a_new_client() {
    let mut cluster = Cluster::builder().servers(1).start();
    let authority = cluster.dir().join("ca.pem");
    fs::write(&authority, cluster.cli().ok(["tls", "ca", "show"])).unwrap();
    let mut client = cluster.next_client("");
    let server = &mut cluster.servers[0];
    server.terminate();
    for agent in [&mut *server, &mut client] {
        agent.configure("tls { http = true }\n");
        agent.start();
    }
    // Returns the issuer of the certificate, once curl accepts it.
    let issuer = |agent: &Agent| {
        wait_for("HTTPS works", SOON, || {
            let answer = curl(agent, &format!("--verbose --cacert {}", authority.display()), "/v1/nodes");
            ensure!(answer.stdout.contains("\"ready\"") && answer.stdout.ends_with(" 200 2"), "{answer:?}");
            Ok(answer.stderr.lines().find(|line| line.contains("issuer:")).map(str::to_owned))
        })
    };
    let before = issuer(server);
    assert!(before.as_ref().is_some_and(|line| line.contains("orch cluster")), "{before:?}");
    assert_eq!(issuer(&client), before);
    server.cli().ok(["tls", "ca", "rotate"]);
    wait_for("the client serves a certificate of the next CA", SOON, || {
        ensure!(issuer(&client) != before);
        Ok(())
    });
}

#[test]
fn commands_and_other_clients_use_the_api_over_https() {
    let cluster = Cluster::empty();
    let agent = agent(&cluster);
    let trust = [("NOMAD_CACERT", "nomad-agent-ca.pem")];
    let ok = |args: &[&str]| {
        let done = orch(&agent, args, &trust);
        assert_eq!(done.status, Some(0), "{done:?}");
        done.stdout
    };
    // With the monitor, a stream of logs and an upgraded connection.
    let job = cluster.write_job(&jobs::shell("quick", 1, "echo over https; exec sleep 1000", UPDATE));
    assert!(ok(&["job", "run", &job.display().to_string()]).contains("finished"));
    let alloc = agent.api().wait_running("quick", 1, SOON).remove(0).id;
    assert_eq!(ok(&["alloc", "logs", &alloc]), "over https\n");
    assert_eq!(ok(&["alloc", "exec", "-t=false", "-i=false", &alloc, "/bin/echo", "inside"]), "inside\n");
    let node = agent.api().get(&format!("/v1/node/{}", agent.node_id(&agent.api()))).unwrap();
    assert_eq!(node["TLSEnabled"], true);

    let ca = "--cacert nomad-agent-ca.pem";
    assert!(curl(&agent, ca, "/v1/status/leader").stdout.ends_with(" 200 2"), "HTTP/2 is not the first choice");
    let old = curl(
        &agent,
        &format!("{ca} --http1.1"),
        &format!("/v1/client/fs/logs/{alloc}?task=main&type=stdout&plain=true"),
    );
    assert_eq!(old.stdout, "over https\n 200 1.1");
    // A page whose name is rebound to the agent's address, and one that posts a job.
    assert!(curl(&agent, &format!("{ca} -H Host:evil.example"), "/v1/jobs").stdout.ends_with(" 403 2"));
    assert!(
        curl(&agent, &format!("{ca} -H Origin:https://evil.example -X POST"), "/v1/jobs").stdout.ends_with(" 403 2")
    );

    for (env, part) in [
        (&[][..], "signed by an authority that this machine does not know: name the authority's file with -ca-cert"),
        (&[trust[0], ("NOMAD_TLS_SERVER_NAME", "other.example")], "is for server.global.nomad, localhost, "),
        (&[("NOMAD_CACERT", "missing.pem")], "cannot read missing.pem"),
        (&[trust[0], ("ORCH_ADDR", &format!("https://{}:4647", agent.ip))], "this is not the port of the API"),
    ] {
        let refused = orch(&agent, &["job", "status"], env);
        assert!(refused.status == Some(1) && refused.stderr.contains(part), "{refused:?}");
    }
    assert_eq!(orch(&agent, &["job", "status", "-tls-skip-verify"], &[]).status, Some(0));
}

#[test]
fn a_reload_can_demand_client_certificates() {
    let cluster = Cluster::empty();
    let agent = agent(&cluster);
    let config = agent.dir.join("agent.hcl");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace("verify_https_client = false", "verify_https_client = true")).unwrap();
    reload(&agent);

    let trust = [("ORCH_CACERT", "nomad-agent-ca.pem")];
    let refused = orch(&agent, &["job", "status"], &trust);
    assert!(refused.stderr.contains("it accepts only clients with a certificate"), "{refused:?}");
    let identity = [("ORCH_CLIENT_CERT", "global-cli-nomad.pem"), ("ORCH_CLIENT_KEY", "global-cli-nomad-key.pem")];
    assert_eq!(orch(&agent, &["job", "status"], &[&trust[..], &identity].concat()).status, Some(0));
    let ca = "--cacert nomad-agent-ca.pem";
    assert!(curl(&agent, ca, "/v1/jobs").stdout.ends_with(" 000 0"));
    let with = format!("{ca} --cert global-cli-nomad.pem --key global-cli-nomad-key.pem");
    assert!(curl(&agent, &with, "/v1/jobs").stdout.ends_with(" 200 2"));
    // Plain HTTP would be a way around the certificate.
    let plain = agent.api().get_text("/v1/jobs").unwrap();
    assert!(plain.contains("use https://"), "{plain}");
}

#[test]
fn a_hundred_reloads_under_load_fail_no_request() {
    let cluster = Cluster::empty();
    let agent = agent(&cluster);
    let certificate = "global-server-nomad.pem";
    let key = "global-server-nomad-key.pem";
    let pairs: Vec<(String, Vec<u8>, Vec<u8>)> = (0..2)
        .map(|_| {
            let read = |name: &str| fs::read(agent.dir.join(name)).unwrap();
            let pair = (orch(&agent, &["tls", "cert", "info", certificate], &[]).stdout, read(certificate), read(key));
            fs::remove_file(agent.dir.join(certificate)).unwrap();
            fs::remove_file(agent.dir.join(key)).unwrap();
            tls(&agent.dir, &format!("cert create -server -additional-ipaddress={}", agent.ip));
            pair
        })
        .collect();
    assert_ne!(pairs[0].0, pairs[1].0);

    let mut load = Command::new("python3");
    load.args(["-c", LOAD, &agent.ip.to_string(), &HTTP_PORT.to_string(), "nomad-agent-ca.pem"]);
    load.current_dir(&agent.dir).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut load = load.spawn().unwrap();
    for (_, new, new_key) in pairs.iter().cycle().take(100) {
        fs::write(agent.dir.join(certificate), new).unwrap();
        fs::write(agent.dir.join(key), new_key).unwrap();
        reload(&agent);
    }
    drop(load.stdin.take());
    let results = load.wait_with_output().unwrap().stdout;
    let results = String::from_utf8(results).unwrap();
    let (succeeded, failed) = results.trim().split_once(' ').unwrap();
    assert_eq!(failed, "0", "{results}");
    assert!(succeeded.parse::<u32>().unwrap() > 100, "{results}");

    // A file that does not match the other leaves the certificate in use.
    fs::write(agent.dir.join(key), &pairs[0].2).unwrap();
    agent.signal(Signal::SIGHUP);
    wait_for("the mismatch is logged", Duration::from_secs(10), || {
        ensure!(agent.log().contains("does not match"), "it is not");
        Ok(())
    });
    assert!(curl(&agent, "--cacert nomad-agent-ca.pem", "/v1/status/leader").stdout.ends_with(" 200 2"));
}
