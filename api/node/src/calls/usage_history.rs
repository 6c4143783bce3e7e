//! Asks nodes for the past usage of the jobs that they have run.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use http::Method;
use orch_api::usage::UsageHistoryQuery;
use orch_model::sizing::JobHistory;
use orch_model::{JobKey, NodeId};

use super::report::{self, CONCURRENT_NODES};
use super::{NodeTransport, json_body};

/// The route of nodes that takes a [`UsageHistoryQuery`].
pub const PATH: &str = "/v1/client/usage-history";

/// Sends each node one request for all its jobs. Calls `record` with each answer that arrives within `timeout`.
pub async fn collect(
    nodes: &dyn NodeTransport,
    jobs_by_node: BTreeMap<NodeId, Vec<JobKey>>,
    timeout: Duration,
    record: &mut (dyn FnMut(NodeId, &[JobHistory]) + Send),
) {
    let questions: Vec<_> = jobs_by_node.into_iter().map(|(node, jobs)| ask(nodes, node, jobs, timeout)).collect();
    let mut answers = stream::iter(questions).buffer_unordered(CONCURRENT_NODES);
    while let Some(answer) = answers.next().await {
        if let Some((node, histories)) = answer {
            record(node, &histories);
        }
    }
}

async fn ask(
    nodes: &dyn NodeTransport,
    node: NodeId,
    jobs: Vec<JobKey>,
    timeout: Duration,
) -> Option<(NodeId, Vec<JobHistory>)> {
    let mut query = UsageHistoryQuery::default();
    for job in jobs {
        query.jobs.entry(job.namespace.to_string()).or_default().push(job.job_id.to_string());
    }
    let body = json_body(&query).ok()?;
    Some((node, report::ask_node(nodes, node, Method::PUT, PATH, body, timeout).await?))
}
