//! The merged log of a job: its route, the route on which nodes answer for their part, and the one for purges.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use http::{HeaderValue, Method, header};
use orch_api::Time;
use orch_api::job_logs::{JobLogLine, LogCursor, LoggedJob, MAX_TAIL, NodeLogLine, NodeLogQuery, PurgeCheck};
use orch_go_syntax::regexp;
use orch_model::{JobKey, Nanos, StateIndex};
use orch_node_api::job_logs::LineFilter;
use orch_state::State;
use regex::{Regex, RegexBuilder};
use serde_json::json;

mod merge;
mod node_reader;

use self::merge::MergedLog;
use self::node_reader::NODE_PATH;
use super::workload::permitted_node;
use crate::call::Call;
use crate::clock::now;
use crate::control::Consistency;
use crate::error::Error;
use crate::forward::{Routed, for_node};
use crate::local::LocalNode;
use crate::protocol::params::{self, Params};
use crate::route::{Access, Capability, Param, Route, STALE, flag, number, text};
use crate::{Body, Response, limits};

pub(super) const PATH: &str = "/v1/orch/job-logs";
pub(super) const READ_LOGS: Access = Access::Namespace(&[Capability::ReadLogs, Capability::ReadFs]);
pub(super) const PARAMS: [Param; 10] = [
    text("job", "ID of the job; its children are included"),
    text("group", "Only this group"),
    text("task", "Only this task"),
    text("alloc", "Only allocations whose ID starts with this"),
    text("type", "`stdout` or `stderr`; default: both"),
    text("since", "Only lines since then: a duration such as `10m` or `7d`, or a time in RFC 3339"),
    text("grep", "Only lines that this regular expression matches"),
    number("tail", "Number of past lines; default: 1,000"),
    flag("follow", "Continue with new lines, also of allocations that start later"),
    STALE,
];

const DEFAULT_TAIL: u32 = 1_000;
/// Bytes of `grep`.
const MAX_PATTERN_BYTES: usize = 1024;
/// Lines that are encoded and sent together.
const BATCH: usize = 256;

/// Colours, other escape sequences, and control characters except tabs. `grep` searches what a reader sees, as
/// `plainText` of the web UI does.
static INVISIBLE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)|\x1b[ -/]*[0-~]|[\x00-\x08\x0a-\x1f\x7f]";
    Regex::new(pattern).expect("the pattern is valid")
});

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, READ_LOGS, "Read, search or follow the output of a whole job", merged)
            .params(&PARAMS)
            .answers::<JobLogLine>(),
        Route::put(PATH, READ_LOGS, "Read on where an earlier answer has ended", merged)
            .changes_nothing()
            .params(&PARAMS)
            .takes::<LogCursor>()
            .answers::<JobLogLine>(),
    ]
}

pub(crate) fn routes_between_agents() -> Vec<Route> {
    vec![
        Route::put(NODE_PATH, Access::Agents, "Read a node's part of the log of a job", node_log)
            .params(&[text("node_id", "ID of the node")])
            .takes::<NodeLogQuery>()
            .answers::<NodeLogLine>(),
    ]
}

pub(crate) fn routes_for_clients() -> Vec<Route> {
    vec![
        Route::put("/v1/internal/purges", Access::NodeSecret, "Which of these jobs were purged", purges)
            .params(&[text("node_id", "The node that asks")])
            .takes::<PurgeCheck>()
            .answers::<PurgeCheck>(),
    ]
}

async fn merged(mut call: Call) -> Result<Response, Error> {
    let mut query = read_query(&mut call).await?;
    let key = JobKey::new(&call.params.namespace(), &query.job.as_str().into());
    let control = Arc::clone(call.agent.control()?);
    let view = control.view(params::consistency(&call.params)?).await?;
    let created = view.job(&key).map(|job| job.create_index);
    let not_found = || Error::not_found("job not found, and no node has matching lines of it");
    query.job_created_from = created.unwrap_or_else(|| last_purge_of_lineage(&view, &key)).0;
    query.purged_children = view.purged_children(&key).map(|(key, index)| (key.job_id.to_string(), index.0)).collect();
    let follow = query.follow;
    let (log, past) = MergedLog::start(control, view, key, query).await;
    if created.is_none() && past.is_empty() {
        return Err(not_found());
    }
    let past = stream::iter(past).chain(stream::iter([NodeLogLine::default()]));
    let lines = if follow { past.chain(log.follow()).boxed() } else { past.boxed() };
    Ok(respond(lines, encode_for_users))
}

/// The part of a job's log that `local` has, in the form of the merged log.
pub(super) fn own_node_log(local: &dyn LocalNode, query: NodeLogQuery) -> Result<Response, Error> {
    let filter = line_filter(&query.grep)?;
    Ok(respond(local.job_logs(query, filter), encode_for_users))
}

fn encode_for_users(to: &mut Vec<u8>, NodeLogLine { line, .. }: &NodeLogLine) -> serde_json::Result<()> {
    match line {
        line if line.is_heartbeat() => serde_json::to_writer(to, &json!({})),
        line if !line.returned_node.is_empty() => {
            serde_json::to_writer(to, &json!({ "ReturnedNode": line.returned_node }))
        }
        line if line.error.is_empty() => serde_json::to_writer(to, line),
        line if !line.silent_node.is_empty() => serde_json::to_writer(
            to,
            &json!({ "Allocation": line.allocation, "Error": line.error, "SilentNode": line.silent_node }),
        ),
        line => serde_json::to_writer(to, &json!({ "Allocation": line.allocation, "Error": line.error })),
    }
}

async fn node_log(call: Call) -> Result<Response, Error> {
    let (local, mut call) = match for_node(call).await? {
        Routed::Local(local, call) => (local, call),
        Routed::Forwarded(response) => return Ok(response),
    };
    let query: NodeLogQuery = call.json().await?;
    let filter = line_filter(&query.grep)?;
    Ok(respond(local.job_logs(query, filter), |to, line| serde_json::to_writer(to, line)))
}

async fn purges(mut call: Call) -> Result<Response, Error> {
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    permitted_node(&call, &view)?;
    let PurgeCheck { mut jobs, .. } = call.json::<PurgeCheck>().await?;
    jobs.retain(|job| is_purged(&view, job));
    call.answer(&PurgeCheck { jobs, last_purge: view.last_purge().0 })
}

/// The last purge of a job that is gone, or of the jobs that its ID makes it a child of.
fn last_purge_of_lineage(state: &State, key: &JobKey) -> StateIndex {
    let id = key.job_id.as_str();
    let ancestors = id.match_indices("/periodic-").chain(id.match_indices("/dispatch-")).map(|(end, _)| &id[..end]);
    let purges = ancestors.map(|id| state.purge_index(&JobKey::new(&key.namespace, &id.into())));
    purges.fold(state.purge_index(key), StateIndex::max)
}

/// Whether a job is gone, and it or an ancestor was purged.
fn is_purged(state: &State, job: &LoggedJob) -> bool {
    let key = |id: &str| JobKey::new(&job.namespace.as_str().into(), &id.into());
    let exists = state.job(&key(&job.id)).is_some_and(|stored| stored.create_index.0 == job.create_index);
    !exists && job.lineage().any(|id| job.create_index < state.purge_index(&key(id)).0)
}

pub(super) async fn read_query(call: &mut Call) -> Result<NodeLogQuery, Error> {
    let mut query = parse(&call.params)?;
    if call.inspect_request(|request| ![Method::GET, Method::HEAD].contains(request.method())) {
        query.cursor = Some(call.json().await?);
        // `tail` has chosen where the log begins. From there on, the reader gets each line.
        query.tail = MAX_TAIL;
    }
    Ok(query)
}

fn parse(params: &Params) -> Result<NodeLogQuery, Error> {
    let given = |name: &str| params.get(name).to_owned();
    let query = NodeLogQuery {
        namespace: params.namespace().to_string(),
        job: given("job"),
        group: given("group"),
        task: given("task"),
        allocation: params.get("alloc").to_ascii_lowercase(),
        stream: given("type"),
        since: since(params.get("since"))?,
        grep: given("grep"),
        tail: params.number("tail")?.unwrap_or(DEFAULT_TAIL),
        follow: params.flag("follow")?.unwrap_or(false),
        ..NodeLogQuery::default()
    };
    if query.job.is_empty() {
        return Err(Error::invalid("must provide a job"));
    }
    if query.namespace == "*" {
        return Err(Error::invalid("must provide the job's namespace instead of *"));
    }
    if !matches!(query.stream.as_str(), "" | "stdout" | "stderr") {
        return Err(Error::invalid("type must be stdout or stderr"));
    }
    if query.tail > MAX_TAIL {
        return Err(Error::invalid(format!("tail must be at most {MAX_TAIL}")));
    }
    line_filter(&query.grep).map(|_| query)
}

fn since(text: &str) -> Result<Time, Error> {
    if let Some(ago) = Nanos::parse_with_days(text).filter(|ago| ago.0 >= 0 && !text.is_empty()) {
        return Ok(Time(now().plus(Nanos(-ago.0))));
    }
    serde_json::from_value(json!(text)).map_err(|_| {
        Error::invalid(format!(
            "since must be a duration such as 10m or 7d, or a time such as 2030-01-02T03:04:05Z, not {text:?}"
        ))
    })
}

fn line_filter(pattern: &str) -> Result<LineFilter, Error> {
    if pattern.is_empty() {
        return Ok(Box::new(|_: &str| true));
    }
    if pattern.len() > MAX_PATTERN_BYTES {
        return Err(Error::invalid(format!("grep is longer than {MAX_PATTERN_BYTES} bytes")));
    }
    let checked = regexp::check(pattern).map_err(|error| Error::invalid(format!("grep {error}")))?;
    let regex = RegexBuilder::new(&checked.translated).size_limit(limits::FILTER_REGEX_BYTES).build();
    let regex = regex.map_err(|_| Error::invalid("grep is too complex: use fewer repetitions"))?;
    Ok(Box::new(move |text: &str| regex.is_match(&INVISIBLE.replace_all(text, ""))))
}

/// A response with one JSON value a line.
fn respond(
    lines: impl Stream<Item = NodeLogLine> + Send + 'static,
    encode: fn(&mut Vec<u8>, &NodeLogLine) -> serde_json::Result<()>,
) -> Response {
    let chunks = lines.ready_chunks(BATCH).map(move |lines| {
        let mut bytes = Vec::new();
        for line in &lines {
            encode(&mut bytes, line).expect("texts and numbers can be written to memory");
            bytes.push(b'\n');
        }
        Ok::<_, Infallible>(Bytes::from(bytes))
    });
    let mut response = Response::new(Body::from_stream(chunks));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grep_searches_the_visible_text() {
        let coloured = "\x1b[1;31mERROR\x1b[0m: \x1b]8;;http://db\x07db\x1b]8;;\x1b\\\r";
        let matches = |pattern| line_filter(pattern).unwrap()(coloured);
        assert_eq!(["^ERROR: db$", "31m", "http"].map(matches), [true, false, false]);
    }
}
