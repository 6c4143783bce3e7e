//! Writes answers of the API and logs of agents into a directory. A failed request is noted, and ends nothing else.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::{join_all, try_join_all};
use orch_api::Client;
use orch_api::client::{Frames, LogExportRequest, MonitorRequest};
use tokio::time::{Instant, timeout, timeout_at};

use super::redact;
use crate::output::to_json;
use crate::terminal;

/// A cluster in trouble must not hold up its own report.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Files, and their paths below `/v1`, that are read once.
const CLUSTER: [(&str, &str); 5] = [
    ("agent-self", "agent/self"),
    ("members", "agent/members"),
    ("namespaces", "namespaces"),
    ("node-pools", "node/pools"),
    ("operator-scheduler", "operator/scheduler/configuration"),
];

/// Files and paths that are read at each interval. Lists have no job specifications, whose `env`, `config` and
/// templates often hold secrets.
const STATE: [(&str, &str); 9] = [
    ("allocations", "allocations"),
    ("deployments", "deployments"),
    ("evaluations", "evaluations"),
    ("jobs", "jobs"),
    ("metrics", "metrics"),
    ("nodes", "nodes"),
    ("operator-autopilot-health", "operator/autopilot/health"),
    ("operator-raft", "operator/raft/configuration"),
    ("overview", "orch/overview"),
];

/// An agent whose log is followed.
#[derive(Clone)]
pub(super) enum Target {
    /// By its name.
    Server(String),
    /// By the ID of its node.
    Client(String),
}

impl Target {
    /// The name or ID, escaped for a URL. It has no slash, so it is also safe as the name of a directory.
    fn escaped(&self) -> String {
        let (Self::Server(name) | Self::Client(name)) = self;
        form_urlencoded::byte_serialize(name.as_bytes()).collect()
    }

    fn query(&self) -> String {
        format!("{}={}", if matches!(self, Self::Server(_)) { "server_id" } else { "node_id" }, self.escaped())
    }

    fn file(&self, name: &str) -> String {
        format!("{}/{}/{name}", if matches!(self, Self::Server(_)) { "server" } else { "client" }, self.escaped())
    }
}

/// What is recorded of each agent. The requests name no agent.
pub(super) struct AgentCaptureOptions {
    pub(super) log: MonitorRequest,
    pub(super) past_log: Option<LogExportRequest>,
}

pub(super) struct Capture<'a> {
    client: Client,
    directory: &'a Path,
    is_stale: bool,
    failures: RefCell<Vec<String>>,
    files: RefCell<BTreeSet<String>>,
}

impl<'a> Capture<'a> {
    pub(super) fn new(client: &Client, directory: &'a Path, is_stale: bool) -> Self {
        Self {
            client: client.in_namespace("*"),
            directory,
            is_stale,
            failures: RefCell::default(),
            files: RefCell::default(),
        }
    }

    pub(super) async fn cluster(&self) -> anyhow::Result<()> {
        self.save_all("cluster", &CLUSTER).await
    }

    pub(super) async fn state(&self, number: u32) -> anyhow::Result<()> {
        self.save_all(&format!("interval/{number:04}"), &STATE).await
    }

    /// Describes an agent, and follows its log until `end`.
    pub(super) async fn agent(
        &self,
        target: &Target,
        wanted: &AgentCaptureOptions,
        end: Instant,
    ) -> anyhow::Result<()> {
        let (path, server_id, node_id) = match target {
            Target::Server(name) => (format!("agent/self?{}", target.query()), name.clone(), String::new()),
            Target::Client(id) => (format!("node/{}", target.escaped()), String::new(), id.clone()),
        };
        let file = |name: &str| target.file(name);
        self.save(file("agent.json"), &path).await?;
        let log = async {
            let request =
                MonitorRequest { server_id: server_id.clone(), node_id: node_id.clone(), ..wanted.log.clone() };
            self.copy(self.client.monitor(&request).await?, &file("monitor.log")).await?;
            bail!("the agent has ended the stream of its log")
        };
        let past_log = async {
            let Some(request) = wanted.past_log.clone() else { return Ok(()) };
            let request = LogExportRequest { server_id: server_id.clone(), node_id: node_id.clone(), ..request };
            self.copy(self.client.export_log(&request).await?, &file("past.log")).await
        };
        let (log, past_log) = tokio::join!(timeout_at(end, log), timeout_at(end + REQUEST_TIMEOUT, past_log));
        let past_log = past_log.context("it is incomplete").flatten();
        for (name, result) in [("monitor.log", log.unwrap_or(Ok(()))), ("past.log", past_log)] {
            if let Err(error) = result {
                self.note(&file(name), &error);
            }
        }
        Ok(())
    }

    /// Records a CPU profile of each agent. An agent records one at a time, and may be both server and client.
    pub(super) async fn profiles(&self, targets: &[Target], duration: Duration) {
        let record = async |target: &Target| {
            let seconds = duration.as_secs();
            // The client allows an answer as long as `wait`.
            let path = format!("/v1/agent/pprof/profile?seconds={seconds}&wait={seconds}s&{}", target.query());
            let response = self.client.raw(http::Method::GET, &path, None).await?;
            ensure!(response.status.is_success(), "{}: {}", response.status, String::from_utf8_lossy(&response.body));
            Ok(self.create(&target.file("cpu.pprof"))?.write_all(&response.body)?)
        };
        let (servers, clients): (Vec<_>, Vec<_>) =
            targets.iter().partition(|target| matches!(target, Target::Server(_)));
        for kind in [servers, clients] {
            for (target, result) in kind.iter().zip(join_all(kind.iter().map(|target| record(target))).await) {
                result.unwrap_or_else(|error| self.note(&target.file("cpu.pprof"), &error));
            }
        }
    }

    /// Writes the lists of failed requests and of files. Returns the number of failures.
    pub(super) fn finish(self) -> anyhow::Result<usize> {
        let failures = self.failures.take();
        self.write("errors.txt", &redact::text(&failures.concat()))?;
        self.write("index.json", &to_json(&self.files.take())?)?;
        Ok(failures.len())
    }

    async fn copy(&self, mut frames: Frames, name: &str) -> anyhow::Result<()> {
        let mut file = self.create(name)?;
        let mut pending = Vec::new();
        while let Some(frame) = frames.next().await? {
            // Whole lines only: a frame may end inside a URL.
            pending.extend_from_slice(&frame.data.0);
            let complete = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            file.write_all(redact::text(&String::from_utf8_lossy(&pending[..complete])).as_bytes())?;
            pending.drain(..complete);
        }
        Ok(())
    }

    async fn save_all(&self, folder: &str, files: &[(&str, &str)]) -> anyhow::Result<()> {
        try_join_all(files.iter().map(|(name, path)| self.save(format!("{folder}/{name}.json"), path))).await.map(drop)
    }

    async fn save(&self, name: String, path: &str) -> anyhow::Result<()> {
        match self.fetch(path).await {
            Ok(text) => self.write(&name, &text)?,
            Err(error) => self.note(&name, &error),
        }
        Ok(())
    }

    async fn fetch(&self, path: &str) -> anyhow::Result<String> {
        let path = format!("/v1/{path}{}stale={}", if path.contains('?') { '&' } else { '?' }, self.is_stale);
        let sent = timeout(REQUEST_TIMEOUT, self.client.raw(http::Method::GET, &path, None)).await;
        let response = sent.with_context(|| format!("no answer within {REQUEST_TIMEOUT:?}"))??;
        // The body is kept whatever the status: unhealthy servers answer with 429.
        let document = serde_json::from_slice(&response.body);
        ensure!(document.is_ok(), "{}: {}", response.status, String::from_utf8_lossy(&response.body));
        let mut document = document?;
        redact::document(&mut document);
        to_json(&document)
    }

    fn note(&self, name: &str, error: &anyhow::Error) {
        self.failures.borrow_mut().push(format!("{name}: {}\n", terminal::describe(error)));
    }

    fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        self.create(name)?.write_all(text.as_bytes()).with_context(|| format!("cannot write {name}"))
    }

    fn create(&self, name: &str) -> anyhow::Result<File> {
        let path = self.directory.join(name);
        let created = fs::create_dir_all(path.parent().unwrap_or(self.directory)).and_then(|()| File::create(&path));
        let file = created.with_context(|| format!("cannot create {}", path.display()))?;
        self.files.borrow_mut().insert(name.to_owned());
        Ok(file)
    }
}
