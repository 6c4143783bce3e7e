//! Chooses the nodes to ask for a job's log, and merges their answers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, stream};
use orch_api::job_logs::{MAX_TAIL, NodeLogLine, NodeLogQuery};
use orch_model::{Allocation, JobKey, NodeId, StateIndex};
use orch_node_api::job_logs::NewestLines;
use orch_state::State;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::node_reader::{NodeReader, ReadMode};
use crate::control::{Consistency, ControlPlane, Scope, Table, View};
use crate::limits;

/// Nodes that one request follows.
const MAX_FOLLOWED_NODES: usize = 256;
/// Nodes that are asked for past lines at a time, in addition to the followed ones.
const PARALLEL_NODES: usize = 64;
/// Errors that are listed after the past lines.
const MAX_ERRORS: usize = 1_000;
/// Lines that wait between the nodes and the response.
const QUEUE: usize = 256;
/// Interval at which a followed job is checked for allocations on further nodes.
const JOIN_INTERVAL: Duration = Duration::from_millis(250);

/// The log of a job after its past lines. Dropping it ends the requests to the nodes.
pub(super) struct MergedLog {
    control: Arc<dyn ControlPlane>,
    job: JobKey,
    query: Arc<NodeLogQuery>,
    readers: JoinSet<()>,
    followed: BTreeSet<NodeId>,
    /// Whether the limit on followed nodes was reported.
    is_limited: bool,
    live: (mpsc::Sender<NodeLogLine>, mpsc::Receiver<NodeLogLine>),
    /// Index of the state in which the request began. Later allocations are shown from their first line.
    began: StateIndex,
    /// Index of the allocations at the last check for further nodes, and the time of the next check.
    checked: (StateIndex, Instant),
}

impl MergedLog {
    /// Asks the nodes, and returns the past lines, oldest first, followed by errors.
    pub(super) async fn start(
        control: Arc<dyn ControlPlane>,
        view: View,
        job: JobKey,
        query: NodeLogQuery,
    ) -> (Self, Vec<NodeLogLine>) {
        let mut newest = NewestLines::new(&query);
        let mut log = Self {
            control,
            job,
            query: Arc::new(query),
            readers: JoinSet::new(),
            followed: BTreeSet::new(),
            is_limited: false,
            live: mpsc::channel(QUEUE),
            began: view.last_index(),
            checked: (view.last_index(), Instant::now()),
        };
        let (sender, mut past) = mpsc::channel(QUEUE);
        let mut errors = Vec::from_iter(log.ask_nodes(&view, &sender));
        drop((view, sender));
        let mut sequence = 0;
        while let Some(line) = past.recv().await {
            sequence += 1;
            if line.line.error.is_empty() {
                newest.push((line.order, sequence), line.line);
            } else if errors.len() < MAX_ERRORS && !errors.contains(&line) {
                errors.push(line);
            }
        }
        let mut lines = newest.finish();
        errors.retain(|error| lines.last() != Some(error));
        lines.append(&mut errors);
        (log, lines)
    }

    /// Starts a reader for each node that may have lines. Returns an error if not all can be followed.
    fn ask_nodes(&mut self, state: &State, past: &mpsc::Sender<NodeLogLine>) -> Option<NodeLogLine> {
        let mut is_active: BTreeMap<NodeId, bool> = BTreeMap::new();
        for alloc in self.allocs(state, StateIndex(0)) {
            *is_active.entry(alloc.node_id).or_default() |= !alloc.is_client_terminal();
        }
        let mut nodes: Vec<_> = is_active.iter().map(|(node, is_active)| (*node, *is_active)).collect();
        nodes.sort_by_key(|(_, is_active)| Reverse(*is_active));
        // Any node may have kept logs of allocations that the servers have collected.
        if self.query.allocation.is_empty() || nodes.is_empty() {
            nodes.extend(state.nodes().filter(|node| !is_active.contains_key(&node.id)).map(|node| (node.id, false)));
        }
        let turns = Arc::new(Semaphore::new(PARALLEL_NODES));
        let mut error = None;
        for (node, is_active) in nodes {
            let mut mode = ReadMode::Past { placed_until: self.began, turns: Arc::clone(&turns) };
            if is_active && self.query.follow {
                if self.followed.len() < MAX_FOLLOWED_NODES {
                    mode = ReadMode::Follow { placed_after: StateIndex(0), tail: self.query.tail };
                } else {
                    error = error.or(self.limit_error());
                }
            }
            self.read(node, mode, past.clone());
        }
        error
    }

    fn read(&mut self, node: NodeId, mode: ReadMode, past: mpsc::Sender<NodeLogLine>) {
        if matches!(mode, ReadMode::Follow { .. }) {
            self.followed.insert(node);
        }
        let reader = NodeReader::new(Arc::clone(&self.control), node, Arc::clone(&self.query), mode);
        self.readers.spawn(reader.run(past, self.live.0.clone()));
    }

    /// The error about the limit on followed nodes, once.
    fn limit_error(&mut self) -> Option<NodeLogLine> {
        let message = format!("only {MAX_FOLLOWED_NODES} nodes are followed: select a group or an allocation");
        (!std::mem::replace(&mut self.is_limited, true)).then(|| NodeLogLine::error("", message))
    }

    /// The selected allocations of the job and its descendants that were placed after an index.
    fn allocs<'a>(&self, state: &'a State, after: StateIndex) -> Vec<&'a Allocation> {
        let mut found = Vec::<&Allocation>::new();
        let mut jobs = vec![self.job.clone()];
        while let Some(job) = jobs.pop() {
            jobs.extend(state.children_of(&job).map(|child| child.job.key()));
            found.extend(state.allocs_of_job(&job).filter(|alloc| alloc.create_index > after).map(|alloc| &**alloc));
        }
        found.retain(|alloc| self.query.includes(&(*alloc).into()));
        found
    }

    /// New lines as they arrive, with a heartbeat after each idle second.
    pub(super) fn follow(self) -> impl Stream<Item = NodeLogLine> + Send + 'static {
        stream::unfold(self, |mut log| async move { Some((log.next_line().await, log)) })
    }

    async fn next_line(&mut self) -> NodeLogLine {
        let heartbeat = Instant::now() + limits::FRAME_HEARTBEAT;
        loop {
            // Not a branch below, which a busy log would starve.
            if Instant::now() >= self.checked.1
                && let Some(error) = self.join_nodes().await
            {
                return error;
            }
            tokio::select! {
                biased;
                Some(line) = self.live.1.recv() => return line,
                () = sleep_until(heartbeat) => return NodeLogLine::default(),
                () = sleep_until(self.checked.1) => {}
            }
        }
    }

    /// Follows the nodes of new allocations. Nodes that are followed already find new allocations by themselves.
    async fn join_nodes(&mut self) -> Option<NodeLogLine> {
        self.checked.1 = Instant::now() + JOIN_INTERVAL;
        let view = self.control.view(Consistency::Stale).await.ok()?;
        // The namespace, because children have IDs of their own.
        let index = view.newest(&[Scope::Namespace(Table::Allocs, self.job.namespace.clone())]);
        if index <= self.checked.0 {
            return None;
        }
        let after = std::mem::replace(&mut self.checked.0, index);
        for alloc in self.allocs(&view, after) {
            if self.followed.contains(&alloc.node_id) {
                continue;
            }
            if self.followed.len() >= MAX_FOLLOWED_NODES {
                return self.limit_error();
            }
            self.read(
                alloc.node_id,
                ReadMode::Follow { placed_after: self.began, tail: MAX_TAIL },
                self.live.0.clone(),
            );
        }
        None
    }
}
