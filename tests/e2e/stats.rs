//! The address and the past of an application.

use anyhow::ensure;
use orch_tests::{Cluster, http, jobs, wait_for};

use super::SOON;

#[test]
fn requests_to_the_printed_url_are_in_a_history_that_outlives_its_agent() {
    let cluster = Cluster::builder().servers(1).clients(0).start();
    let mut client = cluster.next_client("");
    let proxy = client.add_ingress();
    client.start();
    let (api, cli) = (cluster.api(), cluster.cli());
    api.wait_nodes(1, SOON);
    let routed = "update { min_healthy_time = \"0s\" }
        service {
          port = \"http\"
          tags = [\"traefik.http.routers.shop.rule=PathPrefix(`/`)\"]
        }
        restart {";
    let file = cluster.write_job(&jobs::web("shop", 1).replace("restart {", routed));
    let printed = cli.ok(["job", "run", file.to_str().unwrap()]);
    assert!(printed.ends_with(&format!("URL = http://{proxy}/\n")), "{printed}");

    wait_for("the ingress answers", SOON, || http::get(proxy, "/", SOON));
    let measured = || {
        let stats = api.get("/v1/orch/job/shop/stats")?;
        for curve in ["Requests", "MedianMs", "MemoryMB"] {
            ensure!(
                stats["Total"][curve].as_array().unwrap().iter().any(|point| point.as_f64() > Some(0.0)),
                "{stats}"
            );
        }
        Ok(())
    };
    // The proxy's report can just miss the end of a slot.
    wait_for("the request is in the history", 2 * SOON, measured);

    cli.assert_refused(&["job", "stats", "shop", "-group", "other"], "no group");
    cli.assert_refused(&["job", "stats", "shop", "-node", "absent"], "absent");
    assert!(cli.ok(["job", "stats", "shop", "-since", "7d"]).contains("a column is 1h"));

    // The first round is shown while its file is still being synced.
    wait_for("the history is saved", SOON, || Ok(client.data_dir().join("client/timeline").metadata()?));
    client.kill();
    cli.wait_shown(&["job", "stats", "shop"], &["Nothing was measured", "Missing: node"]);
    client.start();
    wait_for("the history is back", SOON, measured);
}
