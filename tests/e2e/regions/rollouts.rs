//! Jobs that run in two regions.

use std::path::PathBuf;

use anyhow::Context as _;
use orch_tests::api::text;
use serde_json::json;

use super::*;
use crate::backups::backups_in;

/// One version of the job `shop`, which runs once in the west and twice in the east.
#[derive(Default)]
struct Shop {
    version: u32,
    on_failure: &'static str,
    /// Whether an update waits for its promotion.
    has_canary: bool,
    /// The region in which its program is missing.
    broken_in: &'static str,
}

impl Shop {
    fn file(&self, cluster: &Cluster) -> PathBuf {
        let Self { version, on_failure, has_canary, broken_in } = self;
        let [west, east] = ["west", "east"].map(|region| if region == *broken_in { "/missing" } else { "/bin/sleep" });
        let canary = u8::from(*has_canary);
        cluster.write_job(&format!(
            r#"
job "shop" {{
  multiregion {{
    strategy {{
      max_parallel = 1
      on_failure   = "{on_failure}"
    }}
    region "west" {{
      meta {{ program = "{west}" }}
    }}
    region "east" {{
      count = 2
      meta {{ program = "{east}" }}
    }}
  }}
  meta {{ version = "{version}" }}
  update {{
    canary            = {canary}
    max_parallel      = 2
    auto_revert       = true
    health_check      = "task_states"
    min_healthy_time  = "100ms"
    progress_deadline = "0s"
  }}
  group "main" {{
    count = 0
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    task "main" {{
      driver = "raw_exec"
      config {{
        command = "${{NOMAD_META_program}}"
        args    = ["600"]
      }}
    }}
  }}
}}
"#
        ))
    }

    /// Runs it through the server at this position, and returns the exit code and the output.
    fn run(&self, cluster: &Cluster, server: usize, flags: &str) -> (i32, String) {
        let line = format!("job run {flags} {}", self.file(cluster).display());
        let output = cluster.servers[server].cli().run(line.split_whitespace());
        (output.status.unwrap(), output.stdout + &output.stderr)
    }
}

#[track_caller]
fn wait_for_regions(server: &Agent, statuses: [&str; 2]) {
    wait_for_list(&server.api(), "/v1/orch/job/shop/regions", "Status", &statuses);
}

/// The version in the metadata of the job, and its count.
fn job_at(server: &Agent) -> Value {
    let job = server.api().get("/v1/job/shop").unwrap();
    json!([job["Meta"]["version"], job["TaskGroups"][0]["Count"]])
}

fn east_knows_west_at(cluster: &Cluster) -> Ipv4Addr {
    let members = cluster.servers[1].api().get("/v1/agent/members").unwrap();
    let west = members["Members"].as_array().unwrap().iter().find(|member| member["Tags"]["region"] == "west").unwrap();
    text(&west["Addr"]).parse().unwrap()
}

fn promote(server: &Agent) {
    wait_for("the canary is promoted", SOON, || {
        let deployment = server.api().get("/v1/job/shop/deployment")?;
        let id = text(&deployment["ID"]);
        ensure!(deployment["Status"] == "running", "{deployment}");
        server.api().put(&format!("/v1/deployment/promote/{id}"), &json!({"DeploymentID": id, "All": true}))
    });
}

#[test]
fn a_job_goes_from_region_to_region_and_stops_and_starts_in_all() {
    let cluster = two_regions("");
    let west = &cluster.servers[0];
    let east = &cluster.servers[1];
    let (code, output) = Shop::default().run(&cluster, 0, "");
    assert!(code == 0 && output.contains("Region \"east\" is successful"), "{output}");
    assert_eq!([job_at(west), job_at(east)], [json!(["0", 1]), json!(["0", 2])]);

    // Through the region whose turn is second.
    assert_eq!(Shop { version: 1, has_canary: true, ..Shop::default() }.run(&cluster, 1, "-detach").0, 0);
    wait_for_regions(east, ["running", "pending"]);
    assert_eq!(job_at(east), json!(["0", 2]));
    assert!(ok(&east.cli(), "job status shop").contains("It waits for region \"west\""));
    promote(west);
    promote(east);
    wait_for_regions(west, ["successful", "successful"]);

    ok(&east.cli(), "job stop -global shop");
    west.api().wait_running("shop", 0, SOON);
    ok(&east.cli(), "job start -detach shop");
    west.api().wait_running("shop", 1, SOON);
    east.api().wait_running("shop", 2, SOON);
    assert_eq!(job_at(west), json!(["1", 1]), "the count of the east's copy stays there");

    wait_for_regions(west, ["successful", "successful"]);
    ok(&west.cli(), "job stop shop");
    for command in ["scale -detach shop 3", "stop shop", "start shop"] {
        ok(&east.cli(), &format!("job {command}"));
    }
    east.api().wait_running("shop", 3, SOON);
    assert_eq!(west.api().get("/v1/job/shop").unwrap()["Stop"], true, "a start in one region stays there");
}

#[test]
fn a_failure_halts_later_regions_until_it_is_unblocked_or_reverts_all() {
    let cluster = two_regions("");
    let west = &cluster.servers[0];
    let east = &cluster.servers[1];
    assert_eq!(Shop::default().run(&cluster, 0, "").0, 0);

    let (code, output) =
        Shop { version: 1, on_failure: "fail_all", broken_in: "east", ..Shop::default() }.run(&cluster, 0, "");
    assert!(code == 1 && output.contains("Region \"east\" is failed"), "{output}");
    wait_for_regions(west, ["aborted", "failed"]);
    wait_for_regions(east, ["aborted", "failed"]);
    assert_eq!([job_at(west), job_at(east)], [json!(["0", 1]), json!(["0", 2])]);

    let (code, output) = Shop { version: 2, broken_in: "west", ..Shop::default() }.run(&cluster, 1, "");
    assert!(code == 1 && output.contains("Region \"east\" is halted"), "{output}");
    assert_eq!(job_at(east), json!(["0", 2]));
    let deployments = west.api().get("/v1/job/shop/deployments").unwrap();
    let failed = deployments.as_array().unwrap().iter().find(|deployment| deployment["Status"] == "failed").unwrap();
    ok(&east.cli(), &format!("deployment unblock -region=west {}", text(&failed["ID"])));
    assert_eq!([job_at(west), job_at(east)], [json!(["0", 1]), json!(["2", 2])]);
}

#[test]
fn a_region_that_is_lost_in_a_rollout_holds_up_only_itself_and_catches_up_from_its_backup() {
    let backups = tempfile::tempdir().unwrap();
    let directory = backups.path().display();
    let mut cluster = two_regions(&format!(
        "server {{\nbackup {{\ninterval = \"1s\"\nretain = 999\ndirectory = \"{directory}\"\n}}\n}}"
    ));
    let key = cluster.servers[0].api().put("/v1/orch/keyring/recovery-key", &json!({})).unwrap();
    assert_eq!(Shop::default().run(&cluster, 0, "").0, 0);
    // The next one may have begun already.
    let next_but_one = backups_in(backups.path()).len() + 1;
    let backup = wait_for("a scheduled backup with the job", SOON, || {
        Ok(backups.path().join(backups_in(backups.path()).get(next_but_one).context("it is not due yet")?))
    });
    let restore = |cluster: &mut Cluster, name: &str, ip| {
        let mut new = server(cluster, name, "west", ip, "", "");
        new.start();
        token_for(&new, "unused", "");
        ok(&new.cli(), &format!("operator snapshot restore {}", backup.display()));
        new.api().put("/v1/orch/keyring/recover", &key).unwrap();
        cluster.servers.push(new);
    };

    restore(&mut cluster, "trial", address::claim());
    wait_for("the east refuses a copy of the living west", SOON, || {
        let regions = cluster.servers[2].api().get("/v1/orch/regions")?;
        ensure!(text(&regions[0]["Error"]).contains("another cluster is joined"), "{regions}");
        Ok(())
    });
    assert!(refused(&cluster.servers[2].cli(), "job status -region=east").contains("another cluster is joined"));

    assert_eq!(Shop { version: 1, has_canary: true, ..Shop::default() }.run(&cluster, 0, "-detach").0, 0);
    wait_for_regions(&cluster.servers[1], ["running", "pending"]);
    cluster.servers[0].kill();
    promote(&cluster.servers[1]);
    wait_for_regions(&cluster.servers[1], ["away", "successful"]);

    assert_eq!(east_knows_west_at(&cluster), cluster.servers[0].ip, "the copy has not taken over");
    cluster.servers.remove(2).kill();

    let ip = cluster.servers[0].ip;
    restore(&mut cluster, "s-west-2", ip);
    let east = &cluster.servers[1];
    let west = &cluster.servers[2];
    promote(west);
    wait_for_regions(east, ["successful", "successful"]);
    assert_eq!(job_at(west), json!(["1", 1]));
    assert_eq!(east.api().get("/v1/job/shop?region=west").unwrap()["Meta"]["version"], "1");

    cluster.servers[2].kill();
    restore(&mut cluster, "s-west-3", address::claim());
    let east = &cluster.servers[1];
    let west = &cluster.servers[3];
    wait_for_list(&east.api(), "/v1/orch/regions", "Status", &["away"]);
    join(west, "west", "", east, "");
    wait_for("at another address, the west catches up after a new join", SOON, || {
        ensure!(job_at(west) == json!(["1", 1]));
        Ok(())
    });
}

#[test]
fn the_example_runs_in_both_regions() {
    let cluster = two_regions("");
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/multiregion.hcl");
    cluster.servers[0].cli().ok(["job", "run", "-detach", file]);
    cluster.servers[0].api().wait_running("multiregion", 2, SOON);
    cluster.servers[1].api().wait_running("multiregion", 1, SOON);
}
