//! The contract of [`Driver`] as a test suite that every driver passes.
//!
//! A driver's integration tests implement [`Fixture`], which translates the programs of the suite into the driver's
//! `config`, and call [`check`]. Each check is a function named after the behaviour that it asserts. They run one after
//! the other, and [`Report`] lists the failures.
//!
//! Feature `testing`. Nothing in here is for production.

mod bench;
mod config;
mod ending;
mod inside;
mod lifecycle;
mod output;
mod recovery;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::driver::Driver;

pub use bench::{Bench, Outcome};

/// A task's `config`.
pub type Config = BTreeMap<String, serde_json::Value>;

/// The time limit of one check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// A program that the suite runs as a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Program {
    /// Runs until it gets the stop signal.
    Forever,
    /// Exits with this code immediately.
    Exit(i32),
    /// Prints the line `ready` and then ignores every signal except SIGKILL.
    IgnoresSignals,
    /// Prints the line `ready` and exits with code 7 on SIGUSR1.
    ExitsOnUsr1,
    /// Writes one string to stdout and another to stderr, and exits with code 0.
    Prints {
        /// Output on stdout; ends with a line break.
        stdout: String,
        /// Output on stderr; ends with a line break.
        stderr: String,
    },
    /// Prints its variable `ORCH_CHECK` and its working directory, one line each, and exits with code 0.
    ShowsSurroundings,
    /// Has a valid `config`, but cannot be started.
    Unstartable,
}

/// A command that the suite runs inside a running task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Copies stdin to stdout, writes the line `done` to stderr, and exits with this code.
    Copies(i32),
    /// Prints its variable `ORCH_CHECK`.
    ShowsVariable,
    /// Prints the size of its terminal as `rows columns`, once for each line of input.
    ShowsTerminal,
    /// Prints the line `started` and then appends a byte to this file several times a second.
    Ticks(PathBuf),
    /// Prints this file; fails if it does not exist.
    Reads(PathBuf),
    /// Creates this file; fails if it cannot.
    Makes(PathBuf),
}

impl Command {
    /// The command line where there is a shell with the usual tools.
    pub fn in_shell(&self) -> Vec<String> {
        let script = match self {
            Self::Copies(code) => format!("cat; echo done >&2; exit {code}"),
            Self::ShowsVariable => "echo \"$ORCH_CHECK\"".to_owned(),
            Self::ShowsTerminal => "while read line; do stty size; done".to_owned(),
            Self::Ticks(file) => {
                format!("echo started; while printf x >> '{}'; do sleep 0.1; done", file.display())
            }
            Self::Reads(file) => format!("cat '{}'", file.display()),
            Self::Makes(file) => format!(": > '{}'", file.display()),
        };
        vec!["sh".to_owned(), "-c".to_owned(), script]
    }
}

/// Connects the suite to one driver.
#[async_trait]
pub trait Fixture: Send + Sync {
    /// Opens the driver over its backend. Called for each check and again to simulate a restart of the agent, so the
    /// value must not remember earlier ones.
    async fn open(&self) -> Arc<dyn Driver>;

    /// The driver's `config` for `program`; `None` if the driver cannot run such a program, which skips the checks that
    /// need it.
    fn config(&self, program: &Program) -> Option<Config>;

    /// Invalid configurations, each with the key that the error must name.
    fn invalid_configs(&self) -> Vec<(Config, &'static str)>;

    /// An existing directory in which the suite creates the directories of its tasks.
    fn root(&self) -> PathBuf;

    /// The environment of every task, to which checks add.
    fn env(&self) -> BTreeMap<String, String> {
        BTreeMap::from([("PATH".to_owned(), "/usr/local/bin:/usr/bin:/bin".to_owned())])
    }

    /// The command line for `command`; `None` if the driver cannot run it, which skips the checks that need it.
    ///
    /// Called only if [`Capabilities::exec`](crate::Capabilities::exec) is set.
    fn command(&self, command: &Command) -> Option<Vec<String>> {
        Some(command.in_shell())
    }

    /// What the task has written to `stream`, which is `stdout` or `stderr`, as far as it has reached the logs.
    fn output(&self, spec: &crate::TaskSpec, stream: &str) -> std::io::Result<String> {
        std::fs::read_to_string(bench::log_file(spec, stream))
    }

    /// The path of the task's directory `local` inside the task.
    fn local_dir(&self, spec: &crate::TaskSpec) -> PathBuf {
        spec.dirs.local.clone()
    }

    /// The path of the task's working directory inside the task, as [`Program::ShowsSurroundings`] prints it.
    fn work_dir(&self, spec: &crate::TaskSpec) -> PathBuf {
        spec.dirs.task.clone()
    }
}

/// The results of all checks, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Checks that passed.
    pub passed: Vec<&'static str>,
    /// Checks that need a program which the fixture does not have.
    pub skipped: Vec<&'static str>,
    /// Checks that failed, with the reason.
    pub broken: Vec<(&'static str, String)>,
}

/// Runs every check and panics with a list of the failures.
///
/// Callers should assert on `skipped`, or checks could silently stop running.
pub async fn check(fixture: &dyn Fixture) -> Report {
    let mut report = Report::default();
    for (name, contract) in CONTRACTS {
        let mut bench = Bench::open(fixture).await;
        let outcome = match tokio::time::timeout(CHECK_TIMEOUT, contract(&mut bench)).await {
            Ok(outcome) => outcome,
            Err(_) => Outcome::Broken(format!("timed out after {CHECK_TIMEOUT:?}")),
        };
        let left = bench.clear().await;
        match (outcome, left) {
            (Outcome::Holds, None) => report.passed.push(name),
            (Outcome::Skipped, None) => report.skipped.push(name),
            (Outcome::Broken(why), _) => report.broken.push((name, why)),
            (Outcome::Holds | Outcome::Skipped, Some(left)) => report.broken.push((name, left)),
        }
    }
    let broken: Vec<String> = report.broken.iter().map(|(name, why)| format!("\n  {name}: {why}")).collect();
    assert!(broken.is_empty(), "the driver breaks {} parts of its contract:{}", broken.len(), broken.concat());
    report
}

type Contract = for<'a> fn(&'a mut Bench<'_>) -> Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>;

macro_rules! contracts {
    ($($module:ident :: $name:ident),* $(,)?) => {
        &[$((stringify!($name), |bench| Box::pin(async move { Outcome::from($module::$name(bench).await) }))),*]
    };
}

/// Every check with its name, in the order in which they run: basic ones first.
const CONTRACTS: &[(&str, Contract)] = contracts![
    config::the_driver_has_a_name_and_is_healthy,
    config::config_errors_name_the_key,
    config::a_valid_config_is_accepted,
    lifecycle::start_returns_while_the_task_runs,
    lifecycle::wait_returns_the_exit_code,
    lifecycle::every_waiter_gets_the_same_status,
    lifecycle::a_failed_start_leaves_nothing,
    lifecycle::a_run_is_started_only_once,
    lifecycle::runs_of_one_task_are_independent,
    lifecycle::an_ended_task_is_known_until_it_is_destroyed,
    lifecycle::unknown_tasks_are_errors,
    lifecycle::a_running_task_has_stats,
    ending::stop_ends_a_task_and_may_be_repeated,
    ending::stop_kills_a_task_that_ignores_its_signal,
    ending::concurrent_stops_both_return,
    ending::signals_reach_the_task,
    ending::an_unknown_signal_is_an_error,
    ending::destroy_ends_a_running_task,
    recovery::a_reopened_driver_finds_a_running_task,
    recovery::a_recovered_task_gets_signals_and_returns_its_exit_code,
    recovery::a_reopened_driver_returns_the_exit_status,
    recovery::a_destroyed_task_is_not_recovered,
    recovery::list_returns_recoverable_handles,
    output::output_goes_to_the_log_files,
    output::disabled_logs_leave_no_file,
    output::the_task_gets_its_environment_and_working_directory,
    inside::exec_needs_support_and_a_running_task,
    inside::a_command_has_stdio_and_an_exit_code,
    inside::a_command_gets_its_environment,
    inside::a_terminal_can_be_resized,
    inside::a_dropped_session_kills_its_command,
    inside::a_command_cannot_outlive_its_task,
    inside::mounts_appear_at_their_paths,
];
