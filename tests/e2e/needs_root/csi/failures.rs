//! Volumes while plugins, agents, servers and machines fail.

use nix::sys::signal::Signal;
use orch_tests::api::Alloc;
use orch_tests::storage::Storage;
use orch_tests::{processes, storage};

use super::{Site, WRITE};

fn kill_tasks(alloc: &Alloc) {
    processes::of_alloc(&alloc.id).iter().for_each(|process| processes::signal(process.pid, Signal::SIGKILL));
    crate::wait_no_processes(std::slice::from_ref(alloc));
}

#[test]
fn each_step_of_a_drain_names_its_failure_and_goes_on_under_a_new_leader() {
    let mut site = Site::start(2, "", &[], "");
    site.create("data", "");
    site.submit("");
    let first = site.writer();
    let steps =
        ["NodeUnpublish", "NodeUnstage", "ControllerUnpublish", "ControllerPublish", "NodeStage", "NodePublish"];
    let steps = steps.map(|step| format!("{step}Volume"));
    steps.iter().for_each(|method| site.storage.fail(method, "INTERNAL device is busy"));
    site.cli().ok(["node", "drain", "-enable", "-detach", "-yes", &first.node_id]);
    for (position, method) in steps.iter().enumerate() {
        site.cli().wait_shown(&["job", "why", "db"], &[method, "device is busy"]);
        site.cli().wait_shown(&["volume", "status", "data"], &[method, "device is busy", " orch "]);
        if position == 2 {
            site.cluster.servers[0].kill();
            site.cluster.servers[0].start();
        }
        site.storage.fail(method, "lost");
        site.cli().wait_shown(&["job", "why", "db"], &[method, "the answer was lost"]);
        site.storage.fail(method, "");
    }
    let second = site.writer();
    assert_eq!((second.node_id == first.node_id, second.restarts), (false, 0), "waits use up no restart");
    // The plugin of the drained node has stayed as long as it was needed.
    Storage::wait_healthy(&site.api(), 1);
    site.finish();
}

#[test]
fn a_mounted_volume_needs_no_server_or_plugin_but_a_rebooted_node_needs_both() {
    let mut site = Site::start(1, "", &[], "health_timeout = \"5s\"");
    site.create("data", "");
    site.cluster.run_job(&storage::user("db", "data", WRITE, "").replace("attempts = 0", "delay = \"0.1s\""));
    let writer = site.writer();
    let plugin = site.api().allocs("plugin").unwrap().remove(0);
    let log = site.storage.files("data").join("log");
    let wait_starts = |count| {
        orch_tests::wait_for("the task has started again", crate::SOON, || {
            let log = std::fs::read_to_string(&log)?;
            anyhow::ensure!(log.lines().count() == count, "{log}");
            Ok(())
        });
    };
    site.storage.fail("Probe", "UNAVAILABLE not yet");
    site.cluster.servers[0].kill();
    site.cluster.clients[0].kill();
    site.cluster.clients[0].start();
    kill_tasks(&writer);
    wait_starts(2);
    assert_eq!(site.storage.methods(), "Create ControllerPublish NodeStage NodePublish");
    site.cluster.servers[0].start();
    site.cli().wait_shown(&["alloc", "status", &plugin.id], &["the CSI plugin was not healthy for 5s", "not yet"]);
    site.storage.fail("Probe", "");

    site.cluster.servers[0].kill();
    site.cluster.clients[0].kill();
    processes::wipe(&site.cluster.clients[0].dir, site.cluster.cgroup_parent()).unwrap();
    site.cluster.clients[0].start();
    orch_tests::wait_for("the task waits for a server", crate::SOON, || {
        let shown = site.cluster.clients[0].cli().run(["alloc", "status", &writer.id]);
        anyhow::ensure!(shown.stdout.contains("a server has to confirm that this node may mount it"), "{shown:?}");
        Ok(())
    });
    wait_starts(2);
    site.cluster.servers[0].start();
    wait_starts(3);
    site.finish();
}

#[test]
fn without_a_fence_the_volume_of_a_silent_node_waits_for_an_operator() {
    let mut site = Site::start(2, "heartbeat_grace = \"3s\"\ncsi_force_detach_after = \"1s\"", &["--no-attach"], "");
    site.create("data", "");
    let run = site.cli().run(["job", "run", "-detach", &site.file(&storage::user("db", "data", WRITE, ""))]);
    assert!((run.stdout + &run.stderr).contains("stop_on_client_after"));
    let first = site.writer();
    let place = site.place_of(&first);
    site.cluster.clients[place].kill();
    let command = format!("orch volume detach data {}", &first.node_id[..8]);
    site.cli().wait_shown(&["job", "why", "db"], &["it may still write", &command]);

    // The machine is off, and returns later.
    kill_tasks(&first);
    site.storage.forget_node(&site.cluster.clients[place].name);
    site.cli().ok(command.split(' ').skip(1));
    assert_ne!(site.writer().node_id, first.node_id);
    site.cluster.clients[place].start();
    site.storage.wait_call("NodeUnpublishVolume", 1);
    let log = std::fs::read_to_string(site.storage.files("data").join("log")).unwrap();
    assert_eq!(log.matches(&first.id).count(), 1, "the old writer has not started again");
    site.finish();
}

#[test]
fn a_detach_is_a_fence_only_once_the_job_of_the_plugin_says_so() {
    let mut site = Site::start(2, "heartbeat_grace = \"3s\"\ncsi_force_detach_after = \"1s\"", &[], "");
    site.create("data", "");
    site.submit("");
    let first = site.writer();
    let overview = site.api().get_text("/v1/orch/overview").unwrap();
    assert!(overview.contains("fences = true"), "{overview}");
    let plugins = site.api().allocs("plugin").unwrap();
    let place = site.place_of(&first);
    site.cluster.clients[place].kill();
    site.cli().wait_shown(&["job", "why", "db"], &["it may still write", "`fences = true`"]);

    site.storage.fail("ControllerUnpublishVolume", "NOT_FOUND no such host");
    site.cluster.run_job(&site.storage.plugin_job(&[], "fences = true"));
    site.cli().wait_shown(&["job", "why", "db"], &["it is detaching", "no such host", "orch volume detach"]);
    site.storage.fail("ControllerUnpublishVolume", "");
    let second = site.writer();
    let plugin = plugins.iter().find(|plugin| plugin.node_id == second.node_id).unwrap();
    let is_untouched = |alloc: &Alloc| alloc.id == plugin.id && alloc.runs() && alloc.restarts == plugin.restarts;
    assert!(second.node_id != first.node_id && site.api().allocs("plugin").unwrap().iter().any(is_untouched));
}

#[test]
fn the_volume_of_a_purged_node_is_detached_by_the_id_in_its_record() {
    let mut site = Site::start(2, "heartbeat_grace = \"3s\"\ncsi_force_detach_after = \"1h\"", &[], "fences = true");
    site.create("data", "");
    site.submit("");
    let first = site.writer();
    let place = site.place_of(&first);
    site.cluster.clients[place].kill();
    site.cli().wait_shown(&["job", "why", "db"], &["the storage takes the volume away"]);
    site.api().put(&format!("/v1/node/{}/purge", first.node_id), &serde_json::json!({})).unwrap();
    assert_ne!(site.writer().node_id, first.node_id);
    let detached = site.storage.wait_call("ControllerUnpublishVolume", 1).request;
    assert!(detached.contains(&format!("node_id: \"c{}\"", place + 1)), "{detached}");
}

#[test]
fn a_volume_that_was_attached_after_the_backup_is_released_after_the_restore() {
    let site = Site::start(1, "", &[], "");
    site.create("data", "");
    let backup = site.cluster.dir().join("backup").display().to_string();
    site.cli().ok(["operator", "snapshot", "save", &backup]);
    site.submit("");
    site.writer();
    site.cli().ok(["operator", "snapshot", "restore", &backup]);
    site.storage.assert_all_released();
}

#[test]
fn the_writer_of_a_killed_agent_has_ended_before_stop_on_client_after_moves_its_volume() {
    let mut site = Site::start(2, "heartbeat_grace = \"3s\"", &["--no-attach"], "");
    site.create("data", "");
    let script = "while echo $NOMAD_ALLOC_ID >> /data/log; do sleep 0.05; done";
    let job =
        |group| storage::user("db", "data", script, group).replace("driver = ", "kill_timeout = \"1s\"\ndriver = ");
    site.cluster.run_job(&job(""));
    let unfenced = site.writer();
    site.cluster.run_job(&job("disconnect { stop_on_client_after = \"2s\" }"));
    crate::wait_no_processes(std::slice::from_ref(&unfenced));
    let first = site.writer();
    let place = site.place_of(&first);
    let silent = &mut site.cluster.clients[place];
    orch_tests::wait_for("the watchdog runs", crate::SOON, || {
        anyhow::ensure!(
            processes::of_directory(&silent.dir).iter().any(|process| process.command.contains("__watchdog"))
        );
        Ok(())
    });
    silent.kill();
    site.storage.forget_node(&silent.name);
    site.cli().wait_shown(&["job", "why", "db"], &["by stop_on_client_after", "orch node purge"]);
    orch_tests::wait_for("another allocation writes", crate::SOON, || {
        anyhow::ensure!(site.api().allocs("db")?.iter().any(|alloc| alloc.runs() && alloc.node_id != first.node_id));
        Ok(())
    });
    let second = site.writer();
    let log = std::fs::read_to_string(site.storage.files("data").join("log")).unwrap();
    let mut writers: Vec<_> = log.lines().collect();
    writers.dedup();
    assert_eq!(writers, [&unfenced.id, &first.id, &second.id]);
    assert_eq!(processes::of_alloc(&first.id).len(), 0);
}

#[test]
fn after_a_restore_a_volume_without_a_fence_waits_for_the_silent_node_that_has_it() {
    let mut site = Site::start(2, "heartbeat_grace = \"3s\"", &["--no-attach"], "");
    site.create("data", "");
    let backup = site.cluster.dir().join("backup").display().to_string();
    site.cli().ok(["operator", "snapshot", "save", &backup]);
    site.submit("");
    let first = site.writer();
    let place = site.place_of(&first);
    site.cluster.clients[place].kill();
    site.cli().ok(["operator", "snapshot", "restore", &backup]);
    site.cli().assert_refused(&["volume", "delete", "-now", "data"], "volume in use: data, releasing on node");
    site.submit("");
    let command = format!("orch volume detach data {}", &first.node_id[..8]);
    site.cli().wait_shown(&["job", "why", "db"], &["it is releasing on node", &command]);
    assert_eq!(site.storage.methods(), "Create NodeStage NodePublish");
    site.cluster.clients[place].start();
    assert_ne!(site.writer().node_id, first.node_id);
    assert_eq!(processes::of_alloc(&first.id).len(), 0);
}

#[test]
fn a_canary_that_would_be_a_second_writer_names_the_first() {
    let site = Site::start(1, "", &[], "");
    site.create("data", "");
    let job = |script| {
        storage::user("db", "data", script, "")
            .replace("update {", "update {\ncanary = 1\n")
            .replace("\"0s\" }\n    migrate", "\"0s\"\n}\nmigrate")
    };
    site.cluster.run_job(&job(WRITE));
    let holder = format!("allocation {:.8} of job \"db\" uses volume data", site.writer().id);
    site.cli().wait_shown(&["job", "status", "db"], &["successful"]);
    site.cluster.run_job(&job("exec sleep 1001"));
    site.cli().wait_shown(&["job", "why", "db"], &[&holder]);
    site.finish();
}

#[test]
fn a_fuse_mount_that_has_died_with_its_plugin_is_made_again_for_all_its_users() {
    let site = Site::start(1, "", &["--fuse"], "");
    let shared = |text: String| text.replace("single-node-writer", "multi-node-multi-writer");
    site.cli().ok(["volume", "create", &site.file(&shared(storage::volume("data", "")))]);
    let script =
        "stat -f /data > /dev/null && echo works >> /alloc/log; echo starts: $(wc -l < /alloc/log); exec sleep 1000";
    site.cluster.run_job(&shared(storage::user("db", "data", script, "count = 2")));
    let users = site.api().wait_running("db", 2, crate::SOON);
    let wait_starts =
        |count: &str| users.iter().for_each(|user| site.cli().wait_shown(&["alloc", "logs", &user.id], &[count]));
    wait_starts("starts: 1");
    site.cli().ok(["alloc", "signal", "-s", "SIGKILL", &site.api().allocs("plugin").unwrap()[0].id]);
    wait_starts("starts: 2");
    site.cli().wait_shown(&["alloc", "status", &users[0].id], &["The FUSE mount of a volume has died"]);
    site.finish();
}
