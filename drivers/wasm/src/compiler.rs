//! Runs the subcommands that read a module. The agent itself never parses one, and initialises no engine.

use std::collections::HashMap;
use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use orch_driver::{Error, Progress};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::process::Command;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

use crate::codegen::Codegen;
use crate::plan::{CodePlan, refused};
use crate::subcommands::{CHECK, CHILD, COMPILE, IDENTIFY, REFUSED};

/// Enough for a large module on a small ARM board.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Modules up to this size compile within about a second.
const SMALL_MODULE_BYTES: u64 = 1 << 20;

/// The task that needs a module compiled.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Requester<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) progress: &'a Progress,
}

/// Turns at the compiler, which the namespaces get in rotation.
#[derive(Debug)]
struct CompileQueue {
    turns: Arc<Semaphore>,
    /// Each namespace has one place in the line for `turns`.
    places: Mutex<HashMap<String, Arc<Semaphore>>>,
}

impl CompileQueue {
    fn new(turns: usize) -> Self {
        Self { turns: Arc::new(Semaphore::new(turns)), places: Mutex::default() }
    }

    /// The turn lasts until the result is dropped.
    async fn wait_turn(&self, namespace: &str) -> [Option<OwnedSemaphorePermit>; 2] {
        let place = {
            let mut places = self.places.lock();
            places.retain(|_, place| Arc::strong_count(place) > 1);
            Arc::clone(places.entry(namespace.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(1))))
        };
        let place = place.acquire_owned().await.ok();
        [Arc::clone(&self.turns).acquire_owned().await.ok(), place]
    }
}

#[derive(Debug)]
pub(crate) struct Compiler {
    /// The agent's program.
    exe: PathBuf,
    /// Hashes of the engines, by [`Codegen::index`].
    engines: [OnceCell<u64>; Codegen::VARIANTS],
    /// One large module at a time, because each takes all cores and much memory.
    large: CompileQueue,
    /// Small modules do not wait for large ones.
    small: CompileQueue,
}

impl Compiler {
    pub(crate) fn new(exe: PathBuf) -> Self {
        Self { exe, engines: Default::default(), large: CompileQueue::new(1), small: CompileQueue::new(2) }
    }

    /// Hash of the engine with the settings of `codegen`.
    pub(crate) async fn engine_hash(&self, codegen: Codegen) -> Result<u64, Error> {
        let Some(cell) = self.engines.get(codegen.index()) else {
            return Err(Error::Failed { message: format!("invalid index of {codegen:?}"), source: None });
        };
        let identify = || async {
            let output = self.run(IDENTIFY, &codegen, Stdio::null(), Stdio::piped()).await?;
            u64::from_str_radix(String::from_utf8_lossy(&output).trim(), 16)
                .map_err(|error| Error::failed("cannot parse the hash of the Wasm engine", error))
        };
        cell.get_or_try_init(identify).await.copied()
    }

    /// Compiles `module`, which has `bytes`, into `output`; see [`COMPILE`] for the format.
    pub(crate) async fn compile(
        &self,
        requester: Requester<'_>,
        module: File,
        bytes: u64,
        codegen: Codegen,
        output: File,
    ) -> Result<(), Error> {
        let queue = if bytes <= SMALL_MODULE_BYTES { &self.small } else { &self.large };
        let _turn = match queue.wait_turn(requester.namespace).now_or_never() {
            Some(turn) => turn,
            None => {
                requester.progress.report("Waiting until the node has compiled other modules");
                queue.wait_turn(requester.namespace).await
            }
        };
        requester.progress.report("Compiling the module");
        self.run(COMPILE, &codegen, module.into(), output.into()).await.map(drop)
    }

    /// Fails if the code lacks an export that the task needs, or has an import that no task gets.
    pub(crate) async fn check(&self, code: &CodePlan) -> Result<(), Error> {
        self.run(CHECK, code, Stdio::null(), Stdio::null()).await.map(drop)
    }

    /// Returns what the process has written to a piped `stdout`. The process is killed if the future is dropped.
    async fn run(
        &self,
        subcommand: &str,
        argument: &impl Serialize,
        stdin: Stdio,
        stdout: Stdio,
    ) -> Result<Vec<u8>, Error> {
        let argument = serde_json::to_string(argument)
            .map_err(|error| Error::failed("cannot encode the request to the Wasm compiler", error))?;
        let cannot_run = |error| Error::failed(format!("cannot run {}", self.exe.display()), error);
        let mut command = Command::new(&self.exe);
        command.args([CHILD, subcommand, &argument]).env_clear().kill_on_drop(true);
        let child = command.stdin(stdin).stdout(stdout).stderr(Stdio::piped()).spawn().map_err(cannot_run)?;
        let Ok(output) = tokio::time::timeout(TIMEOUT, child.wait_with_output()).await else {
            return Err(refused(format!("compiling the module takes more than {} minutes", TIMEOUT.as_secs() / 60)));
        };
        let output = output.map_err(cannot_run)?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let message = match output.status.code() {
            Some(code) if code == i32::from(REFUSED) => return Err(refused(stderr.trim().to_owned())),
            Some(_) => format!("the Wasm compiler failed with {}: {}", output.status, stderr.trim()),
            None => format!("the Wasm compiler ended with {}: the node may lack memory for it", output.status),
        };
        Err(Error::StartFailed { message, recoverable: true })
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn the_backlog_of_one_namespace_does_not_hold_up_another() {
        let queue = CompileQueue::new(1);
        let order = Mutex::new(Vec::new());
        let compile = async |namespace| {
            let _turn = queue.wait_turn(namespace).await;
            order.lock().push(namespace);
            tokio::task::yield_now().await;
        };
        join_all(["a", "a", "a", "b"].map(compile)).await;
        assert_eq!(*order.lock(), ["a", "b", "a", "a"]);
    }
}
