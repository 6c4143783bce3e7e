//! Commands inside tasks, and mounts.

use std::path::Path;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::bench::{Bench, CheckResult, EarlyExit, TIMEOUT, ensure, eventually, within};
use super::{Command, Program};
use crate::error::Error;
use crate::exec::{ExecSession, ExecSpec, TerminalSize};
use crate::spec::{Propagation, TaskId, TaskMount, TaskSpec};

/// A file that does not grow for this long is no longer written.
const QUIET_PERIOD: Duration = Duration::from_millis(500);

pub(super) async fn exec_needs_support_and_a_running_task(bench: &mut Bench<'_>) -> CheckResult {
    let (spec, _) = bench.run(&Program::Forever).await?;
    let exec_spec = |command: Vec<String>| ExecSpec { command, terminal: None, env: Vec::new() };
    if !bench.driver().capabilities().exec {
        let result = bench.driver().exec(&spec.id, exec_spec(vec!["true".to_owned()])).await;
        ensure!(
            matches!(result, Err(Error::Unsupported { .. })),
            "without support for commands, exec returned {result:?}"
        );
        return Ok(());
    }
    let command = command_line(bench, &Command::ShowsVariable)?;
    let unknown = TaskId { run: spec.id.run + 1, ..spec.id.clone() };
    let result = bench.driver().exec(&unknown, exec_spec(command.clone())).await;
    ensure!(matches!(result, Err(Error::UnknownTask(_))), "exec in an unknown task returned {result:?}");
    bench.stop(&spec.id, TIMEOUT / 2).await?;
    let result = bench.driver().exec(&spec.id, exec_spec(command)).await;
    ensure!(result.is_err(), "exec in an ended task returned {result:?}");
    Ok(())
}

pub(super) async fn a_command_has_stdio_and_an_exit_code(bench: &mut Bench<'_>) -> CheckResult {
    require_exec(bench)?;
    let (spec, _) = bench.run(&Program::Forever).await?;
    let input = "a line\n".repeat(20_000);
    for code in [0, 9] {
        let mut session = exec(bench, &spec, &Command::Copies(code), None, &[]).await?;
        let mut stdin = session.stdin;
        let mut stdout = session.stdout;
        let mut stderr = session.stderr;
        let mut output = String::new();
        let mut errors = String::new();
        let text = input.clone();
        let write = async move {
            let written = stdin.write_all(text.as_bytes()).await;
            // The command sees the end of its input when stdin is dropped.
            drop(stdin);
            written
        };
        // All at once: a command whose output is not read stops reading its input.
        let streams =
            async { tokio::join!(write, stdout.read_to_string(&mut output), stderr.read_to_string(&mut errors)) };
        let done = tokio::time::timeout(TIMEOUT, streams).await;
        let Ok((Ok(()), Ok(_), Ok(_))) = done else {
            return Err(EarlyExit::Broken(format!("the streams of the command should end: {done:?}")));
        };
        ensure!(output == input, "{} bytes went in, but {} came out", input.len(), output.len());
        ensure!(errors == "done\n", "stderr is {errors:?}");
        let first = within("wait", session.control.wait()).await?;
        let second = within("wait again", session.control.wait()).await?;
        ensure!(
            (first, second) == (code, code),
            "the command exits with {code}, but wait returned {first} and {second}"
        );
    }
    bench.ensure_runs(&spec.id).await
}

pub(super) async fn a_command_gets_its_environment(bench: &mut Bench<'_>) -> CheckResult {
    require_exec(bench)?;
    let (spec, _) = bench.run(&Program::Forever).await?;
    let session = exec(bench, &spec, &Command::ShowsVariable, None, &[("ORCH_CHECK", "of \"this\" command")]).await?;
    let output = finish(session).await?.1;
    ensure!(output == "of \"this\" command\n", "the command printed {output:?}");
    Ok(())
}

pub(super) async fn a_terminal_can_be_resized(bench: &mut Bench<'_>) -> CheckResult {
    require_exec(bench)?;
    let (spec, _) = bench.run(&Program::Forever).await?;
    let size = TerminalSize { rows: 33, columns: 101 };
    let mut session = exec(bench, &spec, &Command::ShowsTerminal, Some(size), &[]).await?;
    let mut output = String::new();
    for (rows, columns) in [(33, 101), (44, 55)] {
        within("resize", session.control.resize(TerminalSize { rows, columns })).await?;
        let written = session.stdin.write_all(b"\n").await;
        ensure!(written.is_ok(), "writing to the terminal failed: {written:?}");
        let expected = format!("{rows} {columns}");
        let found = tokio::time::timeout(TIMEOUT, read_until(&mut session, &mut output, &expected)).await;
        ensure!(found == Ok(true), "the terminal should have the size {expected}, but the command printed {output:?}");
    }
    // Control-D, which ends the input of a terminal.
    let written = session.stdin.write_all(b"\x04").await;
    ensure!(written.is_ok(), "writing to the terminal failed: {written:?}");
    let (code, _) = finish(session).await?;
    ensure!(code == 0, "the command exits with 0, but wait returned {code}");
    Ok(())
}

pub(super) async fn a_dropped_session_kills_its_command(bench: &mut Bench<'_>) -> CheckResult {
    require_exec(bench)?;
    let (spec, _) = bench.run(&Program::Forever).await?;
    for terminal in [None, Some(TerminalSize { rows: 24, columns: 80 })] {
        let file = format!("ticks-{}", terminal.is_some());
        let ticks = spec.dirs.local.join(&file);
        let command = Command::Ticks(bench.fixture().local_dir(&spec).join(&file));
        let mut session = exec(bench, &spec, &command, terminal, &[]).await?;
        let mut output = String::new();
        let began = tokio::time::timeout(TIMEOUT, read_until(&mut session, &mut output, "started")).await;
        ensure!(began == Ok(true), "the command should have started, but printed {output:?}");
        eventually("the command writes to its file", || size(&ticks) > 0).await?;
        drop(session);
        stops_growing(&ticks).await?;
    }
    bench.ensure_runs(&spec.id).await
}

pub(super) async fn a_command_cannot_outlive_its_task(bench: &mut Bench<'_>) -> CheckResult {
    require_exec(bench)?;
    let (spec, _) = bench.run(&Program::Forever).await?;
    let ticks = spec.dirs.local.join("ticks");
    let command = Command::Ticks(bench.fixture().local_dir(&spec).join("ticks"));
    let mut session = exec(bench, &spec, &command, None, &[]).await?;
    eventually("the command writes to its file", || size(&ticks) > 0).await?;
    bench.stop(&spec.id, Duration::from_secs(5)).await?;
    stops_growing(&ticks).await?;
    let result = tokio::time::timeout(TIMEOUT, session.control.wait()).await;
    ensure!(result.is_ok(), "wait does not return although the command has ended with its task");
    Ok(())
}

pub(super) async fn mounts_appear_at_their_paths(bench: &mut Bench<'_>) -> CheckResult {
    require_exec(bench)?;
    if !bench.driver().capabilities().mounts {
        return Err(EarlyExit::NotClaimed);
    }
    let mut spec = bench.spec(&Program::Forever)?;
    let root = bench.fixture().root();
    for (name, read_only) in [("writable", false), ("readable", true)] {
        let host_path = root.join(format!("{name}-{}", spec.id.alloc_id));
        let made = std::fs::create_dir(&host_path).and_then(|()| std::fs::write(host_path.join("file"), name));
        ensure!(made.is_ok(), "cannot create {}: {made:?}", host_path.display());
        let task_path = Path::new("/mounted").join(name);
        spec.mounts.push(TaskMount {
            host_path,
            task_path,
            read_only,
            propagation: Propagation::Private,
            copies_image: false,
            sub_path: Default::default(),
        });
    }
    bench.start(&spec).await?;
    for mount in spec.mounts.clone() {
        let session = exec(bench, &spec, &Command::Reads(mount.task_path.join("file")), None, &[]).await?;
        let (code, text) = finish(session).await?;
        let name = mount.task_path.file_name().unwrap_or_default().to_string_lossy();
        ensure!(code == 0 && text == name, "{} contains {text:?}, with code {code}", mount.task_path.display());
        let session = exec(bench, &spec, &Command::Makes(mount.task_path.join("made")), None, &[]).await?;
        let (code, _) = finish(session).await?;
        let made = mount.host_path.join("made").exists();
        let expected = !mount.read_only;
        ensure!(
            made == expected && (code == 0) == expected,
            "a file in {} (read-only: {}) was created: {made}, with code {code}",
            mount.task_path.display(),
            mount.read_only
        );
    }
    Ok(())
}

fn require_exec(bench: &Bench<'_>) -> CheckResult {
    if bench.driver().capabilities().exec { Ok(()) } else { Err(EarlyExit::NotClaimed) }
}

fn command_line(bench: &Bench<'_>, command: &Command) -> Result<Vec<String>, EarlyExit> {
    bench.fixture().command(command).ok_or(EarlyExit::NoProgram)
}

/// Runs a command in the task, with the suite's environment and `env`.
async fn exec(
    bench: &Bench<'_>,
    spec: &TaskSpec,
    command: &Command,
    terminal: Option<TerminalSize>,
    env: &[(&str, &str)],
) -> Result<ExecSession, EarlyExit> {
    let command = command_line(bench, command)?;
    let own = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let env = bench.fixture().env().into_iter().chain(own).collect();
    within("exec", bench.driver().exec(&spec.id, ExecSpec { command, terminal, env })).await
}

/// Closes the command's stdin and waits for its end. Returns its exit code and what it wrote to stdout.
async fn finish(session: ExecSession) -> Result<(i32, String), EarlyExit> {
    let ExecSession { stdin, mut stdout, stderr: _open, mut control } = session;
    drop(stdin);
    let mut output = String::new();
    let read = tokio::time::timeout(TIMEOUT, stdout.read_to_string(&mut output)).await;
    ensure!(matches!(read, Ok(Ok(_))), "the command's output should end: {read:?}");
    Ok((within("wait", control.wait()).await?, output))
}

/// Appends the command's stdout to `output` until that contains `text`; false if stdout ends before.
async fn read_until(session: &mut ExecSession, output: &mut String, text: &str) -> bool {
    let mut buffer = [0; 1024];
    while !output.contains(text) {
        match session.stdout.read(&mut buffer).await {
            Ok(count) if count > 0 => {
                output.push_str(&String::from_utf8_lossy(buffer.get(..count).unwrap_or_default()));
            }
            Ok(_) | Err(_) => return false,
        }
    }
    true
}

/// Waits until `file` has not grown for [`QUIET_PERIOD`].
async fn stops_growing(file: &Path) -> CheckResult {
    let watch = async {
        let mut before = size(file);
        loop {
            tokio::time::sleep(QUIET_PERIOD).await;
            let now = size(file);
            if now == before {
                return;
            }
            before = now;
        }
    };
    let stopped = tokio::time::timeout(TIMEOUT, watch).await;
    ensure!(stopped.is_ok(), "the command is still running: {} grows", file.display());
    Ok(())
}

fn size(file: &Path) -> u64 {
    std::fs::metadata(file).map_or(0, |data| data.len())
}
