//! Scaling policies: the `scaling` blocks of all jobs, for autoscalers.

use std::sync::Arc;

use orch_api::ScalingPolicyListStub;
use orch_model::job::ScalingPolicy;

use crate::Response;
use crate::call::{Call, query};
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Access, Capability, Object, Route, text};

const SCOPES: [Scope; 1] = [Scope::Table(Table::Jobs)];

pub(crate) fn routes() -> Vec<Route> {
    const LIST: Access = Access::Namespace(&[Capability::ListScalingPolicies, Capability::ReadJob]);
    const READ: Access = Access::Object(Object::ScalingPolicy, &[Capability::ReadScalingPolicy, Capability::ReadJob]);
    vec![
        Route::get("/v1/scaling/policies", LIST, "List the scaling policies of jobs", all)
            .lists::<ScalingPolicyListStub>()
            .params(&[
                text("job", "Only those of this job"),
                text("type", "Only those whose type begins with this: `horizontal`, `vertical_cpu`, `vertical_mem`"),
            ]),
        Route::get("/v1/scaling/policy/{policy_id}", READ, "Read a scaling policy", read_scaling_policy)
            .reads::<ScalingPolicy>(),
    ]
}

/// The policies of the groups and tasks of all jobs that are not stopped, by ID.
pub(super) fn policies(view: &View, is_wanted: impl Fn(&orch_model::Job) -> bool) -> Vec<Arc<ScalingPolicy>> {
    let jobs = view.jobs().map(|row| &row.job).filter(|job| !job.stop && is_wanted(job));
    let mut found = Vec::new();
    for job in jobs {
        let key = job.key();
        let create_index = job.create_index;
        let modify_index = job.job_modify_index;
        let listed = |policy: &ScalingPolicy, id| {
            // Nomad's command line cannot read a bound of `null`.
            let min = policy.min.or(Some(0));
            let max = policy.max.or(Some(0));
            Arc::new(ScalingPolicy { id, min, max, create_index, modify_index, ..policy.clone() })
        };
        for group in &job.task_groups {
            found.extend(group.scaling.iter().map(|policy| listed(policy, ScalingPolicy::id_of(&key, &group.name))));
            // The usage of a child counts for the policy of its parent.
            for task in group.tasks.iter().filter(|_| job.parent_id.is_empty()) {
                found.extend(
                    task.scaling_policies
                        .iter()
                        .map(|policy| listed(policy, policy.id_in_task(&key, &group.name, &task.name))),
                );
            }
        }
    }
    found.sort_by(|a, b| a.id.cmp(&b.id));
    found
}

async fn all(call: Call) -> Result<Response, Error> {
    let job = call.params.get("job").to_owned();
    let kind = call.params.get("type").to_owned();
    query::list(&call, &SCOPES, |view, read| {
        let mut found = policies(view, |candidate| {
            read.is_in(&candidate.namespace) && (job.is_empty() || candidate.id.as_str() == job)
        });
        found.retain(|policy| policy.r#type.starts_with(&kind) && policy.id.starts_with(&read.prefix));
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
