//! `orch migrate` from a second orch, and from Nomad if the peers are to be asked.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::{fs, thread};

use anyhow::ensure;
use orch_tests::api::text;
use orch_tests::nomad::Nomad;
use orch_tests::{Agent, Api, Cli, Cluster, Output, Role, address, cli, jobs, wait_for};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{data_file, instance};
use crate::SOON;

const SOURCE_TOKEN: &str = "00000000-0000-0000-0000-00000000f404";
const TARGET_TOKEN: &str = "00000000-0000-0000-0000-000000000704";
/// In `NOMAD_TOKEN`, where it might be meant for either side.
const AMBIENT_TOKEN: &str = "00000000-0000-0000-0000-00000000a3b1";
const SECRET: &str = "open-sesame";
const ACL: &str = "acl { enabled = true }\n";
/// The source accepts a priority that the target refuses.
const SOURCE_CONFIG: &str = "acl { enabled = true }\nserver { job_max_priority = 200 }\n";
/// More than one page.
const MANY: usize = 105;

const FIRST_RUN: &str = "\
copied      namespace apps
present     namespace default
copied      node pool edge
skipped     policy anonymous
copied      policy reader
copied      role readers
skipped     token *
skipped     setting MemoryOversubscriptionEnabled
copied      variable held@default
skipped     variable lock@default
differs     variable nomad/jobs/guarded@default
copied      job web@apps
copied      job guarded@default
copied      job nightly@default
copied      job once@default
copied      job report@default
differs     job taken@default
refused     job urgent@default
copied      job worker@default
skipped     job report/*@default";

/// A proxy that keeps all requests.
struct Recorder {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<u8>>>,
}

impl Recorder {
    fn start(upstream: SocketAddr) -> Self {
        let listener = TcpListener::bind((address::claim(), 0)).unwrap();
        let recorder = Self { address: listener.local_addr().unwrap(), requests: Arc::default() };
        let requests = Arc::clone(&recorder.requests);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let requests = Arc::clone(&requests);
                thread::spawn(move || Self::relay(client, upstream, &requests));
            }
        });
        recorder
    }

    fn relay(mut client: TcpStream, upstream: SocketAddr, requests: &Mutex<Vec<u8>>) -> io::Result<()> {
        let mut server = TcpStream::connect(upstream)?;
        client.set_nodelay(true).and_then(|()| server.set_nodelay(true))?;
        let mut from = server.try_clone()?;
        let mut to = client.try_clone()?;
        thread::spawn(move || io::copy(&mut from, &mut to));
        let mut buffer = [0; 8192];
        while let length @ 1.. = client.read(&mut buffer)? {
            requests.lock().extend(&buffer[..length]);
            server.write_all(&buffer[..length])?;
        }
        server.shutdown(Shutdown::Both)
    }

    fn requests(&self) -> String {
        String::from_utf8_lossy(&self.requests.lock()).into_owned()
    }
}

fn start_orch(cluster: &Cluster, name: &str, config: &str) -> Agent {
    let mut agent = cluster.agent(name, address::claim(), Role::Dev, "");
    agent.configure(config);
    agent.start();
    agent
}

fn bootstrap(api: Api, token: &'static str) -> Api {
    wait_for("there is a leader", SOON, || api.leader());
    api.put("/v1/acl/bootstrap", &json!({"BootstrapSecret": token})).unwrap();
    let api = api.with_token(token).with_timeout(SOON);
    api.wait_nodes(1, SOON);
    api
}

#[track_caller]
fn write(api: Api, method: &str, path: &str, body: &Value) {
    let response = api.send(method, path, body).unwrap();
    assert_eq!(response.status, 200, "{path}: {}", response.text());
}

fn put_variable(api: Api, namespace: &str, path: &str, value: &str) {
    write(api, "PUT", &format!("/v1/var/{path}?namespace={namespace}"), &json!({"Items": {"password": value}}));
}

/// Registers a sleeping job with these fields of its own.
fn register(api: Api, id: &str, fields: &Value) {
    let mut job = jobs::sleeper(id);
    job.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    if id == "once" {
        job["TaskGroups"][0]["Tasks"][0]["Config"]["args"] = json!(["0"]);
    }
    api.register(&job).unwrap();
}

/// Fills the source. Returns the ID of the dispatched job.
fn fill(source: Api) -> String {
    write(source, "PUT", "/v1/namespace/apps", &json!({"Name": "apps", "Meta": {"team": "shop"}}));
    write(source, "PUT", "/v1/node/pool/edge", &json!({"Name": "edge", "Description": "Shops"}));
    for (name, rules) in
        [("reader", r#"namespace "apps" { policy = "read" }"#), ("anonymous", "node { policy = \"read\" }")]
    {
        write(source, "PUT", &format!("/v1/acl/policy/{name}"), &json!({"Name": name, "Rules": rules}));
    }
    write(source, "PUT", "/v1/acl/role", &json!({"Name": "readers", "Policies": [{"Name": "reader"}]}));
    write(source, "PUT", "/v1/acl/token", &json!({"Type": "client", "Policies": ["reader"]}));
    let mut scheduler = source.get("/v1/operator/scheduler/configuration").unwrap()["SchedulerConfig"].take();
    scheduler["MemoryOversubscriptionEnabled"] = json!(true);
    write(source, "PUT", "/v1/operator/scheduler/configuration", &scheduler);
    (0..MANY).for_each(|n| put_variable(source, "apps", &format!("many/{n}"), SECRET));
    put_variable(source, "default", "nomad/jobs/guarded", SECRET);
    let lock = json!({"TTL": "1h", "LockDelay": "10s"});
    write(source, "PUT", "/v1/var/held?lock-acquire", &json!({"Items": {"password": SECRET}, "Lock": lock}));
    write(source, "PUT", "/v1/var/lock?lock-acquire", &json!({"Lock": lock}));
    for (file, variables) in [("web.hcl", format!("greeting = {SECRET:?}")), ("worker.hcl", String::new())] {
        let hcl = fs::read_to_string(data_file("migrate").join(file)).unwrap();
        let job = source.put("/v1/jobs/parse", &json!({"JobHCL": hcl, "Variables": variables})).unwrap();
        let submission = json!({"Source": hcl, "Format": "hcl2", "Variables": variables});
        write(source, "PUT", "/v1/jobs", &json!({"Job": job, "Submission": submission}));
    }
    register(
        source,
        "nightly",
        &json!({"Type": "batch", "Periodic": {"Enabled": true, "Spec": "0 0 0 1 1 * 2099", "SpecType": "cron"}}),
    );
    register(source, "report", &json!({"Type": "batch", "ParameterizedJob": {}}));
    register(source, "once", &json!({"Type": "batch"}));
    register(source, "guarded", &json!({"Stop": true}));
    register(source, "taken", &json!({"Stop": true, "Meta": {"password": SECRET}}));
    register(source, "urgent", &json!({"Stop": true, "Priority": 150}));
    let child = text(&source.put("/v1/job/report/dispatch", &json!({"JobID": "report"})).unwrap()["DispatchedJobID"]);
    source.wait_running("worker", 1, SOON);
    source.wait_running(&child, 1, SOON);
    wait_ended(source, "once");
    child
}

fn wait_ended(api: Api, job: &str) {
    wait_for(&format!("{job} has ended"), SOON, || {
        ensure!(api.get(&format!("/v1/job/{job}"))?["Status"] == "dead");
        ensure!(api.allocs(job)?.iter().all(|alloc| alloc.client == "complete"));
        Ok(())
    });
}

fn stop(api: Api, job: &str) {
    write(api, "DELETE", &format!("/v1/job/{job}"), &Value::Null);
    wait_ended(api, job);
}

/// Runs the command in a shell that is set up for both programs.
fn migrate(from: &str, source_token: &str, target: SocketAddr, flags: &[&str]) -> Output {
    let mut command = Cli::new(&format!("http://{target}")).command(["migrate", "-from", from]);
    command.args(flags).env("ORCH_TOKEN", TARGET_TOKEN).env("ORCH_FROM_TOKEN", source_token);
    let output = cli::output(command.env("NOMAD_TOKEN", AMBIENT_TOKEN).env("NOMAD_NAMESPACE", "ambient"));
    for secret in [SECRET, SOURCE_TOKEN, TARGET_TOKEN] {
        assert!(!output.stdout.contains(secret) && !output.stderr.contains(secret), "{output:?}");
    }
    output
}

/// The lines with an outcome that have `part` in them, without those of the many variables.
fn outcomes(output: &Output, part: &str) -> String {
    let lines = output.stdout.lines().take_while(|line| !line.is_empty());
    let lines = lines.filter(|line| !line.starts_with(' ') && !line.contains("many/") && line.contains(part));
    lines.collect::<Vec<_>>().join("\n")
}

#[track_caller]
fn assert_outcomes(output: &Output, expected: &[&str]) {
    for line in expected {
        assert!(output.stdout.lines().any(|printed| printed == *line), "{line}\n{}{}", output.stdout, output.stderr);
    }
}

fn move_in(cluster: &Cluster, target_name: &str, source: Api) {
    let agent = start_orch(cluster, target_name, ACL);
    let source = bootstrap(source, SOURCE_TOKEN);
    let target = bootstrap(agent.api(), TARGET_TOKEN);
    let child = fill(source);
    put_variable(target, "default", "nomad/jobs/guarded", "mine");
    register(target, "taken", &json!({"Stop": true}));
    let to_source = Recorder::start(source.address());
    let to_target = Recorder::start(target.address());
    let run =
        |flags: &[&str]| migrate(&format!("http://{}", to_source.address), SOURCE_TOKEN, to_target.address, flags);

    let dry = run(&["-dry-run"]);
    assert_eq!((dry.status, outcomes(&dry, "").as_str()), (Some(2), FIRST_RUN), "{dry:?}");
    let is_write =
        |line: &&str| line.contains("PUT /") && !line.contains("/v1/validate/job") && !line.contains("/plan");
    assert_eq!(to_target.requests().lines().find(is_write), None);
    let first = run(&[]);
    assert_eq!(format!("{}\nThis was a dry run: nothing was written.\n", first.stdout), dry.stdout);
    for note in ["priority", "differs in: Meta[password]", "differs in: Items", "without its lock", "is open to all"] {
        assert!(first.stdout.contains(note), "{note}: {}", first.stdout);
    }
    assert!(!first.stdout.contains("does not know the field"), "{}", first.stdout);
    assert_copied(target);

    let early = run(&["-start"]);
    assert_outcomes(
        &early,
        &["present     variable many/0@apps", "present     role readers", "present     policy reader"],
    );
    assert_outcomes(&early, &["waiting     job nightly@default", "waiting     job worker@default"]);
    assert_eq!(outcomes(&early, "started") + &outcomes(&early, "copied"), "");

    for job in ["worker", "nightly", "report"] {
        stop(source, job);
    }
    let started = run(&["-start", "-namespace=default"]);
    assert_eq!(outcomes(&started, "started"), "started     job nightly@default\nstarted     job worker@default");
    assert_eq!(outcomes(&started, "waiting"), "waiting     job guarded@default\nwaiting     job report@default");
    assert_eq!(outcomes(&started, "apps"), "");
    target.wait_running("worker", 1, SOON);
    assert_eq!(target.get("/v1/job/worker").unwrap()["TaskGroups"][0]["Scaling"]["Enabled"], true);
    assert_eq!(target.get("/v1/job/once").unwrap()["Stop"], true);

    stop(source, &child);
    stop(target, "worker");
    write(target, "DELETE", "/v1/job/nightly?purge=true", &Value::Null);
    let last = run(&["-start", "-namespace=default"]);
    assert_eq!(outcomes(&last, "started"), "started     job nightly@default\nstarted     job report@default");
    assert_eq!(
        ["nightly", "worker"].map(|job| target.get(&format!("/v1/job/{job}")).unwrap()["Stop"] == true),
        [false, true]
    );
    assert_eq!(run(&["-namespace=apps"]).status, Some(0));

    let at_source = to_source.requests();
    let at_target = to_target.requests();
    assert_eq!(at_source.split_terminator("\r\n\r\n").find(|request| !request.starts_with("GET ")), None);
    let tokens_in = |requests: &str| [SOURCE_TOKEN, TARGET_TOKEN, AMBIENT_TOKEN].map(|token| requests.contains(token));
    assert_eq!([tokens_in(&at_source), tokens_in(&at_target)], [[true, false, false], [false, true, false]]);

    let reader = source.put("/v1/acl/token", &json!({"Type": "client", "Policies": ["reader"]})).unwrap();
    let partial = migrate(&format!("http://{}", source.address()), &text(&reader["SecretID"]), target.address(), &[]);
    assert_outcomes(&partial, &["unreadable  token of Nomad", "present     job web@apps"]);
    assert_eq!(partial.status, Some(2));

    write(source, "DELETE", "/v1/job/web?namespace=apps&purge=true", &Value::Null);
    let orphaned = run(&["-start", "-dry-run", "-namespace=apps"]);
    assert_eq!((orphaned.status, outcomes(&orphaned, "job").as_str()), (Some(2), "waiting     job web@apps"));
    assert!(orphaned.stdout.contains("Nomad no longer lists it"), "{orphaned:?}");
}

fn assert_copied(target: Api) {
    let get = |path: &str| target.get(path).unwrap();
    assert_eq!(get("/v1/namespace/apps")["Meta"]["team"], "shop");
    assert_eq!(get("/v1/node/pool/edge")["Description"], "Shops");
    assert_eq!(get("/v1/acl/role/name/readers")["Policies"][0]["Name"], "reader");
    assert!(target.get("/v1/acl/policy/anonymous").is_err());
    assert_eq!(get("/v1/vars?namespace=apps").as_array().unwrap().len(), MANY);
    let held = get("/v1/var/held");
    assert_eq!((&held["Items"]["password"], &held["Lock"]), (&json!(SECRET), &Value::Null));
    assert_eq!(get("/v1/var/nomad/jobs/guarded")["Items"]["password"], "mine");
    assert_eq!(get("/v1/job/taken")["Meta"], Value::Null);
    assert!(get("/v1/jobs?namespace=*").as_array().unwrap().iter().all(|job| job["Stop"] == true));
    let tasks = get("/v1/job/web?namespace=apps")["TaskGroups"][0]["Tasks"].take();
    assert_eq!((tasks.as_array().unwrap().len(), &tasks[0]["Env"]["GREETING"]), (1, &json!(SECRET)));
    let submission = get("/v1/job/web/submission?namespace=apps&version=0");
    assert_eq!(text(&submission["Source"]), fs::read_to_string(data_file("migrate/web.hcl")).unwrap());
}

#[test]
fn a_cluster_is_copied_and_its_jobs_start_once_they_have_ended_there() {
    let cluster = Cluster::empty();
    if let Some(nomad) = Nomad::start(&cluster, "c1", &["-dev"], SOURCE_CONFIG) {
        move_in(&cluster, "from-nomad", nomad.api());
    }
    move_in(&cluster, "from-orch", start_orch(&cluster, "source", SOURCE_CONFIG).api());
}

fn move_in_beside_a_canary(source: Api, target: Api) {
    source.wait_nodes(1, SOON);
    for version in 0..2 {
        let mut job = jobs::sleeper("web");
        job["TaskGroups"][0]["Update"] = json!({"Canary": 1, "MinHealthyTime": 1});
        job["TaskGroups"][0]["Tasks"][0]["Env"] = json!({"VERSION": version.to_string()});
        source.register(&job).unwrap();
        wait_for("the first version is stable, and the second has a deployment", SOON, || {
            let deployment = source.get("/v1/job/web/deployment")?;
            ensure!(deployment["JobVersion"] == version && (version == 1 || deployment["Status"] == "successful"));
            Ok(())
        });
    }
    stop(source, "web");
    let started = migrate(&format!("http://{}", source.address()), "", target.address(), &["-start"]);
    assert_outcomes(&started, &["started     job web@default"]);
    assert!(started.stdout.contains("version 0 is taken"), "{started:?}");
    assert_eq!(target.get("/v1/job/web").unwrap()["TaskGroups"][0]["Tasks"][0]["Env"]["VERSION"], "0");
}

#[test]
fn a_canary_that_was_not_promoted_is_not_started() {
    let cluster = Cluster::empty();
    if let Some(nomad) = Nomad::start(&cluster, "c1", &["-dev"], "") {
        move_in_beside_a_canary(nomad.api(), start_orch(&cluster, "from-nomad", "").api());
    }
    move_in_beside_a_canary(start_orch(&cluster, "source", "").api(), start_orch(&cluster, "from-orch", "").api());
}

#[test]
fn a_target_that_is_not_orch_gets_no_token() {
    let other = Recorder::start(instance::start(address::claim()));
    let refused = migrate(&format!("http://{}", address::claim()), SOURCE_TOKEN, other.address, &[]);
    assert!(refused.status == Some(1) && refused.stderr.contains("is not orch"), "{refused:?}");
    assert!(!other.requests().to_lowercase().contains("token"), "{}", other.requests());
}

#[test]
fn each_side_has_its_own_tls_settings() {
    let cluster = Cluster::empty();
    let ip = address::claim();
    for arguments in ["tls ca create", "tls cert create -server"] {
        assert_eq!(cli::output(Cli::new("").command(arguments.split(' ')).current_dir(cluster.dir())).status, Some(0));
    }
    let [ca, cert, key] = ["nomad-agent-ca.pem", "global-server-nomad.pem", "global-server-nomad-key.pem"]
        .map(|name| cluster.dir().join(name).display().to_string());
    let mut source = cluster.agent("source", ip, Role::Dev, "");
    source.configure(&format!("tls {{\nhttp = true\nca_file = {ca:?}\ncert_file = {cert:?}\nkey_file = {key:?}\n}}\n"));
    source.start();
    source.api().wait_nodes(1, SOON);
    put_variable(source.api(), "default", "db", SECRET);
    let target = cluster.dev();
    let run = |flags: &[&str]| migrate(&format!("https://{ip}"), "", target.api().address(), flags);

    let untrusted = run(&[]);
    assert!(untrusted.status == Some(1) && untrusted.stderr.contains("-from-ca-cert"), "{untrusted:?}");
    let copied = run(&["-from-ca-cert", &ca, "-from-tls-server-name", "server.global.nomad"]);
    assert_eq!(
        (copied.status, outcomes(&copied, "copied").as_str()),
        (Some(0), "copied      variable db@default"),
        "{copied:?}"
    );
}
