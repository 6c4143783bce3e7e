//! The past usage of tasks beside their reservations.

use orch_api::sizing::TaskSize;
use orch_api::usage::UsageHistoryQuery;
use orch_autoscaler::sizing::{Assessment, Effort, Inquiry};
use orch_model::JobKey;
use orch_model::sizing::JobHistory;
use orch_node_api::calls::usage_history;

use super::jobs;
use crate::call::Call;
use crate::clock::now;
use crate::error::Error;
use crate::forward::{Routed, for_node};
use crate::route::{Access, Route, flag, text};
use crate::{Consistency, Response};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/orch/job/{job_id*}/sizes",
            Access::READ_JOB,
            "Compare the usage of a job's tasks with their reservations",
            job_sizes,
        )
        .params(&[flag("hints", "Only rows with a hint or a recommendation; fewer nodes are asked")])
        .answers::<Vec<TaskSize>>(),
    ]
}

pub(crate) fn routes_between_agents() -> Vec<Route> {
    vec![
        Route::put(usage_history::PATH, Access::Agents, "Read the past usage of jobs on a node", node_histories)
            .params(&[text("node_id", "ID of the node")])
            .takes::<UsageHistoryQuery>()
            .answers::<Vec<JobHistory>>(),
    ]
}

async fn job_sizes(call: Call, id: String) -> Result<Response, Error> {
    let control = call.agent.control()?;
    let only_hints = call.params.flag("hints")?.unwrap_or(false);
    let view = control.view(Consistency::Stale).await?;
    let job = view.job(&jobs::key(&call, &id)).ok_or_else(jobs::not_found)?;
    let effort = if only_hints { Effort::QUICK } else { Effort::THOROUGH };
    let mut inquiry = Inquiry::new(&view, &[job], now(), effort);
    let questions = inquiry.questions();
    usage_history::collect(&**control, questions, effort.timeout, &mut |node, answer| inquiry.add(node, answer)).await;
    let mut sizes: Vec<_> = inquiry.assessments().map(|assessment| size(&assessment)).collect();
    if only_hints {
        sizes.retain(|size| !size.hint.is_empty() || size.recommendation.is_some());
        // The leader decides with more data.
        sizes.iter_mut().for_each(|size| size.decision.clear());
    } else if call.agent.info.admission.metric_sources.is_none() {
        for size in sizes.iter_mut().filter(|size| !size.decision.is_empty()) {
            "Is not followed: the autoscaler is disabled".clone_into(&mut size.decision);
        }
    }
    call.answer(&sizes)
}

fn size(assessment: &Assessment<'_>) -> TaskSize {
    TaskSize {
        group: assessment.group.to_owned(),
        task: assessment.task.name.clone(),
        resource: assessment.resource,
        reserved: assessment.reserved,
        stats: assessment.stats(),
        observed: assessment.observed,
        hint: assessment.hint().unwrap_or_default(),
        decision: assessment.decision().unwrap_or_default(),
        recommendation: assessment.stored.filter(|row| !row.is_dismissed).map(|row| row.recommendation.clone()),
    }
}

async fn node_histories(call: Call) -> Result<Response, Error> {
    match for_node(call).await? {
        Routed::Local(local, mut call) => {
            let query: UsageHistoryQuery = call.json().await?;
            let keys = query.jobs.iter().flat_map(|(namespace, ids)| {
                ids.iter().map(|id| JobKey::new(&namespace.as_str().into(), &id.as_str().into()))
            });
            call.answer(&keys.filter_map(|key| local.usage_history(&key)).collect::<Vec<_>>())
        }
        Routed::Forwarded(response) => Ok(response),
    }
}
