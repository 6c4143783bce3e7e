//! The webhook of a source.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use super::*;

/// Calls it as GitLab does, and returns the status.
fn call(agent: &Agent, secret: &str) -> String {
    let address = agent.api().address();
    let mut connection = TcpStream::connect(address).unwrap();
    let head = format!("POST /v1/gitops/source/shop/webhook HTTP/1.1\r\nHost: {address}\r\nX-Gitlab-Token: {secret}");
    write!(connection, "{head}\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{{}}").unwrap();
    let mut answer = [0; 12];
    connection.read_exact(&mut answer).unwrap();
    String::from_utf8_lossy(&answer[9..]).into_owned()
}

#[test]
fn a_webhook_with_the_secret_fetches_and_undoes_nothing() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("dev", address::claim(), Role::Dev, "");
    agent.start();
    let repository = Repository::serve(cluster.dir());
    let cli = agent.cli();
    repository.commit(&[("a.nomad.hcl", &template("a", "1")), ("b.nomad.hcl", &template("b", "1"))]);
    cli.ok(["var", "put", "git/shop", "webhook_secret=hunter"]);
    apply(&cli, &repository, &["-credentials", "git/shop", "-interval", "24h"]);
    sync(&cli);
    cli.ok(["job", "stop", "-detach", "b"]);

    repository.commit(&[("a.nomad.hcl", &template("a", "2"))]);
    assert_eq!([call(&agent, "hunted"), call(&agent, "hunter")], ["403", "200"]);
    wait_for("the commit is applied", SOON, || {
        ensure!(job(&agent, "a")["Meta"]["note"] == "2");
        ensure!(agent.api().get("/v1/gitops/source/shop")?["Pending"] == false);
        Ok(())
    });
    assert_eq!(job(&agent, "b")["Stop"], true);
    let revisions = agent.api().get("/v1/app/shop/revisions").unwrap();
    let newest = repository.git(&["log", "-1", "--format=%s"]);
    assert_eq!((&revisions[0]["Number"], revisions[0]["Subject"].as_str()), (&Value::from(2), Some(newest.trim())));
}
