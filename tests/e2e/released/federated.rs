//! The server and the backup of the region `west` in `tests/released/a712e19a`. `needs_root` has its other agents.

use std::net::Ipv4Addr;

use orch_tests::api::text;
use orch_tests::{Agent, Api, Cluster, address, wait_for};
use serde_json::{Value, json};

use super::secured::allocs_with_status;
use super::{FEDERATED, Release, sorted};
use crate::SOON;

pub(crate) const WEST: &str = "region = \"west\"\n";

/// Starts the server with its data.
pub(crate) fn start_server(cluster: &Cluster, ip: Ipv4Addr) -> Agent {
    let mut server = FEDERATED.server(cluster, ip);
    server.configure(WEST);
    server.start();
    server
}

/// Starts a new server with the backup and the recovery key.
pub(crate) fn start_from_backup(cluster: &Cluster, ip: Ipv4Addr) -> Agent {
    let mut server = Release::empty_server(cluster, ip);
    server.configure(WEST);
    FEDERATED.restore_backup(&mut server);
    FEDERATED.recover_keys(&server);
    server
}

#[test]
fn the_data_directory_of_a_region_keeps_its_contents() {
    let cluster = Cluster::empty();
    let server = start_server(&cluster, address::claim());
    let api = FEDERATED.manager(&server);
    check_contents(&api);
    assert_eq!(allocs_with_status(&api, "running"), FEDERATED.known_allocs());
    assert_eq!(api.get("/v1/operator/autopilot/configuration").unwrap()["MaxTrailingLogs"], 777);
}

#[test]
fn the_backup_of_a_region_opens_on_an_empty_server() {
    let cluster = Cluster::empty();
    let server = start_from_backup(&cluster, address::claim());
    check_contents(&FEDERATED.manager(&server));
}

fn check_contents(api: &Api) {
    let key = wait_for("the key is decrypted", SOON, || api.get("/v1/var/kv/shop/currency"));
    assert_eq!(key["Items"], json!({ "value": "EUR", "orch-kv": "true" }));
    let get = |path: &str| api.get(path).unwrap();
    let pinned = &get("/v1/job/shop")["TaskGroups"][1]["Tasks"][0]["Templates"][0]["VariableIndexes"];
    assert_eq!(pinned["kv/shop/currency@default"], key["ModifyIndex"]);
    assert_eq!(get("/v1/acl/policy/reads-db")["JobACL"]["JobID"], "shop");
    check_volumes(&get);

    assert_eq!(get("/v1/scaling/policies")[0]["Target"]["Job"], "scaled");
    let scaled = &get("/v1/job/scaled/scale")["TaskGroups"]["main"];
    assert_eq!(json!([scaled["Desired"], scaled["Events"][0]["PreviousCount"]]), json!([2, 1]), "{scaled}");
    assert_eq!(get("/v1/job/scaled")["Version"], 0);

    let gate = text(&get("/v1/orch/job/report/why")["Summary"]["Text"]);
    assert!(gate.contains("warehouse"), "{gate}");
    assert_eq!(sorted(&get("/v1/job/shop/allocations"), "TaskGroup"), ["main", "migrate"]);

    assert_eq!(get(&format!("/v1/node/{}", FEDERATED.known("edge")))["Meta"]["aisle"], "7");
    assert_eq!(get("/v1/job/till")["TaskGroups"][0]["Update"]["Stages"], json!(["test"]));
    assert_eq!(get("/v1/regions"), json!(["east", "west"]));
    assert_eq!(get("/v1/orch/job/everywhere/regions")[0]["Status"], "successful");
}

fn check_volumes(get: &dyn Fn(&str) -> Value) {
    let id = FEDERATED.known("volume");
    let client = FEDERATED.known("client");
    let moved = get(&format!("/v1/volume/host/{id}"));
    assert_eq!(json!([moved["Name"], moved["NodeID"], moved["Migrate"]]), json!(["pgdata", client, true]));
    let claim = &get("/v1/volumes/claims")[0];
    assert_eq!(json!([claim["JobID"], claim["VolumeID"]]), json!(["db", id]));

    assert_eq!(sorted(&get("/v1/volumes?type=csi"), "ExternalID"), ["vol-media", "vol-restored"]);
    assert_eq!(get("/v1/volume/csi/restored")["SnapshotID"], "snap-monday");
    assert_eq!(sorted(&get("/v1/volume/csi/media")["Allocations"], "JobID"), ["gallery"]);
}
