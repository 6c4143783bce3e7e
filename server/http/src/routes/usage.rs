//! CPU and memory in use, and the traffic of services.

use orch_api::usage::{NodeUsageReport, TrafficRow, UsageRow};
use orch_model::{AllocId, Namespace};

use crate::Response;
use crate::caches::usage_survey::{NODE_PATH, Survey, Used};
use crate::call::Call;
use crate::error::Error;
use crate::forward::{Routed, for_node};
use crate::protocol::ids;
use crate::protocol::params::Read;
use crate::route::{Access, Level, Route, text};

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Any(&[Access::READ_JOB, Access::Node(Level::Read)]);
    vec![
        Route::get("/v1/orch/usage", READ, "Read the CPU and memory that allocations use now", usage)
            .params(&[
                text("by", "`job` (default), `node` or `allocation`"),
                text("job", "With `by=job`: only this job; may be repeated"),
                text("alloc", "With `by=allocation`: a full ID; may be repeated"),
            ])
            .answers::<Vec<UsageRow>>(),
        Route::get(
            "/v1/orch/traffic",
            Access::READ_JOB,
            "Read rate, errors and latency of requests to services",
            traffic,
        )
        .params(&[text("service", "Only this service")])
        .answers::<Vec<TrafficRow>>(),
    ]
}

pub(crate) fn routes_between_agents() -> Vec<Route> {
    vec![
        Route::get(NODE_PATH, Access::Agents, "Measure the allocations of a node", node_report)
            .params(&[text("node_id", "ID of the node")])
            .answers::<NodeUsageReport>(),
    ]
}

async fn usage(call: Call) -> Result<Response, Error> {
    let rows = match call.params.get("by") {
        "" | "job" => by_job,
        "allocation" => by_alloc,
        "node" if call.acl().allows_node(Level::Read) => by_node,
        "node" => return Err(call.lacks(Access::Node(Level::Read))),
        other => return Err(Error::invalid(format!("Invalid by {other:?}: use job, node or allocation"))),
    };
    let survey = call.usage.current(call.agent.control()?).await?;
    call.answer(&rows(&call, &call.read()?, &survey)?)
}

fn by_job(call: &Call, read: &Read, survey: &Survey) -> Result<Vec<UsageRow>, Error> {
    let named: std::collections::BTreeSet<_> = call.params.all("job").collect();
    let jobs = survey.jobs.iter().filter(|(key, _)| named.is_empty() || named.contains(key.job_id.as_str()));
    let visible = jobs.filter(|(key, _)| read.is_in(&key.namespace));
    Ok(visible.map(|(key, used)| row(key.job_id.to_string(), Some(&key.namespace), *used)).collect())
}

fn by_alloc(call: &Call, read: &Read, survey: &Survey) -> Result<Vec<UsageRow>, Error> {
    let mut rows = Vec::new();
    for id in call.params.all("alloc") {
        let found = survey.allocs.get(&ids::parse::<AllocId>(id, super::allocations::MISSING)?);
        let visible = found.filter(|(namespace, _)| read.is_in(namespace));
        rows.extend(visible.map(|(namespace, used)| row(id.to_owned(), Some(namespace), *used)));
    }
    Ok(rows)
}

/// As the reserved amounts of the overview, the sums include all namespaces that the caller may read.
fn by_node(_: &Call, read: &Read, survey: &Survey) -> Result<Vec<UsageRow>, Error> {
    let rows = survey.nodes.iter().map(|(id, namespaces)| {
        let mut sum = Used::default();
        namespaces.iter().filter(|(namespace, _)| read.visible.includes(namespace)).for_each(|(_, used)| sum += *used);
        let (size, free) = survey.disks.get(id).copied().unwrap_or_default();
        UsageRow { disk_mb: size >> 20, disk_free_mb: free >> 20, ..row(id.to_string(), None, sum) }
    });
    Ok(rows.collect())
}

fn row(id: String, namespace: Option<&Namespace>, used: Used) -> UsageRow {
    let namespace = namespace.map(Namespace::to_string).unwrap_or_default();
    UsageRow { id, namespace, cpu: used.mhz, memory_mb: used.bytes.div_ceil(1 << 20), ..UsageRow::default() }
}

async fn traffic(call: Call) -> Result<Response, Error> {
    let survey = call.usage.current(call.agent.control()?).await?;
    let read = call.read()?;
    let service = call.params.get("service");
    let is_wanted = |row: &&TrafficRow| {
        (service.is_empty() || row.service == service) && read.is_in(&Namespace::new(row.namespace.as_str()))
    };
    call.answer(&survey.traffic.iter().filter(is_wanted).cloned().collect::<Vec<_>>())
}

async fn node_report(call: Call) -> Result<Response, Error> {
    match for_node(call).await? {
        Routed::Local(local, call) => {
            let report = local.usage().await;
            call.answer(&report)
        }
        Routed::Forwarded(response) => Ok(response),
    }
}
