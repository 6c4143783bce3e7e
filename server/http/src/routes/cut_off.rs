//! What a client agent answers about its own node while it has no server.
//!
//! These routes stand in for those of servers, so that the CLI and the UI on the node show what runs there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use orch_api::job::TaskGroupSummary;
use orch_api::job_logs::{JobLogLine, LogCursor};
use orch_api::{
    AllocListStub, Allocation as AllocationShape, Deployment, Evaluation, JobListStub, JobSummary, Node as NodeShape,
};
use orch_model::allocation::ClientStatus;
use orch_model::error_code::ErrorCode;
use orch_model::job::JobStatus;
use orch_model::node::{Node, NodeStatus};
use orch_model::{Allocation, Job, JobKey, StateIndex};
use serde::Serialize;

use super::{allocations, job_logs, jobs, nodes};
use crate::Response;
use crate::call::{Call, ReadMeta};
use crate::error::{Error, Kind};
use crate::list::{Key, Page, Rows, page, to_value};
use crate::local::LocalNode;
use crate::protocol::lenient::field_names;
use crate::protocol::params::Read;
use crate::route::{Access, Capability, Level, Route};

/// Marks responses that know only of one node.
const CUT_OFF: HeaderName = HeaderName::from_static("x-orch-cut-off");

/// Longest wait of a blocking query. The node's view has no index that tells of its changes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn routes() -> Vec<Route> {
    const NODE: Access = Access::Node(Level::Read);
    const JOB: Access = Access::READ_JOB;
    vec![
        Route::get("/v1/allocations", JOB, "", |call| list_allocs(call, None))
            .lists::<AllocListStub>()
            .params(&allocations::PARTS),
        Route::get("/v1/allocation/{alloc_id}", allocations::READ, "", read_alloc).reads::<AllocationShape>(),
        Route::get("/v1/jobs", Access::Namespace(&[Capability::ListJobs]), "", list_jobs)
            .lists::<JobListStub>()
            .params(&[jobs::META]),
        Route::get("/v1/job/{job_id*}", JOB, "", read_job).reads::<Job>(),
        Route::get("/v1/job/{job_id*}/allocations", JOB, "", |call, id| list_allocs(call, Some(id)))
            .lists::<AllocListStub>()
            .params(&allocations::PARTS),
        Route::get("/v1/job/{job_id*}/summary", JOB, "", read_summary).reads::<JobSummary>(),
        // Clients never learn of evaluations and deployments, but `job status` asks for them.
        Route::get("/v1/job/{job_id*}/evaluations", JOB, "", |call, _: String| nothing::<Vec<Evaluation>>(call))
            .lists::<Evaluation>(),
        Route::get("/v1/job/{job_id*}/deployment", JOB, "", |call, _: String| nothing::<Option<Deployment>>(call))
            .reads::<Option<Deployment>>(),
        Route::get(job_logs::PATH, job_logs::READ_LOGS, "", read_logs)
            .params(&job_logs::PARAMS)
            .answers::<JobLogLine>(),
        Route::put(job_logs::PATH, job_logs::READ_LOGS, "", read_logs)
            .changes_nothing()
            .params(&job_logs::PARAMS)
            .takes::<LogCursor>()
            .answers::<JobLogLine>(),
        Route::get("/v1/nodes", NODE, "", list_nodes).lists::<orch_api::NodeListStub>().params(&nodes::PARTS),
        Route::get("/v1/node/{node_id}", NODE, "", read_node).reads::<NodeShape>(),
        Route::get("/v1/node/{node_id}/allocations", NODE, "", allocs_of_node).reads::<Vec<AllocationShape>>(),
    ]
}

/// The node and its allocations, as the agent knows them.
struct OwnView {
    node: Arc<Node>,
    /// Oldest first.
    allocs: Vec<Allocation>,
    read: Read,
}

impl OwnView {
    async fn read(call: &Call) -> Result<Self, Error> {
        let read = call.read()?;
        if read.index != StateIndex(0) {
            tokio::time::sleep(read.wait.min(POLL_INTERVAL)).await;
        }
        let local = own_node(call)?;
        let (description, mut allocs) = local.own_view();
        allocs.sort_by_key(|alloc| (alloc.create_index, alloc.id));
        let node = Node { status: NodeStatus::Disconnected, ..Node::new(local.node_id(), description) };
        Ok(Self { node: Arc::new(node), allocs, read })
    }

    fn allocs_of(&self, job: &JobKey) -> impl Iterator<Item = &Allocation> {
        self.allocs.iter().filter(move |alloc| alloc.job_key() == *job)
    }

    /// The newest version of a job that the node has.
    fn job(&self, key: &JobKey) -> Result<Job, Error> {
        let newest = self.allocs_of(key).map(|alloc| &alloc.job).max_by_key(|job| (job.create_index, job.version));
        let has_ended = self.allocs_of(key).all(|alloc| alloc.client_status.is_terminal());
        let status = if has_ended { JobStatus::Dead } else { JobStatus::Running };
        Ok(Job { status, ..(**newest.ok_or_else(|| unknown("job"))?).clone() })
    }

    fn summary(&self, job: &Job) -> JobSummary {
        let mut summary = BTreeMap::<String, TaskGroupSummary>::new();
        for alloc in self.allocs_of(&job.key()) {
            let counts = summary.entry(alloc.group_name().to_owned()).or_default();
            *match alloc.client_status {
                ClientStatus::Pending => &mut counts.starting,
                ClientStatus::Running => &mut counts.running,
                ClientStatus::Complete => &mut counts.complete,
                ClientStatus::Failed => &mut counts.failed,
                ClientStatus::Lost => &mut counts.lost,
                ClientStatus::Unknown => &mut counts.unknown,
            } += 1;
        }
        let job_id = job.id.to_string();
        let namespace = job.namespace.to_string();
        JobSummary { job_id, namespace, summary, create_index: job.create_index.0, ..JobSummary::default() }
    }

    fn full(&self, alloc: &Allocation) -> AllocationShape {
        AllocationShape::of(alloc, &self.node.described.name, None)
    }

    fn require_node(&self, id: &str) -> Result<(), Error> {
        if id.parse() == Ok(self.node.id) { Ok(()) } else { Err(unknown("node")) }
    }
}

fn own_node(call: &Call) -> Result<&dyn LocalNode, Error> {
    call.agent.local.as_deref().ok_or_else(|| Error::internal("this agent is not a client"))
}

/// Not 404: the object may well exist in the cluster.
fn unknown(kind: &str) -> Error {
    let message = format!("this client has no connection to a server, and knows only what it runs: not this {kind}");
    Error::new(Kind::Unavailable, message).with_code(ErrorCode::NoServer)
}

fn answer<T: Serialize>(call: &Call, value: &T, next_token: Option<String>) -> Result<Response, Error> {
    let mut response = call.answer(value)?;
    // The lowest index, so that a blocking query that reaches a server again returns at once.
    let meta = ReadMeta { index: StateIndex(1), known_leader: false, last_contact: Duration::ZERO, next_token };
    meta.write_to(response.headers_mut());
    response.headers_mut().insert(CUT_OFF, HeaderValue::from_static("true"));
    Ok(response)
}

async fn nothing<T: Serialize + Default>(call: Call) -> Result<Response, Error> {
    OwnView::read(&call).await?;
    answer(&call, &T::default(), None)
}

async fn list_allocs(call: Call, job: Option<String>) -> Result<Response, Error> {
    let view = OwnView::read(&call).await?;
    let parts = allocations::parts(&call)?;
    let is_wanted = |alloc: &&Allocation| {
        view.read.is_in(&alloc.job.namespace)
            && alloc.id.to_string().starts_with(&view.read.prefix)
            && job.as_ref().is_none_or(|job| alloc.job.id.as_str() == job)
    };
    let rows = Rows {
        key: &|alloc: &&Allocation| Key::Created(alloc.create_index.0, alloc.id.to_string()),
        full: &|alloc| to_value(&view.full(alloc)),
        fields: field_names::<AllocationShape>(),
        row: &|alloc| AllocListStub::of(alloc, &view.node.described.name, parts),
    };
    let Page { items, next_token } = page(&view.read, view.allocs.iter().filter(is_wanted), &rows)?;
    answer(&call, &items, next_token)
}

async fn read_alloc(call: Call, id: String) -> Result<Response, Error> {
    let view = OwnView::read(&call).await?;
    let alloc = view.allocs.iter().find(|alloc| id.parse() == Ok(alloc.id)).ok_or_else(|| unknown("allocation"))?;
    answer(&call, &view.full(alloc), None)
}

async fn list_jobs(call: Call) -> Result<Response, Error> {
    let view = OwnView::read(&call).await?;
    let with_meta = call.params.flag("meta")?.unwrap_or(false);
    let keys: std::collections::BTreeSet<_> = view.allocs.iter().map(Allocation::job_key).collect();
    let is_wanted =
        |key: &&JobKey| view.read.is_in(&key.namespace) && key.job_id.as_str().starts_with(&view.read.prefix);
    let jobs: Vec<_> = keys.iter().filter(is_wanted).map(|key| view.job(key)).collect::<Result<_, _>>()?;
    let rows = Rows {
        key: &|job: &Job| Key::Namespaced(job.namespace.to_string(), job.id.to_string()),
        full: &|job| to_value(job),
        fields: field_names::<Job>(),
        row: &|job| JobListStub::of(job, Some(view.summary(job)), with_meta),
    };
    let Page { items, next_token } = page(&view.read, jobs, &rows)?;
    answer(&call, &items, next_token)
}

async fn read_job(call: Call, id: String) -> Result<Response, Error> {
    let job = OwnView::read(&call).await?.job(&jobs::key(&call, &id))?;
    answer(&call, &orch_model::admission::read_back(job), None)
}

async fn read_summary(call: Call, id: String) -> Result<Response, Error> {
    let view = OwnView::read(&call).await?;
    answer(&call, &view.summary(&view.job(&jobs::key(&call, &id))?), None)
}

async fn read_logs(mut call: Call) -> Result<Response, Error> {
    let mut query = job_logs::read_query(&mut call).await?;
    // Earlier jobs with this ID may have been purged, which the node cannot ask now.
    query.job_created_from = OwnView::read(&call).await?.job(&jobs::key(&call, &query.job))?.create_index.0;
    let mut response = job_logs::own_node_log(own_node(&call)?, query)?;
    response.headers_mut().insert(CUT_OFF, HeaderValue::from_static("true"));
    Ok(response)
}

async fn list_nodes(call: Call) -> Result<Response, Error> {
    let view = OwnView::read(&call).await?;
    let own = Some(view.node).filter(|node| node.id.to_string().starts_with(&view.read.prefix));
    answer(&call, &nodes::stubs(&view.read, own.into_iter().collect(), nodes::parts(&call)?)?.items, None)
}

async fn read_node(call: Call, id: String) -> Result<Response, Error> {
    let view = OwnView::read(&call).await?;
    view.require_node(&id)?;
    answer(&call, &NodeShape::of(&view.node), None)
}

async fn allocs_of_node(call: Call, id: String) -> Result<Response, Error> {
    let view = OwnView::read(&call).await?;
    view.require_node(&id)?;
    let readable = view.read.visible.with(&[Capability::ReadJob]);
    let allocs = view.allocs.iter().filter(|alloc| readable.includes(&alloc.job.namespace));
    answer(&call, &allocs.map(|alloc| view.full(alloc)).collect::<Vec<_>>(), None)
}
