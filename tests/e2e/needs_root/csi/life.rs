//! A volume from its creation to its deletion, and what users can get wrong on the way.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use orch_tests::lan::shell;
use orch_tests::processes;
use orch_tests::storage::{self, Storage};
use serde_json::Value;

use super::{Site, WRITE};
use crate::SOON;

const SECRETS: &str = "secrets { password = \"hunter2\" }\n";

#[test]
fn a_csi_volume_is_created_used_grown_copied_and_deleted() {
    let site = Site::start(1, "", &["--password=hunter2", "--zone=a"], "");
    let cli = site.cli();
    let storage = &site.storage;
    site.cli().wait_shown(&["plugin", "status", "strict"], &["Provider = strict.test", "Nodes Healthy = 1"]);
    let options = "\"file-system\"\nmount_options {\n fs_type = \"xfs\"\n}";
    site.cluster.run_job(&storage::user("db", "data", WRITE, "").replace("\"file-system\"", options));
    site.cli().wait_shown(&["job", "why", "db"], &["the CSI volume data does not exist", "orch volume create"]);

    let file = format!("{SECRETS}mount_options {{\n fs_type = \"ext4\"\n mount_flags = [\"pass=swordfish\"]\n}}\n");
    assert_eq!(
        site.create("data", &format!("{file}capacity_min = \"1MiB\"")),
        "Created external volume vol-data with ID data\n"
    );
    let writer = site.writer();
    assert_eq!(storage.methods(), "Create ControllerPublish NodeStage NodePublish");
    let staged = storage.wait_call("NodeStageVolume", 1).request;
    assert!(staged.contains("fs_type: \"xfs\" mount_flags: \"pass=swordfish\""), "the job overrides by key: {staged}");
    site.cli().wait_shown(&["volume", "status", "data"], &["c1 attached", &writer.id[..8], "flags: [REDACTED]"]);
    let agents = format!("{0}/s1 {0}/c1", site.cluster.dir().display());
    assert_eq!(shell(&format!("grep -rlas swordfish {agents} || true")).unwrap(), "", "secrets are stored encrypted");
    assert!(!site.api().get_text("/v1/volume/csi/data").unwrap().contains("hunter2"));

    site.cluster.run_job(&storage::user("rival", "data", WRITE, ""));
    site.cli().wait_shown(&["job", "why", "rival"], &["of job \"db\" uses volume data"]);
    cli.ok(["job", "stop", "-detach", "-purge", "rival"]);
    for command in [
        &["volume", "delete", "-now", "data"][..],
        &["volume", "deregister", "-force", "data"],
        &["volume", "detach", "data", "c1"],
    ] {
        site.cli().assert_refused(command, "volume in use: data");
    }

    site.create("data", &format!("{file}capacity_min = \"2MiB\""));
    site.cli().wait_shown(&["volume", "status", "data"], &["Capacity = 2 MiB"]);
    assert!(storage.methods().ends_with("NodePublish ControllerExpand NodeExpand"), "{}", storage.methods());

    assert!(cli.ok(["volume", "snapshot", "create", "-parameter=tier=cold", "data", "monday"]).contains("snap-monday"));
    let taken = storage.wait_call("CreateSnapshot", 1).request;
    assert!(taken.contains("parameters { key: \"tier\" value: \"cold\" }"), "{taken}");
    let external = site.api().get("/v1/volumes/external?plugin_id=strict").unwrap();
    assert_eq!(external["Volumes"][0]["ExternalID"], "vol-data", "{external}");
    site.cli().wait_shown(
        &["volume", "snapshot", "list", "-plugin=strict", "-secret=password=hunter2"],
        &["snap-monday vol-data"],
    );
    cli.ok(["volume", "snapshot", "list", "-secret=password=hunter2", "-per-page=7", "-page-token=next"]);
    let paged = storage.calls().pop().unwrap().request;
    assert!(paged.starts_with("max_entries: 7 starting_token: \"next\""), "{paged}");
    site.create("copy[0]", &format!("{SECRETS}snapshot_id = \"snap-monday\""));
    let preferred = "topology_request {\npreferred {\ntopology {\nsegments { zone = \"a\" }\n}\n}\n}";
    site.create("copy[1]", &format!("{SECRETS}clone_id = \"vol-data\"\n{preferred}"));
    let cloned = storage.calls().pop().unwrap().request;
    assert!(cloned.contains("preferred { segments { key: \"zone\" value: \"a\" } }"), "{cloned}");
    let readers = storage::user("copies", "copy", "cat /data/log; touch /data/new 2>&1; exec sleep 1000", "count = 2");
    site.cluster.run_job(&readers.replace(
        "\"csi\"",
        "\"csi\"\nper_alloc = true\nread_only = true\nmount_options { mount_flags = [\"nodev\"] }",
    ));
    for reader in site.api().wait_running("copies", 2, SOON) {
        site.cli().wait_shown(&["alloc", "logs", &reader.id], &[&writer.id, "Read-only file system"]);
    }
    assert!(storage.wait_call("NodeStageVolume", 2).request.contains("mount_flags: \"nodev\""));
    cli.ok(["volume", "snapshot", "delete", "-secret=password=hunter2", "strict", "snap-monday"]);
    cli.ok(["job", "stop", "-detach", "copies"]);

    site.finish();
    cli.ok([
        "volume",
        "register",
        &site.file(&storage::volume("again", &format!("{SECRETS}external_id = \"vol-data\""))),
    ]);
    assert_eq!(fs::read_to_string(storage.files("data").join("log")).unwrap().trim(), writer.id);
    for id in ["again", "copy[0]", "copy[1]"] {
        cli.ok(["volume", "delete", "-now", id]);
    }
    assert_eq!(fs::read_dir(storage.dir.join("volumes")).unwrap().count(), 0);
    assert_eq!(
        processes::mounts(&site.cluster.clients[0].data_dir().join("client/csi")),
        Vec::<std::path::PathBuf>::new()
    );
}

#[test]
fn a_wrong_csi_volume_is_refused_with_its_cause_and_nothing_is_lost() {
    let site = Site::start(1, "", &["--password=hunter2"], "");
    site.create("data", SECRETS);
    let existing = |id: &str| storage::volume("new", &format!("{SECRETS}external_id = \"{id}\""));
    for (verb, file, reason) in [
        ("create", storage::volume("new", "").replace("strict", "absent"), "no CSI plugin named: absent"),
        ("create", storage::volume("new", "secrets { password = \"guessed\" }"), "the password is wrong"),
        ("create", storage::volume("../new", SECRETS), "must be usable as the name of a directory"),
        ("create", storage::volume("new", &format!("{SECRETS}snapshot_id = \"none\"")), "there is no none"),
        ("create", storage::volume("new", SECRETS).replace("single-node-writer", "mine"), "mine"),
        ("create", storage::volume("data", "snapshot_id = \"monday\""), "cannot be filled from \"monday\""),
        ("create", storage::volume("", ""), "needs an `id`"),
        ("register", existing("vol-none"), "there is no volume vol-none"),
        ("register", existing("vol-data").replace("file-system", "block-device"), "there are no block devices"),
        ("register", existing("vol-data"), "could get two writers"),
        ("register", existing("vol-data") + "context { array = \"two\" }", "could get two writers"),
    ] {
        site.cli().assert_refused(&["volume", verb, &site.file(&file)], reason);
    }
    assert_eq!(site.api().get("/v1/volumes?type=csi").unwrap().as_array().unwrap().len(), 1);

    let shared = |file: String| site.file(&file.replace("single-node-writer", "multi-node-multi-writer"));
    site.cli().ok(["volume", "create", &shared(storage::volume("media", SECRETS))]);
    site.cli().ok(["volume", "register", &shared(existing("vol-media"))]);
    site.cli().assert_refused(&["volume", "delete", "-now", "new"], "its data is also registered as \"media\"");
    site.cli().assert_refused(&["volume", "register", &site.file(&existing("vol-media"))], "could get two writers");
    site.cluster.run_job(&storage::user("alone", "media", WRITE, ""));
    site.cli().wait_shown(&["job", "why", "alone"], &["cannot be kept to one writer"]);

    // A deletion that may have happened keeps the volume from new users; a refused one does not.
    let advice = "orch volume delete -now -secret=password=VALUE data";
    site.cli().assert_refused(&["volume", "delete", "-secret=password=guessed", "data"], advice);
    site.cli()
        .assert_refused(&["volume", "delete", "-now", "-secret=password=guessed", "data"], "the password is wrong");
    site.storage.fail("NodeStageVolume", "INTERNAL mount -o password=hunter2 failed");
    site.submit("");
    site.cli().wait_shown(&["job", "why", "db"], &["mount -o password=*** failed"]);
    site.storage.fail("NodeStageVolume", "");
    site.writer();
    site.cli().ok(["job", "stop", "-detach", "db"]);
    site.storage.fail("DeleteVolume", "lost");
    site.cli().assert_refused(&["volume", "delete", "-now", "data"], "the answer was lost");
    site.submit("");
    site.cli().wait_shown(&["job", "why", "db"], &["volume data is being deleted"]);
    site.storage.fail("DeleteVolume", "");
    site.cli().ok(["volume", "delete", "-now", "data"]);
    site.storage.assert_all_released();
}

#[test]
fn a_csi_volume_that_is_expanded_while_no_node_has_it_grows_at_its_next_mount() {
    let site = Site::start(1, "", &["--offline"], "");
    site.create("data", "capacity_min = \"1MiB\"");
    site.submit("");
    site.writer();
    let larger = site.file(&storage::volume("data", "capacity_min = \"2MiB\"\nparameters { tier = \"hot\" }"));
    site.cli().assert_refused(&["volume", "create", &larger], "stop its users first");
    site.cli().ok(["job", "stop", "-detach", "db"]);
    site.storage.assert_all_released();
    orch_tests::wait_for("the volume is expanded", SOON, || {
        let output = site.cli().run(["volume", "create", &larger]);
        anyhow::ensure!(output.stderr.contains("keeps its name and parameters"), "{output:?}");
        Ok(())
    });
    site.submit("");
    site.writer();
    let methods = site.storage.methods();
    assert!(methods.ends_with("ControllerExpand ControllerPublish NodeStage NodePublish NodeExpand"), "{methods}");
    site.finish();
}

#[test]
fn calls_about_a_volume_in_local_storage_go_to_the_controller_of_its_node() {
    let site = Site::start(2, "", &["--no-attach", "--zone=${node.unique.name}"], "");
    let asked = |method: &str, count| site.storage.wait_call(method, count).node;
    let within = |zone: &str| {
        format!("topology_request {{\nrequired {{\ntopology {{\nsegments {{ zone = {zone:?} }}\n}}\n}}\n}}")
    };
    for (count, node) in [(1, "c1"), (2, "c2")] {
        site.create(node, &within(node));
        site.cli().ok(["volume", "snapshot", "create", node, node]);
        site.create(&format!("copy-{node}"), &format!("snapshot_id = \"snap-{node}\""));
        site.cli().ok(["volume", "snapshot", "delete", "strict", &format!("snap-{node}")]);
        let creations = [2 * count - 1, 2 * count].map(|count| asked("CreateVolume", count));
        assert_eq!(
            (creations, ["CreateSnapshot", "DeleteSnapshot"].map(|method| asked(method, count))),
            ([node; 2].map(String::from), [node; 2].map(String::from))
        );
    }
    let same_name = storage::volume("again", &within("c2")).replace("name      = \"again\"", "name = \"c1\"");
    site.cli().assert_refused(&["volume", "create", &site.file(&same_name)], "outside the required topologies");

    site.cli().ok(["node", "drain", "-enable", "-yes", &site.cluster.clients[0].node_id(&site.api())]);
    Storage::wait_healthy(&site.api(), 1);
    site.cli().assert_refused(&["volume", "delete", "-now", "c1"], "has no healthy controller in");
    site.cli().ok(["volume", "delete", "-now", "c2"]);
}

#[test]
fn a_csi_volume_is_released_after_the_last_task_of_a_failed_allocation() {
    let site = Site::start(1, "", &[], "");
    site.create("data", "");
    let group = r#"
reschedule {
  attempts  = 0
  unlimited = false
}
task "last" {
  driver = "exec"
  lifecycle { hook = "poststop" }
  config {
    command = "/bin/sh"
    args    = ["-c", "echo waiting; until [ -e /data/go ]; do sleep 0.05; done; echo last > /data/log"]
  }
  volume_mount {
    volume      = "data"
    destination = "/data"
  }
}"#;
    site.cluster.run_job(&storage::user("db", "data", "exit 1", group));
    site.cli().wait_shown(&["alloc", "logs", "-job", "-task=last", "db"], &["waiting"]);
    site.cli().wait_shown(&["volume", "status", "data"], &["c1 attached"]);
    assert_eq!(site.storage.methods(), "Create ControllerPublish NodeStage NodePublish");
    fs::write(site.storage.files("data").join("go"), "").unwrap();
    site.storage.assert_all_released();
    assert_eq!(fs::read_to_string(site.storage.files("data").join("log")).unwrap(), "last\n");
}

#[test]
fn the_event_stream_follows_a_csi_volume_and_its_plugin() {
    let site = Site::start(1, "", &[], "");
    let url = format!("http://{}/v1/event/stream?index=1&topic=CSIVolume:data&topic=CSIPlugin", site.api().address());
    let mut curl =
        Command::new("curl").args(["-sN", "--max-time", "100", &url]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(curl.stdout.take().unwrap()).lines();
    let mut next = |kind: &str| {
        let batches = lines.by_ref().map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
        let mut events = batches.flat_map(|batch| batch["Events"].as_array().cloned().unwrap_or_default());
        events.find(|event| event["Type"] == kind).unwrap()["Payload"].clone()
    };
    assert_eq!(next("NodeRegistration")["Plugin"]["NodesHealthy"], 1);
    site.create("data", "");
    assert_eq!(next("CSIVolumeRegistered")["Volume"]["ExternalID"], "vol-data");
    site.submit("");
    assert_eq!(next("CSIVolumeClaim")["Volume"]["AccessMode"], "single-node-writer");
    site.finish();
    assert_eq!(next("CSIVolumeDeregistered")["Volume"]["ID"], "data");
    curl.kill().unwrap();
    curl.wait().unwrap();
}
