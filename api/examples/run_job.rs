//! Runs a batch job, waits for its end with a blocking query, and prints its output.

use std::error::Error;
use std::io::Write;
use std::sync::Arc;

use futures::TryStreamExt as _;
use orch_api::client::LogOptions;
use orch_api::job::{JobParseRequest, JobRegisterRequest};
use orch_api::{Client, Config, QueryOptions};

const JOB: &str = r#"
job "greet" {
  type = "batch"

  task "echo" {
    driver = "raw_exec"

    config {
      command = "/bin/echo"
      args    = ["hello"]
    }
  }
}
"#;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let address = std::env::args().nth(1).ok_or("name an agent, such as http://127.0.0.1:4646")?.parse()?;
    run(&Client::new(Config { address, ..Config::default() }), &mut std::io::stdout()).await
}

pub(crate) async fn run(client: &Client, out: &mut dyn Write) -> Result<(), Box<dyn Error>> {
    let job = client.parse_job(&JobParseRequest { job_hcl: JOB.into(), ..Default::default() }).await?;
    client.register_job(&JobRegisterRequest { job: Some(Arc::new(job)), ..Default::default() }).await?;

    let mut lists = client.watch(QueryOptions::default(), |client, options| async move {
        client.job_allocations("greet", false, &options).await
    });
    let ended = loop {
        let (allocations, _) = lists.try_next().await?.ok_or("the watch has ended")?;
        if let Some(ended) = allocations.into_iter().find(|alloc| alloc.client_status.is_terminal()) {
            break ended;
        }
    };

    let options = LogOptions { task: "echo".into(), kind: "stdout".into(), ..Default::default() };
    let mut log = client.logs(&ended.id, &options).await?;
    while let Some(frame) = log.next().await? {
        out.write_all(&frame.data.0)?;
    }
    Ok(())
}
