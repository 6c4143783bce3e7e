//! The agent's half of a download: starts the child process, waits for it, and moves its output to the destination.

use std::ffi::OsString;
use std::os::unix::fs::chown;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use nix::unistd::{Pid, Uid};
use orch_host::checksum::{FileIdentity, remember_sha256};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::process::Command;
use tracing::warn;

use crate::aws::AwsKeys;
use crate::cache::{ArtifactCache, CacheKey};
use crate::config::Config;
use crate::error::Error;
use crate::failure::{Failure, FailureKind};
use crate::netrc;
use crate::placement::{Placement, PlacementError};
use crate::process::{self, CHILD_PATH, NOBODY, exchange};
use crate::protocol::{Confinement, ConfinementGap, FetchOutput, FetchReport, FetchSpec, OUT};
use crate::redact::redacted;
use crate::request::{Mode, Request};
use crate::source::{Location, Source};
use crate::tree;
use crate::workspace::Workspace;

/// Maximum output of the child that is kept, per stream; the rest is read and dropped.
const MAX_OUTPUT_BYTES: usize = 1024 * 1024;
/// How long a source may be silent if a copy or another version can stand in. The ingress holds a request for longer.
const SHORT_SILENCE: Duration = Duration::from_secs(10);

/// Fetches artifacts, each in a child process of its own. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Fetcher(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: Config,
    cache: ArtifactCache,
    /// Confinement gaps that were logged already. They are the same for every child, so each is logged once.
    logged_gaps: Mutex<Vec<ConfinementGap>>,
    /// Makes downloads run one at a time if the rate is limited, so that the first ends sooner.
    turn: tokio::sync::Mutex<()>,
}

/// An artifact that is downloaded, checked and unpacked, but not at its destination yet.
#[derive(Debug)]
pub struct Download {
    fetcher: Fetcher,
    request: Request,
    work: Workspace,
    output: FetchOutput,
    is_archive: bool,
    /// The SHA-256 of a single file, if the cache knows it.
    sha256: Option<String>,
    /// Why the source did not answer, if this is the node's copy of an earlier download.
    pub source_failure: Option<Error>,
}

impl Download {
    /// Moves the files to the destination. Existing ones are replaced one by one.
    pub async fn place(self) -> Result<(), Error> {
        blocking(move || self.place_blocking()).await
    }

    /// Copies the files to where they would go if the allocation's directory were `root`.
    pub async fn place_copy(&self, root: PathBuf) -> Result<(), Error> {
        let below = self.request.destination.strip_prefix(&self.request.root).unwrap_or(&self.request.destination);
        let request = Request { destination: root.join(below), root, ..self.request.clone() };
        let scratch = &self.fetcher.0.config.scratch;
        let work = Workspace::fresh(scratch).map_err(|source| Error::Scratch { path: scratch.clone(), source })?;
        let from = self.work.path.join(OUT);
        let (fetcher, output, sha256) = (self.fetcher.clone(), self.output.clone(), self.sha256.clone());
        let copy = Self { fetcher, request, work, output, is_archive: self.is_archive, sha256, source_failure: None };
        blocking(move || {
            let to = copy.work.path.join(OUT);
            tree::copy(&from, &to).map_err(|source| Error::Scratch { path: to, source })?;
            copy.place_blocking()
        })
        .await
    }

    fn place_blocking(&self) -> Result<(), Error> {
        let Self { fetcher, request, work, output, is_archive, sha256, source_failure: _ } = self;
        // It stays the same file when it is moved.
        let single_file = match (output, sha256) {
            (FetchOutput::File { path }, Some(sha256)) => {
                fs::File::open(work.path.join(OUT).join(path)).ok().zip(Some(sha256))
            }
            (FetchOutput::File { .. } | FetchOutput::Tree { .. }, _) => None,
        };
        let placement = Placement {
            from: &work.path.join(OUT),
            output,
            destination: &request.destination,
            as_file: request.mode == Mode::File,
            root: &request.root,
            owner: request.owner.filter(|_| request.chown && Uid::effective().is_root()),
            inspect: !fetcher.0.config.disable_artifact_inspection,
            absolute_links: *is_archive,
            max_bytes: fetcher.0.config.decompression_size_limit,
        };
        let source_text = redacted(request.source.trim());
        placement.execute().map_err(|error| match error {
            PlacementError::Content(failure) => to_error(failure, &source_text),
            PlacementError::Destination(source) => {
                Error::Place { source_text, destination: request.destination.clone(), source }
            }
        })?;
        if let Some((file, sha256)) = single_file
            && let Ok(metadata) = file.metadata()
        {
            // For a driver that looks up what it has made of the file before.
            remember_sha256(FileIdentity::of(&metadata), sha256.clone());
        }
        Ok(())
    }
}

impl Fetcher {
    pub fn new(config: Config) -> Self {
        let cache = ArtifactCache::new(config.scratch.join("kept"), config.cache_size);
        Self(Arc::new(Inner { config, cache, logged_gaps: Mutex::default(), turn: tokio::sync::Mutex::default() }))
    }

    /// Fetches one artifact. Nothing is written to the destination before the download is complete and checked.
    ///
    /// Existing files at the destination are replaced one by one, so a fetch can be repeated. Transient errors are
    /// retried ([`Config::attempts`]). Dropping the future kills the child; the next fetch of the source goes on where
    /// it stopped.
    ///
    /// # Errors
    /// [`Error::is_recoverable`] tells whether the same request may succeed later.
    pub async fn fetch(&self, request: Request) -> Result<(), Error> {
        match self.find_kept(&request).await {
            Some(kept) => kept.place().await,
            None => self.download(request).await?.place().await,
        }
    }

    /// The node's copy of an artifact with a checksum.
    pub async fn find_kept(&self, request: &Request) -> Option<Download> {
        let source = Source::parse(request, self.0.config.allow_file).ok()?;
        let key = CacheKey::of(request, &source).filter(CacheKey::is_exact)?;
        self.restore(request.clone(), key, source.archive.is_some()).await
    }

    /// Removes kept artifacts while the disk is short of room. Blocks.
    pub fn relieve_disk(&self) {
        self.0.cache.relieve_disk();
    }

    /// Downloads an artifact, keeps a copy, and leaves the destination alone. If the source is away, the copy of an earlier
    /// download stands in.
    pub async fn download(&self, request: Request) -> Result<Download, Error> {
        let mut spec = self.spec(&request, &redacted(request.source.trim()))?;
        let key = CacheKey::of(&request, &spec.source);
        if request.has_alternative || key.as_ref().is_some_and(|key| self.0.cache.has(key)) {
            spec.limits.silence = Some(SHORT_SILENCE);
            spec.limits.attempts = 1;
        }
        let Some(key) = key else {
            return self.run_download(request, spec).await.map_err(|failed| failed.error);
        };
        let is_archive = spec.source.archive.is_some();
        match self.run_download(request.clone(), spec).await {
            Ok(mut download) => Ok(blocking(move || {
                let kept = download.fetcher.0.cache.keep(&key, &download.work.path.join(OUT), &download.output);
                download.sha256 = kept.and_then(|manifest| manifest.digest.only_file);
                download
            })
            .await),
            Err(FailedDownload { error, is_source_away: true }) => match self.restore(request, key, is_archive).await {
                Some(kept) => Ok(Download { source_failure: Some(error), ..kept }),
                None => Err(error),
            },
            Err(FailedDownload { error, is_source_away: false }) => {
                // A withdrawn file must not come back when its source is away later.
                let fetcher = self.clone();
                blocking(move || fetcher.0.cache.forget(&key)).await;
                Err(error)
            }
        }
    }

    async fn restore(&self, request: Request, key: CacheKey, is_archive: bool) -> Option<Download> {
        let fetcher = self.clone();
        blocking(move || {
            if !fetcher.0.cache.has(&key) {
                return None;
            }
            let work = Workspace::fresh(&fetcher.0.config.scratch).ok()?;
            let manifest = fetcher.0.cache.restore(&key, &work.path.join(OUT))?;
            let (output, sha256) = (manifest.output, manifest.digest.only_file);
            Some(Download { fetcher, request, work, output, is_archive, sha256, source_failure: None })
        })
        .await
    }

    async fn run_download(&self, request: Request, mut spec: FetchSpec) -> Result<Download, FailedDownload> {
        let shown_source = redacted(request.source.trim());
        let _turn = if self.0.config.rate > 0 { Some(self.0.turn.lock().await) } else { None };
        let scratch = &self.0.config.scratch;
        let unusable = |source| Error::Scratch { path: scratch.clone(), source };
        let mut work = Workspace::new(scratch, &resume_key(&spec)).map_err(unusable)?;
        spec.scratch = work.path.clone();
        if Uid::effective().is_root() {
            // Fails in a user namespace that does not map `nobody`. The child then runs as the agent's user.
            match chown(&work.path, Some(NOBODY.0), Some(NOBODY.1)) {
                Ok(()) => spec.confinement.user = Some(NOBODY),
                Err(error) => self.log_gaps([ConfinementGap::User(format!(
                    "cannot change the owner of the scratch directory to nobody: {error}"
                ))]),
            }
        }
        let mut progress = work.progress();
        let mut is_source_away = false;
        let error = loop {
            work.clear().map_err(unusable)?;
            let report = self.run(&mut work, &spec, &shown_source).await.and_then(|report| {
                self.log_gaps(report.notes);
                report.result.map_err(|failure| {
                    is_source_away = matches!(failure.kind, FailureKind::Transient | FailureKind::TooSlow { .. });
                    to_error(failure, &shown_source)
                })
            });
            let is_archive = spec.source.archive.is_some();
            match report {
                Ok(output) => {
                    let fetcher = self.clone();
                    return Ok(Download {
                        fetcher,
                        request,
                        work,
                        output,
                        is_archive,
                        sha256: None,
                        source_failure: None,
                    });
                }
                Err(error) if !error.is_recoverable() => {
                    work.abandon();
                    break error;
                }
                // On a slow or broken link, an attempt that has made progress does not count as a failure.
                Err(_) if work.progress() > progress => progress = work.progress(),
                Err(error) => break error,
            }
        };
        // Removing a large download would block the runtime.
        drop(tokio::task::spawn_blocking(move || drop(work)).await);
        Err(FailedDownload { error, is_source_away })
    }

    fn spec(&self, request: &Request, shown_source: &str) -> Result<FetchSpec, Error> {
        let config = &self.0.config;
        let mut source = Source::parse(request, config.allow_file)
            .map_err(|reason| Error::Malformed { source_text: shown_source.to_owned(), reason })?;
        if !request.destination.starts_with(&request.root) {
            return Err(Error::Destination { path: request.destination.display().to_string() });
        }
        if let (None, Some(host), Some(path)) = (&source.login, source.login_host(), &config.netrc) {
            source.login = match fs::read_to_string(path) {
                Ok(logins) => netrc::find(&logins, &host),
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                Err(source) => return Err(Error::Scratch { path: path.clone(), source }),
            };
        }
        if let Location::S3(s3) = &mut source.place
            && s3.credentials.is_none()
        {
            s3.credentials = self.shared_credentials();
        }
        Ok(FetchSpec {
            source,
            mode: request.mode,
            headers: request.headers.clone(),
            insecure: request.insecure,
            scratch: PathBuf::new(),
            limits: config.limits(),
            confinement: Confinement {
                isolate: !config.disable_filesystem_isolation,
                extra: config.filesystem_isolation_extra_paths.clone(),
                user: None,
            },
            allow_file: config.allow_file,
        })
    }

    /// The AWS keys of the configured profile. Failures are only logged, because public buckets need no keys.
    fn shared_credentials(&self) -> Option<AwsKeys> {
        let profile = self.0.config.aws_profile.as_ref()?;
        let found = fs::read_to_string(&profile.file).map(|text| profile.find(&text));
        match found {
            Ok(Some(credentials)) => return Some(credentials),
            Ok(None) => warn!(path = %profile.file.display(), profile = profile.name, "AWS profile has no keys"),
            Err(error) => warn!(path = %profile.file.display(), %error, "cannot read AWS credentials file"),
        }
        None
    }

    /// Runs the child and returns its report; kills it at the deadline.
    async fn run(&self, work: &mut Workspace, spec: &FetchSpec, shown_source: &str) -> Result<FetchReport, Error> {
        let failed = |reason: String| Error::Child { source_text: shown_source.to_owned(), reason };
        let mut line =
            serde_json::to_vec(spec).map_err(|error| failed(format!("cannot encode the request: {error}")))?;
        line.push(b'\n');
        let exe = &self.0.config.exe;
        let mut child = self.command(work).spawn().map_err(|error| failed(format!("cannot start {exe:?}: {error}")))?;
        work.group = child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        let limit = self.0.config.deadline();
        let Ok(exchanged) = tokio::time::timeout(limit, exchange(&mut child, &line, MAX_OUTPUT_BYTES)).await else {
            work.kill_group();
            // Wait until the child is gone: it must not write while the scratch directory is removed.
            drop(child.wait().await);
            return Err(Error::TooSlow { source_text: shown_source.to_owned(), limit });
        };
        // The child may have left git or ssh processes behind.
        work.kill_group();
        let (stdout, stderr, status) = exchanged.map_err(|error| failed(error.to_string()))?;
        serde_json::from_slice(&stdout).map_err(|_| {
            let stderr = String::from_utf8_lossy(&stderr);
            let last = stderr.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no message on stderr");
            failed(format!("{status}: {last}"))
        })
    }

    fn command(&self, work: &Workspace) -> Command {
        let config = &self.0.config;
        let passed = config.set_environment_variables.iter();
        let passed = passed.filter_map(|name| Some((OsString::from(name), std::env::var_os(name)?)));
        let mut command = process::command(&config.exe, crate::CHILD, &work.path);
        command.env("PATH", CHILD_PATH).envs(passed).envs(process::scratch_variables(&work.path));
        command
    }

    /// Logs confinement gaps, each one only the first time.
    fn log_gaps(&self, notes: impl IntoIterator<Item = ConfinementGap>) {
        let mut logged_gaps = self.0.logged_gaps.lock();
        for note in notes {
            if logged_gaps.contains(&note) {
                continue;
            }
            match &note {
                ConfinementGap::Isolation(reason) => {
                    warn!(reason, "artifact downloads are not fully isolated")
                }
                ConfinementGap::User(reason) => {
                    warn!(reason, "artifact downloads run as the agent's user")
                }
            }
            logged_gaps.push(note);
        }
    }
}

struct FailedDownload {
    error: Error,
    /// Whether the source was unreachable or overloaded. One that refuses the request may have withdrawn the artifact.
    is_source_away: bool,
}

impl From<Error> for FailedDownload {
    fn from(error: Error) -> Self {
        Self { error, is_source_away: false }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
    }
}

/// Identifies the source and the credentials: a job must not get bytes that were sent to another.
fn resume_key(spec: &FetchSpec) -> String {
    let named = serde_json::to_vec(&(&spec.source, &spec.headers, spec.insecure)).unwrap_or_default();
    hex::encode(&Sha256::digest(named)[..16])
}

fn to_error(failure: Failure, shown_source: &str) -> Error {
    let source_text = shown_source.to_owned();
    let reason = failure.reason;
    match failure.kind {
        FailureKind::Malformed => Error::Malformed { source_text, reason },
        FailureKind::Transient | FailureKind::Fetch => Error::Fetch { source_text, reason },
        FailureKind::Checksum => Error::Checksum { source_text, reason },
        FailureKind::Content => Error::Content { source_text, reason },
        FailureKind::TooLarge => Error::TooLarge { source_text, reason },
        FailureKind::TooSlow { limit } => Error::TooSlow { source_text, limit },
        FailureKind::Local => Error::Child { source_text, reason },
    }
}
