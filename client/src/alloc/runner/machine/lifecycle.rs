//! Lifecycle stages: which tasks of a group may start, depending on the state of the others. No I/O.

use orch_model::allocation::{TaskRunState, TaskState};
use orch_model::job::{LifecycleKind, Task};

/// Stage of an allocation. It only goes back when all tasks are restarted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(crate) enum LifecycleStage {
    /// No task may start yet. Left once no task is running, which matters when all are restarted.
    #[default]
    Init,
    /// Prestart tasks may start.
    Prestart,
    /// Main tasks may start as well.
    Main,
    /// All main tasks have started: poststart tasks may start as well.
    Poststart,
    /// All other tasks have ended: only poststop tasks may start.
    Poststop,
}

impl LifecycleStage {
    /// Whether tasks of this kind may start.
    pub(crate) const fn permits(self, kind: LifecycleKind) -> bool {
        match self {
            Self::Init => false,
            Self::Prestart => matches!(kind, LifecycleKind::Prestart { .. }),
            Self::Main => matches!(kind, LifecycleKind::Prestart { .. } | LifecycleKind::Main),
            Self::Poststart => !matches!(kind, LifecycleKind::Poststop),
            Self::Poststop => matches!(kind, LifecycleKind::Poststop),
        }
    }

    /// The next stage if the states of the tasks allow it, or else the current one.
    pub(crate) fn next(self, tasks: &[(LifecycleKind, &TaskState)]) -> Self {
        let is_over = |(kind, state): &(LifecycleKind, &TaskState)| {
            *kind == LifecycleKind::Poststop || state.state == TaskRunState::Dead
        };
        if tasks.iter().all(is_over) {
            return Self::Poststop;
        }
        let is_ready = |(kind, state): &(LifecycleKind, &TaskState)| match kind {
            LifecycleKind::Prestart { sidecar: false } => state.succeeded(),
            LifecycleKind::Prestart { sidecar: true } => state.state == TaskRunState::Running,
            LifecycleKind::Main | LifecycleKind::Poststart { .. } | LifecycleKind::Poststop => true,
        };
        let has_started = |(kind, state): &(LifecycleKind, &TaskState)| {
            *kind != LifecycleKind::Main || state.state != TaskRunState::Pending
        };
        match self {
            Self::Init if tasks.iter().all(|(_, task)| task.state != TaskRunState::Running) => Self::Prestart,
            Self::Prestart if tasks.iter().all(is_ready) => Self::Main,
            Self::Main if tasks.iter().all(has_started) => Self::Poststart,
            Self::Init | Self::Prestart | Self::Main | Self::Poststart | Self::Poststop => self,
        }
    }
}

/// The task's lifecycle hook. Admission rejects unknown hooks, so they count as main tasks here.
pub(crate) fn kind_of(task: &Task) -> LifecycleKind {
    task.lifecycle_kind().unwrap_or(LifecycleKind::Main)
}

/// Whether the task runs alongside the main tasks until they end.
pub(crate) const fn is_sidecar(kind: LifecycleKind) -> bool {
    matches!(kind, LifecycleKind::Prestart { sidecar: true } | LifecycleKind::Poststart { sidecar: true })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRE: LifecycleKind = LifecycleKind::Prestart { sidecar: false };
    const PRE_SIDE: LifecycleKind = LifecycleKind::Prestart { sidecar: true };
    const MAIN: LifecycleKind = LifecycleKind::Main;
    const POST: LifecycleKind = LifecycleKind::Poststart { sidecar: false };
    const POST_SIDE: LifecycleKind = LifecycleKind::Poststart { sidecar: true };
    const STOP: LifecycleKind = LifecycleKind::Poststop;

    #[test]
    fn each_stage_permits_its_kinds_of_tasks() {
        let kinds = [PRE, PRE_SIDE, MAIN, POST, POST_SIDE, STOP];
        for (stage, expected) in [
            (LifecycleStage::Init, [false, false, false, false, false, false]),
            (LifecycleStage::Prestart, [true, true, false, false, false, false]),
            (LifecycleStage::Main, [true, true, true, false, false, false]),
            (LifecycleStage::Poststart, [true, true, true, true, true, false]),
            (LifecycleStage::Poststop, [false, false, false, false, false, true]),
        ] {
            assert_eq!(kinds.map(|kind| stage.permits(kind)), expected, "{stage:?}");
        }
    }

    /// Task states by letter: `p` pending, `r` running, `d` dead and successful, `f` dead and failed.
    fn states(text: &str) -> Vec<TaskState> {
        let state = |letter| match letter {
            'p' => TaskState::default(),
            'r' => TaskState { state: TaskRunState::Running, ..TaskState::default() },
            letter => TaskState { state: TaskRunState::Dead, failed: letter == 'f', ..TaskState::default() },
        };
        text.chars().map(state).collect()
    }

    #[test]
    fn a_stage_ends_when_its_tasks_are_ready() {
        use LifecycleStage::{Init, Main, Poststart, Poststop, Prestart};
        for (from, kinds, tasks, expected) in [
            (Init, vec![MAIN], "p", Prestart),
            (Init, vec![PRE, MAIN], "pr", Init),
            (Prestart, vec![MAIN], "p", Main),
            (Prestart, vec![PRE, MAIN], "pp", Prestart),
            (Prestart, vec![PRE, MAIN], "rp", Prestart),
            (Prestart, vec![PRE, MAIN], "dp", Main),
            (Prestart, vec![PRE, MAIN], "fp", Prestart),
            (Prestart, vec![PRE_SIDE, MAIN], "pp", Prestart),
            (Prestart, vec![PRE_SIDE, MAIN], "rp", Main),
            (Prestart, vec![PRE, PRE_SIDE, MAIN], "drp", Main),
            (Prestart, vec![PRE, PRE_SIDE, MAIN], "dpp", Prestart),
            (Prestart, vec![MAIN, POST], "pp", Main),
            (Main, vec![MAIN, MAIN, POST], "rpp", Main),
            (Main, vec![MAIN, MAIN, POST], "rrp", Poststart),
            (Main, vec![MAIN, MAIN, POST], "drp", Poststart),
            (Main, vec![MAIN, POST], "dp", Poststart),
            (Poststart, vec![MAIN, POST_SIDE, STOP], "drp", Poststart),
            (Poststart, vec![MAIN, POST_SIDE, STOP], "ddp", Poststop),
            (Prestart, vec![PRE, MAIN, STOP], "fdp", Poststop),
            (Init, vec![PRE, MAIN, STOP], "ddr", Poststop),
            (Poststop, vec![MAIN, STOP], "dr", Poststop),
        ] {
            let tasks_of = states(tasks);
            let view: Vec<_> = kinds.iter().copied().zip(&tasks_of).collect();
            assert_eq!(from.next(&view), expected, "{from:?} {kinds:?} {tasks}");
        }
    }
}
