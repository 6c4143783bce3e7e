//! Programs that use `orch-api`: its examples, and one for each release, which must never need a change.

#[expect(dead_code, reason = "its `main`")]
#[path = "../../api/examples/count.rs"]
mod count;
#[path = "../released/a712e19a/program.rs"]
mod federated_release;
#[path = "../released/4e09591/program.rs"]
mod first_release;
#[expect(dead_code, reason = "its `main`")]
#[path = "../../api/examples/follow_events.rs"]
mod follow_events;
#[path = "../released/9ba75275/program.rs"]
mod meshed_release;
#[expect(dead_code, reason = "its `main`")]
#[path = "../../api/examples/run_job.rs"]
mod run_job;
#[path = "../released/4437104d/program.rs"]
mod secured_release;

use std::fs;
use std::path::Path;

use orch_api::{Client, Config};
use orch_tests::{Agent, Cluster, Role, address, jobs};
use serde_json::Value;

use super::SOON;

fn address_of(agent: &Agent) -> String {
    format!("http://{}", agent.api().address())
}

fn client_of(agent: &Agent) -> Client {
    Client::new(Config { address: address_of(agent).parse().unwrap(), ..Config::default() })
}

async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(SOON, Box::pin(work)).await.unwrap()
}

#[tokio::test]
async fn the_examples_run_a_job_follow_events_and_count() {
    let cluster = Cluster::empty();
    // On a disk that is nearly full, the log of the ended job would be removed at once.
    let keep_files = "gc_disk_usage_threshold = 100\ngc_inode_usage_threshold = 100";
    let mut dev = cluster.agent("dev", address::claim(), Role::Dev, keep_files);
    dev.start();
    dev.api().wait_nodes(1, SOON);
    let client = client_of(&dev);

    dev.api().register(&jobs::unplaceable("old")).unwrap();
    dev.api().send("DELETE", "/v1/job/old", &Value::Null).unwrap();
    let mut printed = Vec::new();
    soon(follow_events::run(&client, &mut printed)).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&printed), "JobDeregistered old version 1\n");

    printed.clear();
    soon(run_job::run(&client, &mut printed)).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&printed), "hello\n");

    let mut counts = [Vec::new(), Vec::new(), Vec::new()];
    soon(futures::future::try_join_all(counts.iter_mut().map(|out| count::run(&client, out)))).await.unwrap();
    counts.sort();
    assert_eq!(String::from_utf8_lossy(&counts.concat()), "1\n2\n3\n");
}

#[test]
fn the_manual_quotes_only_code_of_the_examples() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let without_indent = |text: &str| text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let files = fs::read_dir(root.join("api/examples")).unwrap();
    let examples: String =
        files.map(|file| without_indent(&fs::read_to_string(file.unwrap().path()).unwrap())).collect();
    let page = fs::read_to_string(root.join("docs/sdk.md")).unwrap();
    let blocks: Vec<_> = page.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert!(!blocks.is_empty());
    for block in blocks {
        assert!(examples.contains(&without_indent(block)), "no example has this code:\n{block}");
    }
}

#[tokio::test]
async fn programs_for_the_releases_still_compile_and_run() {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    soon(first_release::run(&address_of(&dev))).await.unwrap();
    soon(secured_release::run(&address_of(&dev))).await.unwrap();
    soon(federated_release::run(&address_of(&dev))).await.unwrap();
    soon(meshed_release::run(&address_of(&dev))).await.unwrap();
}
