//! From `start` to `destroy`.

use std::time::Duration;

use orch_model::AllocId;
use uuid::Uuid;

use super::Program;
use super::bench::{Bench, CheckResult, EarlyExit, ensure, within};
use crate::error::Error;
use crate::handle::TaskHandle;
use crate::spec::TaskId;

pub(super) async fn start_returns_while_the_task_runs(bench: &mut Bench<'_>) -> CheckResult {
    let (spec, handle) = bench.run(&Program::Forever).await?;
    ensure!(handle.id == spec.id, "the handle is of {}, not of {}", handle.id, spec.id);
    ensure!(handle.driver == bench.driver().name(), "the handle names driver {:?}", handle.driver);
    ensure!(!handle.started_at.is_none(), "the handle does not say when the task started");
    ensure!(bench.is_listed(&spec.id).await?, "the task is not listed");
    bench.ensure_runs(&spec.id).await
}

pub(super) async fn wait_returns_the_exit_code(bench: &mut Bench<'_>) -> CheckResult {
    for code in [0, 7] {
        let (spec, _) = bench.run(&Program::Exit(code)).await?;
        let status = bench.wait(&spec.id).await?;
        ensure!(status.code == Some(code), "a task exits with {code}, but wait returned {status:?}");
        ensure!(
            status.signal.is_none() && !status.oom_killed,
            "a task exits with {code}, but wait returned {status:?}"
        );
        ensure!(status.success() == (code == 0), "success() is {} for {status:?}", status.success());
    }
    Ok(())
}

pub(super) async fn every_waiter_gets_the_same_status(bench: &mut Bench<'_>) -> CheckResult {
    let (spec, _) = bench.run(&Program::Forever).await?;
    let (first, second, stopped) = tokio::join!(
        bench.wait(&spec.id),
        bench.wait(&spec.id),
        // The waiters are polled first, so they are already waiting when the task is stopped.
        bench.stop(&spec.id, Duration::from_secs(5)),
    );
    stopped?;
    let first = first?;
    let second = second?;
    let late = bench.wait(&spec.id).await?;
    ensure!(first == second, "two waiters got {first:?} and {second:?}");
    ensure!(first == late, "a waiter got {first:?}, and a later call {late:?}");
    Ok(())
}

pub(super) async fn a_failed_start_leaves_nothing(bench: &mut Bench<'_>) -> CheckResult {
    let spec = bench.spec(&Program::Unstartable)?;
    for attempt in 1..=2 {
        let result = bench.driver().start(spec.clone()).await;
        ensure!(matches!(result, Err(Error::StartFailed { .. })), "attempt {attempt} returned {result:?}");
        ensure!(!bench.is_listed(&spec.id).await?, "a task that did not start is listed after attempt {attempt}");
        let result = bench.driver().wait(&spec.id).await;
        ensure!(
            matches!(result, Err(Error::UnknownTask(_))),
            "waiting for it after attempt {attempt} returned {result:?}"
        );
    }
    let mut good = spec.clone();
    good.config = bench.config(&Program::Exit(3))?;
    bench.start(&good).await?;
    let status = bench.wait(&good.id).await?;
    ensure!(status.code == Some(3), "a good start of the same run ended with {status:?}");
    Ok(())
}

pub(super) async fn a_run_is_started_only_once(bench: &mut Bench<'_>) -> CheckResult {
    let (spec, _) = bench.run(&Program::Forever).await?;
    let result = bench.driver().start(spec.clone()).await;
    ensure!(result.is_err(), "a second start of the same run returned {result:?}");
    bench.ensure_runs(&spec.id).await
}

pub(super) async fn runs_of_one_task_are_independent(bench: &mut Bench<'_>) -> CheckResult {
    let (first, _) = bench.run(&Program::Exit(7)).await?;
    bench.wait(&first.id).await?;
    let second = bench.next_run(&first, &Program::Forever)?;
    bench.start(&second).await?;
    let status = bench.wait(&first.id).await?;
    ensure!(status.code == Some(7), "after the start of the second run, the status of the first is {status:?}");
    bench.stop(&first.id, Duration::ZERO).await?;
    bench.destroy(&first.id).await?;
    bench.ensure_runs(&second.id).await
}

pub(super) async fn an_ended_task_is_known_until_it_is_destroyed(bench: &mut Bench<'_>) -> CheckResult {
    let (spec, _) = bench.run(&Program::Exit(0)).await?;
    bench.wait(&spec.id).await?;
    bench.stop(&spec.id, Duration::from_secs(5)).await?;
    ensure!(bench.is_listed(&spec.id).await?, "an ended task is not listed");
    bench.destroy(&spec.id).await?;
    ensure!(!bench.is_listed(&spec.id).await?, "a destroyed task is listed");
    ensure_unknown(bench, &spec.id, None).await
}

pub(super) async fn unknown_tasks_are_errors(bench: &mut Bench<'_>) -> CheckResult {
    let id = TaskId { alloc_id: AllocId::from_uuid(Uuid::new_v4()), task: "unknown".to_owned(), run: 0 };
    let (spec, handle) = bench.run(&Program::Forever).await?;
    let other_run = TaskId { run: spec.id.run + 1, ..spec.id };
    ensure_unknown(bench, &id, Some(TaskHandle { id: id.clone(), ..handle.clone() })).await?;
    ensure_unknown(bench, &other_run, None).await
}

async fn ensure_unknown(bench: &Bench<'_>, id: &TaskId, handle: Option<TaskHandle>) -> CheckResult {
    let driver = bench.driver();
    let mut results = vec![
        ("wait", driver.wait(id).await.err()),
        ("stop", driver.stop(id, None, Duration::ZERO).await.err()),
        ("signal", driver.signal(id, "SIGHUP").await.err()),
        ("stats", driver.stats(id).await.err()),
        ("destroy", driver.destroy(id).await.err()),
    ];
    if let Some(handle) = handle {
        results.push(("recover", driver.recover(&handle).await.err()));
    }
    for (what, error) in results {
        match error {
            Some(Error::UnknownTask(named)) if named == *id => {}
            Some(Error::Unsupported { .. }) if what == "signal" && !driver.capabilities().signals => {}
            other => return Err(EarlyExit::Broken(format!("{what} of an unknown task returned {other:?}"))),
        }
    }
    Ok(())
}

pub(super) async fn a_running_task_has_stats(bench: &mut Bench<'_>) -> CheckResult {
    let (spec, _) = bench.run(&Program::Forever).await?;
    let earlier = within("stats", bench.driver().stats(&spec.id)).await?;
    ensure!(earlier.processes > 0, "a running task has no process: {earlier:?}");
    let later = within("stats", bench.driver().stats(&spec.id)).await?;
    ensure!(later.cpu_nanos >= earlier.cpu_nanos, "CPU time went back from {earlier:?} to {later:?}");
    Ok(())
}
