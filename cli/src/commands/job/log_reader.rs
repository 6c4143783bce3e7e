//! Reads the merged log of a job. A followed log goes on after a lost connection.

use std::time::Duration;

use orch_api::Time;
use orch_api::client::{Client, Error, JobLogLines, JobLogOptions};
use orch_api::job_logs::{JobLogLine, LogCursor};
use tokio::time::{sleep, timeout};

use crate::output::now;
use crate::terminal;

/// An idle log has a heartbeat each second.
const SILENCE: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The lines and errors before the first heartbeat.
#[derive(Default)]
pub(crate) struct PastLines {
    pub(crate) lines: Vec<JobLogLine>,
    pub(crate) errors: Vec<JobLogLine>,
}

pub(crate) struct LogReader {
    client: Client,
    job: String,
    options: JobLogOptions,
    stream: JobLogLines,
    cursor: LogCursor,
}

impl LogReader {
    pub(crate) async fn open(client: &Client, job: &str, options: JobLogOptions) -> Result<(Self, PastLines), Error> {
        let mut stream = client.job_logs(job, &options).await?;
        let mut cursor = LogCursor::default();
        let mut past = PastLines::default();
        while let Some(line) = stream.next().await?.filter(|line| !line.is_heartbeat()) {
            cursor.advance(&line);
            if line.error.is_empty() { past.lines.push(line) } else { past.errors.push(line) }
        }
        if u32::try_from(past.lines.len()).ok() >= options.tail {
            // The answer has left older lines out, and so must later ones.
            cursor.since = past.lines.first().map_or_else(|| Time(now()), |oldest| oldest.time);
        }
        let (client, job) = (client.clone(), job.to_owned());
        Ok((Self { client, job, options, stream, cursor }, past))
    }

    /// The next line or error; `None` unless the log is followed.
    pub(crate) async fn next(&mut self) -> Result<Option<JobLogLine>, Error> {
        while self.options.follow {
            let Ok(Ok(Some(line))) = timeout(SILENCE, self.stream.next()).await else {
                self.reconnect().await?;
                continue;
            };
            if !line.returned_node.is_empty() {
                terminal::err(format!("orch: node {} answers again", line.returned_node));
            } else if !line.is_heartbeat() {
                self.cursor.advance(&line);
                return Ok(Some(line));
            }
        }
        Ok(None)
    }

    async fn reconnect(&mut self) -> Result<(), Error> {
        terminal::err("orch: the connection to the agent is lost; the log goes on when it is back");
        loop {
            sleep(RETRY_DELAY).await;
            match self.client.resume_job_logs(&self.job, &self.options, &self.cursor).await {
                Ok(stream) => {
                    terminal::err("orch: connected again");
                    self.stream = stream;
                    return Ok(());
                }
                Err(error) if error.is_refusal() || error.is_tls() => return Err(error),
                Err(_) => {}
            }
        }
    }
}
