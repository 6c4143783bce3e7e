//! Renders the templates of one task in the background, and reports what a change requires.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orch_failure::ErrorChain;
use orch_model::allocation::EventKind;
use orch_model::job::ChangeScript;
use orch_template::{Change, ChangeMarkers, Config, DataSource, Manager, RenderingStore, Sandbox, Template, Update};
use parking_lot::Mutex;
use rand::RngExt;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::values::TaskValues;
use crate::alloc::hooks::{Changed, Effects, PrepareError, TaskReport, TaskReporter};
use crate::alloc::note::Note;
use crate::config::TemplateConfig;

/// The job's `change_mode` of a template.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum ChangeAction {
    Nothing,
    Restart,
    Signal(String),
    Script(Box<ChangeScript>),
}

/// The action for a changed template, and its delay.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ChangeRule {
    pub(super) action: ChangeAction,
    /// Upper limit of the random delay before the action.
    pub(super) splay: Duration,
}

/// The templates of a task, and how to render them.
#[derive(Debug)]
pub(super) struct TemplatePlan {
    pub(super) templates: Vec<Template>,
    /// By position in `templates`.
    pub(super) on_change: Vec<ChangeRule>,
    pub(super) values: TaskValues,
    pub(super) sandbox: Sandbox,
    pub(super) markers: ChangeMarkers,
    pub(super) settings: TemplateConfig,
    /// Whether the task is running already, so that differences from the existing files count as changes.
    pub(super) running: bool,
    pub(super) renderings: Option<Arc<dyn RenderingStore>>,
    /// See [`Config::begins_with_last`].
    pub(super) begins_with_last: bool,
    pub(super) reporter: TaskReporter,
}

impl ChangeAction {
    fn add_to(&self, effects: &mut Effects) {
        match self {
            Self::Nothing => {}
            Self::Restart => effects.restart = true,
            Self::Signal(signal) => {
                effects.signals.insert(signal.clone());
            }
            Self::Script(script) if !effects.scripts.contains(script) => {
                effects.scripts.push(ChangeScript::clone(script));
            }
            Self::Script(_) => {}
        }
    }
}

/// Renders the templates of one task for as long as it runs.
#[derive(Debug, Default)]
pub(crate) struct TemplateWatch(Mutex<Option<Rendering>>);

#[derive(Debug)]
struct Rendering {
    _task: AbortOnDropHandle<()>,
    state: watch::Receiver<RenderState>,
}

#[derive(Debug, Clone, Default)]
enum RenderState {
    #[default]
    Pending,
    /// All templates are rendered. Holds the variables of the templates with `env = true`.
    Ready(Arc<BTreeMap<String, String>>),
    Failed(PrepareError),
}

impl TemplateWatch {
    pub(super) fn is_running(&self) -> bool {
        self.0.lock().is_some()
    }

    pub(super) fn start(&self, plan: TemplatePlan) {
        let (sender, state) = watch::channel(RenderState::Pending);
        let task = AbortOnDropHandle::new(tokio::spawn(render(plan, sender)));
        *self.0.lock() = Some(Rendering { _task: task, state });
    }

    /// Stops rendering. [`Self::start`] then renders everything again.
    pub(crate) fn stop(&self) {
        self.0.lock().take();
    }

    /// Waits until all templates are rendered for the first time.
    pub(crate) async fn wait_ready(&self) -> Result<(), PrepareError> {
        let Some(mut state) = self.0.lock().as_ref().map(|rendering| rendering.state.clone()) else { return Ok(()) };
        let settled = state.wait_for(|state| !matches!(state, RenderState::Pending)).await;
        let error = match settled.as_deref() {
            Ok(RenderState::Ready(_)) => return Ok(()),
            Ok(RenderState::Failed(error)) => error.clone(),
            Ok(RenderState::Pending) | Err(_) => {
                let message = "Template failed: rendering was interrupted".to_owned();
                PrepareError::Template { message, permanent: false }
            }
        };
        drop(settled);
        // A retry starts from the beginning.
        self.stop();
        Err(error)
    }

    /// Environment variables from templates.
    pub(crate) fn env(&self) -> BTreeMap<String, String> {
        match self.0.lock().as_ref().map(|rendering| rendering.state.borrow().clone()) {
            Some(RenderState::Ready(env)) => BTreeMap::clone(&env),
            Some(RenderState::Pending | RenderState::Failed(_)) | None => BTreeMap::new(),
        }
    }
}

async fn render(plan: TemplatePlan, state: watch::Sender<RenderState>) {
    let TemplatePlan {
        templates,
        on_change,
        values,
        sandbox,
        markers,
        settings,
        running,
        renderings,
        begins_with_last,
        reporter,
    } = plan;
    let config = Config {
        wait: settings.wait,
        restored: running,
        markers: Some(markers.clone()),
        renderings,
        begins_with_last,
        ..Config::new(sandbox)
    };
    let values = Arc::new(values);
    let (manager, updates) = Manager::new(templates, Arc::clone(&values) as Arc<dyn DataSource>, config);
    let handler = UpdateHandler { on_change, running, reporter: reporter.clone(), state, markers, pending: None };
    let rendering = async { tokio::join!(manager.run(CancellationToken::new()), handler.run(updates)) };
    tokio::select! {
        _ = rendering => {}
        () = values.follow() => {}
        () = values.guesses.follow(&reporter) => {}
    }
    // Templates that are rendered only once end the manager at once.
    values.guesses.publish(&reporter).await;
}

/// Turns updates of the template manager into reports to the runner.
struct UpdateHandler {
    on_change: Vec<ChangeRule>,
    running: bool,
    reporter: TaskReporter,
    state: watch::Sender<RenderState>,
    markers: ChangeMarkers,
    pending: Option<PendingEffects>,
}

/// Effects of recent changes that wait for their splay.
struct PendingEffects {
    due: Instant,
    effects: Effects,
    /// Positions of the changed templates.
    templates: BTreeSet<usize>,
}

impl UpdateHandler {
    async fn run(mut self, mut updates: mpsc::Receiver<Update>) {
        loop {
            let due = self.pending.as_ref().map(|pending| pending.due);
            tokio::select! {
                update = updates.recv() => match update {
                    Some(update) => self.handle(update).await,
                    None => break,
                },
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    self.report_pending().await;
                }
            }
        }
        // The manager ends if all templates are rendered only once. Pending effects still apply.
        if let Some(pending) = &self.pending {
            tokio::time::sleep_until(pending.due).await;
            self.report_pending().await;
        }
    }

    async fn handle(&mut self, update: Update) {
        match update {
            Update::Missing(text, awaited) => {
                self.reporter.event(Note::diagnosed(EventKind::Template(text.into()), awaited))
            }
            Update::Postponed(text) => self.reporter.event(EventKind::Template(text.into())),
            Update::Ready(change) => self.set_ready(change),
            Update::Changed(change) => {
                let templates = change.templates.clone();
                self.set_ready(change);
                self.schedule(&templates);
            }
            Update::Failed(error) => {
                let message = format!("Template failed: {}", ErrorChain(&error));
                let was_pending = matches!(*self.state.borrow(), RenderState::Pending);
                let failure = PrepareError::Template { message: message.clone(), permanent: error.permanent };
                self.state.send_replace(RenderState::Failed(failure));
                // Before the task's start, `wait_ready` returns the error instead.
                if !was_pending || self.running {
                    self.reporter.send(TaskReport::TemplateFailed(EventKind::Template(message.into()))).await;
                }
            }
        }
    }

    fn set_ready(&self, change: Change) {
        self.state.send_replace(RenderState::Ready(Arc::new(change.env)));
    }

    /// Adds the effects of changed templates to the pending ones. The first change determines the delay.
    fn schedule(&mut self, changed: &[usize]) {
        let rules: Vec<&ChangeRule> = changed.iter().filter_map(|index| self.on_change.get(*index)).collect();
        let mut pending = self.pending.take().unwrap_or_else(|| {
            let effective = rules.iter().filter(|rule| rule.action != ChangeAction::Nothing);
            let splay = effective.map(|rule| rule.splay).max().unwrap_or_default();
            let due = Instant::now() + rand::rng().random_range(Duration::ZERO..=splay);
            PendingEffects { due, effects: Effects::default(), templates: BTreeSet::new() }
        });
        rules.iter().for_each(|rule| rule.action.add_to(&mut pending.effects));
        pending.templates.extend(changed);
        self.pending = Some(pending).filter(|pending| !pending.effects.is_empty());
    }

    async fn report_pending(&mut self) {
        let Some(PendingEffects { effects, templates, .. }) = self.pending.take() else { return };
        // After a restart, the task's next start clears the markers.
        let is_restart = effects.restart;
        self.reporter.send(TaskReport::Changed(Changed::Templates, effects)).await;
        if !is_restart {
            self.markers.clear(templates.into_iter().collect()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_takes_effect_after_a_random_part_of_the_splay() {
        let dir = tempfile::tempdir().unwrap();
        let year = Duration::from_secs(365 * 24 * 3600);
        for splay in [Duration::ZERO, year] {
            let (sender, updates) = mpsc::channel(1);
            let (reporter, mut reports) = mpsc::channel(1);
            let handler = UpdateHandler {
                on_change: vec![ChangeRule { action: ChangeAction::Restart, splay }],
                running: true,
                reporter: TaskReporter::new(reporter, 0),
                state: watch::channel(RenderState::Pending).0,
                markers: ChangeMarkers::new(dir.path().to_owned()),
                pending: None,
            };
            let began = Instant::now();
            tokio::spawn(handler.run(updates));
            sender.try_send(Update::Changed(Change { templates: vec![0], ..Change::default() })).unwrap();
            assert!(matches!(reports.recv().await, Some((_, TaskReport::Changed(_, effects))) if effects.restart));
            // Timers round up to a millisecond. The chance that a year yields no more is 1 in 3e10.
            let delay = began.elapsed().saturating_sub(Duration::from_millis(1));
            assert!(delay <= splay && delay.is_zero() == splay.is_zero(), "{delay:?} of {splay:?}");
        }
    }
}
