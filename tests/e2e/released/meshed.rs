//! The server and the backup of the first cluster in `tests/released/9ba75275`. `needs_root` has its client.

use std::net::Ipv4Addr;

use orch_tests::api::text;
use orch_tests::{Agent, Api, Cluster, address, cli, wait_for};
use serde_json::{Value, json};

use super::secured::allocs_with_status;
use super::{MESHED, Release, sorted};
use crate::SOON;

/// Starts a new server with the backup and the recovery key.
pub(crate) fn start_from_backup(cluster: &Cluster, ip: Ipv4Addr) -> Agent {
    let mut server = Release::empty_server(cluster, ip);
    MESHED.restore_backup(&mut server);
    MESHED.recover_keys(&server);
    server
}

/// Runs a command with the management token, in the directory with the files that the release was given. Spaces
/// separate its arguments.
#[track_caller]
pub(crate) fn orch(server: &Agent, arguments: &str) -> String {
    let mut command = server.cli().command(arguments.split(' '));
    command.current_dir(MESHED.file("inputs"));
    command.env("ORCH_TOKEN", MESHED.known("management")).env("BLOG_PASSWORD", "of-the-blog");
    let output = cli::output(&mut command);
    assert_eq!(output.status, Some(0), "{arguments}: {output:?}");
    output.stdout
}

#[test]
fn the_data_directory_keeps_the_mesh_imports_sources_and_notifiers() {
    let cluster = Cluster::empty();
    let mut server = MESHED.server(&cluster, address::claim());
    server.start();
    check_contents(&server);
    let api = MESHED.manager(&server);
    assert_eq!(allocs_with_status(&api, "running"), MESHED.known_allocs());
    assert_eq!(api.get("/v1/service/api").unwrap()[0]["MeshIP"], MESHED.known("api_instance"));
    assert_ne!(api.get("/v1/gitops/source/shop").unwrap()["Status"], "paused");
    // Applications need the newest rules. The server raises them within a second of its election.
    wait_for("the rules are raised", SOON, || {
        anyhow::ensure!(server.log().contains("raised rules version"), "they are the release's");
        Ok(())
    });
    check_removal(&server);
}

#[test]
fn the_backup_keeps_the_mesh_imports_sources_and_notifiers() {
    let cluster = Cluster::empty();
    let server = start_from_backup(&cluster, address::claim());
    check_contents(&server);
    let api = MESHED.manager(&server);
    // Until their client returns.
    assert_eq!(allocs_with_status(&api, "unknown"), MESHED.known_allocs());
    assert_eq!(api.get("/v1/gitops/source/shop").unwrap()["Status"], "paused");
    check_removal(&server);
}

fn check_contents(server: &Agent) {
    let api = MESHED.manager(server);
    let variable = wait_for("the variable is decrypted", SOON, || api.get("/v1/var/db/main"));
    assert_eq!(variable["Items"], json!({ "password": "of-the-database" }));
    assert_eq!(variable["Readers"], json!(["api", "dump"]));
    assert_eq!(job_ids(&api), ["api", "blog", "greeter", "legacy", "site", "stranger", "web", "wiki"]);
    assert_eq!(sorted(&api.get("/v1/nodes").unwrap(), "ID"), [MESHED.known("node")]);
    let expected = [
        "*/* => apps/job:wiki deny null",
        "apps/web => default/api allow [8000]",
        "default/job:stranger => default/api deny null",
        "default/stranger => default/site deny null",
    ];
    assert_eq!(intentions(&api), expected);
    check_project(&api);
    check_objects(server);
    check_source(&api);
    check_notifiers(&api);

    let meta = &api.get("/v1/job/greeter").unwrap()["Meta"];
    assert_eq!(json!([meta["pack.name"], meta["pack.deployment_name"]]), json!(["greeter", "prod"]));
    assert_eq!(api.get("/v1/orch/job/api/changes").unwrap()[0]["Status"], "successful");
}

fn job_ids(api: &Api) -> Vec<String> {
    sorted(&api.get("/v1/jobs?namespace=*").unwrap(), "ID")
}

/// A line for each intention, sorted.
fn intentions(api: &Api) -> Vec<String> {
    let name = |name: &Value| format!("{}/{}", text(&name["Namespace"]), text(&name["Name"]));
    let mut lines = Vec::new();
    for intention in api.get("/v1/intentions?namespace=*").unwrap().as_array().unwrap() {
        let [source, destination] = [&intention["Source"], &intention["Destination"]].map(name);
        lines.push(format!("{source} => {destination} {} {}", text(&intention["Action"]), intention["Ports"]));
    }
    lines.sort();
    lines
}

fn check_project(api: &Api) {
    let get = |path: &str| api.get(path).unwrap();
    let job = get("/v1/job/blog");
    let [app, db] = &job["TaskGroups"].as_array().unwrap()[..] else { panic!("{job}") };
    let port = &app["Networks"][0]["ReservedPorts"][0];
    assert_eq!(json!([port["HostNetwork"], port["Value"], port["To"]]), json!(["127.0.0.1", 8080, 80]));
    assert_eq!(app["Tasks"][0]["Config"]["mount"][0]["source"], "/srv/theme");
    assert_eq!(db["Volumes"]["posts"]["Source"], "blog_posts");
    assert_eq!(db["Tasks"][0]["VolumeMounts"][0]["CopyImage"], true);
    assert_eq!(sorted(&get("/v1/volumes?type=host"), "Name"), ["blog_posts"]);
    assert_eq!(get("/v1/var/nomad/jobs/blog/db")["Items"], json!({ "password": "of-the-blog" }));
    assert_eq!(get("/v1/var/compose/blog")["Items"], json!({ "home": "client1" }));
}

fn check_objects(server: &Agent) {
    let listing = orch(server, "kube get -n apps");
    let rows = listing.lines().skip(1).map(|row| row.split_whitespace().take(2).collect::<Vec<_>>().join(" of "));
    let kinds = ["ConfigMap", "Secret", "Deployment", "Service", "NetworkPolicy"];
    assert_eq!(rows.collect::<Vec<_>>(), kinds.map(|kind| format!("{kind}/wiki of handbook")));
    // Exits with 1 if the manifests would change an object or replace a pod.
    orch(server, "kube diff -n apps -app handbook -f kube.yaml");
    let secrets = MESHED.manager(server).get("/v1/var/nomad/jobs/wiki?namespace=apps").unwrap();
    assert_eq!(secrets["Items"], json!({ "wiki/PASSWORD": "of-the-wiki" }));
}

fn check_source(api: &Api) {
    let source = api.get("/v1/gitops/source/shop").unwrap();
    assert_eq!(source["AppliedCommit"], MESHED.known("commit"));
    let settings = &source["Settings"];
    let found = json!([settings["URL"], settings["Path"], settings["Heal"], settings["Prune"], settings["Policies"]]);
    assert_eq!(found, json!(["git://127.7.7.7/deploy", "prod", true, false, ["deploy"]]));
    assert_eq!(sorted(&source["Jobs"], "File"), ["prod/legacy.nomad.hcl", "prod/site.nomad.hcl"]);
    assert_eq!(api.get("/v1/orch/job/legacy/source").unwrap()["Job"]["Status"], "orphaned");
}

fn check_notifiers(api: &Api) {
    let notifiers = api.get("/v1/orch/notifiers?namespace=*").unwrap();
    let [pager, team] = &notifiers.as_array().unwrap()[..] else { panic!("{notifiers}") };
    let settings = |of: &Value| json!([of["Name"], of["Origin"], of["Format"], of["Scope"], of["After"]]);
    assert_eq!(settings(pager), json!(["pager", "http://127.7.7.7:9001", "json", "namespace", 1_000_000_000]));
    assert_eq!(settings(team), json!(["team", "http://127.7.7.7:9000", "slack", "cluster", 1_000_000_000]));
    assert_eq!(team["Link"], "https://orch.example.com");
    assert!(
        pager["DeliveredAt"].is_null() && pager["Undelivered"] != 0 && team["DeliveredAt"].is_string(),
        "{notifiers}"
    );
}

/// The commands of the importers find what the release has stored for them.
fn check_removal(server: &Agent) {
    orch(server, "kube delete -n apps -app handbook");
    orch(server, "compose down");
    orch(server, "pack destroy ./greeter -name prod -detach");
    let api = MESHED.manager(server);
    assert_eq!(job_ids(&api), ["api", "legacy", "site", "stranger", "web"]);
    assert_eq!(api.get("/v1/vars?namespace=apps").unwrap(), json!([]));
    assert_eq!(api.get("/v1/intentions?namespace=apps").unwrap(), json!([]));
}
