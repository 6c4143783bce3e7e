//! A program for `orch-api` of this release. If it no longer compiles, mend the crate, not this file.

use std::sync::Arc;

use futures::TryStreamExt as _;
use orch_api::client::{DeregisterOptions, EventOptions};
use orch_api::csi::CsiVolume;
use orch_api::job::{JobParseRequest, JobRegisterRequest};
use orch_api::model::Job;
use orch_api::simulation::SimulationRequest;
use orch_api::why::JobHealth;
use orch_api::{Client, Config, ErrorKind, QueryOptions};

const JOB: &str = r#"
job "third" {
  group "main" {
    depends_on {
      job = "absent"
    }
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/true"
      }
    }
  }
}
"#;

pub(crate) async fn run(address: &str) -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(Config { address: address.parse()?, ..Config::default() });
    let options = QueryOptions::default();
    let missing = client.job("third", &options).await.map(drop).map_err(|error| error.kind());
    assert!(matches!(missing, Err(kind @ ErrorKind::NotFound) if !kind.is_temporary()));

    let job = client.parse_job(&JobParseRequest { job_hcl: JOB.into(), ..Default::default() }).await?;
    let registered =
        client.register_job(&JobRegisterRequest { job: Some(Arc::new(job)), ..Default::default() }).await?;
    let reasons = client.job_reasons("third").await?;
    assert_eq!(reasons.health, Some(JobHealth::Waiting));
    assert!(reasons.groups[0].reasons[0].text.contains("absent"));

    let topics = vec!["Job:third".into()];
    let mut events = client.events(&EventOptions { topics, index: registered.index }).await?;
    let mut versions =
        client.watch(options.clone(), |client, options| async move { client.job("third", &options).await });
    assert!(versions.try_next().await?.is_some_and(|(job, _)| !job.stop));
    client.deregister_job("third", DeregisterOptions::default()).await?;
    while !versions.try_next().await?.ok_or("the watch has ended")?.0.stop {}
    let change = events.try_next().await?.ok_or("the stream has ended")?;
    assert_eq!(change.events[0].object::<Job>()?.id.as_str(), "third");

    let (nodes, _) = client.nodes(&options).await?;
    let outcome = client.simulate(&SimulationRequest { lose: vec![nodes[0].id.clone()], ..Default::default() }).await?;
    assert_eq!((outcome.lost_nodes, outcome.added_nodes), (1, 0));
    assert!(client.fleet(&options).await?.pools.len() == 1 && client.job_autoscaling("third").await?.is_empty());

    let mut autopilot = client.autopilot_configuration().await?;
    autopilot.max_trailing_logs = 777;
    assert!(client.set_autopilot_configuration(&autopilot).await?);

    // The agent has no other region, no CSI plugin and no volume.
    assert!(client.joined_regions(&options).await?.0.is_empty());
    assert!(client.csi_plugins(&options).await?.0.is_empty() && client.csi_volumes(&options, &[]).await?.0.is_empty());
    let volume = CsiVolume { id: "media".into(), plugin_id: "absent".into(), ..Default::default() };
    assert!(client.create_csi_volume(volume).await.is_err_and(|error| error.is_refusal()));
    let unknown = "00000000-0000-0000-0000-000000000001";
    assert!(client.cancel_host_volume_move(unknown).await.is_err_and(|error| error.is_not_found()));
    assert!(client.delete_host_volume(unknown, false).await.is_err());
    Ok(())
}
