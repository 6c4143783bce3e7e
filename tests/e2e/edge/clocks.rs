//! Wrong clocks, and nodes that return after more than a year.

use std::time::SystemTime;

use anyhow::ensure;
use orch_model::{Nanos, Timestamp};
use orch_tests::{Agent, Api, Cluster, wait_for};
use serde_json::json;

use super::{SOON, system_job};

/// Starts an agent with another time of day, in the syntax of libfaketime.
fn start_at(agent: &mut Agent, time: &str) {
    agent.wrap(&format!(
        "env FAKETIME='{time}' FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_DISABLE_SHM=1 NO_FAKE_STAT=1 \
         LD_PRELOAD=\"$(ls /usr/lib/*/faketime/libfaketimeMT.so.1)\""
    ));
    agent.start();
}

/// Starts an agent whose time of day the returned function sets, in the syntax of libfaketime.
fn start_with_clock(agent: &mut Agent) -> impl Fn(&str) + use<> {
    let file = agent.data_dir().with_extension("clock");
    agent.wrap(&format!(
        "env FAKETIME_TIMESTAMP_FILE='{}' FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_DISABLE_SHM=1 \
         NO_FAKE_STAT=1 LD_PRELOAD=\"$(ls /usr/lib/*/faketime/libfaketimeMT.so.1)\"",
        file.display()
    ));
    let set = move |time: &str| {
        std::fs::write(file.with_extension("new"), time).unwrap();
        std::fs::rename(file.with_extension("new"), &file).unwrap();
    };
    set("+0");
    agent.start();
    set
}

/// With the functions that set their clocks.
fn three_servers() -> (Cluster, Vec<impl Fn(&str)>) {
    let mut cluster = Cluster::builder().servers(3).start();
    let mut clocks = Vec::new();
    for server in 0..3 {
        cluster.servers[server].terminate();
        clocks.push(start_with_clock(&mut cluster.servers[server]));
        cluster.wait_all_up_to_date();
    }
    (cluster, clocks)
}

/// How many days the cluster's time is ahead, by the stamp of a write.
fn days_ahead(api: &Api) -> anyhow::Result<i64> {
    let written = api.put("/v1/var/time", &json!({"Items": {"a": "b"}}))?["ModifyTime"].as_i64().unwrap();
    Ok((Timestamp(written).since(SystemTime::now().into()).0 / 1_000_000_000 + 43_200).div_euclid(86_400))
}

fn wait_days_ahead(api: &Api, days: i64) {
    wait_for("the time follows the clocks", SOON, || {
        ensure!(days_ahead(api)? == days);
        Ok(())
    });
}

fn wait_problem(api: &Api, text: &str, is_listed: bool) {
    wait_for("the overview follows the clocks", SOON, || {
        let problems = api.get("/v1/orch/overview")?["Problems"].to_string();
        ensure!(problems.contains(text) == is_listed, "{problems}");
        Ok(())
    });
}

#[test]
fn a_single_server_follows_a_jump_and_its_correction_but_goes_further_back_only_when_told() {
    let mut cluster = Cluster::builder().servers(1).start();
    cluster.servers[0].terminate();
    let set_clock = start_with_clock(&mut cluster.servers[0]);
    let api = cluster.api();
    for (clock, days) in [("+400d", 400), ("+0", 0)] {
        set_clock(clock);
        wait_days_ahead(&api, days);
    }

    set_clock("-2d");
    wait_problem(&api, "2 days behind", true);
    assert_eq!(days_ahead(&api).unwrap(), 0);
    assert!(cluster.cli().ok(["operator", "reset-clock"]).contains("went back by 2 days"));
    assert_eq!(days_ahead(&api).unwrap(), -2);
    wait_problem(&api, "2 days behind", false);
}

#[test]
fn a_leader_with_a_wrong_clock_stamps_the_time_of_the_others_and_is_named() {
    let (cluster, clocks) = three_servers();
    let (api, set_clock) = (cluster.api(), &clocks[cluster.wait_leader()]);
    set_clock("+40d");
    wait_problem(&api, "40 days ahead", true);
    assert_eq!(days_ahead(&api).unwrap(), 0);
    set_clock("+0");
    wait_problem(&api, "40 days ahead", false);
}

#[test]
fn a_server_that_has_missed_a_correction_returns_with_its_wrong_clock() {
    let (mut cluster, clocks) = three_servers();
    clocks.iter().for_each(|set_clock| set_clock("+400d"));
    wait_days_ahead(&cluster.servers[2].api(), 400);
    wait_for("its certificate is of that time", SOON, || {
        let chain = std::fs::read_to_string(cluster.servers[2].data_dir().join("server/tls/certificate.pem"))?;
        let end = orch_tls::authority_end(&chain).unwrap();
        ensure!(Timestamp::from(end).since(SystemTime::now().into()) > Nanos::from_secs(400 * 86_400));
        Ok(())
    });
    cluster.servers[2].kill();
    clocks[..2].iter().for_each(|set_clock| set_clock("+0"));
    wait_days_ahead(&cluster.servers[0].api(), 0);

    cluster.servers[2].start();
    wait_days_ahead(&cluster.servers[2].api(), 0);
}

#[test]
fn an_authority_from_a_wrong_clock_and_a_start_in_1970_keep_no_agent_out() {
    let mut cluster = Cluster::builder().servers(1).start();
    cluster.servers[0].terminate();
    let set_clock = start_with_clock(&mut cluster.servers[0]);
    let api = cluster.api();
    set_clock("+400d");
    wait_days_ahead(&api, 400);
    cluster.cli().ok(["tls", "ca", "rotate"]);
    set_clock("+0");
    wait_days_ahead(&api, 0);

    cluster.servers[0].terminate();
    start_at(&mut cluster.servers[0], "@1970-01-01 00:00:30");
    let mut client = cluster.next_client("");
    client.start();
    api.wait_nodes(1, SOON);
    wait_days_ahead(&api, 0);
}

#[test]
fn a_node_returns_with_an_expired_certificate_and_its_state_unless_it_was_revoked() {
    const LATER: &str = "+400d";
    let mut cluster = Cluster::builder().servers(1).clients(2).client_hcl("node_pool = \"shops\"").start();
    let api = cluster.api();
    let cli = cluster.cli();
    let pool = cluster.write_job("node_pool \"shops\" {\n node_gc_threshold = \"17520h\"\n}\n");
    cli.ok(["node", "pool", "apply", pool.to_str().unwrap()]);
    let [kept, stolen] = [0, 1].map(|at| cluster.clients[at].node_id(&api));
    cli.ok(["node", "eligibility", "-disable", &kept]);
    cli.ok(["node", "revoke", &stolen]);
    cluster.clients.iter_mut().for_each(Agent::kill);
    wait_for("the nodes are down", SOON, || {
        ensure!(api.nodes()?.iter().all(|node| node.status == "down"));
        Ok(())
    });
    cluster.servers[0].terminate();

    let installed = |server: &Agent| server.log().matches("certificate of this server installed").count();
    let before = installed(&cluster.servers[0]);
    start_at(&mut cluster.servers[0], LATER);
    // Until then, each attempt of a client fails, and the next one begins with another certificate.
    wait_for("the server has replaced its expired certificate", SOON, || {
        ensure!(installed(&cluster.servers[0]) > before);
        Ok(())
    });
    cluster.wait_leader();
    cli.ok(["system", "gc"]);
    cluster.clients.iter_mut().for_each(|client| start_at(client, LATER));
    wait_for("one node is back, and the other refused", SOON, || {
        ensure!(api.get(&format!("/v1/node/{kept}"))?["Status"] == "ready");
        ensure!(cluster.clients[1].log().contains("revoked"));
        Ok(())
    });
    assert_eq!(cluster.clients[0].log().matches("certificate issued").count(), 2);
    assert_eq!(api.get(&format!("/v1/node/{kept}")).unwrap()["SchedulingEligibility"], "ineligible");
    assert_eq!(api.get(&format!("/v1/node/{stolen}")).unwrap()["Status"], "down");
}

#[test]
fn a_node_with_a_clock_in_1970_gets_work() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    cluster.clients[0].terminate();
    start_at(&mut cluster.clients[0], "@1970-01-02 00:00:00");
    cluster.run_job(&system_job(0, super::UPDATE, ""));
    super::wait_deployment(&cluster.api(), "app", 0, "successful");
    assert!(cluster.clients[0].log().contains("1970-01-0"));
}
