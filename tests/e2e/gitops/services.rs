//! Standalone services in a repository, and in a submission.

use serde_json::json;

use super::*;

fn external(host: &str) -> String {
    format!("name = \"db\"\nexternal = \"{host}\"\n")
}

#[test]
fn a_service_file_is_written_compared_and_pruned() {
    let (cluster, repository) = server();
    let cli = cluster.cli();
    let closed = "Kind = \"service-intentions\"\nName = \"db\"\nSources = [{ Name = \"*\", Action = \"deny\" }]\n";
    repository.commit(&[
        ("a.nomad.hcl", &template("a", "1")),
        ("db.service.hcl", &external("a.test")),
        ("db.intentions.hcl", closed),
        ("consul/web.service.hcl", "service {\n name = \"web\"\n}\n"),
    ]);
    apply(&cli, &repository, &["-prune", "-interval", "24h"]);
    assert!(cli.run(["gitops", "sync", "shop"]).stderr.contains("web.service.hcl is not read"));
    assert!(cli.ok(["app", "status", "shop"]).contains("db.service.hcl"));
    assert!(cli.ok(["intention", "list"]).contains("deny"));

    repository.commit(&[("db.service.hcl", &external("b.test"))]);
    let compared = cli.run(["gitops", "diff", "-ref", "HEAD", "shop"]).stdout;
    assert!(compared.contains("It would get external b.test") && compared.contains("1 service differs"), "{compared}");
    sync(&cli);
    assert!(cli.ok(["service", "info", "db"]).contains("b.test"));
    repository.commit(&[("db.service.hcl", "name = \"db\"\nextrenal = \"c.test\"\n")]);
    assert_sync_fails(&cli, "db.service.hcl:2");

    repository.git(&["rm", "db.service.hcl", "db.intentions.hcl"]);
    repository.commit(&[]);
    sync(&cli);
    assert_eq!(cluster.api().get("/v1/orch/standalone-services").unwrap(), json!([]));
    assert!(!cli.ok(["intention", "list"]).contains("deny"));
}

#[test]
fn a_revert_brings_back_the_services_of_a_submission() {
    let (cluster, _) = server();
    let intentions = json!([{ "Source": { "Name": "web" }, "Destination": { "Name": "db" }, "Action": "allow" }]);
    for host in ["a.test", "b.test"] {
        let service = json!({ "Service": { "Name": "db", "External": host }, "Intentions": intentions });
        cluster.api().put("/v1/app/shop?kind=pack", &json!({ "Services": [service] })).unwrap();
    }
    let cli = cluster.cli();
    cli.ok(["app", "revert", "shop", "1"]);
    assert!(cli.ok(["service", "info", "db"]).contains("a.test"));
    assert!(cli.ok(["intention", "list"]).contains("allow"));
}
