//! Writes answers of the API and logs of agents into a directory. A failed request is noted, and ends nothing else.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use orch_api::Client;
use orch_api::client::MonitorRequest;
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

/// Those of each interval. Lists have no job specifications, whose `env`, `config` and templates often hold secrets.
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

pub(super) struct Capture<'a> {
    client: Client,
    directory: &'a Path,
    is_stale: bool,
    failures: RefCell<Vec<String>>,
}

impl<'a> Capture<'a> {
    pub(super) fn new(client: &Client, directory: &'a Path, is_stale: bool) -> Self {
        Self { client: client.in_namespace("*"), directory, is_stale, failures: RefCell::default() }
    }

    pub(super) async fn cluster(&self) -> anyhow::Result<()> {
        self.save_all("cluster", &CLUSTER).await
    }

    pub(super) async fn state(&self, number: u32) -> anyhow::Result<()> {
        self.save_all(&format!("interval/{number:04}"), &STATE).await
    }

    /// Describes an agent, and follows its log until `end`.
    pub(super) async fn agent(&self, target: &Target, level: &str, end: Instant) -> anyhow::Result<()> {
        let mut request = MonitorRequest { level: level.to_lowercase(), ..MonitorRequest::default() };
        let (Target::Server(name) | Target::Client(name)) = target;
        // It has no slash then, so it is also safe as the name of a directory.
        let escaped: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
        let (folder, path) = match target {
            Target::Server(_) => {
                request.server_id.clone_from(name);
                (format!("server/{escaped}"), format!("agent/self?server_id={escaped}"))
            }
            Target::Client(_) => {
                request.node_id.clone_from(name);
                (format!("client/{escaped}"), format!("node/{escaped}"))
            }
        };
        self.save(format!("{folder}/agent.json"), &path).await?;
        let name = format!("{folder}/monitor.log");
        if let Ok(Err(error)) = timeout_at(end, self.follow(&request, self.create(&name)?)).await {
            self.note(&name, &error);
        }
        Ok(())
    }

    /// Writes the list of failed requests, and returns their number.
    pub(super) fn finish(self) -> anyhow::Result<usize> {
        let failures = self.failures.take();
        self.write("errors.txt", &redact::text(&failures.concat()))?;
        Ok(failures.len())
    }

    async fn follow(&self, request: &MonitorRequest, mut file: File) -> anyhow::Result<()> {
        let mut frames = self.client.monitor(request).await?;
        let mut pending = Vec::new();
        while let Some(frame) = frames.next().await? {
            // Whole lines only: a frame may end inside a URL.
            pending.extend_from_slice(&frame.data.0);
            let complete = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            file.write_all(redact::text(&String::from_utf8_lossy(&pending[..complete])).as_bytes())?;
            pending.drain(..complete);
        }
        anyhow::bail!("the agent has ended the stream of its log")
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
        // Whatever the status: that of unhealthy servers is 429.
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
        created.with_context(|| format!("cannot create {}", path.display()))
    }
}
