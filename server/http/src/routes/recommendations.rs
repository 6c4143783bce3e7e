//! Recommendations for the CPU and memory of tasks: listing, submitting, applying, dismissing.

use std::collections::{BTreeMap, BTreeSet};

use orch_api::sizing::{
    Recommendation, RecommendationApplyRequest, RecommendationApplyResponse, RecommendationRequest, ResizeFailure,
    ResizedJob,
};
use orch_autoscaler::sizing::LargestNode;
use orch_model::{Job, JobKey, StateIndex};
use orch_state::commands::ChangeRecommendations;
use orch_state::{Command, State, Submission};
use uuid::Uuid;

use super::{admission, jobs};
use crate::Response;
use crate::call::write::new_eval_id;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table};
use crate::error::Error;
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Access, Capability, Object, Route, text};

const SCOPES: [Scope; 1] = [Scope::Table(Table::Recommendations)];

pub(super) const READ: &[Capability] = &[Capability::ReadJob, Capability::SubmitRecommendation, Capability::SubmitJob];

/// Limit on `Meta` and `Stats` together, as JSON.
const MAX_NOTES_BYTES: usize = 16 << 10;

/// Limit on the IDs of one request.
const MAX_IDS: usize = 1000;

pub(crate) fn routes() -> Vec<Route> {
    const WRITE: Access = Access::Body(&[Capability::SubmitRecommendation, Capability::SubmitJob]);
    vec![
        Route::get(
            "/v1/recommendations",
            Access::Namespace(READ),
            "List recommendations for the resources of tasks",
            list,
        )
        .lists::<Recommendation>()
        .params(&[
            text("job", "Only those of this job"),
            text("group", "Only those of this group"),
            text("task", "Only those of this task"),
        ]),
        Route::get(
            "/v1/recommendation/{recommendation_id}",
            Access::Object(Object::Recommendation, READ),
            "Read a recommendation",
            read,
        )
        .reads::<Recommendation>(),
        Route::put("/v1/recommendation", WRITE, "Create or replace a recommendation", submit)
            .takes::<RecommendationRequest>()
            .answers::<Recommendation>(),
        Route::put(
            "/v1/recommendations/apply",
            WRITE,
            "Dismiss recommendations, or apply them, which needs `submit-job`",
            apply,
        )
        .takes::<RecommendationApplyRequest>()
        .answers::<RecommendationApplyResponse>(),
    ]
}

async fn list(call: Call) -> Result<Response, Error> {
    let matches = |name, value: &str| ["", value].contains(&call.params.get(name));
    query::list(&call, &SCOPES, |view, read| {
        let visible = view.recommendations().filter(|recommendation| {
            read.is_in(&recommendation.namespace) && recommendation.id.starts_with(&read.prefix)
        });
        let mut found: Vec<_> = visible
            .filter(|recommendation| {
                matches("job", recommendation.job_id.as_str())
                    && matches("group", &recommendation.group)
                    && matches("task", &recommendation.task)
            })
            .collect();
        found.sort_by_key(|recommendation| &recommendation.id);
        let rows = Rows {
            key: &|recommendation: &&Recommendation| Key::Text(recommendation.id.clone()),
            full: &|recommendation| to_value(*recommendation),
            fields: field_names::<Recommendation>(),
            row: &|recommendation| Recommendation::clone(recommendation),
        };
        page(read, found, &rows)
    })
    .await
}

async fn read(call: Call, id: String) -> Result<Response, Error> {
    query::object(&call, &SCOPES, |view| {
        view.recommendations().find(|recommendation| recommendation.id == id).cloned().ok_or_else(|| not_found(&id))
    })
    .await
}

fn not_found(id: &str) -> Error {
    Error::not_found(format!("recommendation {id:?} not found"))
}

async fn submit(mut call: Call) -> Result<Response, Error> {
    let RecommendationRequest {
        namespace,
        job_id,
        job_version,
        group,
        task,
        resource,
        value,
        meta,
        stats,
        enforce_version,
    } = call.json().await?;
    let namespace = if namespace.is_empty() { call.params.namespace() } else { namespace.as_str().into() };
    call.permit(&namespace)?;
    let resource = resource.ok_or_else(|| Error::invalid("Resource must be CPU or MemoryMB"))?;
    let bytes = serde_json::json!(meta).to_string().len() + serde_json::json!(stats).to_string().len();
    if bytes > MAX_NOTES_BYTES {
        return Err(Error::invalid(format!("Meta and Stats have {bytes} bytes; the limit is {MAX_NOTES_BYTES}")));
    }
    let id = Uuid::new_v4().to_string();
    let job_id = job_id.as_str().into();
    let new = Recommendation {
        id,
        namespace,
        job_id,
        job_version,
        group,
        task,
        resource,
        value,
        meta,
        stats,
        enforce_version,
        ..Recommendation::default()
    };
    let index = change(&call, ChangeRecommendations::Put(Box::new(new.clone()))).await?;
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let mut stored = view.recommendations_of(&new.job_key()).iter().map(|row| &row.recommendation);
    // A new version of the job may have removed it since.
    call.written(stored.find(|recommendation| recommendation.target() == new.target()).unwrap_or(&new), index)
}

async fn change(call: &Call, change: ChangeRecommendations) -> Result<StateIndex, Error> {
    Ok(call.propose(Command::ChangeRecommendations(change)).await?.index)
}

/// Changes nothing unless all IDs exist and are permitted.
async fn apply(mut call: Call) -> Result<Response, Error> {
    let request: RecommendationApplyRequest = call.json().await?;
    call.permit_some_namespace()?;
    let count = request.apply.len() + request.dismiss.len();
    if !(1..=MAX_IDS).contains(&count) {
        return Err(Error::invalid(format!("Apply and Dismiss have {count} IDs; they need 1 to {MAX_IDS}")));
    }
    if let Some(id) = request.apply.iter().find(|id| request.dismiss.contains(id)) {
        return Err(Error::invalid(format!("recommendation {id:?} cannot be both applied and dismissed")));
    }
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let applied = by_job(&call, &view, &request.apply)?;
    let dismissed = by_job(&call, &view, &request.dismiss)?;
    for job in applied.keys() {
        call.require(job.namespace.as_str(), &[Capability::SubmitJob])?;
    }
    let mut response = RecommendationApplyResponse::default();
    let mut index = view.last_index();
    for (job, chosen) in dismissed {
        index = change(&call, ChangeRecommendations::Dismiss { job, ids: ids(&chosen) }).await?;
    }
    for (key, chosen) in applied {
        match resize(&call, &view, view.job(&key).ok_or_else(jobs::not_found)?, &chosen).await {
            Ok(resized) => {
                index = StateIndex(resized.eval_create_index);
                response.updated_jobs.push(resized);
            }
            Err(error) => response.errors.push(ResizeFailure {
                namespace: key.namespace.to_string(),
                job_id: key.job_id.to_string(),
                recommendations: ids(&chosen),
                error: error.to_string(),
            }),
        }
    }
    call.written(&response, index)
}

fn by_job<'s>(
    call: &Call,
    state: &'s State,
    ids: &[String],
) -> Result<BTreeMap<JobKey, Vec<&'s Recommendation>>, Error> {
    let mut missing = BTreeSet::from_iter(ids);
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for recommendation in state.recommendations().filter(|recommendation| missing.remove(&recommendation.id)) {
        call.permit(&recommendation.namespace)?;
        found.entry(recommendation.job_key()).or_default().push(recommendation);
    }
    missing.first().map_or(Ok(found), |id| Err(not_found(id)))
}

fn ids(recommendations: &[&Recommendation]) -> Vec<String> {
    recommendations.iter().map(|recommendation| recommendation.id.clone()).collect()
}

/// Registers the job with new resources, which also removes the recommendations.
async fn resize(call: &Call, state: &State, stored: &Job, chosen: &[&Recommendation]) -> Result<ResizedJob, Error> {
    let mut job = Job { version_tag: None, ..stored.clone() };
    chosen.iter().for_each(|recommendation| recommendation.apply_to(&mut job));
    let mut admitted = admission::admit(call, job).await?;
    let job = admitted.job();
    let shortfall = |recommendation: &&Recommendation| {
        LargestNode::find(state, job, recommendation.resource)?.shortfall(job.group(&recommendation.group)?)
    };
    let shortfalls: BTreeSet<_> = chosen.iter().filter_map(shortfall).collect();
    let waits = shortfalls.iter().map(|shortfall| format!("the new version waits for a larger node: {shortfall}"));
    admitted.report.warnings.extend(waits);
    let warnings = admitted.report.warnings_text();
    let mut command = admitted.into_command(new_eval_id());
    command.enforce_index = Some(stored.job_modify_index);
    // The autoscaler changes counts without a new version.
    command.preserve_counts = true;
    // As after scaling, the text stays although it has the old figures.
    let text = state.submission(&stored.version_key()).filter(|text| !text.lacks_source());
    command.submission = text.map(|text| Submission { submitter: None, ..Submission::clone(text) });
    if let Some(submitter) = call.submitter().await? {
        command.submission.get_or_insert_default().submitter = Some(submitter);
    }
    let written = call.write_job(Command::RegisterJob(Box::new(command))).await?;
    if written.job_modify_index == stored.job_modify_index {
        // The job had these values already, so no version was written.
        change(call, ChangeRecommendations::Dismiss { job: stored.key(), ids: ids(chosen) }).await?;
    }
    Ok(ResizedJob {
        namespace: stored.namespace.to_string(),
        job_id: stored.id.to_string(),
        job_modify_index: written.job_modify_index.0,
        eval_id: written.eval_id.map(|id| id.to_string()).unwrap_or_default(),
        eval_create_index: written.index.0,
        warnings,
        recommendations: ids(chosen),
    })
}
