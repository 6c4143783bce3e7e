//! Allocations.

use std::sync::Arc;

use orch_api::allocation::AllocStopResponse;
use orch_api::{AllocListParts, AllocListStub, Allocation as AllocationShape};
use orch_model::allocation::ClientStatus;
use orch_model::evaluation::Trigger;
use orch_model::{AllocId, Allocation, JobKey, NodeId};
use orch_state::{Command, commands};

use crate::Response;
use crate::call::write::{EvalsWritten, new_eval_id, new_seed};
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table, View};
use crate::error::Error;
use crate::list::{Key, Order, Page, Rows, created_range, page, sorted, to_value};
use crate::protocol::ids;
use crate::protocol::lenient::field_names;
use crate::protocol::params::Read;
use crate::route::{Access, Capability, Param, Route, flag, text};

pub(crate) const MISSING: &str = "alloc not found";

/// Capability for stopping, restarting and signalling.
pub(crate) const LIFECYCLE: Access = Access::alloc(&[Capability::AllocLifecycle]);

/// Capability for reading an allocation by its ID.
pub(crate) const READ: Access = Access::alloc(&[Capability::ReadJob]);

/// Parameters of each list of allocations.
pub(crate) const PARTS: [Param; 2] = [
    flag("resources", "Include allocated resources"),
    flag("task_states", "Include the states of tasks; default: true"),
];

pub(super) const SORT: Param = text(
    "sort",
    "`modified`: the allocation that changed last comes first; `live`: unended ones first, then the newest",
);

/// A rank by which a list is sorted, the highest first.
type Rank = fn(&Allocation) -> u64;

pub(super) fn rank(call: &Call) -> Result<Option<Rank>, Error> {
    match call.params.get("sort") {
        "" => Ok(None),
        "modified" => Ok(Some(|alloc| alloc.modify_index.0)),
        "live" => Ok(Some(|alloc| u64::from(!alloc.is_client_terminal()) << 62 | alloc.create_index.0)),
        other => Err(Error::invalid(format!("Invalid sort {other:?}: use modified or live"))),
    }
}

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/allocations", Access::READ_JOB, "List allocations", all)
            .lists::<AllocListStub>()
            .params(&PARTS)
            .params(&[
                SORT,
                text("node_id", "Only those of the node with this full ID"),
                text("job_id", "Only those of this job, in the namespace of the request"),
            ]),
        Route::get("/v1/allocation/{alloc_id}", READ, "Read an allocation", read_allocation).reads::<AllocationShape>(),
        Route::put("/v1/allocation/{alloc_id}/stop", LIFECYCLE, "Stop an allocation, so that it is replaced", stop)
            .params(&[
                flag("no_shutdown_delay", "Skip the shutdown delays of its group and tasks"),
                flag("reschedule", "If the allocation has failed, replace it now instead of after its delay. Running batch work is replaced only if its `reschedule` block allows attempts"),
            ])
            .answers::<AllocStopResponse>(),
    ]
}

async fn all(call: Call) -> Result<Response, Error> {
    let parts = parts(&call)?;
    let rank = rank(&call)?;
    let scope = match call.read()?.namespace {
        Some(namespace) => Scope::Namespace(Table::Allocs, namespace),
        None => Scope::Table(Table::Allocs),
    };
    let owner = Owner::parse(&call)?;
    query::list::<AllocListStub>(&call, &[scope], |view, read| {
        let is_wanted = |alloc: &&Arc<Allocation>| read.is_in(&alloc.job.namespace);
        if let Some(owner) = &owner {
            let has_prefix =
                |alloc: &&Arc<Allocation>| read.prefix.is_empty() || alloc.id.to_string().starts_with(&read.prefix);
            let allocs = owner.allocs(view).into_iter().filter(is_wanted).filter(has_prefix);
            if let Some(rank) = rank {
                return ranked(view, read, rank, allocs, parts);
            }
            return stubs(view, read, Order::Created, sorted(allocs, |alloc| (alloc.create_index, alloc.id)), parts);
        }
        if read.prefix.is_empty() && rank.is_none() {
            let allocs = view.allocs_by_creation(created_range(read, AllocId::from_uuid));
            return stubs(view, read, Order::Created, allocs.filter(is_wanted).cloned(), parts);
        }
        let (first, last) = ids::range(&read.prefix)?;
        let allocs = view.allocs_between(AllocId::from_uuid(first), AllocId::from_uuid(last));
        if let Some(rank) = rank {
            return ranked(view, read, rank, allocs.filter(is_wanted), parts);
        }
        stubs(view, read, Order::Id, allocs.filter(is_wanted).cloned(), parts)
    })
    .await
}

/// The node or job that a list is limited to. Unlike a filter, it spares the visit of all other allocations.
enum Owner {
    Node(NodeId),
    Job(JobKey),
}

impl Owner {
    fn parse(call: &Call) -> Result<Option<Self>, Error> {
        let namespace = call.params.namespace();
        match (call.params.get("node_id"), call.params.get("job_id")) {
            ("", "") => Ok(None),
            (node, "") => Ok(Some(Self::Node(ids::parse(node, "node not found")?))),
            ("", job) if namespace.as_str() != "*" => Ok(Some(Self::Job(JobKey::new(&namespace, &job.into())))),
            _ => Err(Error::invalid("job_id needs one namespace, and cannot be combined with node_id")),
        }
    }

    fn allocs<'v>(&self, view: &'v View) -> Vec<&'v Arc<Allocation>> {
        match self {
            Self::Node(node) => view.allocs_of_node(node).collect(),
            Self::Job(job) => view.allocs_of_job(job).collect(),
        }
    }
}

/// A page of `allocs`, the one with the highest rank first.
pub(super) fn ranked<'a>(
    view: &View,
    read: &Read,
    rank: Rank,
    allocs: impl Iterator<Item = &'a Arc<Allocation>>,
    parts: AllocListParts,
) -> Result<Page<AllocListStub>, Error> {
    let allocs = sorted(allocs, |alloc| (rank(alloc), alloc.id));
    let read = Read { reverse: !read.reverse, ..read.clone() };
    stubs_by(view, &read, &|alloc| Key::Created(rank(alloc), alloc.id.to_string()), allocs, parts)
}

/// The optional parts that a list of allocations includes.
pub(crate) fn parts(call: &Call) -> Result<AllocListParts, Error> {
    Ok(AllocListParts {
        resources: call.params.flag("resources")?.unwrap_or(false),
        task_states: call.params.flag("task_states")?.unwrap_or(true),
    })
}

/// A page of `allocs`, which must be in `order`.
pub(crate) fn stubs(
    view: &View,
    read: &Read,
    order: Order,
    allocs: impl IntoIterator<Item = Arc<Allocation>, IntoIter: DoubleEndedIterator>,
    parts: AllocListParts,
) -> Result<Page<AllocListStub>, Error> {
    stubs_by(view, read, &|alloc| order.key(alloc.create_index, alloc.id), allocs, parts)
}

/// A page of `allocs`, which must be sorted by `key`.
fn stubs_by(
    view: &View,
    read: &Read,
    key: &dyn Fn(&Arc<Allocation>) -> Key,
    allocs: impl IntoIterator<Item = Arc<Allocation>, IntoIter: DoubleEndedIterator>,
    parts: AllocListParts,
) -> Result<Page<AllocListStub>, Error> {
    page(
        read,
        allocs,
        &Rows {
            key,
            full: &|alloc| to_value(&full(view, alloc)),
            fields: field_names::<AllocationShape>(),
            row: &|alloc| AllocListStub::of(alloc, &node_name(view, alloc.node_id), parts),
        },
    )
}

/// An allocation in full.
pub(crate) fn full(view: &View, alloc: &Allocation) -> AllocationShape {
    AllocationShape::of(alloc, &node_name(view, alloc.node_id), view.eval(&alloc.placing_eval()).map(Arc::as_ref))
}

pub(crate) fn node_name(view: &View, node: NodeId) -> String {
    view.node(&node).map(|node| node.described.name.clone()).unwrap_or_default()
}

async fn read_allocation(call: Call, id: String) -> Result<Response, Error> {
    let id: AllocId = ids::parse(&id, MISSING)?;
    query::object(&call, &[Scope::Alloc(id)], |view| {
        view.alloc(&id).map(|alloc| full(view, alloc)).ok_or_else(|| Error::not_found(MISSING))
    })
    .await
}

async fn stop(call: Call, id: String) -> Result<Response, Error> {
    let alloc_id: AllocId = ids::parse(&id, MISSING)?;
    let no_shutdown_delay = call.params.flag("no_shutdown_delay")?.unwrap_or(false);
    let may_have_ended = call.params.flag("reschedule")?.unwrap_or(false);
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    let has_failed = may_have_ended && view.alloc(&alloc_id).is_some_and(|alloc| is_unreplaced(alloc));
    drop(view);
    let written = if has_failed {
        // The allocation has already ended, so only its replacement is left to do.
        reschedule(&call, vec![alloc_id], Trigger::AllocStop).await?
    } else {
        let command =
            commands::StopAlloc { alloc_id, no_shutdown_delay, reschedule: may_have_ended, eval_id: new_eval_id() };
        call.write_evals(Command::StopAlloc(command)).await?
    };
    let eval_id = written.eval_ids.first().map(ToString::to_string).unwrap_or_default();
    call.written(&AllocStopResponse { eval_id, index: written.index.0 }, written.index)
}

/// Whether an allocation failed and has no replacement yet.
pub(crate) fn is_unreplaced(alloc: &Allocation) -> bool {
    alloc.client_status == ClientStatus::Failed && !alloc.desired.is_stop() && alloc.next.is_none()
}

/// Reschedules the failed ones of `allocs` now, regardless of the delay in their reschedule policies.
pub(crate) async fn reschedule(call: &Call, allocs: Vec<AllocId>, trigger: Trigger) -> Result<EvalsWritten, Error> {
    let command = commands::RescheduleAllocs { allocs, evals_seed: new_seed(), trigger };
    call.write_evals(Command::RescheduleAllocs(command)).await
}
