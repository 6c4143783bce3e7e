//! This node's part of the merged log of a job: a search of the past lines, then the new ones.
//!
//! The node searches its files backwards, and a server merges the answers of all nodes.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use orch_api::job_logs::{LogPosition, LoggedAllocation, NodeLogLine, NodeLogQuery};
use orch_host::logs::Stream;
use orch_model::{AllocId, Nanos, Timestamp};
use orch_node_api::job_logs::{LineFilter, LogLineStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

mod follow;
pub(crate) mod retention;
mod search;
mod source;
#[cfg(test)]
mod tests;

use self::follow::Follower;
use self::search::Search;
use self::source::LogSource;
use crate::alloc::dir::AllocDir;
use crate::alloc::registry::{AllocView, Registry};
use crate::log_archive::LogArchive;
use crate::log_files::StreamFiles;

/// Searches that run at a time; further ones wait.
const PARALLEL_SEARCHES: usize = 4;
/// Allocations of this node that one request follows.
const MAX_FOLLOWED_ALLOCS: usize = 256;
/// Number of new lines after which they are sent before further streams are read.
const LINES_PER_POLL: usize = 10_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Heartbeat interval of an idle followed log.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// Time after the end of an allocation in which its last output may have been written.
const LATE_OUTPUT: Nanos = Nanos::from_secs(60);
const ANY_TIME: Timestamp = Timestamp(i64::MAX);

/// The logs of all jobs on this node; cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct NodeLogs {
    alloc_dir: PathBuf,
    registry: Registry,
    archive: Arc<LogArchive>,
    searches: Arc<Semaphore>,
}

impl NodeLogs {
    pub(crate) fn new(alloc_dir: PathBuf, registry: Registry, archive: Arc<LogArchive>) -> Self {
        Self { alloc_dir, registry, archive, searches: Arc::new(Semaphore::new(PARALLEL_SEARCHES)) }
    }

    /// Streams the lines that `query` and `filter` select. Reading begins when the stream is polled.
    pub(crate) fn stream(&self, query: NodeLogQuery, filter: LineFilter) -> LogLineStream {
        let batches = stream::unfold(Some(Box::new(self.open(query, filter))), |log| async move {
            let (log, lines) = log?.next_batch().await?;
            Some((stream::iter(lines), log.query.follow.then_some(log)))
        });
        batches.flatten().boxed()
    }

    fn open(&self, query: NodeLogQuery, filter: LineFilter) -> JobLog {
        JobLog {
            changes: self.registry.subscribe(),
            node: self.clone(),
            query,
            filter,
            is_searched: false,
            known: BTreeSet::new(),
            followed: VecDeque::new(),
            is_behind: false,
            last_tick: Instant::now(),
        }
    }
}

/// The state of one request.
struct JobLog {
    node: NodeLogs,
    query: NodeLogQuery,
    filter: LineFilter,
    changes: watch::Receiver<()>,
    is_searched: bool,
    /// The allocations in the registry that were looked at.
    known: BTreeSet<AllocId>,
    followed: VecDeque<(AllocId, Vec<Follower>)>,
    /// Whether the last poll left output unread.
    is_behind: bool,
    last_tick: Instant,
}

impl JobLog {
    /// The next lines or a heartbeat; `None` if reading panicked.
    async fn next_batch(mut self: Box<Self>) -> Option<(Box<Self>, Vec<NodeLogLine>)> {
        if !self.is_searched {
            let permit = Arc::clone(&self.node.searches).acquire_owned().await.ok()?;
            let search = move || {
                let lines = self.search();
                drop(permit);
                (self, lines)
            };
            return spawn_blocking(search).await.ok();
        }
        let heartbeat = Instant::now() + HEARTBEAT;
        while Instant::now() < heartbeat {
            if !self.is_behind {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let poll = move || {
                let lines = self.poll();
                (self, lines)
            };
            let (log, lines) = spawn_blocking(poll).await.ok()?;
            if !lines.is_empty() {
                return Some((log, lines));
            }
            self = log;
        }
        Some((self, vec![NodeLogLine::default()]))
    }

    /// The past lines, errors, and a heartbeat. Blocking.
    fn search(&mut self) -> Vec<NodeLogLine> {
        self.is_searched = true;
        // The registry first: an allocation that leaves it meanwhile is in the archive.
        let present = self.new_allocs();
        let mut archived = self.node.archive.select(|alloc| self.query.includes(alloc));
        archived.sort_by_key(|logs| Reverse(logs.ended));
        let archived_ids: BTreeSet<&str> = archived.iter().map(|logs| logs.alloc.id.as_str()).collect();
        let mut search = Search::new(&self.query, &self.filter);
        let mut errors = Vec::new();
        for (view, alloc) in present.iter().filter(|(_, alloc)| !archived_ids.contains(alloc.id.as_str())) {
            let sources = self.sources(alloc, &AllocDir::new(&self.node.alloc_dir, view.alloc.id).logs());
            let is_wanted = self.query.follow && !has_ended(view);
            if is_wanted && self.followed.len() < MAX_FOLLOWED_ALLOCS {
                let followers: Vec<_> =
                    sources.into_iter().map(|source| Follower::at_end(source, &self.query)).collect();
                followers.iter().for_each(|follower| search.scan(&follower.source, Some(follower.position), ANY_TIME));
                self.followed.push_back((view.alloc.id, followers));
            } else {
                sources.iter().for_each(|source| search.scan(source, None, ANY_TIME));
                errors.extend(is_wanted.then(|| not_followed(alloc)));
            }
        }
        for logs in &archived {
            for mut source in self.sources(&logs.alloc, &logs.dir) {
                source.first_kept = logs.first_kept.get(&source.key()).copied().unwrap_or_default();
                search.scan(&source, None, logs.ended.plus(LATE_OUTPUT));
            }
        }
        search.finish().into_iter().chain(errors).chain([NodeLogLine::default()]).collect()
    }

    /// The lines that were written since the last call. Blocking.
    fn poll(&mut self) -> Vec<NodeLogLine> {
        let mut lines = Vec::new();
        if self.changes.has_changed().unwrap_or(false) {
            for (view, alloc) in self.new_allocs() {
                if self.followed.len() >= MAX_FOLLOWED_ALLOCS {
                    lines.push(not_followed(&alloc));
                    continue;
                }
                let sources = self.sources(&alloc, &AllocDir::new(&self.node.alloc_dir, view.alloc.id).logs());
                let followers = sources.into_iter().map(|source| Follower::at_start(source, &self.query));
                self.followed.push_back((view.alloc.id, followers.collect()));
            }
        }
        if !std::mem::take(&mut self.is_behind) || self.last_tick.elapsed() >= POLL_INTERVAL {
            self.last_tick = Instant::now();
            for (id, followers) in &mut self.followed {
                let is_over = self.node.registry.get(*id).is_none_or(|view| has_ended(&view));
                followers.iter_mut().for_each(|follower| follower.tick(is_over));
            }
        }
        for _ in 0..self.followed.len() {
            // In turns, so that a flood of one allocation does not starve the others.
            let Some((id, mut followers)) = self.followed.pop_front() else { break };
            followers.retain_mut(|follower| match follower.poll(&self.filter, &mut lines) {
                Ok(has_more) => {
                    self.is_behind |= has_more;
                    !follower.is_finished()
                }
                Err(error) => {
                    lines.push(follower.source.error(&error));
                    false
                }
            });
            if !followers.is_empty() {
                self.followed.push_back((id, followers));
            }
            if lines.len() >= LINES_PER_POLL {
                self.is_behind = true;
                break;
            }
        }
        lines.retain(|line| !line.line.error.is_empty() || line.order >= self.query.since.0.0);
        lines.sort_by_key(|line| line.order);
        lines
    }

    /// The selected allocations that have entered the registry since the last call, newest first.
    fn new_allocs(&mut self) -> Vec<(AllocView, LoggedAllocation)> {
        self.changes.mark_unchanged();
        let views = self.node.registry.all();
        let known = std::mem::replace(&mut self.known, views.iter().map(|view| view.alloc.id).collect());
        let new = views.into_iter().filter(|view| !known.contains(&view.alloc.id));
        let described = new.map(|view| (LoggedAllocation::from(&*view.alloc), view));
        let mut found: Vec<_> =
            described.filter(|(alloc, _)| self.query.includes(alloc)).map(|(alloc, view)| (view, alloc)).collect();
        found.sort_by_key(|(_, alloc)| Reverse(alloc.create_index));
        found
    }

    /// The selected streams of an allocation whose log files are in `dir`.
    fn sources(&self, alloc: &LoggedAllocation, dir: &Path) -> Vec<LogSource> {
        let is_selected = |wanted: &str, name: &str| wanted.is_empty() || wanted == name;
        let tasks = alloc.tasks.iter().filter(|task| is_selected(&self.query.task, task));
        let streams = tasks.flat_map(|task| Stream::BOTH.map(|stream| StreamFiles::new(dir, task, stream)));
        let streams = streams.filter(|files| is_selected(&self.query.stream, &files.stream.to_string()));
        streams.map(|files| LogSource { alloc: alloc.id.clone(), files, first_kept: LogPosition::default() }).collect()
    }
}

fn has_ended(view: &AllocView) -> bool {
    view.runner.is_none() && view.status.is_terminal()
}

fn not_followed(alloc: &LoggedAllocation) -> NodeLogLine {
    NodeLogLine::error(&alloc.id, format!("not followed: the limit is {MAX_FOLLOWED_ALLOCS} allocations on one node"))
}
