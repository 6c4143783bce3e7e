use std::sync::Arc;

use async_trait::async_trait;
use orch_driver::{Error, ExecControl, ExecSession, ExecSpec, TerminalSize};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::config::{CommandConfig, OutputConfig};
use crate::task::Task;

/// Output of a command that is buffered until it is read.
const BUFFER: usize = 64 * 1024;
/// The exit code of a command whose task ended first.
const KILLED: i32 = 137;

impl CommandConfig {
    /// Begins a command inside `task`. Its command line makes no difference.
    pub(crate) fn start(&self, task: Arc<Task>, spec: &ExecSpec) -> ExecSession {
        let (stdout, out) = tokio::io::duplex(BUFFER);
        let (stderr, err) = tokio::io::duplex(BUFFER);
        let terminal = spec.terminal.is_some();
        let (ended, end) = watch::channel(None);
        let command = self.clone();
        let fake = AbortOnDropHandle::new(tokio::spawn(async move {
            let code = tokio::select! {
                biased;
                _status = task.ended() => KILLED,
                code = command.run(out, err, terminal) => code,
            };
            ended.send_replace(Some(code));
        }));
        let control = CommandControl { end, failure: self.exit.message.clone(), _fake: fake };
        ExecSession {
            stdin: Box::new(tokio::io::sink()),
            stdout: Box::new(stdout),
            stderr: Box::new(stderr),
            control: Box::new(control),
        }
    }

    async fn run(&self, out: impl AsyncWrite + Unpin, err: impl AsyncWrite + Unpin, terminal: bool) -> i32 {
        let output = async {
            if terminal {
                // A terminal has only one output.
                let mut out = out;
                write(&self.stderr, &mut out).await;
                write(&self.stdout, &mut out).await;
            } else {
                tokio::join!(write(&self.stdout, out), write(&self.stderr, err));
            }
        };
        tokio::join!(output, tokio::time::sleep(self.run_for));
        self.exit.signal.map_or(self.exit.code, |signal| 128 + signal)
    }
}

/// Writes the output until it is complete or no one reads it.
async fn write(output: &OutputConfig, mut to: impl AsyncWrite + Unpin) {
    for round in 0..=output.repeat {
        if round > 0 {
            tokio::time::sleep(output.every).await;
        }
        if to.write_all(output.text.as_bytes()).await.is_err() {
            return;
        }
    }
}

struct CommandControl {
    end: watch::Receiver<Option<i32>>,
    /// The error with which the command ends, unless it is empty.
    failure: String,
    _fake: AbortOnDropHandle<()>,
}

#[async_trait]
impl ExecControl for CommandControl {
    async fn resize(&mut self, _: TerminalSize) -> Result<(), Error> {
        Ok(())
    }

    async fn wait(&mut self) -> Result<i32, Error> {
        match self.end.wait_for(Option::is_some).await.map(|code| *code) {
            Ok(Some(code)) if self.failure.is_empty() => Ok(code),
            Ok(Some(_)) => Err(Error::Failed { message: self.failure.clone(), source: None }),
            Ok(None) | Err(_) => Err(Error::Failed { message: "the command was cut short".to_owned(), source: None }),
        }
    }
}
