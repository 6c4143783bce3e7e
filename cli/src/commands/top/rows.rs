//! The lists of `orch top`, read from the agent.

use std::collections::HashMap;
use std::time::Duration;

use orch_api::AllocListStub;
use orch_api::client::{Client, Error, QueryOptions};
use orch_api::job_statuses::JobStatusRow;
use orch_api::overview::NodeOverview;
use orch_model::allocation::TaskRunState;

use crate::output::{ago, mebibytes, short_id};

/// A list is cut after so many rows; the worst jobs and the newest changes come first.
pub(super) const MAX_ROWS: u32 = 500;

/// Time that a list waits for its usage. A server answers late while it waits for a node that is cut off.
const USAGE_TIMEOUT: Duration = Duration::from_millis(500);

/// The position of the columns of CPU and memory in each list.
const USAGE_COLUMN: usize = 4;

/// One of the lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum View {
    Jobs,
    /// Has the job or node whose allocations these are.
    Allocations(Option<Row>),
    Nodes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) object: Object,
    pub(super) id: String,
    pub(super) name: String,
    pub(super) namespace: String,
    /// The word that gives the row its colour.
    pub(super) state: String,
    pub(super) cells: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Object {
    Job,
    /// Has the first task that runs, else the first.
    Allocation {
        task: String,
    },
    Node,
}

impl View {
    pub(super) const fn heading(&self) -> &'static [&'static str] {
        match self {
            Self::Jobs => &["Job", "Namespace", "Health", "Running", "MHz", "Memory", "Restarts", "Cause"],
            Self::Allocations(_) => {
                &["ID", "Name", "Status", "Version", "MHz", "Memory", "Node", "Restarts", "Changed"]
            }
            Self::Nodes => &[
                "Node",
                "Status",
                "Datacenter",
                "Pool",
                "MHz",
                "Memory",
                "MHz reserved",
                "Memory reserved",
                "Allocations",
            ],
        }
    }

    /// The columns that are left out in a narrow terminal.
    pub(super) const fn minor_columns(&self) -> &'static [&'static str] {
        match self {
            Self::Jobs => &["Namespace", "MHz", "Memory", "Restarts"],
            Self::Allocations(_) => &["Version", "Changed"],
            Self::Nodes => &["Datacenter", "Pool"],
        }
    }

    pub(super) async fn read(&self, client: &Client) -> Result<Vec<Row>, Error> {
        let namespace = Some("*".to_owned()).filter(|_| client.config().namespace.is_empty());
        let options = |params: &[(&str, &str)]| QueryOptions {
            stale: true,
            per_page: MAX_ROWS,
            namespace: namespace.clone(),
            params: params.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            ..QueryOptions::default()
        };
        let mut rows: Vec<Row> = match self {
            Self::Jobs => {
                let (jobs, _) = client.job_statuses(&options(&[("counts", "true"), ("sort", "health")])).await?;
                jobs.into_iter().map(job).collect()
            }
            Self::Allocations(owner) => {
                let by_change = ("sort", "modified");
                let options = match owner {
                    Some(Row { object: Object::Node, id, .. }) => options(&[by_change, ("node_id", id)]),
                    Some(job) => QueryOptions {
                        namespace: Some(job.namespace.clone()),
                        ..options(&[by_change, ("job_id", &job.id)])
                    },
                    None => options(&[by_change]),
                };
                client.allocations(&options).await?.0.into_iter().map(allocation).collect()
            }
            Self::Nodes => {
                let (overview, _) =
                    client.overview(&QueryOptions { per_page: 0, ..options(&[("problems", "false")]) }).await?;
                overview.nodes.unwrap_or_default().into_iter().map(node).collect()
            }
        };
        self.add_usage(client, &QueryOptions { namespace, ..QueryOptions::default() }, &mut rows).await;
        Ok(rows)
    }

    /// A list is shown without figures if they are late.
    async fn add_usage(&self, client: &Client, options: &QueryOptions, rows: &mut [Row]) {
        let read = async {
            match self {
                Self::Jobs => client.usage_of_jobs(options).await,
                Self::Allocations(_) => {
                    let ids: Vec<_> = rows.iter().map(|row| row.id.as_str()).collect();
                    client.usage_of_allocations(&ids, options).await
                }
                Self::Nodes => client.usage_of_nodes(options).await,
            }
        };
        let usage = tokio::time::timeout(USAGE_TIMEOUT, read).await.ok().and_then(Result::ok).unwrap_or_default();
        let usage: HashMap<_, _> = usage.iter().map(|used| ((&used.namespace, &used.id), used)).collect();
        for row in rows {
            let cells = match usage.get(&(&row.namespace, &row.id)) {
                Some(used) => [used.cpu.to_string(), mebibytes(used.memory_mb)],
                None => ["-", "-"].map(str::to_owned),
            };
            row.cells.splice(USAGE_COLUMN..USAGE_COLUMN, cells);
        }
    }
}

fn job(job: JobStatusRow) -> Row {
    let state = job.health.map(|health| health.to_string()).unwrap_or_default();
    let cells = vec![
        job.id.clone(),
        job.namespace.clone(),
        state.clone(),
        format!("{}/{}", job.counts.map_or(0, |counts| counts.running), job.wanted.unwrap_or(0)),
        job.restarts.unwrap_or(0).to_string(),
        job.cause.filter(|cause| !cause.is_empty()).unwrap_or_else(|| "-".to_owned()),
    ];
    Row { object: Object::Job, name: job.id.clone(), id: job.id, namespace: job.namespace, state, cells }
}

fn allocation(alloc: AllocListStub) -> Row {
    let tasks = &alloc.task_states;
    let running = tasks.iter().find(|(_, task)| task.state == TaskRunState::Running);
    let task = running.or_else(|| tasks.iter().next()).map(|(name, _)| name.clone()).unwrap_or_default();
    let state = alloc.client_status.to_string();
    let cells = vec![
        short_id(&alloc.id).to_owned(),
        alloc.name.clone(),
        state.clone(),
        alloc.job_version.to_string(),
        alloc.node_name.clone(),
        tasks.values().map(|task| task.restarts).sum::<u64>().to_string(),
        ago(alloc.modify_time),
    ];
    Row {
        object: Object::Allocation { task },
        id: alloc.id,
        name: alloc.name,
        namespace: alloc.namespace,
        state,
        cells,
    }
}

fn node(node: NodeOverview) -> Row {
    let state = match node.status.to_string() {
        status if status != "ready" => status,
        _ if node.draining => "draining".to_owned(),
        _ if !node.eligible => "ineligible".to_owned(),
        ready => ready,
    };
    let cells = vec![
        node.name.clone(),
        state.clone(),
        node.datacenter,
        node.node_pool,
        format!("{}/{}", node.reserved_cpu, node.cpu),
        format!("{}/{}", mebibytes(node.reserved_memory_mb), mebibytes(node.memory_mb)),
        node.allocations.to_string(),
    ];
    Row { object: Object::Node, id: node.id, name: node.name, namespace: String::new(), state, cells }
}
