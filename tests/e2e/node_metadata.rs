//! Dynamic metadata of a node, and the log of its agent, through a server.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use orch_tests::{Cluster, jobs};
use serde_json::json;

use super::SOON;

#[test]
fn a_waiting_job_runs_once_a_node_gets_its_metadata_which_outlasts_a_restart() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    let node = cluster.clients[0].node_id(&api);
    let mut job = jobs::sleeper("picky");
    job["Constraints"] = json!([{ "LTarget": "${meta.gpu}", "RTarget": "t4", "Operand": "=" }]);
    api.wait_eval(&api.register(&job).unwrap(), SOON);
    assert!(api.allocs("picky").unwrap().is_empty());

    let mut monitor = TcpStream::connect(api.address()).unwrap();
    monitor.set_read_timeout(Some(SOON)).unwrap();
    let query = format!("node_id={node}&plain=true&log_level=debug");
    write!(monitor, "GET /v1/agent/monitor?{query} HTTP/1.0\r\nHost: {}\r\n\r\n", api.address()).unwrap();
    let mut log = BufReader::new(monitor).lines().map(Result::unwrap);
    assert!(log.next().unwrap().contains(" 200 "));
    cli.ok(["node", "meta", "apply", "-node-id", &node[..8], "gpu=t4"]);
    assert!(log.any(|line| line.contains("[INFO]") && line.contains("node metadata changed")));
    drop(log);
    api.wait_running("picky", 1, SOON);

    cluster.clients[0].terminate();
    cluster.clients[0].start();
    let shown = cluster.clients[0].cli().ok(["node", "meta", "read"]);
    assert!(shown.contains("Dynamic Meta\ngpu = t4\n"), "{shown}");
}
