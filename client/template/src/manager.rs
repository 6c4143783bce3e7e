//! Keeps the rendered files of a task current while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use orch_go_template::{Error, Limits, LineError, ParsedTemplate};
use orch_model::allocation::Diagnosis;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::data::{DataSource, Dependency, Fingerprint};
use crate::markers::ChangeMarkers;
use crate::render::{parse_source, render_parsed};
use crate::sandbox::{FileStamp, Sandbox, WriteError};
use crate::template::{Template, Wait};
use crate::{env_file, missing};

/// Configuration of a [`Manager`].
#[derive(Debug, Clone)]
pub struct Config {
    /// Directories that the templates can access.
    pub sandbox: Sandbox,
    /// Limits of each rendering.
    pub limits: Limits,
    /// How long to collect changes, for templates that do not set it.
    pub wait: Option<Wait>,
    /// Whether the task is already running. Files that the first rendering changes are then reported as
    /// [`Update::Changed`].
    pub restored: bool,
    /// Where changes are recorded until the caller has applied them. If the task is `restored`, the changes that
    /// are still recorded are reported again.
    pub markers: Option<ChangeMarkers>,
    /// Interval for polling the files that templates read.
    pub poll: Duration,
    /// Keeps what the templates have rendered.
    pub renderings: Option<Arc<dyn RenderingStore>>,
    /// Whether a template whose data is missing begins with its last rendering: the kept one, or else its file.
    pub begins_with_last: bool,
}

/// Keeps the last rendering of each template, by its index. The calls may block.
pub trait RenderingStore: std::fmt::Debug + Send + Sync {
    fn put(&self, index: usize, content: &[u8]);

    fn get(&self, index: usize) -> Option<Vec<u8>>;
}

impl Config {
    /// The defaults for a task that is about to start: default limits, immediate rendering, polling each second.
    pub fn new(sandbox: Sandbox) -> Self {
        Self {
            sandbox,
            limits: Limits::default(),
            wait: None,
            restored: false,
            markers: None,
            poll: Duration::from_secs(1),
            renderings: None,
            begins_with_last: false,
        }
    }
}

/// An event of a task's templates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Update {
    /// Missing dependencies that delay [`Update::Ready`], as text: `Missing: a, b, c, and 2 more`.
    ///
    /// Sent every three seconds at most, and only after a change.
    Missing(String, Diagnosis),
    /// All templates have been rendered. Sent once.
    Ready(Change),
    /// Files have changed since then.
    Changed(Change),
    /// The disk has no space for the new content of a file, as text. The old file stays, and writing is retried.
    ///
    /// Sent once until the file is written.
    Postponed(String),
    /// A template failed. This is the last update.
    Failed(Error),
}

/// The changed files and the current environment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Change {
    /// Indexes of the templates whose files changed, sorted.
    pub templates: Vec<usize>,
    /// Variables from all environment templates. If they overlap, the last template wins.
    pub env: BTreeMap<String, String>,
}

/// Renders the templates of a task, and renders them again whenever their dependencies change.
pub struct Manager {
    templates: Vec<ManagedTemplate>,
    data: Arc<dyn DataSource>,
    config: Config,
    updates: mpsc::Sender<Update>,
    /// Time of the next [`Update::Missing`].
    report_at: Instant,
    /// Text of the last [`Update::Missing`].
    reported: String,
}

/// A template and the result of its last rendering.
struct ManagedTemplate {
    template: Arc<Template>,
    parsed: Option<Arc<ParsedTemplate>>,
    /// Whether its file was written at least once.
    written: bool,
    /// Whether the disk had no space for its last rendering.
    is_postponed: bool,
    env: BTreeMap<String, String>,
    lookups: BTreeMap<Dependency, Fingerprint>,
    missing: Vec<Dependency>,
    files: BTreeMap<String, Option<FileStamp>>,
    /// The next rendering, if one is scheduled.
    pending: Option<PendingRender>,
}

#[derive(Debug, Clone, Copy)]
struct PendingRender {
    at: Instant,
    /// Time of the first change since the last rendering.
    since: Instant,
}

/// Why the main loop continues.
enum Wakeup {
    RenderDue,
    DataChanged,
    PollFiles,
    ReportMissing,
    Shutdown,
}

/// Capacity of the update channel. A full channel blocks rendering.
const UPDATE_BACKLOG: usize = 16;
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// Time between attempts to write a file to a full disk.
const FULL_DISK_RETRY: Duration = Duration::from_secs(5);
impl std::fmt::Debug for Manager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Manager")
            .field("templates", &self.templates.len())
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

impl Manager {
    /// Creates a manager and the receiver of its updates. It does nothing until [`run`](Self::run) is called.
    pub fn new(templates: Vec<Template>, data: Arc<dyn DataSource>, config: Config) -> (Self, mpsc::Receiver<Update>) {
        let (updates, receiver) = mpsc::channel(UPDATE_BACKLOG);
        let now = Instant::now();
        let templates = templates.into_iter().map(|template| ManagedTemplate::new(template, now)).collect();
        (Self { templates, data, config, updates, report_at: now, reported: String::new() }, receiver)
    }

    /// Renders the templates and keeps them current.
    ///
    /// Returns, and closes the channel, on `shutdown`, after a failure, if the receiver is dropped, or once no
    /// dependency can change any more. Files are written before the update that reports them is sent.
    pub async fn run(mut self, shutdown: CancellationToken) {
        if let Err(error) = self.keep_current(&shutdown).await {
            self.send(Update::Failed(error), &shutdown).await;
        }
    }

    async fn keep_current(&mut self, shutdown: &CancellationToken) -> Result<(), Error> {
        let mut changes = self.data.changes();
        let mut changed = self.unapplied_changes().await;
        let mut ready = false;
        let mut poll_at = Instant::now() + self.config.poll;
        self.report_at = Instant::now() + REPORT_INTERVAL;
        loop {
            for index in 0..self.templates.len() {
                if self.templates[index].pending.is_some_and(|pending| pending.at <= Instant::now())
                    && self.render(index, shutdown).await?
                {
                    changed.insert(index);
                }
                if shutdown.is_cancelled() {
                    return Ok(());
                }
            }
            if !ready && self.templates.iter().all(|managed| managed.written) {
                ready = true;
                // A running task must react to changed files, so they are reported as `Changed` below.
                let templates =
                    if self.config.restored { Vec::new() } else { std::mem::take(&mut changed).into_iter().collect() };
                self.send(Update::Ready(Change { templates, env: self.env() }), shutdown).await;
            }
            if ready && !changed.is_empty() {
                let templates = std::mem::take(&mut changed).into_iter().collect();
                self.send(Update::Changed(Change { templates, env: self.env() }), shutdown).await;
            }
            if self.templates.iter().all(|managed| managed.is_final(changes.is_some())) {
                return Ok(());
            }
            match self.next_wakeup(&mut changes, poll_at, ready, shutdown).await {
                Wakeup::Shutdown => return Ok(()),
                Wakeup::RenderDue => {}
                Wakeup::DataChanged => self.schedule_data_readers(),
                Wakeup::PollFiles => {
                    self.poll_files().await;
                    poll_at = Instant::now() + self.config.poll;
                }
                Wakeup::ReportMissing => {
                    let missing = self.templates.iter().flat_map(|managed| &managed.missing);
                    let (text, awaited) = missing::describe(missing, &*self.data);
                    if text != self.reported {
                        self.send(Update::Missing(text.clone(), awaited), shutdown).await;
                        self.reported = text;
                    }
                    self.report_at = Instant::now() + REPORT_INTERVAL;
                }
            }
        }
    }

    /// The templates whose changes an earlier agent has written, but not applied to the running task.
    async fn unapplied_changes(&self) -> BTreeSet<usize> {
        let Some(markers) = self.config.markers.clone().filter(|_| self.config.restored) else {
            return BTreeSet::new();
        };
        let indexes = 0..self.templates.len();
        spawn_blocking(move || indexes.filter(|index| markers.is_set(*index)).collect()).await.unwrap_or_default()
    }

    /// Waits for the next event.
    async fn next_wakeup(
        &self,
        changes: &mut Option<watch::Receiver<u64>>,
        poll_at: Instant,
        ready: bool,
        shutdown: &CancellationToken,
    ) -> Wakeup {
        let pending = self.templates.iter().filter_map(|managed| managed.pending).map(|pending| pending.at).min();
        let poll = self.templates.iter().any(ManagedTemplate::watches_files).then_some(poll_at);
        let report =
            (!ready && self.templates.iter().any(|managed| !managed.missing.is_empty())).then_some(self.report_at);
        tokio::select! {
            () = shutdown.cancelled() => Wakeup::Shutdown,
            () = self.updates.closed() => Wakeup::Shutdown,
            () = sleep_until_some(pending) => Wakeup::RenderDue,
            () = sleep_until_some(poll) => Wakeup::PollFiles,
            () = sleep_until_some(report) => Wakeup::ReportMissing,
            () = data_change(changes) => Wakeup::DataChanged,
        }
    }

    /// Renders a template and writes its file, unless dependencies are missing. Returns whether the file has changed.
    async fn render(&mut self, index: usize, shutdown: &CancellationToken) -> Result<bool, Error> {
        let managed = &self.templates[index];
        let template = managed.template.clone();
        let parsed = managed.parsed.clone();
        let data = self.data.clone();
        let mut config = self.config.clone();
        config.begins_with_last &= !managed.written;
        let name = template.name().to_owned();
        // A blocking thread cannot be aborted. If this future is dropped, the token keeps the thread from writing the
        // file.
        let cancelled = CancellationToken::new();
        let _guard = cancelled.clone().drop_guard();
        // The first content is not a change, unless the task runs already.
        let is_change = managed.written || config.restored;
        let markers = config.markers.clone().filter(|_| is_change);
        let mark = move || markers.iter().for_each(|markers| markers.set(index));
        let outcome = spawn_blocking(move || {
            RenderResult::render_and_write(index, &template, parsed, &*data, &config, &cancelled, &mark)
        })
        .await;
        let outcome = outcome.map_err(|_| LineError::without_line("rendering was aborted").in_template(&name))??;
        let RenderResult { parsed, lookups, missing, files, written } = outcome;
        let managed = &mut self.templates[index];
        managed.parsed = Some(parsed);
        (managed.lookups, managed.missing, managed.files) = (lookups, missing, files);
        managed.pending = None;
        let was_postponed = std::mem::take(&mut managed.is_postponed);
        match written {
            None => {
                debug!(template = %name.display(), missing = managed.missing.len(), "template waits for missing dependencies");
                Ok(false)
            }
            Some(Ok(WrittenFile { changed, env })) => {
                managed.written = true;
                managed.env = env;
                Ok(changed)
            }
            // A failure would kill the task, which can go on with its old file.
            Some(Err(WriteError { cause, lacks_space: true })) if is_change => {
                let now = Instant::now();
                managed.pending = Some(PendingRender { at: now + FULL_DISK_RETRY, since: now });
                managed.is_postponed = true;
                if !was_postponed {
                    self.send(Update::Postponed(format!("Template update postponed: {cause}")), shutdown).await;
                }
                Ok(false)
            }
            Some(Err(error)) => Err(LineError::without_line(error.cause).in_template(&name)),
        }
    }

    /// Schedules the templates whose lookups have another result now.
    ///
    /// Rendering the others would not be harmless: it undoes the task's own edits and renews timestamps, which counts
    /// as a change.
    fn schedule_data_readers(&mut self) {
        for managed in self.templates.iter_mut().filter(|managed| !managed.is_fixed()) {
            let mut differs = false;
            for (dependency, seen) in &mut managed.lookups {
                if let Some(now) = dependency.fingerprint(&*self.data) {
                    differs |= std::mem::replace(seen, now) != now;
                }
            }
            if differs {
                managed.schedule(self.config.wait);
            }
        }
    }

    /// Schedules the templates whose files have changed.
    async fn poll_files(&mut self) {
        let paths: BTreeSet<String> = self
            .templates
            .iter()
            .filter(|managed| managed.watches_files())
            .flat_map(|managed| managed.files.keys().cloned())
            .collect();
        let sandbox = self.config.sandbox.clone();
        let read_stamps = move || -> BTreeMap<String, Option<FileStamp>> {
            paths.into_iter().map(|path| (path.clone(), sandbox.stamp(Path::new(&path)))).collect()
        };
        let Ok(stamps) = spawn_blocking(read_stamps).await else { return };
        let wait = self.config.wait;
        for managed in self.templates.iter_mut().filter(|managed| managed.watches_files()) {
            let mut differs = false;
            for (path, stamp) in &mut managed.files {
                if let Some(now) = stamps.get(path)
                    && now != stamp
                {
                    *stamp = *now;
                    differs = true;
                }
            }
            if differs {
                managed.schedule(wait);
            }
        }
    }

    /// Variables from all environment templates.
    fn env(&self) -> BTreeMap<String, String> {
        self.templates.iter().flat_map(|managed| managed.env.clone()).collect()
    }

    /// Sends an update, waiting for capacity until shutdown. `next_wakeup` notices a dropped receiver.
    async fn send(&self, update: Update, shutdown: &CancellationToken) {
        tokio::select! {
            () = shutdown.cancelled() => {}
            Ok(()) | Err(_) = self.updates.send(update) => {}
        }
    }
}

impl ManagedTemplate {
    fn new(template: Template, now: Instant) -> Self {
        Self {
            template: Arc::new(template),
            parsed: None,
            written: false,
            is_postponed: false,
            env: BTreeMap::new(),
            lookups: BTreeMap::new(),
            missing: Vec::new(),
            files: BTreeMap::new(),
            pending: Some(PendingRender { at: now, since: now }),
        }
    }

    /// Whether the template will never be rendered again.
    fn is_final(&self, data_changes: bool) -> bool {
        let can_change = !self.files.is_empty() || (data_changes && !self.lookups.is_empty());
        self.written && self.pending.is_none() && (self.template.once || !can_change)
    }

    /// Whether the template ignores changes from now on.
    fn is_fixed(&self) -> bool {
        self.written && self.template.once
    }

    fn watches_files(&self) -> bool {
        !self.files.is_empty() && !self.is_fixed()
    }

    /// Schedules a rendering after a change of a dependency.
    fn schedule(&mut self, default: Option<Wait>) {
        let now = Instant::now();
        if self.is_fixed() {
            return;
        }
        let since = self.pending.map_or(now, |pending| pending.since);
        let at = match self.template.wait.or(default) {
            Some(wait) if self.written => (now + wait.min).min(since + wait.max.max(wait.min)),
            Some(_) | None => now,
        };
        self.pending = Some(PendingRender { at, since });
    }
}

/// Result of rendering a template on a blocking thread.
struct RenderResult {
    parsed: Arc<ParsedTemplate>,
    lookups: BTreeMap<Dependency, Fingerprint>,
    missing: Vec<Dependency>,
    files: BTreeMap<String, Option<FileStamp>>,
    /// `None` if dependencies are missing.
    written: Option<Result<WrittenFile, WriteError>>,
}

struct WrittenFile {
    /// Whether the content of the file has changed.
    changed: bool,
    env: BTreeMap<String, String>,
}

impl RenderResult {
    fn render_and_write(
        index: usize,
        template: &Template,
        parsed: Option<Arc<ParsedTemplate>>,
        data: &dyn DataSource,
        config: &Config,
        cancelled: &CancellationToken,
        before_change: &dyn Fn(),
    ) -> Result<Self, Error> {
        let Config { sandbox, limits, .. } = config;
        let parsed = match parsed {
            Some(parsed) => parsed,
            None => Arc::new(parse_source(template, sandbox, *limits)?),
        };
        let attempt = render_parsed(template, &parsed, data, sandbox, *limits)?;
        let rendered = attempt.rendered;
        let is_complete = rendered.missing.is_empty();
        let content = if is_complete { Some(rendered.content) } else { last_rendering(index, template, config) };
        let written = if let Some(content) = content.filter(|_| !cancelled.is_cancelled()) {
            let env = if template.env { env_file::parse(&content) } else { Ok(BTreeMap::new()) };
            let env = env.map_err(|error| error.in_template(template.name()))?;
            config.renderings.iter().filter(|_| is_complete).for_each(|store| store.put(index, &content));
            Some(sandbox.write(template, &content, before_change).map(|changed| WrittenFile { changed, env }))
        } else {
            None
        };
        Ok(Self { parsed, lookups: attempt.lookups, missing: rendered.missing, files: attempt.files, written })
    }
}

fn last_rendering(index: usize, template: &Template, config: &Config) -> Option<Vec<u8>> {
    if !config.begins_with_last {
        return None;
    }
    let kept = || config.renderings.as_ref()?.get(index);
    let file = || config.sandbox.read(&template.destination, config.limits.output).ok()?.map(|(content, _)| content);
    // A running task has read its file. After a power cut, the file may be torn.
    if config.restored { file().or_else(kept) } else { kept().or_else(file) }
}

/// Sleeps until a time, or forever without one.
async fn sleep_until_some(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Waits for the next change of the data. Waits forever if there is no counter or its sender was dropped.
async fn data_change(changes: &mut Option<watch::Receiver<u64>>) {
    if let Some(receiver) = changes
        && receiver.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests;
