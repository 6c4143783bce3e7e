//! `volume move`, and drains that take volumes along.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use anyhow::ensure;
use nix::mount::{MsFlags, mount};
use nix::sys::signal::Signal;
use orch_tests::api::Alloc;
use orch_tests::wait_for;

use super::{Site, WRITE, user};
use crate::SOON;

/// Asserts that the log of the volume `data` has the lines of these allocations, one after the other.
#[track_caller]
fn assert_writers(site: &Site, expected: &[&Alloc]) {
    let log = fs::read_to_string(site.path("data").join("log")).unwrap();
    let mut writers: Vec<_> = log.lines().collect();
    writers.dedup();
    assert_eq!(writers, expected.iter().map(|alloc| &alloc.id).collect::<Vec<_>>());
}

#[test]
fn volumes_move_together_with_their_user_and_back() {
    let site = Site::start(2);
    site.create("data", "");
    fs::write(site.create("wal", "plugin_id = \"loop\"\ncapacity_min = \"8MiB\"").join("segment"), "1").unwrap();
    site.cluster.run_job(&user(WRITE, "volume \"wal\" {\ntype = \"host\"\nsource = \"wal\"\n}"));
    let [one, two] = &site.cluster.clients[..] else { panic!("two clients") };
    let first = site.writer_on(one);
    site.cli().assert_refused(&["volume", "move", "data", "c1"], "it is there already");
    assert!(site.cli().ok(["volume", "move", "data"]).ends_with("Moved data and wal to node c2\n"));
    let second = site.writer_on(two);
    wait_for("the first node has given the volumes up", SOON, || {
        let node = site.cluster.api().get(&format!("/v1/node/{}", first.node_id))?;
        ensure!(node["HostVolumes"].as_object().is_none_or(serde_json::Map::is_empty));
        Ok(())
    });
    site.cli().wait_shown(&["volume", "status", "data"], &["an old copy is kept in the trash"]);
    site.cli().ok(["volume", "move", "wal", "c1"]);
    assert_writers(&site, &[&first, &second, &site.writer_on(one)]);
    assert_eq!(fs::read_to_string(site.path("wal").join("segment")).unwrap(), "1");
}

#[test]
fn an_old_copy_is_restored_only_under_another_name_and_is_erased_with_its_volume() {
    let site = Site::start(2);
    fs::write(site.create("data", "").join("rows"), "1").unwrap();
    site.cli().ok(["volume", "move", "data"]);
    site.cli().wait_shown(&["volume", "status", "data"], &["on node \"c1\", an old copy"]);
    site.cli().assert_refused(&["volume", "trash", "restore", "data"], "choose another name");
    site.cli().ok(["volume", "trash", "restore", "-name=before", "data"]);
    assert!(site.path("before").join("rows").exists());
    site.cli().ok(["volume", "move", "before"]);
    site.cli().wait_shown(&["volume", "status", "before"], &["an old copy"]);
    site.cli().ok(["volume", "delete", "-now", "before"]);
    assert_eq!(site.cli().ok(["volume", "trash", "list"]), "The trash is empty\n");
}

#[test]
fn a_canary_that_cannot_have_the_single_writers_volume_names_its_holder() {
    let site = Site::start(1);
    let single = |text: String| text.replace("single-node-writer", "single-node-single-writer");
    site.cli().ok(["volume", "create", &site.file(&single(super::volume_file("data", "")))]);
    let job = single(user(WRITE, "")).replace("update { min_healthy_time = \"0s\" }", "update { canary = 1 }");
    site.cluster.run_job(&job);
    let first = site.writer_on(&site.cluster.clients[0]);
    site.cluster.run_job(&job.replace("0.02", "0.03"));
    site.cli().wait_shown(&["job", "why", "db"], &[&format!("allocation {} writes to it", &first.id[..8])]);
}

#[test]
fn a_drain_says_why_a_volume_stays_and_takes_it_when_a_node_has_room() {
    let site = Site::start(3);
    site.create("data", "migrate = true");
    site.create("unused", "migrate = true");
    let fixed = site.create("fixed", "");
    site.cluster.run_job(&user(
        WRITE,
        "constraint {\nattribute = \"${node.unique.name}\"\noperator = \"!=\"\nvalue = \"c2\"\n}",
    ));
    let first = site.writer_on(&site.cluster.clients[0]);
    site.cli().wait_shown(&["node", "drain", "-enable", "-dry-run", "c1"], &["moves to node \"c3\""]);
    site.cli().ok(["node", "eligibility", "-disable", "c3"]);
    site.cli().ok(["node", "drain", "-enable", "-detach", "-yes", "c1"]);
    let cause = "node \"c2\": job \"db\" has no room there, or its constraints exclude it";
    site.cli().wait_shown(&["job", "why", "db"], &["volume data has not moved", cause]);
    site.cli().wait_shown(&["volume", "status", "data"], &[cause]);
    site.cli().ok(["node", "eligibility", "-enable", "c3"]);
    assert_writers(&site, &[&first, &site.writer_on(&site.cluster.clients[2])]);
    site.cli().wait_shown(&["node", "status", "-verbose", "c1"], &["Node drain complete"]);
    assert!(site.volume("unused")["NodeID"] != first.node_id && site.path("fixed") == fixed);
}

#[test]
fn a_drain_names_an_unused_volume_that_cannot_move() {
    let site = Site::start(1);
    site.create("data", "migrate = true");
    let mut drain = site
        .cli()
        .command(["node", "drain", "-enable", "-deadline=1m", "-yes", "c1"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(drain.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("Volume \"data\" has not moved: there is no other node")));
    drain.kill().unwrap();
    drain.wait().unwrap();
}

#[test]
fn a_drain_says_where_a_volume_has_gone_and_a_task_that_it_has_another() {
    let site = Site::start(2);
    let [first, second] = [0, 1].map(|client| site.cluster.clients[client].node_id(&site.cluster.api()));
    site.create("data", "");
    site.create("unused", "migrate = true");
    site.cluster.run_job(&user(WRITE, ""));
    site.writer_on(&site.cluster.clients[0]);
    site.cli().ok(["volume", "create", &site.file(&super::volume_file("data", &format!("node_id = {second:?}")))]);

    site.cli().wait_shown(&["node", "drain", "-enable", "-dry-run", &first], &["onto another volume \"data\""]);
    let drain = site.cli().ok(["node", "drain", "-enable", "-yes", &first]);
    assert!(drain.contains(&format!("Volume \"unused\" has moved to node {second}")), "{drain}");
    let replacement = site.cluster.api().allocs("db").unwrap().into_iter().find(|alloc| alloc.node_id == second);
    site.cli().wait_shown(&["alloc", "status", &replacement.unwrap().id], &["Starting on another volume \"data\""]);
    let overview = site.cluster.api().get_text("/v1/orch/overview").unwrap();
    assert!(overview.contains("VolumeSwitched"), "{overview}");
}

#[test]
fn a_volume_stays_if_its_user_could_take_another_of_its_name() {
    let site = Site::start(3);
    site.create("data", "");
    site.cluster.run_job(&user(WRITE, ""));
    site.writer_on(&site.cluster.clients[0]);
    let id = orch_tests::api::text(&site.volume("data")["ID"]);
    site.cli().ok(["volume", "create", &site.file(&super::volume_file("data", ""))]);
    site.cli().assert_refused(&["volume", "move", &id], "set `sticky = true`");
}

#[test]
fn a_full_disk_in_either_round_leaves_the_volume_and_its_user_where_they_were() {
    let site = Site::start(2);
    let data = site.create("data", "");
    let small = site.cluster.clients[1].data_dir().join("host_volumes");
    fs::create_dir_all(&small).unwrap();
    mount(Some("tmpfs"), &small, Some("tmpfs"), MsFlags::empty(), Some("size=1m")).unwrap();
    let grow = "trap 'yes | head -c 2000000 > /data/large; exit' TERM INT";
    site.cluster.run_job(&user(&format!("{grow}; {WRITE}"), ""));
    let first = site.writer_on(&site.cluster.clients[0]);
    let mut writers = Vec::new();
    for _round in ["last", "first"] {
        // The node may have measured its disk while the partial copy of the round before filled it.
        let refusal = wait_for("the node does not report a full disk", SOON, || {
            let output = site.cli().run(["volume", "move", "data"]);
            ensure!(!output.stderr.contains("its disk is full"));
            Ok(output)
        });
        assert!(refusal.status == Some(1) && refusal.stderr.contains("No space left on device"), "{refusal:?}");
        writers.push(site.writer_on(&site.cluster.clients[0]));
        wait_for("the partial copy is removed", SOON, || {
            ensure!(fs::read_dir(&small)?.count() == 0);
            Ok(())
        });
    }
    assert_eq!((site.path("data"), &writers[0]), (data, &writers[1]), "a failed first round stops nothing");
    assert_writers(&site, &[&first, &writers[0]]);
}

#[test]
fn a_move_waits_for_a_silent_node_and_can_be_cancelled() {
    let site = Site::start(2);
    site.create("data", "");
    site.cluster.run_job(&user(WRITE, ""));
    let [one, two] = &site.cluster.clients[..] else { panic!("two clients") };
    let first = site.writer_on(one);
    two.signal(Signal::SIGSTOP);
    site.cli().ok(["volume", "move", "-detach", "data"]);
    site.cli().assert_refused(&["volume", "delete", "data"], "is moving");
    site.cli().wait_shown(&["volume", "status", "data"], &["Moving To", "(copying)"]);
    site.cli().ok(["volume", "move", "-cancel", "data"]);
    two.signal(Signal::SIGCONT);
    site.cli().wait_shown(&["volume", "status", "data"], &["it was cancelled"]);
    assert_eq!(site.writer_on(one), first);
}

#[test]
fn a_restored_backup_finds_a_volume_that_has_moved_since() {
    let site = Site::start(2);
    fs::write(site.create("data", "").join("rows"), "1").unwrap();
    let backup = site.cluster.dir().join("backup").display().to_string();
    site.cli().ok(["operator", "snapshot", "save", &backup]);
    site.cli().ok(["volume", "move", "data"]);
    wait_for("the first node has given it up", SOON, || {
        ensure!(site.cluster.clients[0].log().contains("host volume has left"));
        Ok(())
    });
    site.cli().ok(["operator", "snapshot", "restore", &backup]);
    site.cluster.run_job(&user(WRITE, ""));
    site.writer_on(&site.cluster.clients[1]);
    assert!(site.path("data").join("rows").exists());
}

#[test]
fn a_system_job_starts_with_its_new_volume_and_follows_it() {
    let site = Site::start(2);
    let job = user(WRITE, "").replace("migrate { min_healthy_time = \"0s\" }", "");
    site.cluster.run_job(&job.replace("  group ", "type = \"system\"\ngroup "));
    site.create("data", "");
    site.writer_on(&site.cluster.clients[0]);
    site.cli().ok(["volume", "move", "data"]);
    site.writer_on(&site.cluster.clients[1]);
}

#[test]
fn a_single_writer_waits_for_one_that_a_restored_backup_does_not_know() {
    let site = Site::start(1);
    let single = |text: String| text.replace("single-node-writer", "single-node-single-writer");
    site.cli().ok(["volume", "create", &site.file(&single(super::volume_file("data", "")))]);
    let backup = site.cluster.dir().join("backup").display().to_string();
    site.cli().ok(["operator", "snapshot", "save", &backup]);
    let job = single(user(&format!("trap '' INT TERM; {WRITE}"), ""));
    site.cluster.run_job(&job);
    let first = site.writer_on(&site.cluster.clients[0]);
    site.cli().ok(["operator", "snapshot", "restore", &backup]);
    site.cluster.run_job(&job);
    crate::wait_no_processes(std::slice::from_ref(&first));
    let second = site.writer_on(&site.cluster.clients[0]);
    assert_writers(&site, &[&first, &second]);
}

#[test]
fn a_client_that_leaves_stays_until_its_volume_has_moved() {
    let mut site = Site::start(0);
    let mut leaving = site.cluster.next_client("drain_on_shutdown { deadline = \"60s\" }\n");
    leaving.configure("leave_on_terminate = true\n");
    leaving.start();
    site.cluster.clients.push(leaving);
    let mut other = site.cluster.next_client("");
    other.start();
    site.cluster.clients.push(other);
    site.cluster.api().wait_nodes(2, SOON);
    site.create("data", "migrate = true");
    site.cluster.run_job(&user(WRITE, ""));
    let first = site.writer_on(&site.cluster.clients[0]);
    assert!(site.cluster.clients[0].terminate().success());
    assert_writers(&site, &[&first, &site.writer_on(&site.cluster.clients[1])]);
}
