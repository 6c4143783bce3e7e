//! The routes on the socket of a Wasm task by which its runtime reads variables, and reads and writes keys.
//!
//! They need no token: a guest cannot reach the socket, and its runtime asks only for what the guest may have. Other tasks
//! do not get them, because there the socket is in the hands of the program.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::response::IntoResponse as _;
use http::StatusCode;
use orch_driver::task_api::{KEYS_PATH, VARIABLES_PATH};
use orch_model::AllocId;
use orch_model::variable::{MAX_ITEMS_BYTES, paths_of_task};
use orch_node_api::{Body, Response};
use orch_template::VariablePath;

use super::super::variables::{VariableQuery, VariableReader};
use super::super::{PrepareError, TaskSetup};
use crate::session::{ServerError, ServerLink};

/// Time for a server to answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// JSON takes up to six bytes for one of a value.
const MAX_OPERATION_BYTES: usize = 7 * MAX_ITEMS_BYTES;
const MAX_ANSWER_BYTES: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct GuestData {
    servers: Arc<ServerLink>,
    alloc: AllocId,
    task: String,
    reader: VariableReader,
    /// The variables of the task, the most general first.
    paths: [VariablePath; 4],
}

impl GuestData {
    /// `None` unless it is a Wasm task.
    pub(super) fn of(setup: &TaskSetup) -> Result<Option<Self>, PrepareError> {
        let task = setup.task()?;
        if !task.is_wasm() {
            return Ok(None);
        }
        let job = &setup.alloc.job;
        let paths = paths_of_task(job.submitted_id(), setup.alloc.group_name(), &task.name);
        Ok(Some(Self {
            servers: Arc::clone(&setup.context.servers),
            alloc: setup.alloc.id,
            task: task.name.clone(),
            reader: VariableReader::new(setup)?,
            paths: paths.map(|path| VariablePath { namespace: job.namespace.to_string(), path }),
        }))
    }

    pub(super) fn serves(path: &str) -> bool {
        [VARIABLES_PATH, KEYS_PATH].contains(&path)
    }

    pub(super) async fn answer(&self, request: http::Request<Body>) -> Response {
        // Otherwise the request would wait, and could be carried out long after its guest has given up.
        if !self.servers.is_connected() {
            return (StatusCode::SERVICE_UNAVAILABLE, "the node has no connection to a server").into_response();
        }
        let answer = async {
            if request.uri().path() == KEYS_PATH {
                self.keys(request.into_body()).await
            } else {
                self.variables().await
            }
        };
        let reason = match tokio::time::timeout(TIMEOUT, answer).await {
            Ok(Ok(json)) => return json.into_response(),
            Ok(Err(ServerError::NotFound)) => "the servers are too old for this: upgrade them".to_owned(),
            Ok(Err(ServerError::Failed(reason))) => reason,
            Err(_) => "the server did not answer".to_owned(),
        };
        (StatusCode::SERVICE_UNAVAILABLE, reason).into_response()
    }

    async fn keys(&self, body: Body) -> Result<Vec<u8>, ServerError> {
        let operation = axum::body::to_bytes(body, MAX_OPERATION_BYTES).await;
        let operation = operation.map_err(|error| ServerError::Failed(error.to_string()))?;
        let query = form_urlencoded::Serializer::new(String::new()).append_pair("task", &self.task).finish();
        Ok(self.servers.put(self.alloc, "keys", &query, operation.into(), MAX_ANSWER_BYTES, TIMEOUT).await?.into())
    }

    async fn variables(&self) -> Result<Vec<u8>, ServerError> {
        let wanted = VariableQuery { paths: self.paths.iter().cloned().collect(), ..VariableQuery::default() };
        let (known, _) = self.reader.read(&wanted, 0).await?;
        let found = self.paths.iter().filter_map(|path| known.found.get(path));
        let items: BTreeMap<_, _> = found.flat_map(|variable| &variable.items).collect();
        serde_json::to_vec(&items).map_err(|error| ServerError::Failed(error.to_string()))
    }
}
