//! Access control over regions.

use orch_tests::jobs;
use serde_json::json;

use super::*;

const WEST: &str = "0f0f0f0f-0000-4000-8000-00000000000a";
const EAST: &str = "0f0f0f0f-0000-4000-8000-00000000000b";
const GLOBAL: &str = "0f0f0f0f-0000-4000-8000-00000000000c";
const LOCAL: &str = "0f0f0f0f-0000-4000-8000-00000000000d";
const ACL: &str = "acl { enabled = true }";

/// Makes the first token, and returns the API with it.
fn bootstrap(server: &Agent, secret: &'static str) -> Api {
    // From loopback, as an operator on the server's machine.
    wait_for("a first token", SOON, || server.api().put("/v1/acl/bootstrap", &json!({"BootstrapSecret": secret})));
    server.api().with_token(secret).with_timeout(SOON)
}

fn status(api: &Api, method: &str, path: &str, body: &Value) -> (u16, String) {
    let response = api.send(method, path, body).unwrap();
    (response.status, response.text())
}

fn policy(name: &str, rules: &str) -> Value {
    json!({"Name": name, "Rules": rules})
}

#[test]
fn a_region_replicates_the_authoritative_one_and_passes_such_writes_on() {
    let mut cluster = Cluster::empty();
    start_server(&mut cluster, "west", "", ACL);
    let acl = format!("acl {{\nenabled = true\nreplication_token = \"{WEST}\"\n}}");
    start_server(&mut cluster, "east", "authoritative_region = \"west\"", &acl);
    let west = bootstrap(&cluster.servers[0], WEST);
    let east_alone = bootstrap(&cluster.servers[1], EAST);
    assert_eq!(status(&east_alone, "PUT", "/v1/acl/policy/own", &policy("own", "node { policy = \"read\" }")).0, 200);
    join(&cluster.servers[1], "east", &format!("-token={EAST}"), &cluster.servers[0], &format!("-token={WEST}"));

    let regions = wait_for_list(&east_alone, "/v1/orch/regions", "Replication", &["failing"]);
    assert!(regions[0]["Error"].as_str().unwrap().contains("such as policy \"own\""), "{regions}");
    assert_eq!(status(&east_alone, "DELETE", "/v1/acl/policy/own", &Value::Null).0, 200);
    wait_for_list(&east_alone, "/v1/orch/regions", "Replication", &["current"]);
    assert_eq!(east_alone.get("/v1/acl/token/self").unwrap()["Global"], false, "it stays, as a local token");
    let (code, text) = status(&east_alone, "PUT", "/v1/namespace", &json!({"Name": "shop"}));
    assert!(code == 403 && text.contains("it takes a global token"), "{text}");

    // Each write goes to the west, and can be read in the east at once.
    let east = cluster.servers[1].api().with_token(WEST).with_timeout(SOON);
    let limits = json!([{"Region": "east", "RegionLimit": {"MemoryMB": 100}}]);
    let config = json!({"JWKSURL": "https://127.0.0.1:1/keys", "OIDCClientSecret": "hidden"});
    for (path, body) in [
        ("/v1/quota/small", json!({"Name": "small", "Limits": limits})),
        ("/v1/namespace/shop", json!({"Name": "shop", "Quota": "small"})),
        ("/v1/node/pool/gpu", json!({"Name": "gpu"})),
        ("/v1/acl/policy/shop", policy("shop", "namespace \"shop\" { policy = \"write\" }")),
        ("/v1/acl/role", json!({"Name": "sellers", "Policies": [{"Name": "shop"}]})),
        (
            "/v1/acl/auth-method",
            json!({"Name": "ci", "Type": "JWT", "TokenLocality": "global", "MaxTokenTTL": "1h", "Config": config}),
        ),
        ("/v1/acl/binding-rule", json!({"AuthMethod": "ci", "BindType": "role", "BindName": "sellers"})),
    ] {
        assert_eq!(status(&east, "PUT", &format!("{path}?region=east"), &body).0, 200, "{path}");
    }
    for list in
        ["quotas", "namespaces", "node/pools", "acl/policies", "acl/roles", "acl/auth-methods", "acl/binding-rules"]
    {
        let [there, here] =
            [&west, &east].map(|api| api.get(&format!("/v1/{list}")).unwrap().as_array().unwrap().len());
        assert!(there == here && here > 0, "{list}: {there}, {here}");
    }
    let token = |secret, global| json!({"Type": "client", "Roles": [{"Name": "sellers"}], "SecretID": secret, "Global": global});
    let accessor = east.put("/v1/acl/token", &token(GLOBAL, true)).unwrap()["AccessorID"].as_str().unwrap().to_owned();
    east.put("/v1/acl/token", &token(LOCAL, false)).unwrap();
    let may_list = |server: usize, secret, region: &str| {
        cluster.servers[server]
            .api()
            .with_token(secret)
            .get(&format!("/v1/jobs?namespace=shop&region={region}"))
            .is_ok()
    };
    assert!(may_list(0, GLOBAL, "west") && may_list(1, GLOBAL, "east"));
    assert!(may_list(0, LOCAL, "east") && !may_list(1, LOCAL, "west"), "the region that answers checks the token");
    assert_eq!(east.get(&format!("/v1/acl/token/{accessor}")).unwrap()["SecretID"], GLOBAL);

    assert_eq!(status(&east, "DELETE", &format!("/v1/acl/token/{accessor}"), &Value::Null).0, 200);
    assert!(!may_list(0, GLOBAL, "west") && !may_list(1, GLOBAL, "east"));

    east.put("/v1/var/kept?namespace=shop", &json!({"Items": {"a": "b"}})).unwrap();
    for path in ["/v1/namespace/shop", "/v1/node/pool/gpu"] {
        assert_eq!(status(&east, "DELETE", path, &Value::Null).0, 200, "{path}");
    }
    assert!(east.get("/v1/node/pool/gpu").is_err());
    assert!(east.get("/v1/var/kept?namespace=shop").is_ok() && west.get("/v1/namespace/shop").is_err());
}

#[test]
fn a_joined_region_opens_nothing_to_callers_without_its_tokens() {
    let mut cluster = Cluster::empty();
    start_server(&mut cluster, "west", "", ACL);
    start_server(
        &mut cluster,
        "east",
        "authoritative_region = \"west\"",
        &format!("acl {{ replication_token = \"{EAST}\" }}"),
    );
    let secured = &cluster.servers[0];
    let open = &cluster.servers[1];
    let west = bootstrap(secured, WEST);
    join(open, "east", "", secured, &format!("-token={WEST}"));

    assert_eq!(status(&secured.api(), "GET", "/v1/jobs?region=east", &Value::Null).0, 403);
    assert_eq!(status(&west, "GET", "/v1/jobs?region=east", &Value::Null).0, 200);
    assert_eq!(status(&open.api(), "GET", "/v1/jobs?region=west", &Value::Null).0, 403);
    let (code, text) = status(&open.api(), "PUT", "/v1/acl/bootstrap?region=west", &json!({}));
    assert!(code == 403 && text.contains("a server's own machine"), "{text}");
    let regions = wait_for_list(&open.api(), "/v1/orch/regions", "Replication", &["failing"]);
    assert!(regions[0]["Error"].as_str().unwrap().contains("is not a management token"), "{regions}");

    let mut job = jobs::sleepers("both", 0);
    job["Multiregion"] = json!({"Regions": [{"Name": "east", "Count": 0}, {"Name": "west", "Count": 0}]});
    open.api().register(&job).unwrap();
    let regions = wait_for_list(&open.api(), "/v1/orch/job/both/regions", "Status", &["successful", "refused"]);
    assert_eq!(regions[1]["Description"], "Permission denied");
    assert_eq!(west.get("/v1/jobs").unwrap(), json!([]));
    open.api().with_token(WEST).register(&job).unwrap();
    wait_for_list(&west, "/v1/jobs", "ID", &["both"]);

    let rules = r#"namespace "default" { policy = "write" }"#;
    assert_eq!(status(&west, "PUT", "/v1/acl/policy/jobs", &policy("jobs", rules)).0, 200);
    west.put("/v1/acl/token", &json!({"Type": "client", "Policies": ["jobs"], "SecretID": LOCAL})).unwrap();
    let tenant = secured.api().with_token(LOCAL);
    for (method, path) in [("PUT", "/v1/jobs"), ("DELETE", "/v1/job/both?global=true")] {
        let (code, text) = status(&tenant, method, path, &json!({ "Job": job }));
        assert!(code == 403 && text.contains("checks no tokens"), "{method}: {code} {text}");
    }
}
