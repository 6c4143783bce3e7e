use std::collections::BTreeMap;
use std::time::Duration;

use orch_driver::{ConfigReader, Error};

/// The keys of a task's `config`.
pub const OPTIONS: &[&str] = orch_model::driver::MOCK.options;

const COMMAND_KEYS: &[&str] = &[
    "run_for",
    "exit_code",
    "exit_signal",
    "exit_err_msg",
    "stdout_string",
    "stdout_repeat",
    "stdout_repeat_duration",
    "stderr_string",
    "stderr_repeat",
    "stderr_repeat_duration",
];

/// A task's `config`: how it behaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Config {
    pub(crate) start: StartConfig,
    /// The time until it ends by itself; `None` for never.
    pub(crate) run_for: Option<Duration>,
    pub(crate) exit: ExitConfig,
    /// The time that it continues after the first stop signal.
    pub(crate) kill_after: Duration,
    /// The error of `signal`.
    pub(crate) signal_error: Option<String>,
    pub(crate) stdout: OutputConfig,
    pub(crate) stderr: OutputConfig,
    /// The behaviour of commands that run in the task. Boxed, because few tasks have one.
    pub(crate) command: Option<Box<CommandConfig>>,
}

/// The behaviour of every command that `exec` runs in the task. By default it exits at once with code 0.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct CommandConfig {
    pub(crate) run_for: Duration,
    pub(crate) exit: ExitConfig,
    pub(crate) stdout: OutputConfig,
    pub(crate) stderr: OutputConfig,
}

/// The behaviour of `start`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StartConfig {
    /// The time until `start` returns.
    pub(crate) block_for: Duration,
    /// Makes the start fail with this message.
    pub(crate) error: Option<String>,
    /// Whether that failure is recoverable.
    pub(crate) recoverable: bool,
}

/// The exit status of a task that ends by itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ExitConfig {
    pub(crate) code: i32,
    pub(crate) signal: Option<i32>,
    pub(crate) message: String,
}

/// The output on one stream.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct OutputConfig {
    /// Written once at the start, without a line break of its own.
    pub(crate) text: String,
    /// How often it is written again.
    pub(crate) repeat: u64,
    /// The interval between two writes.
    pub(crate) every: Duration,
}

impl Config {
    pub(crate) fn read(config: &BTreeMap<String, serde_json::Value>) -> Result<Self, Error> {
        let mut reader = ConfigReader::new(config, OPTIONS);
        let read = Self {
            start: StartConfig {
                block_for: reader.duration("start_block_for").unwrap_or_default(),
                error: reader.text("start_error").filter(|error| !error.is_empty()),
                recoverable: reader.boolean("start_error_recoverable"),
            },
            run_for: reader.duration("run_for"),
            exit: exit(&mut reader),
            kill_after: reader.duration("kill_after").unwrap_or_default(),
            signal_error: reader.text("signal_error").filter(|error| !error.is_empty()),
            stdout: output(&mut reader, ["stdout_string", "stdout_repeat", "stdout_repeat_duration"]),
            stderr: output(&mut reader, ["stderr_string", "stderr_repeat", "stderr_repeat_duration"]),
            command: reader.block("exec_command", COMMAND_KEYS, |reader| Box::new(command(reader))),
        };
        reader.finish(read)
    }
}

fn command(reader: &mut ConfigReader<'_>) -> CommandConfig {
    CommandConfig {
        run_for: reader.duration("run_for").unwrap_or_default(),
        exit: exit(reader),
        stdout: output(reader, ["stdout_string", "stdout_repeat", "stdout_repeat_duration"]),
        stderr: output(reader, ["stderr_string", "stderr_repeat", "stderr_repeat_duration"]),
    }
}

fn exit(reader: &mut ConfigReader<'_>) -> ExitConfig {
    ExitConfig {
        code: reader.small_integer("exit_code").unwrap_or(0),
        signal: reader.small_integer("exit_signal").filter(|signal| *signal != 0),
        message: reader.text("exit_err_msg").unwrap_or_default(),
    }
}

fn output(reader: &mut ConfigReader<'_>, [text, repeat, every]: [&str; 3]) -> OutputConfig {
    let times = reader.integer(repeat).unwrap_or(0);
    if times < 0 {
        reader.refuse(repeat, format_args!("must not be negative: {times}"));
    }
    OutputConfig {
        text: reader.text(text).unwrap_or_default(),
        repeat: u64::try_from(times).unwrap_or(0),
        every: reader.duration(every).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_config_is_a_task_that_runs_forever() {
        let config = Config::read(&BTreeMap::new()).unwrap();
        assert_eq!(config.run_for, None);
        assert_eq!(config.exit, ExitConfig { code: 0, signal: None, message: String::new() });
        assert_eq!(config.start.error, None);
    }

    #[test]
    fn durations_are_strings_or_nanoseconds() {
        let config = serde_json::from_value(serde_json::json!({"run_for": "1m", "kill_after": 5})).unwrap();
        let config = Config::read(&config).unwrap();
        assert_eq!((config.run_for, config.kill_after), (Some(Duration::from_secs(60)), Duration::from_nanos(5)));
    }
}
