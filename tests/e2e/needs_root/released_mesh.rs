//! The client, the trash, the repository and the receivers of the first cluster in `tests/released/9ba75275`.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use orch_tests::api::{Alloc, text};
use orch_tests::lan::{Lan, shell};
use orch_tests::processes::Running;
use orch_tests::{Agent, Api, Cluster, processes, wait_for};
use serde_json::{Value, json};

use super::site::{CURL, in_task, wait_for_output};
use crate::SOON;
use crate::released::meshed::{orch, start_from_backup};
use crate::released::secured::allocs_with_status;
use crate::released::{MESHED, sorted};

/// The addresses that the agents, and the repository and receivers, had. Each test has a network of its own.
const SERVER: Ipv4Addr = Ipv4Addr::new(127, 77, 1, 1);
const CLIENT: Ipv4Addr = Ipv4Addr::new(127, 77, 1, 2);
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(127, 7, 7, 7);

/// Records of volumes have this path, so each test mounts its own there.
const DISKS: &str = "/run/released/disks";
/// Has the trash of sticky disks. On a disk that is nearly full, the node would empty it.
const ALLOCS: &str = "/run/released/alloc";

/// Gives this thread a network of its own, and the volumes and the repository at their paths.
fn enter_machine() -> Lan {
    let lan = Lan::enter().unwrap();
    processes::isolate_mounts().unwrap();
    shell("mount -t tmpfs -o mode=755 none /run").unwrap();
    MESHED.unpack("disks", Path::new(DISKS));
    lan
}

/// Adds the running `server` and the old client to `cluster`. The client is not started.
fn add_agents(cluster: &mut Cluster, server: Agent) -> Api {
    let hcl = format!(
        r#"
network_interface = "lan"
host_volumes_dir  = "{DISKS}/volumes"
alloc_dir         = "{ALLOCS}"
trash_retention   = "876000h""#
    );
    let client = MESHED.client(cluster, CLIENT, &server, &hcl);
    shell(&format!("mv {}/alloc {ALLOCS}", client.data_dir().display())).unwrap();
    // With the serial number of another machine, it would wait to hear whether it is a copy.
    fs::remove_file(client.data_dir().join("client/hardware-id")).unwrap();
    let api = MESHED.manager(&server);
    cluster.clients.push(client);
    cluster.servers.push(server);
    api
}

/// Waits until the same allocations run again, and the client has read all its records.
fn wait_returned(cluster: &Cluster, api: &Api) {
    // The server's state says that they run all along, so only the processes tell.
    wait_for("all allocations have a process", SOON, || {
        let mut missing = MESHED.known_allocs();
        missing.retain(|id| processes::of_alloc(id).is_empty());
        ensure!(missing.is_empty(), "{missing:?}");
        Ok(())
    });
    wait_for_output(&MESHED.known_allocs().join(" "), || Ok(allocs_with_status(api, "running").join(" ")));
    let log = cluster.clients[0].log();
    assert!(!log.contains("unreadable record") && !log.contains("local state is damaged"), "{log}");
}

#[test]
fn a_rebooted_client_has_its_mesh_trash_and_history_and_the_leader_resumes_its_work() {
    // History lasts a week, so this upgrade follows the recording closely.
    const PAUSE: Duration = Duration::from_secs(120);
    let _lan = enter_machine();
    let pager = TcpListener::bind((OUTSIDE, 9001)).unwrap();
    let mut cluster = Cluster::empty();
    let mut server = MESHED.server(&cluster, SERVER);
    MESHED.set_clock(&mut server, PAUSE);
    server.start();
    let api = add_agents(&mut cluster, server);
    MESHED.set_clock(&mut cluster.clients[0], PAUSE);
    cluster.clients[0].start();
    wait_returned(&cluster, &api);
    // Before any new request.
    check_history(&api);
    check_mesh(&api);
    check_trash(&cluster.servers[0]);
    check_due_message(&pager);
    check_next_commit(&cluster.servers[0]);
}

#[test]
fn a_client_returns_with_its_mesh_and_trash_to_a_new_server_with_the_backup() {
    let _lan = enter_machine();
    let pager = TcpListener::bind((OUTSIDE, 9001)).unwrap();
    let mut cluster = Cluster::empty();
    let server = start_from_backup(&cluster, SERVER);
    let api = add_agents(&mut cluster, server);
    cluster.clients[0].start();
    wait_returned(&cluster, &api);
    check_mesh(&api);
    check_trash(&cluster.servers[0]);
    check_due_message(&pager);
    orch(&cluster.servers[0], "gitops resume shop");
    check_next_commit(&cluster.servers[0]);
}

fn check_history(api: &Api) {
    let stats = api.get("/v1/orch/job/api/stats").unwrap();
    let points = |curve: &str| stats["Total"][curve].as_array().unwrap().iter().map(Value::as_f64);
    // Only the release has seen a request. Its point has the task's memory too.
    let recorded = points("Requests").zip(points("MemoryMB")).find(|(requests, _)| *requests > Some(0.0));
    assert!(recorded.is_some_and(|(_, memory)| memory > Some(0.0)), "{stats}");
}

fn running_alloc(api: &Api, job: &str) -> anyhow::Result<Alloc> {
    let allocs = api.get("/v1/allocations?namespace=*")?;
    let of_job = allocs.as_array().unwrap().iter().filter(|stub| stub["JobID"] == job);
    of_job.map(Alloc::of).find(Alloc::runs).with_context(|| format!("{job} does not run"))
}

fn check_mesh(api: &Api) {
    let [web, stranger] = ["web", "stranger"].map(|job| running_alloc(api, job).unwrap());
    // The file was in memory, so the task has read the variable anew, as its reader.
    let call = |alloc, host: &str| in_task(alloc, &format!("{CURL} http://{host}:8000/password"));
    for host in ["api.default.svc", MESHED.known("api_address"), MESHED.known("api_instance")] {
        wait_for_output("of-the-database", || call(&web, host));
    }
    let resolved = in_task(&web, "getent hosts api.default.svc").unwrap();
    assert_eq!(resolved.split(' ').next(), Some(MESHED.known("api_address")));

    assert!(call(&stranger, "api").is_err());
    let path = format!("/v1/client/allocation/{}/mesh-check", stranger.id);
    let steps = api.put(&path, &json!({ "Host": "api", "Port": 8000 })).unwrap();
    let last = steps.as_array().unwrap().last().unwrap();
    assert_eq!(json!([last["Step"], last["Passed"]]), json!(["rule", false]), "{steps}");
}

fn check_trash(server: &Agent) {
    let api = MESHED.manager(server);
    assert_eq!(sorted(&api.get("/v1/volumes/trash").unwrap()["Entries"], "Origin"), ["deleted", "sticky-disk"]);
    for (name, file, content) in
        [("notes", "kept", "of-the-volume\n"), ("first-main-0", "main/local/kept", "of-the-disk\n")]
    {
        orch(server, &format!("volume trash restore {name}"));
        let volumes = api.get("/v1/volumes?type=host").unwrap();
        let stub = volumes.as_array().unwrap().iter().find(|volume| volume["Name"] == name).unwrap();
        let volume = api.get(&format!("/v1/volume/host/{}", text(&stub["ID"]))).unwrap();
        assert_eq!(fs::read_to_string(Path::new(&text(&volume["HostPath"])).join(file)).unwrap(), content);
    }
    assert_eq!(api.get(&format!("/v1/volume/host/{}", MESHED.known("notes"))).unwrap()["Name"], "notes");
}

/// The message that the release could not deliver arrives at the notifier's encrypted URL.
fn check_due_message(pager: &TcpListener) {
    pager.set_nonblocking(true).unwrap();
    let (stream, _) = wait_for("the leader calls the receiver", SOON, || Ok(pager.accept()?));
    stream.set_read_timeout(Some(SOON)).unwrap();
    let mut received = vec![0; 1 << 16];
    wait_for("the message names the waiting job", SOON, || {
        let length = stream.peek(&mut received)?;
        let request = String::from_utf8_lossy(&received[..length]);
        ensure!(request.starts_with("POST /of-the-pager ") && request.contains(r#""Subject":"wiki""#), "{request}");
        Ok(())
    });
}

/// The source fetches with its stored settings, and writes with its stored policy.
fn check_next_commit(server: &Agent) {
    let listen = format!("--listen={OUTSIDE}");
    let base = format!("--base-path={DISKS}");
    // `git daemon` would start this program as a child, which would outlive it.
    let program = format!("{}/git-daemon", shell("git --exec-path").unwrap());
    let _daemon = Running::start(Command::new(program).args([&listen, &base, "--export-all"])).unwrap();
    wait_for("the repository is served", SOON, || shell(&format!("git ls-remote git://{OUTSIDE}/deploy")));
    shell(&format!(
        "cd {DISKS}/deploy
         sed -i 's/version 1/version 2/' prod/site.nomad.hcl
         GIT_CONFIG_GLOBAL=/dev/null git -c user.name=Test -c user.email=test@example.com commit -qam 'Version 2'"
    ))
    .unwrap();
    let api = MESHED.manager(server);
    api.put("/v1/gitops/source/shop/sync", &Value::Null).unwrap();
    wait_for_output("version 2\n", || api.stdout(&running_alloc(&api, "site")?.id, "main"));
    assert_eq!(api.get("/v1/job/site").unwrap()["Version"], 1);
}
