//! Reads the merged log of a job, each byte once. A followed log goes on after a lost connection.

use std::collections::BTreeMap;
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

/// A line or an error.
pub(crate) struct NewLine {
    pub(crate) line: JobLogLine,
    /// The bytes of its text that came before, while the line had no end yet.
    pub(crate) known_bytes: usize,
}

impl NewLine {
    /// The part of the text that has not come before.
    pub(crate) fn addition(&self) -> &str {
        &self.line.text[self.known_bytes..]
    }
}

pub(crate) struct LogReader {
    client: Client,
    job: String,
    options: JobLogOptions,
    stream: JobLogLines,
    cursor: LogCursor,
    /// The text of each line without an end, by the key of its stream.
    unfinished: BTreeMap<String, String>,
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
        Ok((Self { client, job, options, stream, cursor, unfinished: BTreeMap::new() }, past))
    }

    /// The next line or error; `None` unless the log is followed.
    pub(crate) async fn next(&mut self) -> Result<Option<NewLine>, Error> {
        while self.options.follow {
            let Ok(Ok(Some(line))) = timeout(SILENCE, self.stream.next()).await else {
                self.reconnect().await?;
                continue;
            };
            if !line.returned_node.is_empty() {
                terminal::err(format!("orch: node {} answers again", line.returned_node));
            } else if !line.is_heartbeat() {
                self.cursor.advance(&line);
                let known_bytes = self.known_bytes(&line);
                return Ok(Some(NewLine { line, known_bytes }));
            }
        }
        Ok(None)
    }

    fn known_bytes(&mut self, line: &JobLogLine) -> usize {
        let known = if line.unfinished {
            self.unfinished.insert(line.stream_key(), line.text.clone())
        } else {
            self.unfinished.remove(&line.stream_key())
        };
        known.filter(|known| line.text.starts_with(known)).map_or(0, |known| known.len())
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
