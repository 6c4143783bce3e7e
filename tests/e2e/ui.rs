//! The web UI in a real browser. Each test starts agents, and runs a file of `server/ui/tests` against them.

use std::path::Path;
use std::process::Command;

use orch_tests::cli::binary;
use orch_tests::repository::Repository;
use orch_tests::{Agent, Cluster, Role, address, tools};

use super::SOON;

const UI: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../server/ui");

fn dev(cluster: &Cluster, hcl: &str) -> Agent {
    let mut agent = cluster.agent("dev", address::claim(), Role::Dev, "");
    agent.configure(hcl);
    agent.start();
    agent
}

/// Runs `NAME.test.js`. Each of its waits has a deadline.
pub(crate) fn browse(name: &str, cluster: &Cluster, agent: &Agent, variables: &[(&str, String)]) {
    assert!(Path::new(UI).join("node_modules/playwright-core").exists(), "run `make setup-system` first");
    let status = Command::new("node")
        .arg(format!("{UI}/tests/{name}.test.js"))
        .env("ORCH_ADDR", format!("http://{}", agent.api().address()))
        .env("ORCH_BIN", binary())
        .env("PATH", tools::search_path())
        // The browser's profile goes with the cluster, also if the test is killed.
        .env("TMPDIR", cluster.dir())
        .envs(variables.iter().cloned())
        .status()
        .unwrap();
    assert!(status.success(), "{name}.test.js failed");
}

#[test]
fn overview_palette_keys_allocations_logs_and_the_terminal() {
    let cluster = Cluster::empty();
    browse("frame_and_allocation", &cluster, &cluster.dev(), &[]);
}

#[test]
fn pages_of_a_job() {
    let cluster = Cluster::empty();
    browse("job", &cluster, &cluster.dev(), &[]);
}

#[test]
fn nodes_servers_services_variables_and_volumes() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("dev", address::claim(), Role::Dev, "");
    agent.add_ingress();
    agent.start();
    browse("cluster", &cluster, &agent, &[]);
}

#[test]
fn an_application_its_remedies_and_notifiers() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("dev", address::claim(), Role::Dev, "");
    agent.add_ingress();
    agent.start();
    browse("application", &cluster, &agent, &[]);
}

#[test]
fn applications_their_revisions_and_reverts() {
    let cluster = Cluster::empty();
    browse("apps", &cluster, &cluster.dev(), &[]);
}

#[test]
fn sources_with_their_drift_and_errors() {
    let cluster = Cluster::empty();
    let repository = Repository::serve(cluster.dir());
    repository.commit(&[(
        "web.nomad.hcl",
        &orch_tests::jobs::shell("web", 1, "sleep 600", "update { min_healthy_time = \"0s\" }"),
    )]);
    repository.git(&["switch", "--quiet", "--create", "broken"]);
    repository.commit(&[("broken.nomad.hcl", "job {")]);
    repository.git(&["switch", "--quiet", "main"]);
    browse("sources", &cluster, &cluster.dev(), &[("REPOSITORY", repository.url())]);
}

#[test]
fn signing_in_and_access_control() {
    let cluster = Cluster::empty();
    browse("access", &cluster, &dev(&cluster, "acl { enabled = true }\naudit { enabled = true }"), &[]);
}

#[test]
fn forms_meet_taken_names_expired_tokens_and_lost_answers() {
    let cluster = Cluster::empty();
    browse("forms", &cluster, &dev(&cluster, "acl { enabled = true }"), &[]);
}

#[test]
fn editors_meet_second_tabs_and_sign_outs() {
    let cluster = Cluster::empty();
    browse("edits", &cluster, &dev(&cluster, "acl { enabled = true }"), &[]);
}

#[test]
fn a_private_cluster_signs_its_owner_in() {
    let cluster = Cluster::empty();
    let role = Role::Server { expect: 1, join: Vec::new() };
    let server = crate::private::start_private(&cluster, "s1", address::claim(), role, "");
    crate::private::owner_token(&server);
    // A recovery key is only missed by a cluster with secrets.
    server.cli().ok(["var", "put", "shop", "key=1"]);
    browse("private", &cluster, &server, &[]);
}

#[test]
fn pages_outlast_the_loss_of_a_node_of_the_leader_and_of_their_agent() {
    let cluster = Cluster::builder().servers(3).clients(1).server_hcl("heartbeat_grace = \"1s\"").start();
    let leader = cluster.wait_leader();
    let [follower, other] = [1, 2].map(|offset| &cluster.servers[(leader + offset) % 3]);
    let pids =
        [("LEADER", &cluster.servers[leader]), ("OWN", follower), ("OTHER", other), ("NODE", &cluster.clients[0])];
    browse("outage", &cluster, follower, &pids.map(|(name, agent)| (name, agent.pid().to_string())));
}

#[test]
fn the_fleet_stages_of_a_rollout_and_holds() {
    let cluster = Cluster::builder().servers(1).clients(2).server_hcl("heartbeat_grace = \"1s\"").start();
    browse("fleet", &cluster, &cluster.servers[0], &[("NODE", cluster.clients[1].pid().to_string())]);
}

#[test]
fn a_client_without_a_server_shows_its_own_allocations_and_takes_its_local_token() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    browse("cut_off", &cluster, &cluster.clients[0], &[("SERVER", cluster.servers[0].pid().to_string())]);

    // The server is dead now, and the job `till` still runs.
    cluster.clients[0].terminate();
    cluster.clients[0].configure("acl { enabled = true }");
    cluster.clients[0].start();
    let file = cluster.clients[0].data_dir().join("client/local-token");
    browse("local_token", &cluster, &cluster.clients[0], &[("TOKEN_FILE", file.display().to_string())]);
}

const SETTINGS: &str = r##"
ui {
  read_only = true
  base_path = "/orch"
  label {
    text             = "<b>production</b>"
    background_color = "#7f1d1d"
    text_color       = "white"
  }
  consul { ui_url = "https://consul.example/ui" }
  vault { ui_url = "https://vault.example/ui" }
  content_security_policy {
    connect_src     = ["'self'", "https://connect.example"]
    default_src     = ["https://default.example"]
    form_action     = ["https://form.example"]
    frame_ancestors = ["https://frame.example"]
    img_src         = ["'self'", "https://img.example"]
    script_src      = ["'self'", "https://script.example"]
    style_src       = ["'self'", "https://style.example"]
  }
}
"##;

#[test]
fn the_ui_block_shapes_the_pages_behind_a_proxy() {
    let cluster = Cluster::empty();
    browse("settings", &cluster, &dev(&cluster, SETTINGS), &[]);
}

#[test]
fn the_ui_can_be_switched_off() {
    let cluster = Cluster::empty();
    let agent = dev(&cluster, "ui { enabled = false }");
    let page = orch_tests::http::get(agent.api().address(), "/ui/", SOON).unwrap();
    assert!(page.contains("switched off"), "{page}");
}
