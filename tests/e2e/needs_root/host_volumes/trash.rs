//! Deleted volumes and sticky disks in the trash, and volumes that only their node knows.

use std::fs;

use orch_tests::api::text;
use orch_tests::{Cluster, wait_for};

use super::{Site, WRITE, user, volume_file};
use crate::SOON;

#[test]
fn the_command_that_a_deletion_prints_brings_the_volume_back() {
    let site = Site::start(1);
    for (name, extra) in [("data", "migrate = true"), ("sized", "plugin_id = \"loop\"\ncapacity_min = \"8MiB\"")] {
        let path = site.create(name, extra);
        fs::write(path.join("rows"), "1").unwrap();
        let before = site.volume(name);
        let told = site.cli().ok(["volume", "delete", name]);
        assert!(!path.exists());
        site.cli().ok(told.split_once("To undo this: orch ").unwrap().1.split_whitespace());
        let after = site.volume(name);
        for field in ["ID", "HostPath", "PluginID", "CapacityBytes", "RequestedCapabilities", "Migrate"] {
            assert_eq!(after[field], before[field], "{field}");
        }
        assert!(path.join("rows").exists());
    }
    site.cluster.run_job(&user(WRITE, ""));
    site.writer_on(&site.cluster.clients[0]);
}

#[test]
fn names_are_exact_and_stay_in_their_namespace() {
    let site = Site::start(1);
    let cli = site.cli();
    cli.ok(["namespace", "apply", "prod"]);
    site.create("data-archive", "");
    site.create("pgdata", "namespace = \"prod\"");
    cli.assert_refused(&["volume", "delete", "data"], "there is \"data-archive\"");
    cli.assert_refused(&["volume", "delete", "pgdata"], "there is \"pgdata\" in \"prod\"");
    cli.ok(["volume", "delete", "-namespace=prod", "pgdata"]);
    cli.assert_refused(&["volume", "trash", "restore", "pgdata"], "has no entry");
    assert_eq!(cli.ok(["volume", "trash", "empty"]), "Nothing was erased\n");
    assert!(cli.ok(["volume", "trash", "empty", "-namespace=prod"]).starts_with("Erased pgdata"));
    assert_eq!(cli.ok(["volume", "trash", "list", "-namespace=*"]), "The trash is empty\n");
}

#[test]
fn a_sticky_disk_that_no_successor_took_is_restored_as_a_volume() {
    let site = Site::start(1);
    site.create("data", "");
    site.cluster.run_job(&user(&format!("echo 1 > /alloc/data/rows; {WRITE}"), "ephemeral_disk { sticky = true }"));
    site.writer_on(&site.cluster.clients[0]);
    site.cli().ok(["job", "stop", "-purge", "db"]);
    let name = wait_for("the disk is in the trash", SOON, || {
        site.cli().ok(["system", "gc"]);
        let name = site.cli().ok(["volume", "trash", "list", "-t", "{{range .}}{{.Volume.Name}}{{end}}"]);
        anyhow::ensure!(name.starts_with("db-"), "{name}");
        Ok(name)
    });
    site.cli().ok(["volume", "trash", "restore", name.trim()]);
    assert!(site.path(name.trim()).join("alloc/data/rows").exists());
}

#[test]
fn a_volume_that_was_deleted_without_its_node_goes_into_the_trash_when_the_node_returns() {
    let mut site = Site::start(1);
    site.create("data", "");
    let node = format!("/v1/node/{}", text(&site.volume("data")["NodeID"]));
    wait_for("the node lists the volume", SOON, || {
        anyhow::ensure!(site.cluster.api().get(&node)?["HostVolumes"]["data"].is_object());
        Ok(())
    });
    site.cluster.clients[0].kill();
    site.cli().ok(["volume", "delete", "-force", "data"]);
    site.cluster.clients[0].start();
    site.cli().wait_shown(&["volume", "trash", "list"], &["data", "deleted"]);
    assert_eq!(site.cli().ok(["volume", "status"]), "No host volumes\n");
}

#[test]
fn new_servers_list_the_volumes_that_a_node_reports() {
    let site = Site::start(1);
    let foreign = Cluster::builder().servers(1).start();
    let backup = site.cluster.dir().join("backup").display().to_string();
    foreign.cli().ok(["operator", "snapshot", "save", &backup]);
    drop(foreign);
    site.cli().ok(["volume", "create", &site.file(&volume_file("data", "migrate = true"))]);
    let before = site.volume("data");
    site.cli().ok(["operator", "snapshot", "restore", &backup]);
    site.cli().wait_shown(&["volume", "status", "data"], &[&text(&before["ID"]), "ready"]);
    let after = site.volume("data");
    assert_ne!(after["CreateIndex"], before["CreateIndex"], "the restore has not removed it");
    for field in ["HostPath", "RequestedCapabilities", "Parameters", "Migrate"] {
        assert_eq!(after[field], before[field], "{field}");
    }
}
