//! Evaluations.

use std::sync::Arc;

use orch_api::evaluation::{EvalCountResponse, EvalDeleteRequest, EvalDeleteResponse, EvaluationStub};
use orch_api::{AllocListStub, AllocMetric, Evaluation as EvaluationShape};
use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::{EvalId, Evaluation};
use orch_state::Command;
use orch_state::commands::{PutEvals, Reap};

use super::allocations;
use crate::Response;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table, View};
use crate::error::Error;
use crate::list::{Order, Page, Rows, created_range, page, to_value};
use crate::protocol::ids;
use crate::protocol::lenient::field_names;
use crate::protocol::params::{Params, Read};
use crate::route::{Access, Capability, FILTER, Object, PREFIX, Param, Route, flag, text};

const MISSING: &str = "eval not found";

/// The most evaluations that one log entry deletes.
const DELETED_AT_ONCE: usize = 500;

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Object(Object::Eval, &[Capability::ReadJob]);
    const FILTERS: [Param; 2] =
        [text("status", "Only evaluations with this status"), text("job", "Only evaluations of this job")];
    vec![
        Route::get("/v1/evaluations", Access::READ_JOB, "List evaluations", all)
            .lists::<EvaluationShape>()
            .params(&FILTERS),
        Route::delete("/v1/evaluations", Access::Management, "Delete evaluations, while the broker is paused", delete)
            .takes::<EvalDeleteRequest>()
            .answers::<EvalDeleteResponse>(),
        Route::get("/v1/evaluations/count", Access::READ_JOB, "Count evaluations", count)
            .reads::<EvalCountResponse>()
            .params(&FILTERS)
            .params(&[PREFIX, FILTER]),
        Route::get("/v1/evaluation/{eval_id}", READ, "Read an evaluation", read_evaluation)
            .reads::<EvaluationShape>()
            .params(&[flag("related", "Include the evaluations before and after it")]),
        Route::get(
            "/v1/evaluation/{eval_id}/allocations",
            READ,
            "List the allocations that an evaluation placed",
            allocations,
        )
        .lists::<AllocListStub>()
        .params(&allocations::PARTS),
    ]
}

async fn all(call: Call) -> Result<Response, Error> {
    let filters = SimpleFilters::from_params(&call.params, &call.read()?)?;
    let scope = scope(&call.read()?);
    query::list(&call, &[scope], |view, read| filters.page(view, read)).await
}

async fn count(call: Call) -> Result<Response, Error> {
    let filters = SimpleFilters::from_params(&call.params, &call.read()?)?;
    let unpaged = Read { per_page: 0, next_token: String::new(), ..call.read()? };
    query::enveloped(&call, &[scope(&unpaged)], |view, meta| {
        let found = filters.page(view, &unpaged)?;
        Ok(EvalCountResponse {
            count: u64::try_from(found.items.len()).unwrap_or(u64::MAX),
            index: meta.index.0,
            last_contact: meta.last_contact_nanos(),
            known_leader: meta.known_leader,
            next_token: String::new(),
        })
    })
    .await
}

async fn delete(mut call: Call) -> Result<Response, Error> {
    let EvalDeleteRequest { eval_ids, filter } = call.json().await?;
    if eval_ids.is_empty() == filter.is_empty() {
        return Err(Error::invalid("evals must be deleted by either ID or filter"));
    }
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    if !view.meta().scheduler.pause_eval_broker {
        return Err(Error::invalid("eval broker is enabled; eval broker must be paused to delete evals"));
    }
    let mut wanted = eval_ids;
    if wanted.is_empty() {
        let read = Read { filter, namespace: None, per_page: 0, next_token: String::new(), ..call.read()? };
        let found = rows(&view, &read, Order::Id, view.evals().cloned().collect::<Vec<_>>())?;
        wanted = found.items.into_iter().map(|eval| eval.id).collect();
    }
    let find = |id: &String| view.eval(&ids::parse(id, MISSING)?).cloned().ok_or_else(|| Error::not_found(MISSING));
    let evals = wanted.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    let mut index = view.last_index();
    drop(view);
    for batch in evals.chunks(DELETED_AT_ONCE) {
        // The leader's broker learns of an evaluation's end, not of its removal.
        let live = batch.iter().filter(|eval| !eval.status.is_terminal());
        let canceled = live.map(|eval| Evaluation { status: EvalStatus::Canceled, ..Evaluation::clone(eval) });
        call.propose(Command::PutEvals(PutEvals { evals: canceled.collect() })).await?;
        let reap = Reap { evals: batch.iter().map(|eval| eval.id).collect(), ..Reap::default() };
        index = call.propose(Command::Reap(reap)).await?.index;
    }
    call.written(&EvalDeleteResponse { count: evals.len() as u64, index: index.0 }, index)
}

fn scope(read: &Read) -> Scope {
    match &read.namespace {
        Some(namespace) => Scope::Namespace(Table::Evals, namespace.clone()),
        None => Scope::Table(Table::Evals),
    }
}

/// Filters that have parameters of their own, besides the filter expression.
struct SimpleFilters {
    status: String,
    job: String,
}

impl SimpleFilters {
    fn from_params(params: &Params, read: &Read) -> Result<Self, Error> {
        let filters = Self { status: params.get("status").to_owned(), job: params.get("job").to_owned() };
        let given = !filters.status.is_empty() || !filters.job.is_empty();
        if given && !read.filter.is_empty() {
            return Err(Error::invalid("Filter expression cannot be used with other filter parameters"));
        }
        Ok(filters)
    }

    fn page(&self, view: &View, read: &Read) -> Result<Page<EvaluationShape>, Error> {
        let is_wanted = |eval: &&Arc<Evaluation>| {
            read.is_in(&eval.namespace)
                && (self.status.is_empty() || eval.status.as_str() == self.status)
                && (self.job.is_empty() || eval.job_id.as_str() == self.job)
        };
        if read.prefix.is_empty() {
            let evals = view.evals_by_creation(created_range(read, EvalId::from_uuid));
            return rows(view, read, Order::Created, evals.filter(is_wanted).cloned());
        }
        let (first, last) = ids::range(&read.prefix)?;
        let evals = view.evals_between(EvalId::from_uuid(first), EvalId::from_uuid(last));
        rows(view, read, Order::Id, evals.filter(is_wanted).cloned())
    }
}

/// A page of `evals`, which must be in `order`.
pub(crate) fn rows(
    view: &View,
    read: &Read,
    order: Order,
    evals: impl IntoIterator<Item = Arc<Evaluation>, IntoIter: DoubleEndedIterator>,
) -> Result<Page<EvaluationShape>, Error> {
    page(
        read,
        evals,
        &Rows {
            key: &|eval: &Arc<Evaluation>| order.key(eval.create_index, eval.id),
            full: &|eval| to_value(&shape_of(view, eval)),
            fields: field_names::<EvaluationShape>(),
            row: &|eval| shape_of(view, eval),
        },
    )
}

/// An evaluation with the parts that other records have. Nomad's `job run` follows the deployment that it names.
fn shape_of(view: &View, eval: &Evaluation) -> EvaluationShape {
    let mut shape = EvaluationShape::of(eval);
    if matches!(eval.trigger, Trigger::JobRegister | Trigger::JobScaling) && eval.outcome.is_some() {
        let key = eval.job_key();
        let lifetime = eval.create_index..=eval.modify_index;
        let started = view.deployments_of_job(&key).filter(|deployment| lifetime.contains(&deployment.create_index));
        let last = started
            .max_by_key(|deployment| deployment.create_index)
            .map(|deployment| deployment.id)
            .or(eval.deployment_id);
        shape.deployment_id = last.map(|id| id.to_string()).unwrap_or_default();
    }
    if eval.status == EvalStatus::Blocked
        && shape.failed_tg_allocs.is_empty()
        && let Some(outcome) = eval.previous.and_then(|id| view.eval(&id)?.outcome.as_ref())
    {
        shape.failed_tg_allocs = AllocMetric::by_group(&outcome.failed);
    }
    if !shape.failed_tg_allocs.is_empty()
        && let Some(job) = view.job(&eval.job_key()).filter(|job| job.job_modify_index <= eval.modify_index)
    {
        AllocMetric::add_asks(&mut shape.failed_tg_allocs, job);
    }
    shape
}

async fn read_evaluation(call: Call, id: String) -> Result<Response, Error> {
    let id: EvalId = ids::parse(&id, MISSING)?;
    let related = call.params.flag("related")?.unwrap_or(false);
    query::object(&call, &[Scope::Eval(id)], |view| {
        let eval = view.eval(&id).ok_or_else(|| Error::not_found(MISSING))?;
        let mut shape = shape_of(view, eval);
        if related {
            shape.related_evals = related_to(view, eval);
        }
        Ok(shape)
    })
    .await
}

/// The previous and next evaluations in the chain of `eval`, and its blocked evaluation.
fn related_to(view: &View, eval: &Evaluation) -> Vec<EvaluationStub> {
    let mut known = vec![eval.id];
    let mut found = Vec::new();
    let mut open = vec![eval.previous, eval.next, eval.blocked];
    while let Some(next) = open.pop() {
        let Some(other) = next.filter(|id| !known.contains(id)).and_then(|id| view.eval(&id)) else { continue };
        known.push(other.id);
        open.extend([other.previous, other.next, other.blocked]);
        found.push(EvaluationStub::of(other));
    }
    found
}

async fn allocations(call: Call, id: String) -> Result<Response, Error> {
    let id: EvalId = ids::parse(&id, MISSING)?;
    let parts = allocations::parts(&call)?;
    // Any plan may add allocations of this evaluation, so a blocking query waits for the whole table.
    query::list(&call, &[Scope::Table(Table::Allocs)], |view, read| {
        let job = view.eval(&id).map(|eval| eval.job_key());
        let of_job = job.iter().flat_map(|job| view.allocs_of_job(job));
        let placed: Vec<_> = of_job.filter(|alloc| alloc.eval_id == id).cloned().collect();
        allocations::stubs(view, read, Order::Id, placed, parts)
    })
    .await
}
