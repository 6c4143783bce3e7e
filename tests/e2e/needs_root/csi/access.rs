//! Who may run plugins, and create, read and mount volumes.

use orch_tests::api::text;
use orch_tests::storage::{self, Storage};
use orch_tests::{Cluster, Role, address, cli, wait_for};
use serde_json::{Value, json};

use crate::SOON;

#[test]
fn each_use_of_csi_needs_its_capability() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure("acl { enabled = true }\n");
    agent.start();
    let manager = wait_for("the first token exists", SOON, || agent.api().put("/v1/acl/bootstrap", &json!({})));
    let manager: &str = text(&manager["SecretID"]).leak();
    let api = agent.api().with_token(manager);
    let storage = Storage::new(&cluster, "storage");
    api.send("PUT", "/v1/namespace/other", &json!({"Name": "other"})).unwrap();
    let run = |token: &str, words: &[&str]| cli::output(agent.cli().command(words).env("ORCH_TOKEN", token));
    let token = |capabilities: &[&str], plugin: &str| {
        let rules =
            format!("namespace \"default\" {{ capabilities = {capabilities:?} }}\nplugin {{ policy = {plugin:?} }}");
        let name = format!("{}-{plugin}", capabilities.join("-"));
        api.send("PUT", &format!("/v1/acl/policy/{name}"), &json!({"Name": name, "Rules": rules})).unwrap();
        let token: Value = api.put("/v1/acl/token", &json!({"Type": "client", "Policies": [name]})).unwrap();
        text(&token["SecretID"])
    };
    let needs = |words: &[&str], others: &[&str], capability: &str, needs_plugin: bool| {
        let all = [others, &[capability]].concat();
        let lacking = [Some(token(others, "read")), needs_plugin.then(|| token(&all, "deny"))];
        for refused in lacking.iter().flatten().map(|token| run(token, words)) {
            assert!(refused.stderr.contains("Permission denied"), "{words:?}: {refused:?}");
        }
        let permitted = run(&token(&all, "read"), words);
        assert_eq!(permitted.status, Some(0), "{words:?}: {permitted:?}");
    };
    let [plugin, volume, user] =
        [storage.plugin_job(&[], ""), storage::volume("data", ""), storage::user("db", "data", super::WRITE, "")]
            .map(|text| cluster.write_job(&text).display().to_string());

    needs(&["job", "run", "-detach", &plugin], &["submit-job"], "csi-register-plugin", false);
    Storage::wait_healthy(&api, 1);
    let foreign = run(manager, &["job", "run", "-detach", "-namespace=other", &plugin]);
    assert!(foreign.stderr.contains("belongs to another namespace"), "{foreign:?}");
    needs(&["volume", "create", &volume], &["csi-read-volume"], "csi-write-volume", true);
    let share = storage::repository().join("examples/shares/smb.hcl").display().to_string();
    needs(&["volume", "register", &share], &["csi-write-volume"], "csi-register-plugin", true);
    needs(&["volume", "status", "-type=csi", "data"], &["csi-list-volume"], "csi-read-volume", false);
    needs(&["volume", "snapshot", "create", "data", "monday"], &["csi-read-volume"], "csi-write-volume", true);
    needs(&["job", "run", "-detach", &user], &["submit-job"], "csi-mount-volume", true);
    let writer = api.wait_running("db", 1, SOON).remove(0);

    let rules = "namespace \"other\" { policy = \"write\" }\nplugin { policy = \"read\" }";
    api.send("PUT", "/v1/acl/policy/other", &json!({"Name": "other", "Rules": rules})).unwrap();
    let tenant: Value = api.put("/v1/acl/token", &json!({"Type": "client", "Policies": ["other"]})).unwrap();
    let tenant = text(&tenant["SecretID"]);
    let in_other = |token: &str, words: &[&str]| {
        cli::output(agent.cli().command(words).env("ORCH_TOKEN", token).env("ORCH_NAMESPACE", "other"))
    };
    let [registered, cloned, restored] =
        ["external_id = \"vol-data\"", "clone_id = \"vol-data\"", "snapshot_id = \"snap-monday\""]
            .map(|extra| cluster.write_job(&storage::volume("copy", extra)).display().to_string());
    // These two copies exist, but have no record.
    let lost = cluster.write_job(&storage::volume("lost", "clone_id = \"vol-data\"")).display().to_string();
    for (method, words) in [
        ("CreateVolume", &["volume", "create", &lost][..]),
        ("CreateSnapshot", &["volume", "snapshot", "create", "data", "lost"]),
    ] {
        storage.fail(method, "lost");
        assert_eq!(run(manager, words).status, Some(1));
        storage.fail(method, "");
    }
    let [namesake, unrecorded, of_other_kind] = ["", "external_id = \"vol-lost\"", "snapshot_id = \"vol-data\""]
        .map(|extra| cluster.write_job(&storage::volume("lost", extra)).display().to_string());
    for words in [
        &["volume", "create", &volume][..],
        &["volume", "register", &registered],
        &["volume", "create", &namesake],
        &["volume", "register", &unrecorded],
        &["volume", "create", &of_other_kind],
        &["volume", "create", &cloned],
        &["volume", "create", &restored],
        &["volume", "snapshot", "delete", "strict", "snap-monday"],
    ] {
        let refused = in_other(&tenant, words);
        assert!(refused.stderr.contains("belongs to another namespace"), "{words:?}: {refused:?}");
    }
    assert_eq!(in_other(&tenant, &["volume", "snapshot", "list", "-plugin=strict"]).stdout, "No snapshots\n");
    assert_eq!(in_other(manager, &["volume", "create", &restored]).status, Some(0));

    // These answers would have the secrets of the volume, or let a user call the plugin.
    let order = format!("/v1/internal/allocation/{}/csi-volume?volume=data&node_id={}", writer.id, writer.node_id);
    for (method, path) in [("GET", order), ("PUT", format!("/v1/client/csi?node_id={}", writer.node_id))] {
        let status = api.send(method, &path, &json!({})).unwrap().status;
        assert!(matches!(status, 403 | 404), "{path}: {status}");
    }
    run(manager, &["job", "stop", "-detach", "db"]);
    needs(&["volume", "delete", "-now", "-type=csi", "data"], &["csi-read-volume"], "csi-write-volume", true);
    for words in
        [["volume", "snapshot", "delete", "strict", "snap-lost"], ["volume", "snapshot", "create", "copy", "lost"]]
    {
        let refused = in_other(&tenant, &words);
        assert!(refused.stderr.contains("belongs to another namespace"), "{words:?}: {refused:?}");
    }
}
