//! Searching the audit log of one agent, or those of all.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use http::Method;
use orch_api::Time;
use orch_api::audit::{AuditPage, AuditQuery, AuditRow};
use orch_model::node::NodeStatus;
use orch_node_api::calls::report::{self, CONCURRENT_NODES};
use orch_node_api::calls::{self, json_body};
use serde_json::json;

mod search;

use crate::Response;
use crate::agent::Agent;
use crate::call::Call;
use crate::control::Consistency;
use crate::error::{Error, Kind};
use crate::forward::{Answerer, for_agent};
use crate::protocol::params::Params;
use crate::route::{Access, Param, Route, flag, number, text};

const AGENT_PATH: &str = "/v1/client/audit";
const AGENT_TIMEOUT: Duration = search::MAX_DURATION.saturating_add(Duration::from_secs(3));
const DEFAULT_TAIL: u32 = 200;
const MAX_TAIL: u32 = 10_000;
const MAX_SEARCH_BYTES: usize = 1024;

const QUERY: [Param; 4] = [
    number("tail", "Number of requests; default: 200"),
    flag("writes", "Leave out the reads that were allowed"),
    text("search", "Only requests with all these words in their action, subject, path, token, address or outcome"),
    text("before", "Only requests before this time in RFC 3339"),
];
const NODE: Param = text("node_id", "ID of a node; default: this agent");

pub(crate) fn routes_of_every_agent() -> Vec<Route> {
    vec![
        Route::get("/v1/orch/audit", Access::Management, "Search the audit log of one agent, newest first", of_one)
            .of_every_agent()
            .params(&QUERY)
            .params(&[NODE, text("server_id", "ID or name of a server, or `leader`; default: this agent")])
            .answers::<Vec<AuditRow>>(),
    ]
}

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/orch/audit/all", Access::Management, "Search the audit logs of all agents", of_all)
            .params(&QUERY)
            .answers::<AuditPage>(),
    ]
}

pub(crate) fn routes_between_agents() -> Vec<Route> {
    vec![
        Route::put(AGENT_PATH, Access::Agents, "Search the audit log of an agent", for_server)
            .params(&[NODE, text("server_id", "ID of a server")])
            .takes::<AuditQuery>()
            .answers::<AuditPage>(),
    ]
}

fn parse(params: &Params) -> Result<AuditQuery, Error> {
    let before = serde_json::from_value(json!(params.get("before")));
    let query = AuditQuery {
        search: params.get("search").to_owned(),
        writes: params.flag("writes")?.unwrap_or(false),
        before: before.map_err(|_| Error::invalid("before must be a time such as 2030-01-02T03:04:05Z"))?,
        tail: params.number("tail")?.unwrap_or(DEFAULT_TAIL).min(MAX_TAIL),
    };
    if query.search.len() > MAX_SEARCH_BYTES {
        return Err(Error::invalid(format!("search is longer than {MAX_SEARCH_BYTES} bytes")));
    }
    Ok(query)
}

async fn search_here(agent: &Agent, query: AuditQuery) -> Result<AuditPage, Error> {
    let name = agent.info.name.clone();
    let Some(path) = agent.audit.as_ref().map(|trail| trail.log.path().to_owned()) else {
        return Ok(AuditPage { without_log: vec![name], ..AuditPage::default() });
    };
    let searched = tokio::task::spawn_blocking(move || search::search(&path, &name, &query)).await;
    let page = searched.unwrap_or_else(|error| Err(std::io::Error::other(error)));
    page.map_err(|error| Error::internal(format!("cannot read the audit log: {error}")))
}

async fn of_one(call: Call) -> Result<Response, Error> {
    let query = parse(&call.params)?;
    let call = match for_agent(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let page = search_here(&call.agent, query).await?;
    if page.searched.is_empty() {
        let message = "this agent has no audit log: add `audit { enabled = true }` to its configuration";
        return Err(Error::new(Kind::NotImplemented, message));
    }
    call.answer(&page.rows)
}

async fn for_server(call: Call) -> Result<Response, Error> {
    let mut call = match for_agent(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let query = call.json().await?;
    call.answer(&search_here(&call.agent, query).await?)
}

/// The name of an agent, and its page if it has answered.
type AgentAnswer = (String, Option<AuditPage>);

async fn of_all(call: Call) -> Result<Response, Error> {
    let query = parse(&call.params)?;
    let control = call.agent.control()?;
    let own = search_here(&call.agent, query.clone()).map(|page| (call.agent.info.name.clone(), page.ok()));
    let mut questions: Vec<BoxFuture<'_, AgentAnswer>> = vec![own.boxed()];
    let region = format!(".{}", call.agent.info.region);
    for server in control.raft_configuration(Consistency::Stale).await?.servers {
        if server.id == control.server_id() {
            continue;
        }
        let request = calls::request(Method::PUT, AGENT_PATH, json_body(&query)?)?;
        let name = server.node.strip_suffix(&region).unwrap_or(&server.node).to_owned();
        let ask = async move { report::read(control.server_http(&server.address, request), AGENT_TIMEOUT).await.ok() };
        questions.push(ask.map(|page| (name, page)).boxed());
    }
    let nodes: Vec<_> = control.view(Consistency::Stale).await?.nodes().cloned().collect();
    for node in nodes {
        let body = json_body(&query)?;
        let ask = async move {
            let page = match node.status {
                NodeStatus::Ready | NodeStatus::Initializing => {
                    report::ask_node(&**control, node.id, Method::PUT, AGENT_PATH, body, AGENT_TIMEOUT).await
                }
                NodeStatus::Down | NodeStatus::Disconnected => None,
            };
            (node.described.name.clone(), page)
        };
        questions.push(ask.boxed());
    }
    let mut all = AuditPage::default();
    let mut answers = stream::iter(questions).buffer_unordered(CONCURRENT_NODES);
    while let Some(answer) = answers.next().await {
        merge(&mut all, answer, query.tail as usize);
    }
    for names in [&mut all.searched, &mut all.without_log, &mut all.silent] {
        // An agent that is a server and a client was asked twice.
        names.sort();
        names.dedup();
    }
    call.answer(&all)
}

fn merge(all: &mut AuditPage, (agent, page): AgentAnswer, tail: usize) {
    let Some(page) = page else { return all.silent.push(agent) };
    // A node cannot speak for another agent.
    all.rows.extend(page.rows.into_iter().map(|row| AuditRow { agent: agent.clone(), ..row }));
    if page.searched.is_empty() {
        all.without_log.push(agent)
    } else {
        all.searched.push(agent)
    }
    all.next = Time(all.next.0.max(page.next.0));
    // Older requests belong on the next page, where those of all agents are known.
    let mut known = BTreeSet::new();
    all.rows.retain(|row| row.time.0 >= all.next.0 && known.insert(row.id.clone()));
    all.rows.sort_by_key(|row| Reverse(row.time.0));
    if all.rows.len() > tail {
        all.rows.truncate(tail);
        all.next = all.rows.last().map_or(all.next, |oldest| oldest.time);
    }
}

#[cfg(test)]
mod tests {
    use orch_model::Timestamp;

    use super::*;

    fn answer(agent: &str, times: &[i64], next: i64) -> AgentAnswer {
        let row = |time: &i64| AuditRow { id: time.to_string(), time: Time(Timestamp(*time)), ..AuditRow::default() };
        let rows = times.iter().map(row).collect();
        let page = AuditPage { rows, next: Time(Timestamp(next)), searched: vec![agent.into()], ..Default::default() };
        (agent.into(), Some(page))
    }

    fn merged(answers: Vec<AgentAnswer>, tail: usize) -> (Vec<i64>, i64) {
        let mut all = AuditPage::default();
        answers.into_iter().for_each(|answer| merge(&mut all, answer, tail));
        (all.rows.iter().map(|row| row.time.0.0).collect(), all.next.0.0)
    }

    #[test]
    fn a_page_ends_where_the_first_agent_has_stopped_and_repeats_no_record() {
        let answers = || vec![answer("a", &[9, 2], 0), answer("b", &[8, 5], 4), answer("b", &[8, 5], 4)];
        assert_eq!(merged(answers(), 10), (vec![9, 8, 5], 4));
        assert_eq!(merged(answers(), 2), (vec![9, 8], 8));
        assert_eq!(merged(vec![answer("a", &[9, 2], 0)], 2), (vec![9, 2], 0));
    }
}
