//! The CPU time of a server while a real client works off a queue of 2,000 with room for 20.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use orch_tests::nomad::Nomad;
use orch_tests::writes::{send_all, wait_evaluated};
use orch_tests::{Api, Cluster, processes, report, wait_for};
use serde_json::json;

use crate::{children, parent};

const WAITING: usize = 2_000;
const COMPLETIONS: u32 = 200;
const TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) fn measure() -> Result<()> {
    let cluster = Cluster::builder().servers(1).start();
    let server = &cluster.servers[0];
    let own = cost_of_completion(server.api().with_timeout(TIMEOUT), server.pid(), || {
        let mut client = cluster.next_client("  cpu_total_compute = 8000\n");
        client.start();
        client
    })?;
    report::figure("server's CPU time for a completion, 2,000 waiting", &report::ms(own), "a tenth of Nomad's");
    let cluster = Cluster::empty();
    let Some(nomad) = Nomad::start(&cluster, "server", &["-server", "-bootstrap-expect=1"], "") else { return Ok(()) };
    let api = nomad.api();
    wait_for("Nomad has a leader", TIMEOUT, || api.get("/v1/jobs"));
    let theirs = cost_of_completion(api, nomad.pid(), || {
        let flags = ["-client", &format!("-servers={}", api.address().ip())];
        Nomad::start(&cluster, "client", &flags, "plugin \"raw_exec\" { config { enabled = true } }")
    })?;
    report::line(format!("the same with Nomad: {}", report::ms(theirs)));
    Ok(())
}

/// `start_client` adds the only node, of 8,000 MHz.
fn cost_of_completion<Client>(api: Api, server: i32, start_client: impl FnOnce() -> Client) -> Result<Duration> {
    api.register(&parent("default", "raw_exec", json!({ "command": "/bin/sleep", "args": ["1"] }), 400))?;
    send_all(&[api], 16, WAITING, "", |_| ("/v1/job/ci/dispatch", json!({})))?;
    wait_evaluated(&api, "")?;
    let cpu = || processes::cpu_time(server).context("the server has exited");
    let before = cpu()?;
    let _client = start_client();
    let dead = wait_for("enough children have ended", TIMEOUT, || {
        // Asking costs the server time, too.
        std::thread::sleep(Duration::from_millis(500));
        let dead = children(&api, "default", "Dead")?;
        ensure!(dead >= u64::from(COMPLETIONS), "{dead} have ended");
        Ok(dead)
    });
    Ok((cpu()? - before) / u32::try_from(dead)?)
}
