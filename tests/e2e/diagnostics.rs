//! Past logs, profiles and facts about the machine, of an agent that is asked through another.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use orch_tests::Cluster;

use super::SOON;

#[test]
fn profiles_and_facts_of_the_machine_need_enable_debug() {
    let cluster = Cluster::builder().servers(1).start();
    let mut client = cluster.next_client("");
    client.configure("enable_debug = true\n");
    client.start();
    let api = cluster.api();
    api.wait_nodes(1, SOON);
    let node = client.node_id(&api);
    let get = |path: &str| api.connect().unwrap().send("GET", path, b"").unwrap();

    assert_eq!((get("/v1/agent/host").status, get("/v1/agent/pprof/cmdline").status), (403, 403));
    let host = api.get(&format!("/v1/agent/host?node_id={node}")).unwrap();
    assert_eq!(host["HostData"]["Environment"]["TMPDIR"], client.dir.join("tmp").to_str().unwrap());
    let profile = get(&format!("/v1/agent/pprof/profile?node_id={node}"));
    assert!(String::from_utf8_lossy(&profile.body).contains("nanoseconds"), "{}", profile.text());
    assert_eq!(get(&format!("/v1/agent/pprof/profile?seconds=301&node_id={node}")).status, 400);
    assert_eq!(get(&format!("/v1/agent/pprof/heap?node_id={node}")).status, 501);

    let output = format!("-output={}", cluster.dir().display());
    let made = cluster.cli().ok(["operator", "debug", "-duration=1s", "-pprof-duration=1s", &output]);
    let archive = std::path::Path::new(made.split_whitespace().last().unwrap());
    assert!(archive.join(format!("client/{node}/cpu.pprof")).exists());
    let index: Vec<String> = serde_json::from_slice(&fs::read(archive.join("index.json")).unwrap()).unwrap();
    assert!(index.contains(&format!("client/{node}/cpu.pprof")), "{index:?}");
    assert!(fs::read_to_string(archive.join("errors.txt")).unwrap().contains("enable_debug"), "of the server");
}

#[test]
fn the_past_log_comes_from_the_file_or_the_journal() {
    let cluster = Cluster::builder().servers(1).start();
    let mut client = cluster.next_client("");
    let journalctl = cluster.dir().join("journalctl");
    fs::write(&journalctl, "#!/bin/sh\necho \"$@\"\n").unwrap();
    fs::set_permissions(&journalctl, fs::Permissions::from_mode(0o755)).unwrap();
    client.set_search_path(format!("{}:/usr/bin:/bin", cluster.dir().display()));
    client.configure(&format!("log_file = {:?}\n", client.dir.join("own.log")));
    client.start();
    cluster.api().wait_nodes(1, SOON);
    let cli = cluster.cli();
    let node = format!("-node-id={}", client.node_id(&cluster.api()));

    assert!(cli.ok(["monitor", "export", "-on-disk", &node]).contains("certificate issued"));
    let journal = cli.ok(["monitor", "export", "-service-name=orch", "-logs-since=2m", &node]);
    assert_eq!(journal, "--no-pager --unit=orch --since=-120s\n");
    assert!(cli.ok(["monitor", "export", "-service-name=orch", "-follow", &node]).contains("--follow"));
    let output = format!("-output={}", cluster.dir().display());
    let made = cli.ok(["operator", "debug", "-duration=1s", "-log-file-export", &output]);
    let folder = format!("{}/client/{}", made.split_whitespace().last().unwrap(), client.node_id(&cluster.api()));
    assert!(fs::read_to_string(format!("{folder}/past.log")).unwrap().contains("certificate issued"));
    for (flag, cause) in [
        ("-on-disk", "no `log_file`"),
        ("-service-name=sshd", "orch or nomad"),
        ("-service-name=*orch*", "the name of"),
    ] {
        let refused = cli.run(["monitor", "export", flag]);
        assert!(refused.stderr.contains(cause), "{refused:?}");
    }
}
