//! The versions of a job: list, diff, revert, stability.

use std::sync::Arc;

use orch_api::job::{
    JobRegisterResponse, JobRevertRequest, JobStabilityRequest, JobStabilityResponse, JobSubmitter, JobTagResponse,
    JobVersionsResponse, TagVersionRequest,
};
use orch_model::diff::{self, JobDiff};
use orch_model::{Job, JobKey};
use orch_state::{Command, Submitter, commands};

use super::{admission, jobs};
use crate::Response;
use crate::call::write::new_eval_id;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::{Consistency, Scope, Table, View};
use crate::error::Error;
use crate::forward::region_rollout;
use crate::route::{Access, Capability, Route, flag, number, text};

pub(crate) fn routes() -> Vec<Route> {
    const REVERT: Access = Access::Namespace(&[Capability::SubmitJob, Capability::RevertJob]);
    const TAG: Access = Access::Namespace(&[Capability::SubmitJob, Capability::TagJobVersion]);
    const STABLE: Access = Access::Namespace(&[Capability::SubmitJob, Capability::StableJob]);
    vec![
        Route::get("/v1/job/{job_id*}/versions", Access::READ_JOB, "List the versions of a job, newest first", all)
            .reads::<JobVersionsResponse>()
            .params(&[
                flag("diffs", "Include the differences from the previous version"),
                number("diff_version", "Compare with this version instead"),
                text("diff_tag", "Compare with the version that has this tag instead"),
            ]),
        Route::put("/v1/job/{job_id*}/revert", REVERT, "Return to an earlier version of a job", revert)
            .takes::<JobRevertRequest>()
            .answers::<JobRegisterResponse>(),
        Route::put("/v1/job/{job_id*}/stable", STABLE, "Mark a version of a job as stable", stable)
            .takes::<JobStabilityRequest>()
            .answers::<JobStabilityResponse>(),
        // A path has one parameter: here it holds `JOB/versions/NAME`.
        Route::put(
            "/v1/job/{job_versions_name*}/tag",
            TAG,
            "Name a version of a job: /v1/job/JOB/versions/NAME/tag",
            tag,
        )
        .takes::<TagVersionRequest>()
        .answers::<JobTagResponse>(),
        Route::delete("/v1/job/{job_versions_name*}/tag", TAG, "Remove the name of a version", untag)
            .answers::<JobTagResponse>(),
    ]
}

async fn all(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let with_diffs = call.params.flag("diffs")?.unwrap_or(false);
    let against = diff_base(&call)?;
    let scopes = [Scope::Job(Table::Jobs, key.clone())];
    query::enveloped(&call, &scopes, |view, meta| {
        let versions = newest_first(view, &key);
        if versions.is_empty() {
            return Err(Error::not_found("job versions not found: job not found"));
        }
        let diffs = if with_diffs { version_diffs(&versions, &against)? } else { Vec::new() };
        Ok(JobVersionsResponse {
            submitters: versions.iter().filter_map(|job| submitter(view, job)).collect(),
            versions: versions.iter().map(|job| Arc::new(jobs::read_back(view, Job::clone(job)))).collect(),
            diffs,
            index: meta.index.0,
            last_contact: meta.last_contact_nanos(),
            known_leader: meta.known_leader,
            next_token: String::new(),
        })
    })
    .await
}

fn submitter(view: &View, job: &Job) -> Option<(String, JobSubmitter)> {
    let Submitter { name, accessor } = view.submission(&job.version_key())?.submitter.clone()?;
    let accessor_id = accessor.map(|id| id.to_string()).unwrap_or_default();
    Some((job.version.to_string(), JobSubmitter { name, accessor_id }))
}

/// The retained versions of a job, newest first.
fn newest_first(view: &View, key: &JobKey) -> Vec<Arc<Job>> {
    let mut versions: Vec<_> = view.job_versions(key).cloned().collect();
    // Stored versions keep the status and modify index of their registration. The job's row has the current ones.
    if let (Some(last), Some(row)) = (versions.last_mut(), view.job_row(key)) {
        *last = Arc::new(row.to_job());
    }
    versions.reverse();
    versions
}

/// The version that a version is compared with.
enum DiffBase {
    /// The one before it.
    Previous,
    Version(u64),
    Tag(String),
}

fn diff_base(call: &Call) -> Result<DiffBase, Error> {
    let tag = call.params.get("diff_tag");
    Ok(match call.params.number("diff_version")? {
        Some(version) => DiffBase::Version(version),
        None if !tag.is_empty() => DiffBase::Tag(tag.to_owned()),
        None => DiffBase::Previous,
    })
}

fn version_diffs(versions: &[Arc<Job>], against: &DiffBase) -> Result<Vec<JobDiff>, Error> {
    let find = |wanted: &dyn Fn(&Job) -> bool, missing: String| {
        versions.iter().find(|job| wanted(job)).ok_or_else(|| Error::not_found(missing))
    };
    let base = match against {
        DiffBase::Previous => {
            let pairs = versions.iter().zip(versions.iter().skip(1));
            return Ok(pairs.map(|(new, old)| diff::diff(Some(old), new)).collect());
        }
        DiffBase::Version(version) => find(&|job| job.version == *version, format!("version {version} not found"))?,
        DiffBase::Tag(tag) => find(
            &|job| job.version_tag.as_ref().is_some_and(|given| given.name == *tag),
            format!("tag {tag:?} not found"),
        )?,
    };
    Ok(versions.iter().map(|new| diff::diff(Some(base), new)).collect())
}

async fn revert(mut call: Call, id: String) -> Result<Response, Error> {
    let request: JobRevertRequest = call.json().await?;
    jobs::same_id(&request.job_id, &id)?;
    let key = jobs::key(&call, &id);
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    if let Some(version) = view.job_versions(&key).find(|job| job.version == request.job_version) {
        admission::permit_use_of_nodes(&call, version)?;
        if let Some(risk) = orch_admission::risks::added_by_revert(&view, version).first() {
            return Err(Error::invalid(risk.error.to_string()));
        }
    }
    drop(view);
    let command = commands::RevertJob {
        key: key.clone(),
        to_version: request.job_version,
        enforce_prior: request.enforce_prior_version,
        eval_id: new_eval_id(),
        submitter: call.submitter().await?,
    };
    let written = call.write_job(Command::RevertJob(command)).await.map_err(Error::about_job)?;
    region_rollout::withdraw(&call, key).await?;
    jobs::registered(&call, &written, String::new())
}

async fn stable(mut call: Call, id: String) -> Result<Response, Error> {
    let request: JobStabilityRequest = call.json().await?;
    jobs::same_id(&request.job_id, &id)?;
    let version = request.job_version;
    let stable = request.stable;
    let command = commands::SetJobStability { key: jobs::key(&call, &id), version, stable };
    let index = call.propose(Command::SetJobStability(command)).await?.index;
    call.written(&JobStabilityResponse { index: index.0 }, index)
}

async fn tag(mut call: Call, path: String) -> Result<Response, Error> {
    let TagVersionRequest { version, description } = call.json_if_any().await?.unwrap_or_default();
    let tag = commands::NewVersionTag { version, description: description.clone() };
    write_tag(&call, &path, Some(tag), description).await
}

async fn untag(call: Call, path: String) -> Result<Response, Error> {
    write_tag(&call, &path, None, String::new()).await
}

async fn write_tag(
    call: &Call,
    path: &str,
    tag: Option<commands::NewVersionTag>,
    description: String,
) -> Result<Response, Error> {
    let Some((id, name)) = path.rsplit_once("/versions/").filter(|(id, name)| !id.is_empty() && !name.is_empty())
    else {
        return Err(Error::invalid("the path must be /v1/job/JOB/versions/NAME/tag"));
    };
    let tagged_time = if tag.is_some() { now().0 } else { 0 };
    let command = commands::TagJobVersion { key: jobs::key(call, id), name: name.to_owned(), tag };
    let index = call.propose(Command::TagJobVersion(command)).await?.index;
    call.written(
        &JobTagResponse {
            name: name.to_owned(),
            description,
            tagged_time,
            index: index.0,
            ..JobTagResponse::default()
        },
        index,
    )
}
