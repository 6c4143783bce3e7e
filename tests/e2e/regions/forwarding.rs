//! Joining regions, and requests for another region.

use std::process::Command;

use orch_tests::cli::{binary, output};
use orch_tests::jobs;
use serde_json::json;

use super::*;

#[test]
fn any_agent_passes_requests_on_to_a_joined_region() {
    let cluster = two_regions("");
    let west = cluster.clients[0].api();
    let east = cluster.servers[1].api();
    let cli = cluster.clients[0].cli();
    assert_eq!(west.get("/v1/regions").unwrap(), json!(["east", "west"]));
    let members = ok(&cli, "server members");
    for name in ["s-west.west", "s-east.east"] {
        assert!(members.lines().any(|line| line.starts_with(name) && line.contains("alive   true")), "{members}");
    }

    let file = jobs::shell("far", 1, "echo in $NOMAD_REGION; exec sleep 600", "");
    let file = cluster.write_job(&file.replacen("  group", "  region = \"east\"\n  group", 1));
    ok(&cli, &format!("job run -detach {}", file.display()));
    let alloc = east.wait_running("far", 1, SOON).remove(0).id;
    assert_eq!(west.get("/v1/jobs").unwrap(), json!([]));
    wait_for("the log arrives", SOON, || {
        ensure!(cli.run(["alloc", "logs", "-region=east", &alloc]).stdout == "in east\n");
        Ok(())
    });
    assert_eq!(
        ok(&cli, &format!("alloc exec -region=east -i=false -t=false {alloc} /bin/echo upgraded")),
        "upgraded\n"
    );

    // Clients for other languages name the region only in the job.
    let mut job = jobs::unplaceable("by-body");
    job["Region"] = "east".into();
    west.put("/v1/jobs", &json!({ "Job": job })).unwrap();
    assert_eq!(east.get("/v1/job/by-body").unwrap()["Region"], "east");
    assert!(refused(&cli, "job status -region=mars").contains("No path to region \"mars\""));
}

#[test]
fn a_token_admits_only_its_region_and_trust_outlasts_new_authorities_until_the_removal() {
    let mut cluster = Cluster::empty();
    let [west, east, north] = ["west", "east", "north"].map(|region| start_server(&mut cluster, region, "", ""));
    let west = &cluster.servers[west];
    let east = &cluster.servers[east];
    let north = &cluster.servers[north];
    let token = token_for(west, "east", "");
    let of_north = token_for(north, "east", "");
    token_for(east, "unused", "");
    let joining = |token: &str| format!("server join -region-token={token} {}", west.ip);
    assert!(refused(&north.cli(), &joining(&token)).contains("not for region \"north\""));
    assert!(refused(&east.cli(), &joining(&of_north)).contains("no RPC port of the region that has made the token"));
    let for_servers = ok(&west.cli(), "node join-token -server");
    assert!(refused(&east.cli(), &joining(for_servers.trim())).contains("the token is unknown"));
    assert_eq!(west.api().get("/v1/regions").unwrap(), json!(["west"]));

    assert_eq!(ok(&east.cli(), &joining(&token)), "Joined region \"west\"\n");
    for server in [west, east, west] {
        ok(&server.cli(), "tls ca rotate");
        wait_for("the former authority is retired", SOON, || {
            ensure!(server.api().get("/v1/orch/certificates")?["Authorities"].as_array().unwrap().len() == 1);
            Ok(())
        });
    }
    wait_for("requests pass both ways", SOON, || {
        east.api().get("/v1/jobs?region=west")?;
        west.api().get("/v1/jobs?region=east")
    });

    ok(&west.cli(), "region remove east");
    assert!(east.api().get("/v1/jobs?region=west").is_err());
    assert!(refused(&east.cli(), &joining(&token)).contains("the token is unknown"));
}

#[test]
fn regions_with_certificates_of_one_external_authority_are_joined() {
    let mut cluster = Cluster::empty();
    let dir = cluster.dir().to_owned();
    for line in ["ca create", "cert create -server -region=west", "cert create -server -region=east"] {
        let made = output(Command::new(binary()).arg("tls").args(line.split(' ')).current_dir(&dir));
        assert_eq!(made.status, Some(0), "{made:?}");
    }
    for region in ["west", "east"] {
        let files = format!(
            "ca_file = \"{0}/nomad-agent-ca.pem\"\ncert_file = \"{0}/{region}-server-nomad.pem\"\n\
             key_file = \"{0}/{region}-server-nomad-key.pem\"",
            dir.display()
        );
        start_server(&mut cluster, region, "", &format!("tls {{\nrpc = true\n{files}\n}}"));
    }
    let west = &cluster.servers[0];
    let east = &cluster.servers[1];
    join(east, "east", "", west, "");
    assert_eq!(west.api().get("/v1/status/leader?region=east").unwrap(), east.api().leader().unwrap());
}

#[test]
fn the_ui_shows_the_chosen_region() {
    let cluster = two_regions("");
    crate::ui::browse("regions", &cluster, &cluster.servers[0], &[]);
}
