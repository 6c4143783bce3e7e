//! The programs that start and stop the machines of a scaled node pool.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use orch_api::scaling::{PoolSizeRequest, PoolSizeRequestNode};
use orch_http_client::{Endpoint, TlsSettings, cause};
use orch_model::Nanos;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Bytes of an answer or of a program's error output that are repeated in a message.
const MAX_MESSAGE: usize = 400;

/// The receiver of a pool's sizes.
pub enum PoolTarget {
    /// Gets each request as a `POST`.
    Webhook(Box<Endpoint>),
    /// Runs on the leader for each request, which it gets on standard input and in its environment.
    Command { program: PathBuf, args: Vec<String> },
}

/// Without URL, headers and arguments, which may contain secrets.
impl std::fmt::Debug for PoolTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl PoolTarget {
    /// Checks the settings of a webhook. Sends nothing.
    pub fn webhook(url: &str, headers: BTreeMap<String, String>, ca_file: Option<PathBuf>) -> Result<Self, String> {
        let tls = TlsSettings { ca_file, ..TlsSettings::default() };
        // The timeout of the pool ends a request earlier.
        let mut endpoint =
            orch_http_client::connect(url, &tls, Duration::from_secs(24 * 3600)).map_err(|error| error.0)?;
        for (name, value) in headers {
            let (Ok(name), Ok(value)) = (HeaderName::try_from(&name), HeaderValue::try_from(value)) else {
                return Err(format!("`{name}` is not a valid header"));
            };
            endpoint.headers.insert(name, value);
        }
        Ok(Self::Webhook(Box::new(endpoint)))
    }

    const fn name(&self) -> &'static str {
        match self {
            Self::Webhook(_) => "the webhook",
            Self::Command { .. } => "the command",
        }
    }

    /// The error is a sentence that names the target.
    pub(crate) async fn send(&self, request: &PoolSizeRequest, timeout: Duration) -> Result<(), String> {
        let body = serde_json::to_vec(request).map_err(|error| error.to_string())?;
        let send = async {
            match self {
                Self::Webhook(endpoint) => post(endpoint, body).await,
                Self::Command { program, args } => run(command(program, args, request), &body).await,
            }
        };
        let late = || Err(format!("has not answered within {}", Nanos::from(timeout)));
        let answer = tokio::time::timeout(timeout, send).await.unwrap_or_else(|_| late());
        answer.map_err(|problem| format!("{} {problem}", self.name()))
    }
}

async fn post(endpoint: &Endpoint, body: Vec<u8>) -> Result<(), String> {
    let request = endpoint.http.post(endpoint.url.clone()).header(CONTENT_TYPE, "application/json");
    let sent = request.headers(endpoint.headers.clone()).body(body).send().await;
    let mut response = sent.map_err(|error| format!("cannot be reached: {}", cause(&error)))?;
    if response.status().is_success() {
        return Ok(());
    }
    let beginning = response.chunk().await.ok().flatten().unwrap_or_default();
    Err(format!("answers with status {}{}", response.status().as_u16(), quoted(&beginning)))
}

fn command(program: &PathBuf, args: &[String], request: &PoolSizeRequest) -> tokio::process::Command {
    // A node chooses its own name, so one with line breaks could make a script remove another.
    let names = |nodes: &[PoolSizeRequestNode]| {
        nodes
            .iter()
            .map(|node| node.name.replace(|character: char| character.is_whitespace() || character.is_control(), "_"))
            .collect::<Vec<_>>()
            .join("\n")
    };
    let mut command = tokio::process::Command::new(program);
    command.args(args).env("ORCH_POOL", &request.pool).env("ORCH_POOL_SIZE", request.size.to_string());
    command.env("ORCH_POOL_REMOVE", names(&request.remove));
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).process_group(0);
    command
}

async fn run(mut command: tokio::process::Command, body: &[u8]) -> Result<(), String> {
    let mut child = command.spawn().map_err(|error| format!("cannot be started: {error}"))?;
    let mut group = UnfinishedGroup(child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw));
    let (Some(mut stdin), Some(mut stderr)) = (child.stdin.take(), child.stderr.take()) else { return Ok(()) };
    let mut errors = Vec::new();
    // A program need not read its input. Its children may keep the pipes open, so only its own end counts.
    let write = async move { drop(stdin.write_all(body).await) };
    let read = async {
        drop((&mut stderr).take(MAX_MESSAGE as u64).read_to_end(&mut errors).await);
        drop(tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await);
    };
    let pipes = async {
        tokio::join!(write, read);
        std::future::pending().await
    };
    let status = tokio::select! {
        biased;
        status = pipes => status,
        status = child.wait() => status,
    };
    group.0 = None;
    match status.map_err(|error| format!("cannot be awaited: {error}"))? {
        status if status.success() => Ok(()),
        status => Err(format!("has failed with {status}{}", quoted(&errors))),
    }
}

/// Kills a command with its children, if it is given up at its timeout or at the end of the leadership.
struct UnfinishedGroup(Option<Pid>);

impl Drop for UnfinishedGroup {
    fn drop(&mut self) {
        // It fails only if all have ended just now.
        let _ended = self.0.map(|leader| killpg(leader, Signal::SIGKILL));
    }
}

/// The beginning of a program's message after a colon; empty if there is none.
fn quoted(message: &[u8]) -> String {
    match String::from_utf8_lossy(&message[..message.len().min(MAX_MESSAGE)]).trim() {
        "" => String::new(),
        text => format!(": {text:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_gets_the_request_and_its_failure_is_quoted() {
        let request = PoolSizeRequest { pool: "gpu".into(), size: 3, ..PoolSizeRequest::default() };
        let send = async |script: &str, seconds| {
            let target = PoolTarget::Command { program: "/bin/sh".into(), args: vec!["-c".into(), script.into()] };
            target.send(&request, Duration::from_secs(seconds)).await
        };
        assert_eq!(
            send(r#"grep -qF '"Size":3,"Keep":[]' && test "$ORCH_POOL $ORCH_POOL_SIZE" = "gpu 3""#, 60).await,
            Ok(())
        );
        assert_eq!(
            send("echo no quota >&2; exit 7", 60).await.unwrap_err(),
            "the command has failed with exit status: 7: \"no quota\""
        );
        // The lock is free again only once the child of the shell has ended.
        let lock = tempfile::NamedTempFile::new().unwrap();
        let locking = |command: &str| format!("flock {} {command}; exit $?", lock.path().display());
        assert_eq!(send(&locking("sleep 600"), 1).await.unwrap_err(), "the command has not answered within 1s");
        assert_eq!(send(&locking("true"), 60).await, Ok(()));
    }
}
