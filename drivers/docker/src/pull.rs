//! Pulls images. Tasks that need the same image with the same credentials share one pull.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bollard::models::CreateImageInfo;
use bollard::query_parameters::CreateImageOptions;
use futures::StreamExt;
use orch_driver::Progress;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::auth::Credentials;
use crate::engine::{self, Engine};
use crate::libpod;
use crate::reference::Reference;

/// Interval of progress events of a task.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// An image to pull. Equal ones share a pull.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PullSpec {
    pub(crate) reference: Reference,
    /// Empty for the engine's own platform.
    pub(crate) platform: String,
    pub(crate) credentials: Option<Credentials>,
    /// Whether Podman pulls without verifying the registry.
    pub(crate) is_insecure: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct PullTimeouts {
    pub(crate) total: Duration,
    /// Maximum time without progress.
    pub(crate) idle: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PullError {
    pub(crate) message: String,
    /// Set if the registry lacks the image: the words that follow its name.
    pub(crate) absence: Option<&'static str>,
}

impl PullError {
    /// Engines pass the answer of the registry on as text, with one status for all.
    fn of_answer(image: &Reference, answer: &str) -> Self {
        let absence = if answer.contains("repository does not exist") {
            // Registries do not tell a missing repository from a private one.
            Some("not found, or it needs credentials")
        } else if answer.contains("manifest unknown") || answer.ends_with(": not found") {
            Some("not found")
        } else {
            None
        };
        Self { message: format!("Failed to pull {image}: {answer}"), absence }
    }
}

impl From<String> for PullError {
    fn from(message: String) -> Self {
        Self { message, absence: None }
    }
}

/// Pulls in progress.
#[derive(Debug, Default)]
pub(crate) struct Pulls {
    active: Mutex<Vec<(PullSpec, Weak<ActivePull>)>>,
}

/// A pull in progress. It is aborted when the last waiting task drops it.
#[derive(Debug)]
struct ActivePull {
    state: watch::Receiver<PullState>,
    _worker: AbortOnDropHandle<()>,
}

#[derive(Debug, Clone, Default)]
struct PullState {
    progress: String,
    /// Set when the pull has finished.
    result: Option<Result<(), PullError>>,
}

impl Pulls {
    /// Pulls an image, or joins a pull of the same image that is in progress.
    pub(crate) async fn pull(
        &self,
        engine: &Arc<Engine>,
        image: PullSpec,
        timeouts: PullTimeouts,
        progress: &Progress,
    ) -> Result<(), PullError> {
        progress.report("Downloading image");
        let pull = self.join(engine, image.clone(), timeouts.idle);
        let mut state = pull.state.clone();
        let deadline = Instant::now() + timeouts.total;
        let mut reported = String::new();
        let mut report = tokio::time::interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
        loop {
            tokio::select! {
                finished = timeout_at(deadline, state.wait_for(|state| state.result.is_some())) => {
                    let Ok(finished) = finished else {
                        let secs = timeouts.total.as_secs();
                        return Err(format!("the pull of {} timed out after {secs} s", image.reference).into());
                    };
                    let Ok(state) = finished else {
                        return Err(format!("the pull of {} was aborted", image.reference).into());
                    };
                    return state.result.clone().unwrap_or(Ok(()));
                }
                _ = report.tick() => {
                    let current = pull.state.borrow().progress.clone();
                    if !current.is_empty() && current != reported {
                        progress.report(format!("Docker image pull progress: {current}"));
                        reported = current;
                    }
                }
            }
        }
    }

    fn join(&self, engine: &Arc<Engine>, image: PullSpec, idle: Duration) -> Arc<ActivePull> {
        let mut active = self.active.lock();
        active.retain(|(_, pull)| pull.strong_count() > 0);
        let existing = active.iter().filter(|(other, _)| *other == image).find_map(|(_, pull)| pull.upgrade());
        // A finished pull may have failed for a temporary reason, so its result is not reused.
        if let Some(pull) = existing.filter(|pull| pull.state.borrow().result.is_none()) {
            return pull;
        }
        let (sender, state) = watch::channel(PullState::default());
        let worker = run(Arc::clone(engine), image.clone(), idle, sender);
        let pull = Arc::new(ActivePull { state, _worker: AbortOnDropHandle::new(tokio::spawn(worker)) });
        active.push((image, Arc::downgrade(&pull)));
        pull
    }
}

async fn run(engine: Arc<Engine>, image: PullSpec, idle: Duration, state: watch::Sender<PullState>) {
    let result = download(&engine, &image, idle, &state).await;
    state.send_modify(|state| state.result = Some(result));
}

async fn download(
    engine: &Engine,
    image: &PullSpec,
    idle: Duration,
    state: &watch::Sender<PullState>,
) -> Result<(), PullError> {
    let failed = |error| PullError::of_answer(&image.reference, &engine::describe(&error));
    // The engine sends no header before the registry has answered, so `engine_timeout` would cap the pull's own timeouts.
    let docker = engine.client().map_err(failed)?.with_timeout(Duration::MAX);
    let authorize =
        if image.credentials.is_some() { engine::with_url_safe_credentials } else { engine::without_logins };
    let mut docker = docker.with_request_modifier(authorize);
    let mut options = CreateImageOptions {
        from_image: Some(image.reference.repository.clone()),
        tag: Some(image.reference.version().to_owned()),
        platform: image.platform.clone(),
        ..CreateImageOptions::default()
    };
    if image.is_insecure {
        docker = libpod::insecure_puller(docker, &image.platform, authorize);
        options.from_image = Some(image.reference.to_string());
    }
    // Podman 4.3 puts the error of such a pull in a field that bollard does not read. Only a success has an ID.
    let mut is_confirmed = !image.is_insecure;
    let credentials = image.credentials.as_ref().map(Credentials::to_docker);
    let mut updates = docker.create_image(Some(options), None, credentials);
    let mut progress = PullProgress::default();
    loop {
        let update = timeout(idle, updates.next()).await;
        let update =
            update.map_err(|_| format!("the pull of {} made no progress for {} s", image.reference, idle.as_secs()))?;
        let Some(update) = update.transpose().map_err(failed)? else {
            let unconfirmed = || format!("Failed to pull {}: `podman pull` shows the reason", image.reference).into();
            return is_confirmed.then_some(()).ok_or_else(unconfirmed);
        };
        is_confirmed |= update.id.is_some();
        progress.update(update);
        state.send_modify(|state| state.progress = progress.to_string());
    }
}

/// Progress of a pull, by ID of the layer.
#[derive(Debug, Default)]
struct PullProgress(BTreeMap<String, LayerProgress>);

#[derive(Debug, Default)]
struct LayerProgress {
    done: bool,
    /// Downloaded bytes.
    bytes: i64,
    total_bytes: i64,
}

impl PullProgress {
    fn update(&mut self, info: CreateImageInfo) {
        let (Some(id), Some(status)) = (info.id, info.status) else { return };
        // The first message has the image's tag as ID, not a layer.
        if status.starts_with("Pulling from") {
            return;
        }
        let layer = self.0.entry(id).or_default();
        layer.done = matches!(status.as_str(), "Pull complete" | "Already exists");
        if let Some(detail) = info.progress_detail.filter(|_| status == "Downloading") {
            layer.bytes = detail.current.unwrap_or(layer.bytes);
            layer.total_bytes = detail.total.unwrap_or(layer.total_bytes);
        } else if status == "Download complete" || layer.done {
            layer.bytes = layer.total_bytes;
        }
    }
}

impl std::fmt::Display for PullProgress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        let done = self.0.values().filter(|layer| layer.done).count();
        let bytes: i64 = self.0.values().map(|layer| layer.bytes).sum();
        let total_bytes: i64 = self.0.values().map(|layer| layer.total_bytes).sum();
        let mib = |bytes: i64| format!("{}.{} MiB", bytes / (1 << 20), bytes % (1 << 20) * 10 / (1 << 20));
        write!(f, "pulled {done}/{} layers, {} of {}", self.0.len(), mib(bytes), mib(total_bytes))
    }
}

#[cfg(test)]
mod tests {
    use bollard::models::ProgressDetail;

    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;
    use crate::config::Config;

    /// An engine that counts requests and finishes its responses on command.
    struct SlowEngine {
        engine: Arc<Engine>,
        requests: Arc<AtomicU32>,
        finish: watch::Sender<bool>,
        _directory: tempfile::TempDir,
        _server: AbortOnDropHandle<()>,
    }

    impl SlowEngine {
        fn new(response: &'static str) -> Self {
            let directory = tempfile::tempdir().unwrap();
            let socket = directory.path().join("docker.sock");
            let listener = UnixListener::bind(&socket).unwrap();
            let endpoint = format!("unix://{}", socket.display());
            let engine = Arc::new(Engine::new(&Config { endpoint, ..Config::default() }));
            let requests = Arc::new(AtomicU32::new(0));
            let (finish, finished) = watch::channel(false);
            let count = Arc::clone(&requests);
            let server = tokio::spawn(async move {
                loop {
                    let (mut stream, _) = listener.accept().await.unwrap();
                    count.fetch_add(1, Ordering::Relaxed);
                    assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
                    let head = "HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n";
                    stream.write_all(head.as_bytes()).await.unwrap();
                    finished.clone().wait_for(|finished| *finished).await.unwrap();
                    let body = format!("{:x}\r\n{response}\r\n0\r\n\r\n", response.len());
                    stream.write_all(body.as_bytes()).await.unwrap();
                }
            });
            let server = AbortOnDropHandle::new(server);
            Self { engine, requests, finish, _directory: directory, _server: server }
        }

        async fn pull(&self, pulls: &Pulls, platform: &str, total_ms: u64, idle_ms: u64) -> Result<(), PullError> {
            let reference = Reference::parse("redis:7");
            let image = PullSpec { reference, platform: platform.to_owned(), credentials: None, is_insecure: false };
            let timeouts =
                PullTimeouts { total: Duration::from_millis(total_ms), idle: Duration::from_millis(idle_ms) };
            pulls.pull(&self.engine, image, timeouts, &Progress::default()).await
        }
    }

    #[tokio::test]
    async fn tasks_with_the_same_image_share_a_pull() {
        let slow = SlowEngine::new("{\"status\":\"Pull complete\",\"id\":\"a\"}\n");
        let pulls = Pulls::default();
        let finish = async {
            // `join!` polls this last, when all pulls are waiting.
            slow.finish.send_replace(true);
        };
        let (first, second, other, ()) = tokio::join!(
            slow.pull(&pulls, "", 60_000, 60_000),
            slow.pull(&pulls, "", 60_000, 60_000),
            slow.pull(&pulls, "linux/arm64", 60_000, 60_000),
            finish
        );
        assert_eq!((first, second, other), (Ok(()), Ok(()), Ok(())));
        assert_eq!(slow.requests.load(Ordering::Relaxed), 2, "one per platform");
    }

    #[tokio::test]
    async fn a_pull_ends_after_its_total_or_idle_timeout() {
        let slow = SlowEngine::new("");
        let pulls = Pulls::default();
        let late = slow.pull(&pulls, "", 50, 60_000).await.unwrap_err().message;
        assert!(late.contains("redis:7 timed out"), "{late}");
        let idle = slow.pull(&pulls, "", 60_000, 50).await.unwrap_err().message;
        assert!(idle.contains("made no progress"), "{idle}");
    }

    #[tokio::test]
    async fn an_error_of_the_registry_is_reported() {
        let slow = SlowEngine::new("{\"errorDetail\":{\"message\":\"denied\"},\"error\":\"denied\"}\n");
        slow.finish.send_replace(true);
        let refused = slow.pull(&Pulls::default(), "", 60_000, 60_000).await.unwrap_err().message;
        assert_eq!(refused, "Failed to pull redis:7: denied");
    }

    #[test]
    fn a_missing_image_is_told_from_other_failures() {
        for (answer, expected) in [
            ("manifest for bb:2 not found: manifest unknown: manifest unknown", Some("not found")),
            (
                "failed to resolve reference \"docker.io/library/bb:2\": docker.io/library/bb:2: not found",
                Some("not found"),
            ),
            (
                "pull access denied for bb, repository does not exist or may require 'docker login'",
                Some("not found, or it needs credentials"),
            ),
            ("connection refused", None),
        ] {
            assert_eq!(PullError::of_answer(&Reference::parse("bb:2"), answer).absence, expected, "{answer}");
        }
    }

    #[test]
    fn progress_counts_layers_and_bytes() {
        let mut progress = PullProgress::default();
        assert_eq!(progress.to_string(), "");
        let mut after = |id: &str, status: &str, detail: Option<(i64, i64)>| {
            progress.update(CreateImageInfo {
                id: Some(id.to_owned()),
                status: Some(status.to_owned()),
                progress_detail: detail
                    .map(|(current, total)| ProgressDetail { current: Some(current), total: Some(total) }),
                ..CreateImageInfo::default()
            });
            progress.to_string()
        };
        assert_eq!(after("latest", "Pulling from library/redis", None), "");
        after("a", "Downloading", Some((1 << 20, 3 << 20)));
        assert_eq!(after("b", "Already exists", None), "pulled 1/2 layers, 1.0 MiB of 3.0 MiB");
        after("a", "Download complete", None);
        assert_eq!(after("a", "Extracting", Some((5, 9))), "pulled 1/2 layers, 3.0 MiB of 3.0 MiB");
        assert_eq!(after("a", "Pull complete", None), "pulled 2/2 layers, 3.0 MiB of 3.0 MiB");
    }
}
