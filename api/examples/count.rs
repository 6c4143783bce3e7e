//! Increments a counter in a variable. Check-and-set keeps it right when several programs do so at once.

use std::error::Error;
use std::io::Write;

use orch_api::client::{ErrorKind, VariableWritten};
use orch_api::{Client, Config, QueryOptions, Variable};

const MAX_ATTEMPTS: usize = 10;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let address = std::env::args().nth(1).ok_or("name an agent, such as http://127.0.0.1:4646")?.parse()?;
    run(&Client::new(Config { address, ..Config::default() }), &mut std::io::stdout()).await
}

pub(crate) async fn run(client: &Client, out: &mut dyn Write) -> Result<(), Box<dyn Error>> {
    for _ in 0..MAX_ATTEMPTS {
        let mut counter = match client.variable("counter", &QueryOptions::default()).await {
            Ok((counter, _)) => counter,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Variable { path: "counter".into(), ..Default::default() }
            }
            Err(error) => return Err(error.into()),
        };
        let count = counter.items.get("count").map_or(Ok(0), |text| text.parse::<u64>())? + 1;
        counter.items.insert("count".into(), count.to_string());
        // The index of a new variable is 0, which asks that it does not exist.
        if let VariableWritten::Done(_) = client.put_variable(&counter, Some(counter.modify_index)).await? {
            return Ok(writeln!(out, "{count}")?);
        }
    }
    Err("other programs keep changing the counter".into())
}
