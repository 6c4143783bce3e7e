//! The output of a task, and its environment.

use super::Program;
use super::bench::{Bench, CheckResult, EarlyExit, ensure, eventually, log_file};
use crate::spec::TaskSpec;

pub(super) async fn output_goes_to_the_log_files(bench: &mut Bench<'_>) -> CheckResult {
    require_logs(bench)?;
    let program = Program::Prints { stdout: "to stdout\n".to_owned(), stderr: "to stderr\n".to_owned() };
    let (spec, _) = bench.run(&program).await?;
    bench.wait(&spec.id).await?;
    for (stream, text) in [("stdout", "to stdout\n"), ("stderr", "to stderr\n")] {
        ensure_log(bench, &spec, stream, text).await?;
    }
    Ok(())
}

pub(super) async fn disabled_logs_leave_no_file(bench: &mut Bench<'_>) -> CheckResult {
    require_logs(bench)?;
    let program = Program::Prints { stdout: "discarded\n".to_owned(), stderr: "discarded\n".to_owned() };
    let mut spec = bench.spec(&program)?;
    spec.logs.disabled = true;
    bench.start(&spec).await?;
    let status = bench.wait(&spec.id).await?;
    ensure!(status.success(), "a task without logs ended with {status:?}");
    for stream in ["stdout", "stderr"] {
        let file = log_file(&spec, stream);
        ensure!(!file.exists(), "{} was written", file.display());
    }
    Ok(())
}

pub(super) async fn the_task_gets_its_environment_and_working_directory(bench: &mut Bench<'_>) -> CheckResult {
    let mut spec = bench.spec(&Program::ShowsSurroundings)?;
    spec.env.insert("ORCH_CHECK".to_owned(), "a value = with \"all\" kinds".to_owned());
    bench.start(&spec).await?;
    let status = bench.wait(&spec.id).await?;
    ensure!(status.success(), "the task ended with {status:?}");
    let directory = bench.fixture().work_dir(&spec);
    ensure_log(bench, &spec, "stdout", &format!("a value = with \"all\" kinds\n{}\n", directory.display())).await
}

fn require_logs(bench: &Bench<'_>) -> CheckResult {
    if bench.driver().capabilities().logs { Ok(()) } else { Err(EarlyExit::NoProgram) }
}

/// Asserts on a log file. Output may reach it a moment after the end of the task.
async fn ensure_log(bench: &Bench<'_>, spec: &TaskSpec, stream: &str, expected: &str) -> CheckResult {
    let file = log_file(spec, stream);
    let read = || bench.fixture().output(spec, stream);
    let arrived = eventually("the output arrives", || read().is_ok_and(|text| text.len() >= expected.len())).await;
    let text = read();
    ensure!(
        arrived.is_ok() && text.as_ref().is_ok_and(|text| text == expected),
        "{} should contain {expected:?}, but reading it returned {text:?}",
        file.display()
    );
    Ok(())
}
