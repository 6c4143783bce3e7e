//! Searches the audit log of this agent. Blocking.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::{Duration, Instant};

use orch_api::Time;
use orch_api::audit::{AuditPage, AuditQuery, AuditRow};
use serde::Deserialize;
use serde_json::Value;

use crate::agent::audit_trail::AuditStage;

/// Time after which a search returns what it has found.
pub(super) const MAX_DURATION: Duration = Duration::from_secs(5);

pub(super) fn search(path: &Path, agent: &str, query: &AuditQuery) -> io::Result<AuditPage> {
    let words: Vec<_> = query.search.split_whitespace().map(str::to_lowercase).collect();
    let is_too_new = |time: Time| !query.before.0.is_none() && time.0 >= query.before.0;
    let deadline = Instant::now() + MAX_DURATION;
    let mut page = AuditPage { searched: vec![agent.to_owned()], ..AuditPage::default() };
    let take = |line: &[u8]| {
        if Instant::now() >= deadline
            && let Some(time) = time_of(line).filter(|time| !is_too_new(*time))
        {
            // This line is still to be searched.
            page.next = Time(time.0.plus(orch_model::Nanos(1)));
            return ControlFlow::Break(());
        }
        let Some(row) = completed_request(line, agent, query.writes) else { return ControlFlow::Continue(()) };
        if is_too_new(row.time) || !has_words(&row, &words) {
            return ControlFlow::Continue(());
        }
        if page.rows.len() >= query.tail as usize {
            page.next = page.rows.last().unwrap_or(&row).time;
            return ControlFlow::Break(());
        }
        page.rows.push(row);
        ControlFlow::Continue(())
    };
    let _end = orch_audit::read_backwards(path, |oldest| time_of(oldest).is_some_and(is_too_new), take)?;
    Ok(page)
}

fn time_of(line: &[u8]) -> Option<Time> {
    #[derive(Deserialize)]
    struct Dated {
        created_at: Time,
    }
    serde_json::from_slice::<Dated>(line).ok().map(|record| record.created_at)
}

fn completed_request(line: &[u8], agent: &str, hides_reads: bool) -> Option<AuditRow> {
    // Most records are arrivals and reads, which need not be parsed. Within a text, each quote has a backslash before it.
    let line = std::str::from_utf8(line).ok()?;
    // A shell is opened by a GET, and a plan by a PUT.
    let is_read = || {
        line.contains(r#""read_only":true"#)
            || (line.contains(r#""operation":"GET""#) && !line.contains(r#""read_only":false"#))
    };
    if !line.contains(AuditStage::OperationComplete.name())
        || (hides_reads && is_read() && line.contains(r#""allowed":true"#))
    {
        return None;
    }
    let record: Value = serde_json::from_str(line).ok()?;
    let payload = record.get("payload")?;
    let text = |pointer| payload.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
    if text("/stage") != AuditStage::OperationComplete.name() {
        return None;
    }
    Some(AuditRow {
        id: text("/id"),
        agent: agent.to_owned(),
        time: Time::deserialize(payload.get("timestamp")?).ok()?,
        operation: text("/request/operation"),
        endpoint: text("/request/endpoint"),
        action: text("/action/text"),
        subject: text("/action/subject"),
        namespace: text("/request/namespace/id"),
        token: text("/auth/name"),
        accessor: text("/auth/accessor_id"),
        address: text("/request/request_meta/remote_address"),
        status: payload.pointer("/response/status_code").and_then(Value::as_u64).unwrap_or_default(),
        allowed: payload.pointer("/decision/allowed") == Some(&Value::Bool(true)),
        by: text("/decision/by"),
    })
}

fn has_words(row: &AuditRow, words: &[String]) -> bool {
    let AuditRow { agent, operation, endpoint, action, subject, namespace, token, accessor, address, by, .. } = row;
    let outcome = match row.status {
        _ if !row.allowed => "refused",
        400.. => "failed",
        _ => "done",
    };
    let text = format!(
        "{agent} {operation} {endpoint} {action} {subject} {namespace} {token} {accessor} {address} {by} {outcome}"
    );
    let text = text.to_lowercase();
    words.iter().all(|word| text.contains(word))
}
