//! Reading the end of an agent's audit log.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use orch_api::operator::AuditRow;
use serde_json::Value;

use crate::Response;
use crate::agent::audit_trail::AuditStage;
use crate::call::Call;
use crate::error::{Error, Kind};
use crate::forward::{Answerer, for_agent};
use crate::route::{Access, Route, flag, number, text};

const DEFAULT_TAIL: usize = 200;
/// Bytes at the end of the file that are searched.
const SEARCHED_BYTES: u64 = 8 << 20;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/orch/audit", Access::Management, "Read the last 8 MiB of an audit log, newest first", recent)
            .of_every_agent()
            .params(&[
                number("tail", "Number of requests; default: 200"),
                flag("writes", "Leave out the GET requests that were allowed"),
                text("node_id", "ID of a node; default: this agent"),
                text("server_id", "ID or name of a server, or `leader`; default: this agent"),
            ])
            .answers::<Vec<AuditRow>>(),
    ]
}

async fn recent(call: Call) -> Result<Response, Error> {
    let tail = call.params.number("tail")?.unwrap_or(DEFAULT_TAIL);
    let hides_reads = call.params.flag("writes")?.unwrap_or(false);
    let call = match for_agent(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let Some(path) = call.agent.audit.as_ref().map(|trail| trail.log.path().to_owned()) else {
        let message = "this agent has no audit log: add `audit { enabled = true }` to its configuration";
        return Err(Error::new(Kind::NotImplemented, message));
    };
    let read = tokio::task::spawn_blocking(move || {
        let is_wanted = |row: &AuditRow| !(hides_reads && row.allowed && row.operation == "GET");
        let end = read_end(&path)?;
        // The first and the last line may be incomplete, and so are no JSON.
        let records = end.rsplit(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
        Ok(records.filter_map(|record| completed_request(&record)).filter(is_wanted).take(tail).collect())
    });
    let rows: io::Result<Vec<AuditRow>> = read.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    call.answer(&rows.map_err(|error| Error::internal(format!("cannot read the audit log: {error}")))?)
}

fn read_end(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(SEARCHED_BYTES)))?;
    let mut end = Vec::new();
    file.take(SEARCHED_BYTES).read_to_end(&mut end)?;
    Ok(end)
}

fn completed_request(record: &Value) -> Option<AuditRow> {
    let payload = record.get("payload")?;
    let text = |pointer| payload.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
    (text("/stage") == AuditStage::OperationComplete.name()).then(|| AuditRow {
        time: text("/timestamp"),
        operation: text("/request/operation"),
        endpoint: text("/request/endpoint"),
        namespace: text("/request/namespace/id"),
        token: text("/auth/name"),
        accessor: text("/auth/accessor_id"),
        address: text("/request/request_meta/remote_address"),
        status: payload.pointer("/response/status_code").and_then(Value::as_u64).unwrap_or_default(),
        allowed: payload.pointer("/decision/allowed") == Some(&Value::Bool(true)),
        by: text("/decision/by"),
    })
}
