//! A program for `orch-api` of this release. If it no longer compiles, mend the crate, not this file.

use std::sync::Arc;
use std::time::Duration;

use orch_api::client::{Address, DeregisterOptions, Error, LogOptions};
use orch_api::job::{JobParseRequest, JobPlanRequest, JobRegisterRequest};
use orch_api::{AllocListStub, Client, Config, QueryMeta, QueryOptions};
use orch_model::Job;
use orch_model::allocation::ClientStatus;

const JOB: &str = r#"
job "first" {
  group "main" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo hello; exec sleep 1000"]
      }
    }
  }
}
"#;

pub(crate) async fn run(address: &str) -> Result<(), Box<dyn std::error::Error>> {
    let address: Address = address.parse()?;
    // Options name all their fields, and matches all variants: neither may gain any.
    let client = Client::new(Config { address, namespace: String::new(), region: String::new(), token: String::new() });
    let mut options = QueryOptions {
        index: 0,
        wait: Some(Duration::from_secs(10)),
        stale: false,
        prefix: String::new(),
        filter: String::new(),
        per_page: 0,
        next_token: String::new(),
        namespace: None,
        params: Vec::new(),
    };
    let missing = client.job("first", &options).await.err().ok_or("the job exists")?;
    assert_eq!((status_of(&missing), missing.is_not_found()), (Some(404), true));

    let job: Arc<Job> = client.parse_job(&JobParseRequest { job_hcl: JOB.into(), ..Default::default() }).await?.into();
    assert!(client.validate_job(Arc::clone(&job)).await?.validation_errors.is_empty());
    let plan = client.plan_job("first", &JobPlanRequest { job: Some(Arc::clone(&job)), ..Default::default() }).await?;
    assert_eq!(plan.annotations.ok_or("no annotations")?.desired_tg_updates["main"].place, 1);
    let registered = client.register_job(&JobRegisterRequest { job: Some(job), ..Default::default() }).await?;
    assert_eq!(client.evaluation(&registered.eval_id, &options).await?.0.job_id, "first");

    let running: AllocListStub = loop {
        let (allocations, meta) = client.job_allocations("first", false, &options).await?;
        if let Some(running) = allocations.into_iter().find(|it| is_running(it.client_status)) {
            break running;
        }
        let QueryMeta { index, known_leader: _, last_contact: _, next_token: _ } = meta;
        options.index = index;
    };
    let (node, _) = client.node(&running.node_id, &QueryOptions::default()).await?;
    assert_eq!(node.name, running.node_name);

    let log =
        LogOptions { task: "main".into(), kind: "stdout".into(), origin: "start".into(), offset: 0, follow: true };
    let (mut frames, mut output) = (client.logs(&running.id, &log).await?, Vec::new());
    while !output.ends_with(b"\n") {
        output.extend_from_slice(&frames.next().await?.ok_or("the log has ended")?.data.0);
    }
    assert_eq!(output, b"hello\n");

    let purge = DeregisterOptions { purge: true, no_shutdown_delay: false, eval_priority: None };
    assert!(!client.deregister_job("first", purge).await?.eval_id.is_empty());
    Ok(())
}

fn status_of(error: &Error) -> Option<u16> {
    match error {
        Error::Status { status, message: _ } => Some(status.as_u16()),
        Error::Unreachable { address: _, source: _ }
        | Error::Broken { address: _, source: _ }
        | Error::Timeout { address: _, seconds: _ }
        | Error::Ended { message: _ }
        | Error::Lost { source: _ }
        | Error::Decode { path: _, source: _ }
        | Error::Encode(_)
        | Error::Request { uri: _, source: _ } => None,
    }
}

const fn is_running(status: ClientStatus) -> bool {
    match status {
        ClientStatus::Running => true,
        ClientStatus::Pending
        | ClientStatus::Complete
        | ClientStatus::Failed
        | ClientStatus::Lost
        | ClientStatus::Unknown => false,
    }
}
