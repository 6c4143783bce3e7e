//! The server and the backup of the secured cluster in `tests/released/4437104d`. `needs_root` has its client.

use std::fs;

use anyhow::ensure;
use orch_tests::api::text;
use orch_tests::{Agent, Api, Cluster, address, wait_for};
use serde_json::{Value, json};

use super::{Release, SECURED, sorted};
use crate::SOON;

pub(crate) fn promote_web(api: &Api) {
    let id = text(&api.get("/v1/job/web/deployment").unwrap()["ID"]);
    api.put(&format!("/v1/deployment/promote/{id}"), &json!({ "DeploymentID": id, "All": true })).unwrap();
}

#[test]
fn the_data_directory_of_a_secured_server_keeps_its_contents() {
    let cluster = Cluster::empty();
    let mut server = SECURED.server(&cluster, address::claim());
    server.start();
    let api = SECURED.manager(&server);
    check_variables(&api);
    check_access(&server);
    assert_eq!(sorted(&api.get("/v1/nodes").unwrap(), "ID"), [SECURED.known("node")]);
    assert_eq!(allocs_with_status(&api, "running"), SECURED.known_allocs());
    check_services(&api);
    check_scheduling(&api);
}

#[test]
fn a_backup_opens_on_an_empty_server_with_its_recovery_key() {
    let cluster = Cluster::empty();
    let mut server = Release::empty_server(&cluster, address::claim());
    SECURED.restore_backup(&mut server);
    check_variables_are_sealed(&server);
    SECURED.recover_keys(&server);
    check_variables(&SECURED.manager(&server));
    check_access(&server);
    // Until their client returns.
    assert_eq!(allocs_with_status(&SECURED.manager(&server), "unknown"), SECURED.known_allocs());
}

#[test]
fn a_backup_opens_on_an_empty_server_with_the_files_of_its_keystore() {
    let cluster = Cluster::empty();
    let lost = cluster.dir().join("lost");
    SECURED.unpack("server", &lost);
    let mut server = Release::empty_server(&cluster, address::claim());
    SECURED.restore_backup(&mut server);
    check_variables_are_sealed(&server);
    for file in fs::read_dir(lost.join("server/keystore")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), server.data_dir().join("server/keystore").join(file.file_name())).unwrap();
    }
    check_variables(&SECURED.manager(&server));
}

fn check_variables_are_sealed(server: &Agent) {
    let api = SECURED.manager(server);
    assert_eq!(sorted(&api.get("/v1/vars?namespace=*").unwrap(), "Path"), ["db/main", "nomad/jobs/shop"]);
    assert!(api.get("/v1/var/nomad/jobs/shop").is_err());
}

/// Checks and changes what needs a ready node: the quota, the children and the canary.
pub(crate) fn check_scheduling(api: &Api) {
    check_quota(api);
    check_children(api);
    check_canary(api);
}

fn check_variables(api: &Api) {
    let variables = [("db/main?namespace=apps", "under-the-first-key"), ("nomad/jobs/shop", "under-the-second-key")];
    for (path, password) in variables {
        let variable = wait_for("the variable is decrypted", SOON, || api.get(&format!("/v1/var/{path}")));
        assert_eq!(variable["Items"], json!({ "password": password }));
    }
    let keys = api.get("/v1/operator/keyring/keys").unwrap();
    let state =
        |name| keys.as_array().unwrap().iter().find(|key| key["KeyID"] == SECURED.known(name)).map(|key| &key["State"]);
    assert_eq!([state("first_key"), state("second_key")], [Some(&json!("inactive")), Some(&json!("active"))]);
}

fn check_access(server: &Agent) {
    let api = SECURED.manager(server);
    let policy = api.get("/v1/acl/policy/reader").unwrap();
    assert_eq!(policy["Description"], "reads apps");
    assert!(text(&policy["Rules"]).contains("path \"db/*\""), "{policy}");

    let status = |token, method, path| server.api().with_token(token).send(method, path, &Value::Null).unwrap().status;
    assert_eq!(status("", "GET", "/v1/job/worker?namespace=apps"), 403);
    assert_eq!(status(SECURED.known("expired"), "GET", "/v1/job/worker?namespace=apps"), 403);
    // One has the policy itself, the other by a role.
    for name in ["reader", "auditor"] {
        let token = SECURED.known(name);
        assert_eq!(server.api().with_token(token).get("/v1/acl/token/self").unwrap()["Name"], name);
        assert_eq!(status(token, "GET", "/v1/job/worker?namespace=apps"), 200, "{name}");
        assert_eq!(status(token, "GET", "/v1/var/db/main?namespace=apps"), 200, "{name}");
        assert_eq!(status(token, "DELETE", "/v1/job/worker?namespace=apps"), 403, "{name}");
        assert_eq!(status(token, "DELETE", "/v1/var/db/main?namespace=apps"), 403, "{name}");
        assert_eq!(status(token, "GET", "/v1/job/web"), 403, "{name}");
    }
    // Secrets of tokens are stored encrypted, beside their hashes.
    let accessor =
        text(&server.api().with_token(SECURED.known("reader")).get("/v1/acl/token/self").unwrap()["AccessorID"]);
    assert_eq!(api.get(&format!("/v1/acl/token/{accessor}")).unwrap()["SecretID"], SECURED.known("reader"));
}

/// The sorted IDs of the allocations that are supposed to run and have this client status, in all namespaces.
pub(crate) fn allocs_with_status(api: &Api, status: &str) -> Vec<String> {
    let mut allocs = api.get("/v1/allocations?namespace=*").unwrap();
    allocs.as_array_mut().unwrap().retain(|alloc| alloc["DesiredStatus"] == "run" && alloc["ClientStatus"] == status);
    sorted(&allocs, "ID")
}

fn check_services(api: &Api) {
    for (name, address, port, tags) in
        [("shop", "10.77.0.1", 8000, json!(["v1"])), ("shop-inside", "172.26.64.3", 8080, Value::Null)]
    {
        let instances = api.get(&format!("/v1/service/{name}")).unwrap();
        let [instance] = &instances.as_array().unwrap()[..] else { panic!("{name}: {instances}") };
        let found = json!([instance["JobID"], instance["Address"], instance["Port"], instance["Tags"]]);
        assert_eq!(found, json!(["shop", address, port, tags]));
    }
}

fn check_quota(api: &Api) {
    assert_eq!(api.get("/v1/namespace/apps").unwrap()["Quota"], "small");
    let limit = &api.get("/v1/quota/small").unwrap()["Limits"][0]["RegionLimit"];
    assert_eq!(json!([limit["CPU"], limit["MemoryMB"]]), json!([100, 500]));
    let usage = api.get("/v1/quota/usage/small").unwrap();
    let used = &usage["Used"].as_object().unwrap().values().next().unwrap()["RegionLimit"];
    assert_eq!(json!([used["CPU"], used["MemoryMB"]]), json!([100, 128]));

    let scale = json!({ "Count": 3, "Target": { "Group": "main" } });
    let eval = text(&api.put("/v1/job/worker/scale?namespace=apps", &scale).unwrap()["EvalID"]);
    let eval = api.wait_eval(&format!("{eval}?namespace=apps"), SOON);
    let exhausted = &eval["FailedTGAllocs"]["main"]["QuotaExhausted"];
    assert!(text(&exhausted[0]).contains("cpu"), "{eval}");
    assert_eq!(api.get("/v1/job/worker/allocations?namespace=apps").unwrap().as_array().unwrap().len(), 2);
}

fn check_children(api: &Api) {
    for (parent, child) in [("nightly", SECURED.known("launched")), ("convert", SECURED.known("dispatched"))] {
        let job = api.get(&format!("/v1/job/{child}")).unwrap();
        assert_eq!(json!([job["ParentID"], job["Status"]]), json!([parent, "dead"]));
        assert_eq!(api.allocs(child).unwrap()[0].client, "complete");
        assert_eq!(api.get(&format!("/v1/job/{parent}/summary")).unwrap()["Children"]["Dead"], 1);
    }
    assert_eq!(api.get("/v1/job/nightly").unwrap()["Periodic"]["Specs"], json!(["0 3 1 1 * 2099"]));
    api.put("/v1/job/nightly/periodic/force", &Value::Null).unwrap();
    assert_eq!(sorted(&api.get("/v1/jobs?prefix=nightly/").unwrap(), "ParentID"), ["nightly", "nightly"]);

    let dispatched = api.get(&format!("/v1/job/{}", SECURED.known("dispatched"))).unwrap();
    let request = json!({ "Meta": { "name": "a.png" }, "Payload": "cGl4ZWxzCg==" });
    assert_eq!(json!({ "Meta": dispatched["Meta"], "Payload": dispatched["Payload"] }), request);
    let dispatch = |token| api.put(&format!("/v1/job/convert/dispatch?idempotency_token={token}"), &request).unwrap();
    assert_eq!(dispatch("once")["DispatchedJobID"], SECURED.known("dispatched"));
    assert_ne!(dispatch("again")["DispatchedJobID"], SECURED.known("dispatched"));
}

fn check_canary(api: &Api) {
    let deployment = api.get("/v1/job/web/deployment").unwrap();
    let group = &deployment["TaskGroups"]["main"];
    let found = json!([deployment["Status"], group["Promoted"], group["PlacedCanaries"], group["HealthyAllocs"]]);
    assert_eq!(found, json!(["running", false, [SECURED.known("canary")], 1]), "{deployment}");
    promote_web(api);
    wait_for("the promotion places the second allocation of the new version", SOON, || {
        let deployment = api.get("/v1/job/web/deployment")?;
        let group = &deployment["TaskGroups"]["main"];
        ensure!(group["Promoted"] == true && group["PlacedAllocs"] == 2, "{deployment}");
        Ok(())
    });
}
