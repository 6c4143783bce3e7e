//! A program for `orch-api` of this release. If it no longer compiles, mend the crate, not this file.

#![allow(clippy::needless_update, reason = "structs of the API gain fields")]

use std::sync::Arc;
use std::time::Duration;

use orch_api::client::DeregisterOptions;
use orch_api::gitops::{SourceSettings, SourceStatus};
use orch_api::job::{JobParseRequest, JobRegisterRequest};
use orch_api::mesh::{DestinationIntentions, Intention, IntentionAction, MeshCheckRequest, MeshName};
use orch_api::model::ids::Secret;
use orch_api::notify::{NotifierFormat, NotifierRequest, NotifierScope};
use orch_api::volume::{HostVolume, HostVolumeCapability};
use orch_api::volume_trash::{TrashEntry, TrashRestoreRequest};
use orch_api::{Client, Config, QueryOptions, Variable};

type Outcome = Result<(), Box<dyn std::error::Error>>;

const JOB: &str = r#"
job "fourth" {
  group "main" {
    count = 0
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/true"
      }
    }
  }
}
"#;

pub(crate) async fn run(address: &str) -> Outcome {
    let client = Client::new(Config { address: address.parse()?, ..Config::default() });
    read_history(&client).await?;
    name_readers(&client).await?;
    use_trash(&client).await?;
    write_intentions(&client).await?;
    // The agent is neither a repository nor a receiver, and answers both with an error.
    follow_source(&client, &format!("{address}/v1/deploy.git")).await?;
    notify(&client, address).await
}

async fn read_history(client: &Client) -> Outcome {
    let job = client.parse_job(&JobParseRequest { job_hcl: JOB.into(), ..Default::default() }).await?;
    client.register_job(&JobRegisterRequest { job: Some(Arc::new(job)), ..Default::default() }).await?;
    let hour = Duration::from_secs(3600);
    let stats = client.job_stats("fourth", hour, "", "").await?;
    assert!(
        stats.step_seconds == 30 && stats.missing.is_empty() && stats.total.cpu.iter().flatten().sum::<f64>() < 1.0
    );
    assert_eq!(client.job_changes("fourth").await?[0].version, 0);
    let (nodes, _) = client.nodes(&QueryOptions::default()).await?;
    assert_eq!(client.node_history(&nodes[0].id, hour).await?.step_seconds, 30);
    assert!(client.job_routes("fourth").await?.is_empty());
    assert!(client.service_routes(&QueryOptions::default()).await?.0.is_empty());
    assert!(client.job_origin("fourth").await.is_err_and(|error| error.is_not_found()));
    client.deregister_job("fourth", DeregisterOptions::default()).await?;
    Ok(())
}

async fn name_readers(client: &Client) -> Outcome {
    let variable = Variable {
        path: "fourth/db".into(),
        items: [("password".into(), "hunter2".into())].into(),
        readers: Some(vec!["dump".into()]),
        ..Default::default()
    };
    client.put_variable(&variable, None).await?;
    assert_eq!(client.variable("fourth/db", &QueryOptions::default()).await?.0.readers, variable.readers);
    Ok(())
}

async fn use_trash(client: &Client) -> Outcome {
    let capability = HostVolumeCapability {
        attachment_mode: "file-system".into(),
        access_mode: "single-node-writer".into(),
        ..Default::default()
    };
    let volume = HostVolume {
        name: "fourth".into(),
        plugin_id: "mkdir".into(),
        requested_capabilities: vec![capability],
        ..Default::default()
    };
    let volume = client.create_host_volume(volume).await?.volume.ok_or("no volume was created")?;
    client.erase_host_volume(&volume.id, false).await?;
    // An erased volume skips the trash. A deleted one would stay there only while the disk has room.
    let trash = client.volume_trash(&[("volume", "fourth")]).await?;
    assert!(trash.silent_nodes.is_empty() && trash.entries.iter().all(|entry| entry.origin != TrashEntry::DELETED));
    let request = TrashRestoreRequest { id: volume.id, node_id: volume.node_id, ..Default::default() };
    assert!(client.restore_from_trash(&request).await.is_err_and(|error| error.is_not_found()));
    assert!(client.empty_volume_trash(&[("id", &request.id)]).await?.entries.is_empty());
    Ok(())
}

async fn write_intentions(client: &Client) -> Outcome {
    let [web, db] = ["web", "db"].map(|name| MeshName::new("default", name));
    let deny = Intention { source: web.clone(), destination: db.clone(), ports: vec![5432], ..Default::default() };
    client.create_intention(&deny).await?;
    assert!(!client.check_intention(&web, &db, Some(5432)).await?.allowed);
    client.put_intention(&Intention { action: IntentionAction::Allow, ..deny.clone() }).await?;
    assert_eq!(client.intentions(&QueryOptions::default()).await?.0[0].action, IntentionAction::Allow);
    let all = DestinationIntentions { destination: db.clone(), intentions: vec![deny], ..Default::default() };
    client.replace_intentions(&all).await?;
    client.delete_intention(&web, &db, &[5432]).await?;
    assert!(client.intentions(&QueryOptions::default()).await?.0.is_empty());

    assert!(client.mesh_graph().await?.edges.is_empty());
    let call = MeshCheckRequest { host: "db".into(), port: 5432, ..Default::default() };
    let unknown = "00000000-0000-0000-0000-000000000001";
    assert!(client.check_mesh(unknown, &call).await.is_err_and(|error| error.is_not_found()));
    Ok(())
}

async fn follow_source(client: &Client, url: &str) -> Outcome {
    let options = QueryOptions::default();
    client.put_source("fourth", &SourceSettings { url: url.into(), prune: true, ..Default::default() }).await?;
    client.sync_source("fourth", false).await?;
    assert!(client.diff_source("fourth", Some("main")).await.is_err());
    client.pause_source("fourth").await?;
    let (source, _) = client.source("fourth", &options).await?;
    assert!(source.status == SourceStatus::Paused && source.settings.prune && source.jobs.is_empty());
    client.resume_source("fourth").await?;
    client.delete_source("fourth").await?;
    assert!(client.sources(&options).await?.0.is_empty());
    Ok(())
}

async fn notify(client: &Client, address: &str) -> Outcome {
    let request = NotifierRequest {
        url: Secret::new(format!("{address}/v1/hook")),
        format: Some(NotifierFormat::Slack),
        scope: Some(NotifierScope::Namespace),
        ..Default::default()
    };
    assert_eq!(client.put_notifier("fourth", &request).await?.origin, address);
    assert!(!client.test_notifier("fourth").await?.error.is_empty());
    assert_eq!(client.mute_notifier("fourth", Duration::from_secs(60)).await?.format, NotifierFormat::Slack);
    client.delete_notifier("fourth").await?;
    assert!(client.notifiers(&QueryOptions::default()).await?.0.is_empty());
    Ok(())
}
