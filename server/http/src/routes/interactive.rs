//! `alloc exec`, port forwarding and job actions.

use std::sync::Arc;

use http::Uri;
use orch_api::JobAction;
use orch_api::exec::PORT_FORWARD;
use orch_model::allocation::ClientStatus;
use orch_model::job::{Action, TaskGroup};
use orch_model::node::NodeDescription;
use orch_model::{AllocId, Allocation};
use tokio::io::copy_bidirectional;
use tokio::time::timeout;
use tracing::debug;

use super::jobs;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table, View};
use crate::error::{Error, Kind};
use crate::forward::{Routed, for_alloc};
use crate::local::{ExecRequest, PortRequest, TerminalSize};
use crate::protocol::ids;
use crate::protocol::params::Params;
use crate::route::{Access, Capability, Param, Route, STALE, flag, text};
use crate::upgrade::exec::{self, Start};
use crate::upgrade::{self, Upgrade, Upgrades};
use crate::{Response, limits};

/// Initial terminal size, until the client sends its own.
const DEFAULT_TERMINAL_SIZE: TerminalSize = TerminalSize { rows: 24, columns: 80 };

/// Parameter that enables interpolation of `${name}` in the command, as in actions.
const INTERPOLATE: &str = "interpolate";

pub(crate) fn routes() -> Vec<Route> {
    const EXEC: Access = Access::alloc(&[Capability::AllocExec]);
    const TERMINAL: [Param; 2] = [
        flag("tty", "Allocate a terminal"),
        flag("ws_handshake", "Expect a first message with a token, as `ExecHandshake`"),
    ];
    vec![
        Route::get("/v1/client/allocation/{alloc_id}/exec", EXEC, "Run a command in a task, over a websocket", exec)
            .of_every_agent()
            .params(&[
                text("task", "Name of the task"),
                text("command", "Command and arguments as a JSON array, such as `[\"ls\",\"-l\"]`"),
                flag(INTERPOLATE, "Replace `${name}` in the command, as in the commands of actions"),
            ])
            .params(&TERMINAL),
        Route::get(
            "/v1/client/allocation/{alloc_id}/port-forward",
            EXEC,
            "Connect to a port of an allocation; the connection is upgraded to `orch-port-forward`",
            port_forward,
        )
        .of_every_agent()
        .params(&[text("port", "Label or number of the port"), text("task", "Task in whose network the port is")]),
        Route::get("/v1/job/{job_id*}/actions", Access::READ_JOB, "List the actions of a job", actions)
            .reads::<Vec<JobAction>>(),
        Route::get(
            "/v1/job/{job_id*}/action",
            Access::Namespace(&[Capability::AllocExec]),
            "Run an action of a job, over a websocket",
            action,
        )
        .params(&[
            STALE,
            text("action", "Name of the action"),
            text("allocID", "ID of the allocation; default: the newest running one"),
            text("group", "Name of the group; default: any"),
            text("task", "Name of the task; default: any"),
        ])
        .params(&TERMINAL),
    ]
}

async fn exec(call: Call, id: String) -> Result<Response, Error> {
    let request = exec_request(&call.params)?;
    let handshake = call.params.flag("ws_handshake")?.unwrap_or(false);
    let alloc: AllocId = ids::parse(&id, &format!("Unknown allocation {id:?}"))?;
    permit_task(&call, alloc, &request.task).await?;
    let (local, mut call) = match for_alloc(call, alloc).await? {
        Routed::Local(local, call) => (local, call),
        Routed::Forwarded(response) => return Ok(response),
    };
    let upgrade = Upgrade::websocket(call.request_mut())?;
    let permit = Upgrades::permit(&call.upgrades.commands, "commands inside tasks")?;
    let (response, caller) = upgrade.accept();
    let start = Start { local, alloc, request, handshake };
    call.upgrades.run(Some(call.lease()), async move {
        let _permit = permit;
        match caller.await {
            Ok(upgraded) => exec::serve(upgrade::socket(upgraded).await, start).await,
            Err(error) => debug!(%error, "client disconnected before the command started"),
        }
    });
    Ok(response)
}

/// Fails if the task is not isolated from its node, and the caller may only run commands in tasks that are.
async fn permit_task(call: &Call, id: AllocId, task: &str) -> Result<(), Error> {
    if call.acl().is_management() {
        return Ok(());
    }
    let (alloc, node) = match (&call.agent.control, &call.agent.local) {
        (Some(control), _) => {
            let view = control.view(Consistency::Stale).await?;
            let Some(alloc) = view.alloc(&id) else { return Ok(()) };
            (Arc::clone(alloc), view.node(&alloc.node_id).map(|node| Arc::clone(&node.described)).unwrap_or_default())
        }
        (None, Some(local)) => {
            let Some(alloc) = local.alloc(id) else { return Ok(()) };
            (alloc, local.own_view().0)
        }
        (None, None) => return Ok(()),
    };
    if is_on_node(&alloc, task, &node) {
        call.require(alloc.job.namespace.as_str(), &[Capability::AllocNodeExec])?;
    }
    Ok(())
}

fn is_on_node(alloc: &Allocation, task: &str, node: &NodeDescription) -> bool {
    let task = alloc.task_group().and_then(|group| group.task(task));
    task.is_some_and(|task| node.isolation_of(&task.driver).reaches_node())
}

fn exec_request(params: &Params) -> Result<ExecRequest, Error> {
    let task = match params.get("task") {
        "" => return Err(Error::invalid("must provide task name")),
        task => task.to_owned(),
    };
    let command = match params.get("command") {
        "" => Vec::new(),
        text => serde_json::from_str::<Vec<String>>(text).map_err(|error| {
            Error::invalid(format!(
                "the command {text:?} is not a JSON array of texts, such as [\"ls\",\"-l\"]: {error}"
            ))
        })?,
    };
    if command.first().is_none_or(String::is_empty) {
        return Err(Error::invalid("must provide a command: a JSON array such as [\"ls\",\"-l\"]"));
    }
    let terminal = params.flag("tty")?.unwrap_or(false).then_some(DEFAULT_TERMINAL_SIZE);
    let fill = params.flag(INTERPOLATE)?.unwrap_or(false);
    Ok(ExecRequest { task, command, fill, terminal })
}

async fn port_forward(call: Call, id: String) -> Result<Response, Error> {
    let given = |name: &str| Some(call.params.get(name)).filter(|value| !value.is_empty()).map(str::to_owned);
    let port = given("port").ok_or_else(|| Error::invalid("must provide a port: its label or its number"))?;
    let request = PortRequest { port, task: given("task") };
    let alloc: AllocId = ids::parse(&id, &format!("Unknown allocation {id:?}"))?;
    let (local, mut call) = match for_alloc(call, alloc).await? {
        Routed::Local(local, call) => (local, call),
        Routed::Forwarded(response) => return Ok(response),
    };
    let upgrade = Upgrade::to(PORT_FORWARD, call.request_mut())?;
    let permit = Upgrades::permit(&call.upgrades.connections, "connections to ports of allocations")?;
    let late = || Error::new(Kind::Unavailable, "the port did not accept the connection in time");
    let mut connection =
        timeout(limits::START_WITHIN, local.connect_port(alloc, request)).await.map_err(|_| late())??;
    let (response, caller) = upgrade.accept();
    call.upgrades.run(Some(call.lease()), async move {
        let _permit = permit;
        match caller.await {
            Ok(caller) => {
                let mut caller = hyper_util::rt::TokioIo::new(caller);
                if let Err(error) = copy_bidirectional(&mut caller, &mut connection).await {
                    debug!(%error, "port-forward connection failed");
                }
            }
            Err(error) => debug!(%error, "client disconnected before port forwarding started"),
        }
    });
    Ok(response)
}

async fn actions(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let scopes = [Scope::Job(Table::Jobs, key.clone())];
    query::object::<Vec<JobAction>>(&call, &scopes, |view| {
        let job = view.job(&key).ok_or_else(jobs::not_found)?;
        let found = job.task_groups.iter().flat_map(|group| {
            actions_of(group).map(|(task, action)| JobAction {
                name: action.name.clone(),
                command: action.command.clone(),
                args: action.args.clone(),
                task_name: task.to_owned(),
                task_group_name: group.name.clone(),
            })
        });
        Ok(found.collect())
    })
    .await
}

fn actions_of(group: &TaskGroup) -> impl Iterator<Item = (&str, &Action)> {
    group.tasks.iter().flat_map(|task| task.actions.iter().map(|action| (task.name.as_str(), action)))
}

/// Runs an action's command, as the allocation's version of the job defines it.
async fn action(mut call: Call, id: String) -> Result<Response, Error> {
    let wanted = ActionSelector::parse(&call.params)?;
    let view = call.agent.control()?.view(call.read()?.consistency).await?;
    let key = jobs::key(&call, &id);
    view.job(&key).ok_or_else(jobs::not_found)?;
    let alloc = wanted.alloc(&view, view.allocs_of_job(&key).cloned().collect())?;
    let (task, action) = wanted.action(&alloc)?;
    let query = exec_query(task, action, &call.params)?;
    let uri = format!("/v1/client/allocation/{}/exec?{query}", alloc.id);
    *call.request_mut().uri_mut() = uri.parse::<Uri>().map_err(|error| Error::internal(error.to_string()))?;
    call.params = Params::parse(&query)?;
    Box::pin(exec(call, alloc.id.to_string())).await
}

/// The query for `exec` that runs the command of `action` in `task`.
fn exec_query(task: &str, action: &Action, params: &Params) -> Result<String, Error> {
    let command: Vec<&str> = std::iter::once(&action.command).chain(&action.args).map(String::as_str).collect();
    let command = serde_json::to_string(&command).map_err(|error| Error::internal(error.to_string()))?;
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.append_pair("task", task).append_pair("command", &command).append_pair(INTERPOLATE, "true");
    for passed_on in ["tty", "ws_handshake"] {
        query.append_pair(passed_on, params.get(passed_on));
    }
    Ok(query.finish())
}

/// The requested action, and where to run it.
struct ActionSelector {
    action: String,
    alloc: Option<AllocId>,
    group: String,
    task: String,
}

impl ActionSelector {
    fn parse(params: &Params) -> Result<Self, Error> {
        let action = match params.get("action") {
            "" => return Err(Error::invalid("must provide an action name")),
            action => action.to_owned(),
        };
        let alloc = match params.get("allocID") {
            "" => None,
            id => Some(ids::parse(id, "alloc not found")?),
        };
        let group = params.get("group").to_owned();
        let task = params.get("task").to_owned();
        Ok(Self { action, alloc, group, task })
    }

    /// The requested allocation; by default the newest running one that has the action.
    fn alloc(&self, view: &View, allocs: Vec<Arc<Allocation>>) -> Result<Arc<Allocation>, Error> {
        if let Some(id) = self.alloc {
            let found = view.alloc(&id).filter(|found| allocs.iter().any(|alloc| alloc.id == found.id));
            return found.cloned().ok_or_else(|| Error::not_found("alloc not found"));
        }
        let has_action =
            |alloc: &Allocation| alloc.task_group().is_some_and(|group| self.found_in(group).next().is_some());
        let is_running = |alloc: &Allocation| alloc.client_status == ClientStatus::Running;
        let (running, ended): (Vec<_>, Vec<_>) =
            allocs.into_iter().filter(|alloc| has_action(alloc)).partition(|alloc| is_running(alloc));
        running.into_iter().max_by_key(|alloc| alloc.create_index).ok_or_else(|| match ended.is_empty() {
            true => self.unknown(),
            false => Error::new(Kind::Conflict, format!("no allocation with the action {:?} is running", self.action)),
        })
    }

    /// The action in an allocation, with its task.
    fn action<'a>(&self, alloc: &'a Allocation) -> Result<(&'a str, &'a Action), Error> {
        let mut found = alloc.task_group().into_iter().flat_map(|group| self.found_in(group)).collect::<Vec<_>>();
        match found.len() {
            1 => Ok(found.remove(0)),
            0 => Err(self.unknown()),
            _ => {
                let tasks: Vec<_> = found.iter().map(|(task, _)| *task).collect();
                let tasks = tasks.join(", ");
                Err(Error::invalid(format!("several tasks have the action {:?}: choose one of {tasks}", self.action)))
            }
        }
    }

    fn found_in<'a>(&self, group: &'a TaskGroup) -> impl Iterator<Item = (&'a str, &'a Action)> {
        let in_group = self.group.is_empty() || self.group == group.name;
        let wanted = move |task: &str, action: &Action| {
            in_group && action.name == self.action && (self.task.is_empty() || self.task == task)
        };
        actions_of(group).filter(move |(task, action)| wanted(task, action))
    }

    fn unknown(&self) -> Error {
        Error::not_found(format!("the job has no action {:?} there", self.action))
    }
}
