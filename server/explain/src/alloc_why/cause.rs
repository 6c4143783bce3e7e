//! The problem of an allocation in one line, from the task events and check results that its node has reported.

use orch_api::why::{Cause, ReasonCode};
use orch_model::allocation::{Diagnosis, EventCode, EventKind, TaskEvent, TaskRunState, TaskState, Termination};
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
    /// A text of the cause that cannot have a secret. The errors of templates, drivers, downloads and checks have none,
    /// because they quote their input, in any encoding.
    public_text: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ProblemKind {
    /// A task cannot start, or has ended.
    Task,
    /// A check fails, or the allocation has missed its deadline.
    Check,
    /// A task runs, but not as its job says.
    Fault,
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
    if audience == Audience::Outside && reads_secrets(alloc) {
        let Cause { task, title, .. } = &problem.cause;
        let subject =
            if task.is_empty() { format!("Group {:?}", alloc.group_name()) } else { format!("Task {task:?}") };
        problem.cause.text = match problem.public_text.take() {
            Some(text) => text,
            None => format!("{subject}: {title} (the details may have a secret, so only orch shows them)"),
        };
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
    of_tasks.chain(unready).chain(lasting_fault(alloc)).min_by_key(|problem| problem.kind).or_else(missed_deadline)
}

fn task_problem(alloc: &Allocation, task: &Task, state: &TaskState) -> Option<Problem> {
    let is_waiting = state.state == TaskRunState::Pending && !state.paused.is_paused();
    let was_stopped_unhealthy = state.state == TaskRunState::Dead && alloc.is_unhealthy();
    if !is_waiting && !state.failed && !was_stopped_unhealthy {
        return None;
    }
    let decisive = decisive_event(&state.events)?;
    let (event, diagnosis) = (&decisive.kind, decisive.diagnosis.as_deref());
    let wait = diagnosis.filter(|diagnosis| diagnosis.code.is_wait());
    let kind = match wait {
        Some(wait) if wait.code == EventCode::AwaitsDownloadWindow => ProblemKind::DownloadWindow,
        Some(_) => ProblemKind::Data,
        None => ProblemKind::Task,
    };
    let (text, public_text) = match (event, diagnosis) {
        _ if let Some(wait) = wait => (
            format!("waits for {}", one_line(&wait.to_string())),
            public_subject(task, wait).map(|it| format!("waits for {it}")),
        ),
        (EventKind::Terminated(end), _) => {
            let text = ending(end, alloc, task) + &repetitions(event, state);
            (text.clone(), Some(text))
        }
        (_, Some(diagnosis)) if diagnosis.code == EventCode::ImageNotFound => (one_line(&diagnosis.subject), None),
        (other, _) => (one_line(&other.message()), None),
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
    let variable = wait.filter(|wait| wait.code == EventCode::AwaitsVariable && check_path(&wait.name).is_ok());
    let (code, title) = classify(decisive);
    let cause = Cause {
        code,
        title: title.to_owned(),
        missing_variable: variable.map(|wait| wait.name.to_string()).unwrap_or_default(),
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
    let public_text = public_text.map(|text| format!("Task {:?}: {text}", task.name));
    Some(Problem { kind, cause, restart_at, public_text })
}

fn lasting_fault(alloc: &Allocation) -> Option<Problem> {
    let tasks = alloc.task_group()?.tasks.iter().zip(&*alloc.tasks);
    let mut running = tasks.filter(|(_, state)| state.state == TaskRunState::Running);
    let (task, fault) = running.find_map(|(task, state)| Some((task, state.faults.first()?)))?;
    let (code, title) = match fault.code {
        EventCode::StaleSecret => (ReasonCode::StaleSecret, "Secret is not renewed"),
        EventCode::FailedReload => (ReasonCode::FailedReload, "Reload has failed"),
        _ => (ReasonCode::Failed, "Task has a fault"),
    };
    // A reload is not repeated by itself.
    let verb = if code == ReasonCode::FailedReload { "alloc restart" } else { "alloc status" };
    let cause = Cause {
        code,
        title: title.to_owned(),
        text: format!("Task {:?}: {}", task.name, one_line(&fault.to_string())),
        command: command(verb, &alloc.job.namespace, &[&short_id(&alloc.id)]),
        allocation: alloc.id.to_string(),
        task: task.name.clone(),
        ..Cause::default()
    };
    let public_text = Some(format!("Task {:?}: {}", task.name, fault.subject));
    Some(Problem { kind: ProblemKind::Fault, cause, restart_at: None, public_text })
}

/// The part of a wait that the job itself has written. A template can build a name from the value of a secret.
fn public_subject(task: &Task, wait: &Diagnosis) -> Option<String> {
    let noun = match wait.code {
        EventCode::AwaitsVariable => "variable",
        EventCode::AwaitsService => "service",
        EventCode::AwaitsTemplateData => return None,
        _ => return Some(one_line(&wait.subject)),
    };
    let quoted = format!("{:?}", wait.name);
    let is_written = task.templates.iter().any(|template| template.embedded_tmpl.contains(&quoted));
    is_written.then(|| format!("{noun} {}", one_line(&wait.name)))
}

/// The code of the problem of a task, and the problem in a few words.
fn classify(event: &TaskEvent) -> (ReasonCode, &'static str) {
    match (event.code(), &event.kind) {
        (Some(EventCode::AwaitsDownloadWindow), _) => {
            (ReasonCode::AwaitsDownloadWindow, "Waiting for the download window")
        }
        (Some(EventCode::AwaitsVariable), _) => (ReasonCode::AwaitsVariable, "Variable missing"),
        (Some(EventCode::AwaitsService), _) => (ReasonCode::AwaitsService, "Waiting for a service"),
        (Some(code), _) if code.is_wait() => (ReasonCode::AwaitsData, "Waiting to start"),
        (Some(EventCode::ImageNotFound), _) => (ReasonCode::ImageNotFound, "Image not found"),
        (Some(EventCode::FailedPull), _) => (ReasonCode::FailedPull, "Image cannot be pulled"),
        (Some(EventCode::FailedCheck), _) => (ReasonCode::FailedCheck, FAILED_CHECK),
        (_, EventKind::Terminated(end)) if end.is_node_oom => (ReasonCode::OutOfMemory, "Node out of memory"),
        (_, EventKind::Terminated(end)) if end.oom_killed => (ReasonCode::OutOfMemory, "Out of memory"),
        (_, EventKind::Terminated(end)) if end.success() => (ReasonCode::Exited, "Task has exited"),
        (_, EventKind::Terminated(_)) => (ReasonCode::Exited, "Task has failed"),
        (_, EventKind::FailedArtifactDownload(_)) => (ReasonCode::FailedDownload, "Download has failed"),
        (_, EventKind::Template(_)) => (ReasonCode::FailedTemplate, "Template has failed"),
        (_, EventKind::DiskExceeded(_)) => (ReasonCode::DiskExceeded, "Disk limit exceeded"),
        (_, _) => (ReasonCode::FailedStart, "Task cannot start"),
    }
}

/// The newest event that is neither progress nor the consequence of another.
fn decisive_event(events: &[TaskEvent]) -> Option<&TaskEvent> {
    let mut has_gone_on = false;
    for (position, event) in events.iter().enumerate().rev() {
        match &event.kind {
            EventKind::Started => return None,
            EventKind::Terminated(_) if was_stopped(&events[..position]) => {}
            EventKind::Terminated(end) => return (!end.success() || is_unwanted_end(events)).then_some(event),
            EventKind::RestartSignaled(_) => return (event.code() == Some(EventCode::FailedCheck)).then_some(event),
            EventKind::Template(_) | EventKind::TaskSetup(_) if event.code().is_some_and(EventCode::is_wait) => {
                if !has_gone_on {
                    return Some(event);
                }
            }
            EventKind::Template(_)
            | EventKind::FailedArtifactDownload(_)
            | EventKind::DriverFailure(_)
            | EventKind::SetupFailure(_)
            | EventKind::FailedValidation(_)
            | EventKind::FailedRestoring(_)
            | EventKind::DiskExceeded(_) => return Some(event),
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
        code: ReasonCode::AwaitsData,
        title: "Waiting for a prestart task".to_owned(),
        ..Cause::default()
    };
    Some(Problem { kind: ProblemKind::Data, public_text: Some(cause.text.clone()), cause, restart_at: None })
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
        code: ReasonCode::FailedCheck,
        title: FAILED_CHECK.to_owned(),
        ..Cause::default()
    };
    Problem { kind: ProblemKind::Check, cause, restart_at: None, public_text: None }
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

    fn missing() -> EventKind {
        Template("any words".into())
    }

    fn unhealthy() -> EventKind {
        RestartSignaled("the check fails".into())
    }

    fn text_of(state: TaskRunState, events: Vec<EventKind>) -> String {
        let mut job = testing::job("web", 1);
        job.task_groups[0].tasks[0].resources.get_or_insert_default().memory_mb = 32;
        let restarts = u32::try_from(events.iter().filter(|event| **event == again()).count()).unwrap();
        let mut task = TaskState { state, failed: state == Dead, restarts, ..TaskState::default() };
        for kind in events {
            let diagnosis = if kind == missing() {
                Some(Diagnosis::new(EventCode::AwaitsVariable, "variable nomad/jobs/web, service db"))
            } else {
                (kind == unhealthy()).then(|| Diagnosis::new(EventCode::FailedCheck, ""))
            };
            task.note(TaskEvent { time: Timestamp(1), kind, diagnosis: diagnosis.map(Box::new) });
        }
        let alloc = Allocation { tasks: Arc::from([task]), ..testing::alloc(1, &Arc::new(job)) };
        let text =
            problem_of(&alloc, Audience::Reader, Timestamp(1)).map(|problem| problem.cause.text).unwrap_or_default();
        text.trim_start_matches("Task \"app\": ").to_owned()
    }

    #[test]
    fn a_message_names_an_awaited_variable_only_if_the_job_has_written_its_path() {
        for (path, expected) in
            [("db/main", "waits for variable db/main"), ("db/hunter", "Variable missing (the details")]
        {
            let mut job = testing::job("web", 1);
            let embedded_tmpl =
                r#"{{ with nomadVar "db/main" }}{{ nomadVar (print "db/" .password) }}{{ end }}"#.into();
            job.task_groups[0].tasks[0]
                .templates
                .push(orch_model::job::Template { embedded_tmpl, ..Default::default() });
            let awaited = Diagnosis::new(EventCode::AwaitsVariable, format!("variable {path}, variable hunter"));
            let diagnosis = Some(Box::new(Diagnosis { name: path.into(), ..awaited }));
            let task = TaskState {
                events: vec![TaskEvent { time: Timestamp(1), kind: missing(), diagnosis }],
                ..TaskState::default()
            };
            let alloc = Allocation { tasks: Arc::from([task]), ..testing::alloc(1, &Arc::new(job)) };
            let text = problem_of(&alloc, Audience::Outside, Timestamp(1)).unwrap().cause.text;
            assert!(text.contains(expected) && !text.contains("hunter"), "{text}");
        }
    }

    #[test]
    fn an_error_that_may_quote_a_secret_stays_inside() {
        let text_for = |audience, has_template: bool| {
            let mut job = testing::job("web", 1);
            job.task_groups[0].tasks[0].templates.extend(has_template.then(Default::default));
            let mut task = TaskState::default();
            task.note(TaskEvent::new(Timestamp(1), DriverFailure("hunter: not found".into())));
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
            (Pending, vec![Started, unhealthy(), exit(143), again()], "the check fails"),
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
