//! Scaling policies: the `scaling` blocks of all jobs, for autoscalers.

use std::sync::Arc;

use orch_api::ScalingPolicyListStub;
use orch_model::job::ScalingPolicy;

use crate::Response;
use crate::call::Call;
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::lenient::field_names;
use crate::list::{Key, Rows, page, to_value};
use crate::query;
use crate::route::{Access, Capability, Object, Route, text};

const SCOPES: [Scope; 1] = [Scope::Table(Table::Jobs)];

pub(crate) fn routes() -> Vec<Route> {
    const LIST: Access = Access::Namespace(&[Capability::ListScalingPolicies, Capability::ReadJob]);
    const READ: Access = Access::Object(Object::ScalingPolicy, &[Capability::ReadScalingPolicy, Capability::ReadJob]);
    vec![
        Route::get("/v1/scaling/policies", LIST, "List the scaling policies of jobs", all)
            .lists::<ScalingPolicyListStub>()
            .params(&[text("job", "Only those of this job"), text("type", "Only those of this type")]),
        Route::get("/v1/scaling/policy/{policy_id}", READ, "Read a scaling policy", read_scaling_policy)
            .reads::<ScalingPolicy>(),
    ]
}

/// The policies of the groups of all jobs that are not stopped, by ID.
pub(super) fn policies(view: &View, is_wanted: impl Fn(&orch_model::Job) -> bool) -> Vec<Arc<ScalingPolicy>> {
    let jobs = view.jobs().map(|row| &row.job).filter(|job| !job.stop && is_wanted(job));
    let of_job = |job: &Arc<orch_model::Job>| {
        let groups = job.task_groups.iter().filter_map(|group| Some((group, group.scaling.as_ref()?)));
        let policies = groups.map(|(group, policy)| ScalingPolicy {
            id: ScalingPolicy::id_of(&job.key(), &group.name),
            create_index: job.create_index,
            modify_index: job.job_modify_index,
            ..policy.clone()
        });
        policies.map(Arc::new).collect::<Vec<_>>()
    };
    let mut found: Vec<_> = jobs.flat_map(of_job).collect();
    found.sort_by(|a, b| a.id.cmp(&b.id));
    found
}

async fn all(call: Call) -> Result<Response, Error> {
    let (job, kind) = (call.params.get("job").to_owned(), call.params.get("type").to_owned());
    query::list(&call, &SCOPES, |view, read| {
        let mut found = policies(view, |candidate| {
            read.is_in(&candidate.namespace) && (job.is_empty() || candidate.id.as_str() == job)
        });
        found.retain(|policy| (kind.is_empty() || policy.r#type == kind) && policy.id.starts_with(&read.prefix));
        page(
            read,
            found,
            &Rows {
                key: &|policy: &Arc<ScalingPolicy>| Key::Text(policy.id.clone()),
                full: &|policy| to_value(&**policy),
                fields: field_names::<ScalingPolicy>(),
                row: &|policy| ScalingPolicyListStub::of(policy),
            },
        )
    })
    .await
}

async fn read_scaling_policy(call: Call, id: String) -> Result<Response, Error> {
    let read = call.read()?;
    query::object(&call, &SCOPES, |view| {
        let mut found = policies(view, |job| read.visible.includes(&job.namespace))
            .into_iter()
            .filter(|policy| policy.id.starts_with(&id));
        match (found.next(), found.next()) {
            (Some(policy), None) if !id.is_empty() => Ok((*policy).clone()),
            (Some(_), Some(_)) => Err(Error::invalid(format!("{id:?} is the beginning of several policy IDs"))),
            (Some(_) | None, _) => Err(Error::not_found("policy not found")),
        }
    })
    .await
}
