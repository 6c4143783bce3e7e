//! The problem of an allocation in one line, from the task events and check results that its node has reported.

use orch_api::why::Cause;
use orch_model::allocation::{EventKind, TaskEvent, TaskRunState, TaskState, Termination};
use orch_model::job::{LifecycleKind, Task};
use orch_model::variable::check_path;
use orch_model::{Allocation, Nanos, Timestamp};

use crate::audience::Audience;
use crate::command::{command, short_id};
use crate::wording::{count, shortened};

/// Characters of a message that fit a few lines of a terminal. The task's events have all of it.
const MAX_CHARS: usize = 300;

/// Time for which a prestart task runs before it is named as the cause of a wait.
const PRESTART_GRACE: Nanos = Nanos::from_secs(5);

const FAILED_CHECK: &str = "Health check fails";

/// Why an allocation does not serve.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Problem {
    pub(crate) kind: ProblemKind,
    pub(crate) cause: Cause,
    /// When the task starts again, by its node's clock.
    pub(crate) restart_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ProblemKind {
    /// A task cannot start, or has ended.
    Task,
    /// A check fails, or the allocation has missed its deadline.
    Check,
    /// A task waits for a variable, a service, a secret or a prestart task.
    Data,
    /// A task waits for the hours in which its node may download.
    DownloadWindow,
}

impl Problem {
    /// Names the command that ends a wait for a CSI volume, which the events of the task do not have.
    pub(crate) fn with_volume_command(mut self, state: &orch_state::State, alloc: &Allocation) -> Self {
        if let Some(command) =
            crate::volumes::csi::wait_command(state, alloc).filter(|_| self.kind == ProblemKind::Data)
        {
            self.cause.command = command;
        }
        self
    }
}

/// The most telling problem of an allocation.
pub(crate) fn problem_of(alloc: &Allocation, audience: Audience, now: Timestamp) -> Option<Problem> {
    let mut problem = reported_problem(alloc, now)?;
    // The errors of templates, drivers, downloads and checks quote their input, in any encoding.
    let is_quoted = matches!(problem.kind, ProblemKind::Task | ProblemKind::Check) && !problem.cause.has_exited;
    if audience == Audience::Outside && is_quoted && reads_secrets(alloc) {
        let Cause { task, title, .. } = &problem.cause;
        let subject =
            if task.is_empty() { format!("Group {:?}", alloc.group_name()) } else { format!("Task {task:?}") };
        problem.cause.text = format!("{subject}: {title} (the details may have a secret, so only orch shows them)");
    }
    Some(problem)
}

/// Values of variables reach a task only through these blocks.
fn reads_secrets(alloc: &Allocation) -> bool {
    let mut tasks = alloc.task_group().into_iter().flat_map(|group| &group.tasks);
    tasks.any(|task| !task.templates.is_empty() || !task.secrets.is_empty() || task.vault.is_some())
}

fn reported_problem(alloc: &Allocation, now: Timestamp) -> Option<Problem> {
    let all = alloc.task_group()?.tasks.iter().zip(&*alloc.tasks);
    // A failed task comes first: the others were stopped because of it.
    let mut tasks = all.clone().filter(|(_, state)| state.failed).chain(all.filter(|(_, state)| !state.failed));
    let of_tasks = tasks.clone().filter_map(|(task, state)| task_problem(alloc, task, state));
    let missed_deadline = || tasks.find_map(|(task, state)| missed_deadline(alloc, task, state));
    // Checks of the group cannot pass before its main tasks run.
    let unready = slow_prestart(alloc, now).or_else(|| check_problem(alloc));
    of_tasks.chain(unready).min_by_key(|problem| problem.kind).or_else(missed_deadline)
}

fn task_problem(alloc: &Allocation, task: &Task, state: &TaskState) -> Option<Problem> {
    let is_waiting = state.state == TaskRunState::Pending && !state.paused.is_paused();
    let was_stopped_unhealthy = state.state == TaskRunState::Dead && alloc.is_unhealthy();
    if !is_waiting && !state.failed && !was_stopped_unhealthy {
        return None;
    }
    let event = decisive_event(&state.events)?;
    let (kind, text) = match (event, awaited(event, alloc)) {
        (_, Some(awaited)) => {
            let is_window = awaited.starts_with("the node's download window");
            (if is_window { ProblemKind::DownloadWindow } else { ProblemKind::Data }, format!("waits for {awaited}"))
        }
        (EventKind::Terminated(end), None) => {
            (ProblemKind::Task, ending(end, alloc, task) + &repetitions(event, state))
        }
        (other, None) => {
            let message = other.message();
            (ProblemKind::Task, one_line(&missing_image(&message).unwrap_or(message)))
        }
    };
    let has_exited = matches!(event, EventKind::Terminated(_));
    let id = short_id(&alloc.id);
    let namespace = &alloc.job.namespace;
    // A task that the kernel kills has no time to write why.
    let is_oom_kill = matches!(event, EventKind::Terminated(end) if end.oom_killed);
    let has_exceeded_memory = matches!(event, EventKind::Terminated(end) if end.has_exceeded_memory());
    let command = if has_exited && !is_oom_kill {
        command("alloc logs -stderr", namespace, &[&format!("-task={}", task.name), &id])
    } else {
        command("alloc status", namespace, &[&id])
    };
    let first_variable = text.strip_prefix("waits for variable ").and_then(|paths| paths.split(',').next());
    let cause = Cause {
        title: title(event, kind, &text).to_owned(),
        missing_variable: first_variable.filter(|path| check_path(path).is_ok()).unwrap_or_default().to_owned(),
        memory_limit_mb: if has_exceeded_memory { task.memory_limit(alloc.oversubscribed) } else { 0 },
        text: format!("Task {:?}: {text}", task.name),
        command,
        allocation: alloc.id.to_string(),
        task: task.name.clone(),
        has_exited,
    };
    let restart_at = state.events.last().filter(|_| is_waiting).and_then(|last| match last.kind {
        EventKind::Restarting { delay, .. } => Some(last.time.plus(delay)),
        _ => None,
    });
    Some(Problem { kind, cause, restart_at })
}

/// The problem of a task in a few words. `text` is its sentence.
fn title(event: &EventKind, kind: ProblemKind, text: &str) -> &'static str {
    match (kind, event) {
        (ProblemKind::DownloadWindow, _) => "Waiting for the download window",
        (ProblemKind::Data, _) if text.starts_with("waits for variable ") => "Variable missing",
        (ProblemKind::Data, _) if text.starts_with("waits for service ") => "Waiting for a service",
        (ProblemKind::Data, _) => "Waiting to start",
        (_, EventKind::Terminated(end)) if end.is_node_oom => "Node out of memory",
        (_, EventKind::Terminated(end)) if end.oom_killed => "Out of memory",
        (_, EventKind::Terminated(end)) if end.success() => "Task has exited",
        (_, EventKind::Terminated(_)) => "Task has failed",
        (_, EventKind::RestartSignaled(_)) => FAILED_CHECK,
        (_, EventKind::DriverFailure(_)) if text.starts_with("image ") => "Image not found",
        (_, EventKind::DriverFailure(_)) if text.contains("Failed to pull ") => "Image cannot be pulled",
        (_, EventKind::FailedArtifactDownload(_)) => "Download has failed",
        (_, EventKind::Template(_)) => "Template has failed",
        (_, EventKind::DiskExceeded(_)) => "Disk limit exceeded",
        (_, _) => "Task cannot start",
    }
}

/// The newest event that is neither progress nor the consequence of another.
fn decisive_event(events: &[TaskEvent]) -> Option<&EventKind> {
    let mut has_gone_on = false;
    for (position, event) in events.iter().enumerate().rev() {
        match &event.kind {
            EventKind::Started => return None,
            EventKind::Terminated(_) if was_stopped(&events[..position]) => {}
            EventKind::Terminated(end) => return (!end.success() || is_unwanted_end(events)).then_some(&event.kind),
            EventKind::RestartSignaled(reason) => return reason.starts_with("healthcheck").then_some(&event.kind),
            EventKind::Template(text) | EventKind::TaskSetup(text) if is_wait(text) => {
                if !has_gone_on {
                    return Some(&event.kind);
                }
            }
            EventKind::Template(_)
            | EventKind::FailedArtifactDownload(_)
            | EventKind::DriverFailure(_)
            | EventKind::SetupFailure(_)
            | EventKind::FailedValidation(_)
            | EventKind::FailedRestoring(_)
            | EventKind::DiskExceeded(_) => return Some(&event.kind),
            EventKind::Driver(_) | EventKind::DownloadingArtifacts => has_gone_on = true,
            EventKind::SiblingFailed { .. } | EventKind::LeaderDead | EventKind::MainDead => return None,
            EventKind::Received
            | EventKind::BuildingTaskDir
            | EventKind::TaskSetup(_)
            | EventKind::Restarting { .. }
            | EventKind::NotRestarting(_)
            | EventKind::Signaling { .. }
            | EventKind::Killing { .. }
            | EventKind::WaitingForShutdownDelay { .. }
            | EventKind::SkippingShutdownDelay { .. }
            | EventKind::Killed(_)
            | EventKind::Reconnected
            | EventKind::AllocUnhealthy(_)
            | EventKind::Pausing(_)
            | EventKind::Resuming(_) => {}
        }
    }
    None
}

/// Whether the run that these events end with was stopped by orch.
fn was_stopped(events: &[TaskEvent]) -> bool {
    let mut of_run = events.iter().rev().take_while(|event| event.kind != EventKind::Started);
    of_run.any(|event| {
        matches!(event.kind, EventKind::Killing { .. } | EventKind::RestartSignaled(_) | EventKind::Pausing(_))
    })
}

/// Whether the restart policy has answered the last end, as it does when a service exits with 0.
fn is_unwanted_end(events: &[TaskEvent]) -> bool {
    let mut since = events.iter().rev().take_while(|event| !matches!(event.kind, EventKind::Terminated(_)));
    since.any(|event| matches!(event.kind, EventKind::Restarting { .. } | EventKind::NotRestarting(_)))
}

fn is_wait(text: &str) -> bool {
    text.starts_with("Missing: ") || text.starts_with("Waiting for ")
}

/// The data that an event says a task waits for.
fn awaited(event: &EventKind, alloc: &Allocation) -> Option<String> {
    let (EventKind::Template(text) | EventKind::TaskSetup(text)) = event else { return None };
    let Some(missing) = text.strip_prefix("Missing: ") else { return text.strip_prefix("Waiting for ").map(one_line) };
    let own_namespace = format!("@{}", alloc.job.namespace);
    let in_words = |dependency: &str| {
        let argument = |function: &str| dependency.strip_prefix(function)?.strip_suffix(')');
        match (argument("nomad.var.block("), argument("nomad.service(")) {
            (Some(path), _) => format!("variable {}", path.strip_suffix(&own_namespace).unwrap_or(path)),
            (_, Some(name)) => format!("service {name}"),
            (None, None) => argument("kv.block(").map_or_else(|| dependency.to_owned(), |key| format!("key {key}")),
        }
    };
    Some(one_line(&missing.split(", ").map(in_words).collect::<Vec<_>>().join(", ")))
}

/// Shortens the Docker driver's error for a pull, if the registry lacks the image.
fn missing_image(message: &str) -> Option<String> {
    let (image, answer) = message.split_once("Failed to pull ")?.1.split_once(": ")?;
    let (answer, advice) = answer.split_at(answer.find("; the node has it").unwrap_or(answer.len()));
    // Registries do not tell a missing repository from a private one.
    if answer.contains("repository does not exist") {
        return Some(format!("image {image} not found, or it needs credentials{advice}"));
    }
    (answer.contains("manifest unknown") || answer.ends_with(": not found"))
        .then(|| format!("image {image} not found{advice}"))
}

/// The running prestart task whose end the main tasks wait for.
pub(crate) fn running_prestart(alloc: &Allocation) -> Option<(&Task, &TaskState)> {
    let mut tasks = alloc.task_group().filter(|_| !alloc.is_terminal())?.tasks.iter().zip(&*alloc.tasks);
    tasks.find(|(task, state)| {
        state.state == TaskRunState::Running
            && task.lifecycle_kind() == Some(LifecycleKind::Prestart { sidecar: false })
    })
}

fn slow_prestart(alloc: &Allocation, now: Timestamp) -> Option<Problem> {
    let (task, _) = running_prestart(alloc).filter(|(_, state)| now.since(state.started_at) >= PRESTART_GRACE)?;
    let cause = Cause {
        text: format!("Task {:?}: still runs, and the main tasks wait for its end", task.name),
        command: command("alloc logs", &alloc.job.namespace, &[&format!("-task={}", task.name), &short_id(&alloc.id)]),
        allocation: alloc.id.to_string(),
        task: task.name.clone(),
        title: "Waiting for a prestart task".to_owned(),
        ..Cause::default()
    };
    Some(Problem { kind: ProblemKind::Data, cause, restart_at: None })
}

fn ending(end: &Termination, alloc: &Allocation, task: &Task) -> String {
    if end.is_node_oom {
        return "OOM killed below its own limit, because its node ran out of memory".to_owned();
    }
    if end.oom_killed {
        return format!("OOM killed at {} MiB", task.memory_limit(alloc.oversubscribed));
    }
    match (end.signal.filter(|signal| *signal != 0), end.exit_code) {
        (Some(signal), _) => format!("killed by signal {signal}"),
        (None, Some(code)) => format!("exited with code {code}"),
        (None, None) => one_line(&end.message()),
    }
}

/// How often a task has ended in this way. Only the last events are kept, so older ends may have been different.
fn repetitions(end: &EventKind, state: &TaskState) -> String {
    let times = state.events.iter().filter(|event| event.kind == *end).count();
    let ends = state.restarts as usize + usize::from(state.state == TaskRunState::Dead);
    match times {
        _ if times < ends => format!(", after {}", count(ends - 1, "restart")),
        0 | 1 => String::new(),
        _ => format!(", {times} times"),
    }
}

fn check_problem(alloc: &Allocation) -> Option<Problem> {
    let instance = alloc.service_instances().find(|instance| !instance.report.failure.is_empty())?;
    let text = format!("Service {:?}: {}", instance.name(), one_line(&instance.report.failure));
    let verb = if instance.service.checks.is_empty() { "alloc status" } else { "alloc checks" };
    Some(unready(alloc, instance.task, text, verb))
}

fn missed_deadline(alloc: &Allocation, task: &Task, state: &TaskState) -> Option<Problem> {
    if !alloc.is_unhealthy() || alloc.is_ready() {
        return None;
    }
    let reason = state.events.iter().rev().find(|event| matches!(event.kind, EventKind::AllocUnhealthy(_)))?;
    let text = format!("Task {:?}: {}", task.name, one_line(&reason.kind.message()));
    Some(unready(alloc, Some(task), text, "alloc status"))
}

fn unready(alloc: &Allocation, task: Option<&Task>, text: String, verb: &str) -> Problem {
    let cause = Cause {
        text,
        command: command(verb, &alloc.job.namespace, &[&short_id(&alloc.id)]),
        allocation: alloc.id.to_string(),
        task: task.map(|task| task.name.clone()).unwrap_or_default(),
        title: FAILED_CHECK.to_owned(),
        ..Cause::default()
    };
    Problem { kind: ProblemKind::Check, cause, restart_at: None }
}

fn one_line(text: &str) -> String {
    shortened(&text.split_whitespace().collect::<Vec<_>>().join(" "), MAX_CHARS)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::allocation::EventKind::{
        Driver, DriverFailure, Killed, Killing, NotRestarting, Received, RestartSignaled, Started, Template,
    };
    use orch_model::allocation::TaskRunState::{Dead, Pending, Running};
    use orch_model::job::TaskLifecycleConfig;
    use orch_model::testing;

    use super::*;

    fn exit(code: i32) -> EventKind {
        EventKind::Terminated(Box::new(Termination { exit_code: Some(code), ..Termination::default() }))
    }

    fn again() -> EventKind {
        EventKind::Restarting { reason: "".into(), delay: Nanos::from_secs(15) }
    }

    fn text_of(state: TaskRunState, events: Vec<EventKind>) -> String {
        let mut job = testing::job("web", 1);
        job.task_groups[0].tasks[0].resources.get_or_insert_default().memory_mb = 32;
        let restarts = u32::try_from(events.iter().filter(|event| **event == again()).count()).unwrap();
        let mut task = TaskState { state, failed: state == Dead, restarts, ..TaskState::default() };
        events.into_iter().for_each(|kind| task.note(TaskEvent { time: Timestamp(1), kind }));
        let alloc = Allocation { tasks: Arc::from([task]), ..testing::alloc(1, &Arc::new(job)) };
        let text =
            problem_of(&alloc, Audience::Reader, Timestamp(1)).map(|problem| problem.cause.text).unwrap_or_default();
        text.trim_start_matches("Task \"app\": ").to_owned()
    }

    #[test]
    fn a_missing_image_is_named_without_the_words_of_the_engine() {
        for (answer, expected) in [
            ("manifest for bb:2 not found: manifest unknown: manifest unknown", "image bb:2 not found"),
            (
                "failed to resolve reference \"docker.io/library/bb:2\": docker.io/library/bb:2: not found",
                "image bb:2 not found",
            ),
            (
                "pull access denied for bb, repository does not exist or may require 'docker login'",
                "image bb:2 not found, or it needs credentials",
            ),
            ("bb: not found; the node has it, but", "image bb:2 not found; the node has it, but"),
            ("connection refused", "Failed to pull bb:2: connection refused"),
        ] {
            assert_eq!(
                text_of(Pending, vec![DriverFailure(format!("Failed to pull bb:2: {answer}").into())]),
                expected
            );
        }
    }

    #[test]
    fn an_error_that_may_quote_a_secret_stays_inside() {
        let text_for = |audience, has_template: bool| {
            let mut job = testing::job("web", 1);
            job.task_groups[0].tasks[0].templates.extend(has_template.then(Default::default));
            let mut task = TaskState::default();
            task.note(TaskEvent { time: Timestamp(1), kind: DriverFailure("hunter: not found".into()) });
            let alloc = Allocation { tasks: Arc::from([task]), ..testing::alloc(1, &Arc::new(job)) };
            problem_of(&alloc, audience, Timestamp(1)).unwrap().cause.text
        };
        assert!(text_for(Audience::Outside, true).starts_with("Task \"app\": Task cannot start (the details"));
        for (audience, has_template) in [(Audience::Reader, true), (Audience::Outside, false)] {
            assert_eq!(text_for(audience, has_template), "Task \"app\": hunter: not found");
        }
    }

    #[test]
    fn a_prestart_task_that_takes_long_is_named() {
        let text_after = |secs, sidecar| {
            let mut job = testing::job("web", 1);
            job.task_groups[0].tasks[0].lifecycle = Some(TaskLifecycleConfig { hook: "prestart".into(), sidecar });
            let task = TaskState { state: Running, started_at: Timestamp(1), ..TaskState::default() };
            let alloc = Allocation { tasks: Arc::from([task]), ..testing::alloc(1, &Arc::new(job)) };
            problem_of(&alloc, Audience::Reader, Timestamp(1).plus(Nanos::from_secs(secs)))
                .map(|problem| problem.cause.text)
        };
        assert_eq!(text_after(5, false).unwrap(), "Task \"app\": still runs, and the main tasks wait for its end");
        assert_eq!((text_after(4, false), text_after(5, true)), (None, None));
    }

    #[test]
    fn the_cause_is_the_newest_event_that_is_no_consequence() {
        let oom = || EventKind::Terminated(Box::new(Termination { oom_killed: true, ..Termination::default() }));
        let killing = || Killing { timeout: Nanos::from_secs(5) };
        let missing = || Template("Missing: nomad.var.block(nomad/jobs/web@default), nomad.service(db)".into());
        let pull = || Driver("Downloading image".into());
        let gave_up = || NotRestarting("".into());
        for (state, events, expected) in [
            (Pending, vec![Received, pull()], ""),
            (Pending, vec![Received, missing()], "waits for variable nomad/jobs/web, service db"),
            (Pending, vec![missing(), pull()], ""),
            (Pending, vec![pull(), DriverFailure("no such\nimage".into()), again(), pull()], "no such image"),
            (Pending, vec![Started, exit(1), again()], "exited with code 1"),
            (Pending, vec![Started, exit(0), again()], "exited with code 0"),
            (Running, vec![Started, exit(1), again(), Started], ""),
            (Pending, vec![Started, RestartSignaled("User requested".into()), exit(143), again()], ""),
            (Pending, vec![Started, RestartSignaled("healthcheck: no".into()), exit(143), again()], "healthcheck: no"),
            (Dead, vec![Started, Template("bad".into()), killing(), exit(143), Killed("".into())], "bad"),
            (
                Dead,
                vec![Started, oom(), again(), Started, oom(), again(), Started, oom(), gave_up()],
                "OOM killed at 32 MiB, 3 times",
            ),
            (
                Pending,
                (0..7).flat_map(|_| [Started, exit(2), again()]).collect(),
                "exited with code 2, after 6 restarts",
            ),
        ] {
            let shown = format!("{events:?}");
            assert_eq!(text_of(state, events), expected, "{shown}");
        }
    }
}
