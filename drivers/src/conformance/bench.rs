use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orch_failure::ErrorChain;
use orch_model::{AllocId, MebiBytes, Mhz};
use uuid::Uuid;

use super::{Config, Fixture, Program};
use crate::driver::Driver;
use crate::error::Error;
use crate::handle::{ExitStatus, TaskHandle};
use crate::spec::{LogSpec, TaskDirs, TaskId, TaskLimits, TaskSpec};

/// The time limit of anything that should be immediate.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The driver keeps this part of the contract.
    Holds,
    /// The fixture has no program for it.
    Skipped,
    /// The driver breaks it, for this reason.
    Broken(String),
}

/// Ends a check early.
#[derive(Debug)]
pub(super) enum EarlyExit {
    /// The fixture has no program for it.
    NoProgram,
    /// The driver does not claim the capability.
    NotClaimed,
    Broken(String),
}

pub(super) type CheckResult = Result<(), EarlyExit>;

impl From<CheckResult> for Outcome {
    fn from(checked: CheckResult) -> Self {
        match checked {
            Ok(()) | Err(EarlyExit::NotClaimed) => Self::Holds,
            Err(EarlyExit::NoProgram) => Self::Skipped,
            Err(EarlyExit::Broken(why)) => Self::Broken(why),
        }
    }
}

/// Ends the check as broken unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err($crate::conformance::bench::EarlyExit::Broken(format!($($message)+)));
        }
    };
}
pub(super) use ensure;

/// The driver under test and the tasks that the check started.
pub struct Bench<'f> {
    fixture: &'f dyn Fixture,
    driver: Arc<dyn Driver>,
    /// Every task that a check tried to start, for the clean-up.
    started: Vec<TaskId>,
}

impl fmt::Debug for Bench<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bench").field("driver", &self.driver).field("started", &self.started).finish_non_exhaustive()
    }
}

impl<'f> Bench<'f> {
    pub(super) async fn open(fixture: &'f dyn Fixture) -> Self {
        Self { fixture, driver: fixture.open().await, started: Vec::new() }
    }

    pub(super) fn driver(&self) -> &dyn Driver {
        &*self.driver
    }

    pub(super) fn fixture(&self) -> &dyn Fixture {
        self.fixture
    }

    /// Simulates a restart of the agent.
    pub(super) async fn reopen(&mut self) {
        self.driver = self.fixture.open().await;
    }

    pub(super) fn config(&self, program: &Program) -> Result<Config, EarlyExit> {
        self.fixture.config(program).ok_or(EarlyExit::NoProgram)
    }

    /// A new task that runs `program`, with its directories created.
    pub(super) fn spec(&mut self, program: &Program) -> Result<TaskSpec, EarlyExit> {
        let config = self.config(program)?;
        let id = TaskId { alloc_id: AllocId::from_uuid(Uuid::new_v4()), task: "checked".to_owned(), run: 0 };
        let alloc = self.fixture.root().join(id.alloc_id.to_string());
        let task = alloc.join(&id.task);
        let local = task.join("local");
        let secrets = task.join("secrets");
        let shared = alloc.join("alloc");
        let logs = alloc.join("alloc/logs");
        for directory in [&local, &secrets, &logs, &task.join("tmp")] {
            std::fs::create_dir_all(directory)
                .map_err(|error| EarlyExit::Broken(format!("cannot create {}: {error}", directory.display())))?;
        }
        self.started.push(id.clone());
        Ok(TaskSpec {
            id,
            job_id: "conformance".to_owned(),
            group: "checks".to_owned(),
            config,
            env: self.fixture.env(),
            limits: TaskLimits { cpu: Mhz(100), node_cpu: Mhz(4000), memory: MebiBytes(64), ..TaskLimits::default() },
            dirs: TaskDirs { task, local, secrets, shared },
            logs: LogSpec { dir: logs, max_files: 2, max_file_bytes: 1 << 20, disabled: false },
            ..TaskSpec::default()
        })
    }

    /// The next run of the task in `spec`.
    pub(super) fn next_run(&mut self, spec: &TaskSpec, program: &Program) -> Result<TaskSpec, EarlyExit> {
        let mut next = spec.clone();
        next.id.run += 1;
        next.config = self.config(program)?;
        self.started.push(next.id.clone());
        Ok(next)
    }

    pub(super) async fn start(&mut self, spec: &TaskSpec) -> Result<TaskHandle, EarlyExit> {
        within("start", self.driver.start(spec.clone())).await
    }

    /// Starts a new task that runs `program`.
    pub(super) async fn run(&mut self, program: &Program) -> Result<(TaskSpec, TaskHandle), EarlyExit> {
        let spec = self.spec(program)?;
        let handle = self.start(&spec).await?;
        Ok((spec, handle))
    }

    /// Starts a new task and waits until it has printed `ready`.
    pub(super) async fn run_until_ready(&mut self, program: &Program) -> Result<TaskSpec, EarlyExit> {
        let (spec, _) = self.run(program).await?;
        let is_ready = || self.fixture.output(&spec, "stdout").is_ok_and(|text| text == "ready\n");
        eventually("the task prints \"ready\"", is_ready).await?;
        Ok(spec)
    }

    pub(super) async fn wait(&self, task: &TaskId) -> Result<ExitStatus, EarlyExit> {
        within("wait", self.driver.wait(task)).await
    }

    pub(super) async fn stop(&self, task: &TaskId, timeout: Duration) -> CheckResult {
        within("stop", self.driver.stop(task, Some("SIGTERM"), timeout)).await
    }

    pub(super) async fn destroy(&self, task: &TaskId) -> CheckResult {
        within("destroy", self.driver.destroy(task)).await
    }

    /// Whether `list` returns the task.
    pub(super) async fn is_listed(&self, task: &TaskId) -> Result<bool, EarlyExit> {
        Ok(within("list", self.driver.list()).await?.iter().any(|handle| handle.id == *task))
    }

    /// Asserts that the task is running now.
    pub(super) async fn ensure_runs(&self, task: &TaskId) -> CheckResult {
        let early = tokio::time::timeout(Duration::from_millis(50), self.driver.wait(task)).await;
        ensure!(early.is_err(), "{task} should be running, but wait returned {early:?}");
        Ok(())
    }

    /// Destroys the tasks that the check left. Returns an error message if that fails.
    pub(super) async fn clear(self) -> Option<String> {
        for task in &self.started {
            match tokio::time::timeout(TIMEOUT, self.driver.destroy(task)).await {
                Ok(Ok(()) | Err(Error::UnknownTask(_))) => {}
                Ok(Err(error)) => return Some(format!("destroying {task} after the check failed: {error}")),
                Err(_) => return Some(format!("destroying {task} after the check timed out after {TIMEOUT:?}")),
            }
        }
        let left: Vec<String> = match self.driver.list().await {
            Ok(handles) => {
                let own = handles.iter().filter(|handle| self.started.contains(&handle.id));
                own.map(|handle| handle.id.to_string()).collect()
            }
            Err(error) => return Some(format!("list failed: {error}")),
        };
        (!left.is_empty()).then(|| format!("list still returns {} after destroy", left.join(", ")))
    }
}

/// Awaits a call of the driver. An error or a timeout breaks the contract.
pub(super) async fn within<T>(what: &str, doing: impl Future<Output = Result<T, Error>>) -> Result<T, EarlyExit> {
    match tokio::time::timeout(TIMEOUT, doing).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(EarlyExit::Broken(format!("{what} failed: {}", ErrorChain(&error)))),
        Err(_) => Err(EarlyExit::Broken(format!("{what} timed out after {TIMEOUT:?}"))),
    }
}

/// Waits until `condition` holds.
pub(super) async fn eventually(what: &str, condition: impl Fn() -> bool) -> CheckResult {
    let poll = async {
        while !condition() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let done = tokio::time::timeout(TIMEOUT, poll).await;
    ensure!(done.is_ok(), "timed out after {TIMEOUT:?} waiting until {what}");
    Ok(())
}

/// The first log file of a stream.
pub(super) fn log_file(spec: &TaskSpec, stream: &str) -> PathBuf {
    spec.logs.dir.join(format!("{}.{stream}.0", spec.id.task))
}
