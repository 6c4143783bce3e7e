//! Nodes that leave in the middle of something.

use anyhow::{Context as _, ensure};
use orch_tests::cli::output;
use orch_tests::outpost::Outpost;
use orch_tests::wait_for;

use super::downloads::{SLOW, artifact, content};
use super::rollouts::{kill, wait_process};
use super::{KEEP, SOON, UPDATE, job, pids, system_job, wait_deployment, wait_event};

fn cut_off(outpost: &Outpost) {
    outpost.link.cut();
    wait_for("the node knows that it is cut off", SOON, || {
        ensure!(outpost.client.api().get("/v1/nodes")?[0]["Status"] == "disconnected");
        Ok(())
    });
}

#[test]
fn old_versions_that_stand_in_are_served_again_after_an_absence() {
    let outpost = Outpost::start("downloads {\n rate = \"2KB\"\n}").unwrap();
    let api = outpost.cluster.api();
    let cli = outpost.cluster.cli();
    let long = outpost.serve(&content()).unwrap().0;
    let damaged = format!("{}?checksum=sha256:{}", outpost.serve(b"damaged").unwrap().0, "0".repeat(64));
    let jobs = [("failed", "system", "", &damaged), ("every", "system", "", &long), ("kept", "service", KEEP, &long)];
    let old = jobs.map(|(id, kind, keep, url)| {
        let group = format!("{UPDATE}{keep}service {{\n name = \"{id}\"\n provider = \"nomad\"\n}}\n");
        outpost.cluster.run_job(&job(id, kind, 0, "exec sleep 3600", &group, ""));
        wait_deployment(&api, id, 0, "successful");
        let alloc = api.wait_running(id, 1, SOON).remove(0).id;
        outpost.cluster.run_job(&job(id, kind, 1, "exec sleep 3600", &group, &artifact(url)));
        wait_event(&api, id, "Downloading Artifacts");
        wait_deployment(&api, id, 1, if *url == damaged { "failed" } else { "running" });
        (id, pids(&alloc), alloc)
    });

    outpost.link.cut();
    for (.., alloc) in &old {
        wait_for("the servers have given the old version up", SOON, || {
            ensure!(api.get(&format!("/v1/allocation/{alloc}"))?["ClientStatus"] == "lost");
            Ok(())
        });
    }
    cli.ok(["system", "gc"]);
    outpost.link.restore();
    for (id, before, alloc) in &old {
        wait_for("the old version is in the catalogue again", SOON, || {
            ensure!(api.get(&format!("/v1/allocation/{alloc}"))?["ClientStatus"] == "running", "{id}");
            ensure!(api.get(&format!("/v1/service/{id}"))?[0]["AllocID"] == alloc.as_str(), "{id}");
            Ok(())
        });
        assert_eq!(pids(alloc), *before, "{id}");
    }
}

/// A node that is cut off, and has gone back to an allocation that waits for its secret. Returns that and the failed one.
fn wait_for_a_secret(of_server: &str) -> (Outpost, String, String) {
    const SECRET: &str = "template {\n data = \"{{ with nomadVar \\\"nomad/jobs\\\" }}{{ .pin }}{{ end }}\"\n \
                          destination = \"secrets/pin\"\n}\n";
    let outpost = Outpost::with_server(of_server, "").unwrap();
    outpost.cluster.cli().ok(["var", "put", "nomad/jobs", "pin=1"]);
    let (old, new) = two_versions(&outpost, "", "", SECRET);
    cut_off(&outpost);
    kill(&new);
    wait_for("the old version waits for its secret", SOON, || {
        ensure!(outpost.client.api().get(&format!("/v1/allocation/{old}"))?["ClientStatus"] == "pending");
        Ok(())
    });
    (outpost, old, new)
}

#[test]
fn a_node_goes_back_to_a_version_with_secrets_when_it_has_a_server_for_them() {
    let (outpost, old, _) = wait_for_a_secret("heartbeat_grace = \"10m\"\n");
    outpost.link.restore();
    wait_process(&old);
}

#[test]
fn a_node_that_was_given_up_while_it_waited_for_a_secret_runs_a_version_again() {
    let (outpost, _, new) = wait_for_a_secret("");
    let api = outpost.cluster.api();
    wait_for("the servers have given the node up", SOON, || {
        ensure!(api.get(&format!("/v1/allocation/{new}"))?["ClientStatus"] == "lost");
        Ok(())
    });
    outpost.link.restore();
    wait_for("a version has a process", SOON, || {
        let allocs = api.allocs("app")?;
        ensure!(allocs.iter().any(|alloc| !pids(&alloc.id).is_empty()), "{allocs:?}");
        Ok(())
    });
}

#[test]
fn the_local_token_reads_on_a_secured_node_only_while_that_has_no_server() {
    let mut outpost = Outpost::start("").unwrap();
    outpost.cluster.run_job(&job("app", "system", 0, "echo open; exec sleep 3600", "", ""));
    let alloc = outpost.cluster.api().wait_running("app", 1, SOON).remove(0).id;
    outpost.cluster.cli().ok(["operator", "secure"]);
    let cli = outpost.client.cli();
    let run = |token: &str, args: &[&str]| output(cli.command(args).env("NOMAD_TOKEN", token));
    let wait_refused = |token: &str| {
        wait_for("the node refuses the token", SOON, || {
            let answer = run(token, &["agent-info"]);
            ensure!(answer.stderr.contains("403"), "{answer:?}");
            Ok(())
        });
    };
    wait_refused("");
    outpost.link.cut();
    outpost.client.terminate();
    outpost.client.start();

    let file = outpost.client.data_dir().join("client/local-token");
    let refused = run("00000000-0000-4000-8000-000000000001", &["job", "status"]);
    assert!(refused.stderr.contains(file.to_str().unwrap()), "{refused:?}");
    let token = std::fs::read_to_string(file).unwrap();
    assert!(run(&token, &["job", "status", "app"]).stdout.contains(&alloc[..8]));
    assert!(run(&token, &["node", "status", "-self"]).stdout.contains(&alloc[..8]));
    assert_eq!(run(&token, &["alloc", "logs", &alloc]).stdout, "open\n");
    assert_eq!(run(&token, &["job", "logs", "-grep=^op", "app"]).stdout, "open\n");
    assert!(run(&token, &["alloc", "restart", &alloc]).stderr.contains("403"));
    outpost.link.restore();
    wait_refused(&token);
}

/// Runs version 0 of a system job to health, and version 1 with `update`. Returns their allocations.
fn two_versions(outpost: &Outpost, update: &str, group: &str, old_task: &str) -> (String, String) {
    let api = outpost.cluster.api();
    outpost.cluster.run_job(&system_job(0, &format!("{UPDATE}{group}"), old_task));
    wait_deployment(&api, "app", 0, "successful");
    let old = api.wait_running("app", 1, SOON).remove(0).id;
    outpost.cluster.run_job(&system_job(
        1,
        &format!("update {{\n min_healthy_time = \"4m\"\n{update}\n}}\n{group}"),
        "",
    ));
    let new = wait_for("the new version runs", SOON, || {
        api.allocs("app")?.into_iter().find(|alloc| alloc.id != old && alloc.runs()).context("none runs")
    });
    (old, new.id)
}

#[test]
fn the_old_version_runs_while_a_revert_downloads() {
    let outpost = Outpost::start("heartbeat_interval = \"270s\"").unwrap();
    let api = outpost.cluster.api();
    let (url, _) = outpost.serve(&content()).unwrap();
    let (old, new) = two_versions(&outpost, "auto_revert = true", "", &artifact(&url));
    outpost.link.set_speed(SLOW);
    kill(&new);
    wait_deployment(&api, "app", 2, "running");
    wait_process(&old);
    outpost.link.set_speed(orch_tests::link::Speed::default());
    wait_deployment(&api, "app", 2, "successful");
    // The old allocation stays as version 2 if the servers heard of its restart before they planned the revert.
    let mut running = api.allocs("app").unwrap();
    running.retain(|alloc| !pids(&alloc.id).is_empty());
    let [only] = &running[..] else { panic!("one allocation must have processes: {running:?}") };
    assert_eq!(api.get(&format!("/v1/allocation/{}", only.id)).unwrap()["Job"]["Version"], 2);
}

#[test]
fn a_node_without_a_server_finds_the_version_that_it_has_gone_back_to() {
    const LIST: &str = "template {\n data = \"{{ range nomadService \\\"app\\\" }}{{ .AllocID }}{{ end }}\"\n \
                        destination = \"local/list\"\n change_mode = \"noop\"\n}\n";
    let outpost = Outpost::start("").unwrap();
    let (old, new) = two_versions(&outpost, "", "service {\n name = \"app\"\n provider = \"nomad\"\n}\n", "");
    outpost.cluster.run_job(&job("user", "system", 0, "exec sleep 3600", "", LIST));
    let user = outpost.cluster.api().wait_running("user", 1, SOON).remove(0).id;
    cut_off(&outpost);
    kill(&new);
    wait_for("the template names the old version", SOON, || {
        let list = std::fs::read_to_string(outpost.client.data_dir().join(format!("alloc/{user}/main/local/list")))?;
        ensure!(list == old, "{list}");
        Ok(())
    });
}
