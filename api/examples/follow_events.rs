//! Prints the changes of jobs until one is stopped.

use std::error::Error;
use std::io::Write;

use futures::TryStreamExt as _;
use orch_api::client::EventOptions;
use orch_api::model::Job;
use orch_api::{Client, Config};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let address = std::env::args().nth(1).ok_or("name an agent, such as http://127.0.0.1:4646")?.parse()?;
    run(&Client::new(Config { address, ..Config::default() }), &mut std::io::stdout()).await
}

pub(crate) async fn run(client: &Client, out: &mut dyn Write) -> Result<(), Box<dyn Error>> {
    // Index 1 begins with the jobs that exist.
    let mut changes = client.events(&EventOptions { topics: vec!["Job".into()], index: 1 }).await?;
    while let Some(change) = changes.try_next().await? {
        for event in change.events {
            let job: Job = event.object()?;
            writeln!(out, "{} {} version {}", event.r#type, job.id, job.version)?;
            if job.stop {
                return Ok(());
            }
        }
    }
    Err("the agent has closed the stream".into())
}
