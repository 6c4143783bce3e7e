//! Reboots, by another boot ID.

use std::fs;
use std::io::Write as _;

use anyhow::ensure;
use orch_tests::link::Speed;
use orch_tests::outpost::Outpost;
use orch_tests::{lan, wait_for};

use super::downloads::{SLOW, artifact, content, wait_checkpoint};
use super::{KEEP, SOON, UPDATE, job, pids, system_job, wait_deployment};

const SECRET: &str = "template {\n data = \"{{ with nomadVar \\\"nomad/jobs/kept\\\" }}{{ .pin }}{{ end }}\"\n \
                      destination = \"secrets/pin\"\n}\n";

#[test]
fn after_a_power_cut_without_a_link_those_allocations_start_that_no_other_node_takes_over() {
    let key = tempfile::NamedTempFile::new().unwrap();
    fs::write(&key, [7; 32]).unwrap();
    let settings = format!("offline_restart_delay = \"1h\"\n offline_secrets_key_file = \"{}\"", key.path().display());
    let mut outpost = Outpost::start(&settings).unwrap();
    let api = outpost.cluster.api();
    outpost.cluster.cli().ok(["var", "put", "nomad/jobs/kept", "pin=seven-of-nine"]);
    let jobs = [
        ("everywhere", "system", "", "", true),
        ("kept", "service", KEEP, SECRET, true),
        ("report", "batch", KEEP, "", true),
        ("movable", "service", "", "", false),
        ("exclusive", "service", "disconnect {\n stop_on_client_after = \"1h\"\n}\n", "", false),
    ];
    let allocs = jobs.map(|(id, kind, group, task, _)| {
        outpost.cluster.run_job(&job(id, kind, 0, "wc -c secrets/pin; exec sleep 3600", group, task));
        api.wait_running(id, 1, SOON).remove(0).id
    });

    outpost.link.cut();
    outpost.cut_power().unwrap();
    let data = outpost.client.data_dir();
    assert!(lan::shell(&format!("grep -rl seven-of-nine '{}'", data.display())).is_err(), "a secret is on the disk");
    for (name, length) in [("client-id", 0), ("services.json", 3), ("usage-history.json", 0)] {
        fs::File::create(data.join("client").join(name)).unwrap().set_len(length).unwrap();
    }
    fs::OpenOptions::new().append(true).open(data.join("client/state")).unwrap().write_all(&[0xa5; 100]).unwrap();
    outpost.boot().unwrap();

    let own = outpost.client.api();
    let cli = outpost.client.cli();
    wait_for("the allocations run, and the task has its secret again", SOON, || {
        let running = allocs.each_ref().map(|alloc| !pids(alloc).is_empty());
        ensure!(running == jobs.map(|(.., starts)| starts), "{running:?}");
        ensure!(own.stdout(&allocs[1], "main")? == "13 secrets/pin\n".repeat(2));
        Ok(())
    });
    let listed = own.get("/v1/allocations").unwrap();
    let running = listed.as_array().unwrap().iter().filter(|alloc| alloc["ClientStatus"] == "running");
    assert_eq!(running.map(|alloc| alloc["JobID"].clone()).collect::<Vec<_>>(), ["everywhere", "kept", "report"]);
    assert!(cli.ok(["job", "status", "kept"]).contains(&allocs[1][..8]));
    assert!(cli.ok(["node", "status", "-self"]).contains("everywhere"));
    assert!(cli.ok(["alloc", "status", &allocs[0][..8]]).contains("running"));

    let before = allocs.each_ref().map(|alloc| pids(alloc));
    outpost.link.restore();
    for (id, ..) in jobs {
        api.wait_running(id, 1, SOON);
    }
    wait_for("the others have started, too", SOON, || {
        ensure!(api.allocs("movable")?.iter().any(|alloc| !pids(&alloc.id).is_empty()));
        Ok(())
    });
    assert_eq!(allocs.each_ref().map(|alloc| pids(alloc))[..3], before[..3]);
}

#[test]
fn a_download_goes_on_after_a_reboot() {
    let mut outpost = Outpost::start("").unwrap();
    let api = outpost.cluster.api();
    let (url, files) = outpost.serve(&content()).unwrap();
    outpost.link.set_speed(SLOW);
    outpost.cluster.run_job(&system_job(0, UPDATE, &artifact(&url)));
    wait_checkpoint(&outpost);
    outpost.cut_power().unwrap();
    outpost.link.set_speed(Speed::default());
    outpost.boot().unwrap();
    wait_deployment(&api, "app", 0, "successful");
    assert!(matches!(files.offsets()[..], [0, (1..)]), "{:?}", files.offsets());
    let alloc = api.wait_running("app", 1, SOON).remove(0).id;
    assert!(fs::read(outpost.client.data_dir().join(format!("alloc/{alloc}/main/local/file"))).unwrap() == content());
}
