//! A command inside a task, as one call with streams in both directions.

use async_trait::async_trait;
use futures::{StreamExt as _, stream};
use orch_driver::{Error, ExecControl, ExecSession, ExecSpec, TaskId, TerminalSize};
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::connection::{Connection, DRIVER, excerpt, next};
use crate::messages::{Chunk, ExecInput, ExecOutput, exec_input};

const BUFFER_BYTES: usize = 32 << 10;

/// The protocol has no environment for the command, so the command gets its task's environment.
pub(crate) fn start(connection: Connection, task: &TaskId, spec: ExecSpec) -> ExecSession {
    let (stdin, input) = duplex(BUFFER_BYTES);
    let (stdout, output) = duplex(BUFFER_BYTES);
    let (stderr, errors) = duplex(BUFFER_BYTES);
    let (requests, mut queue) = mpsc::channel(4);
    let setup = exec_input::Setup { id: task.to_string(), command: spec.command, terminal: spec.terminal.is_some() };
    let first = [Some(ExecInput { setup: Some(setup), ..ExecInput::default() }), spec.terminal.map(resize)];
    let all = stream::iter(first.into_iter().flatten()).chain(stream::poll_fn(move |context| queue.poll_recv(context)));
    let (result, outcome) = watch::channel(None);
    let feeding = feed(input, requests.clone());
    let running = tokio::spawn(async move {
        let call = async {
            let answers = connection
                .exchange(DRIVER, "ExecTaskStreaming", all.map(|message| message.encode_to_vec()).boxed())
                .await?;
            deliver(answers, [output, errors]).await
        };
        let ended = tokio::select! {
            ended = call => ended,
            never = async { feeding.await; std::future::pending().await } => never,
        };
        result.send_replace(Some(ended.map_err(|status| excerpt(status.message()))));
    });
    let control = Control { requests, outcome, _running: AbortOnDropHandle::new(running) };
    ExecSession {
        stdin: Box::new(stdin),
        stdout: Box::new(stdout),
        stderr: Box::new(stderr),
        control: Box::new(control),
    }
}

async fn feed(mut input: DuplexStream, requests: mpsc::Sender<ExecInput>) {
    loop {
        let mut data = Vec::with_capacity(BUFFER_BYTES);
        let close = !input.read_buf(&mut data).await.is_ok_and(|read| read > 0);
        if requests.send(ExecInput { stdin: Some(Chunk { data, close }), ..ExecInput::default() }).await.is_err()
            || close
        {
            return;
        }
    }
}

/// Returns the exit code.
async fn deliver(mut answers: tonic::Streaming<bytes::Bytes>, mut pipes: [DuplexStream; 2]) -> Result<i32, Status> {
    while let Some(ExecOutput { stdout, stderr, exited, exit }) = next(&mut answers).await? {
        for (pipe, chunk) in pipes.iter_mut().zip([stdout, stderr]) {
            let _reader_has_gone = pipe.write_all(&chunk.unwrap_or_default().data).await;
        }
        if exited {
            let exit = exit.unwrap_or_default();
            return Ok(if exit.signal > 0 { 128 + exit.signal } else { exit.code });
        }
    }
    Err(Status::internal("the plugin has not told its exit code"))
}

fn resize(TerminalSize { rows, columns }: TerminalSize) -> ExecInput {
    ExecInput { size: Some(exec_input::Size { rows: rows.into(), columns: columns.into() }), ..ExecInput::default() }
}

struct Control {
    requests: mpsc::Sender<ExecInput>,
    outcome: watch::Receiver<Option<Result<i32, String>>>,
    _running: AbortOnDropHandle<()>,
}

#[async_trait]
impl ExecControl for Control {
    async fn resize(&mut self, size: TerminalSize) -> Result<(), Error> {
        let _it_has_ended = self.requests.send(resize(size)).await;
        Ok(())
    }

    async fn wait(&mut self) -> Result<i32, Error> {
        let outcome = self.outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        let failed = |why| Error::Failed { message: format!("the command has failed: {why}"), source: None };
        outcome.unwrap_or_else(|| Err("it was given up".into())).map_err(failed)
    }
}
