//! Variables: encrypted keys and values under a path.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::StatusCode;
use orch_acl::VariableCapability;
use orch_api::Variable;
use orch_api::variable::VariableLock;
use orch_model::keyring::Sealed;
use orch_model::variable::{self, DEFAULT_LOCK_TIME, Items};
use orch_model::{Namespace, Nanos, StateIndex, Timestamp};
use orch_state::Command;
use orch_state::commands::{ChangeVariable, VariableChange};
use uuid::Uuid;

use crate::Response;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::{Consistency, ControlPlane, Scope, Table};
use crate::error::{Error, Kind};
use crate::forward::{Answerer, to_keyring};
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Access, Param, Route, flag, number, text};

const CHECK: Param = number("cas", "Only if the variable was last written at this index; 0: if it does not exist");

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/vars", Access::Variable(VariableCapability::List), "List variables, without their items", all)
            .lists::<Variable>(),
        Route::get("/v1/var/{path*}", Access::Variable(VariableCapability::Read), "Read a variable", read_variable)
            .params(&[text("item", "Only this item; default: all")])
            .reads::<Variable>(),
        Route::put(
            "/v1/var/{path*}",
            Access::Variable(VariableCapability::Write),
            "Create, update or lock a variable; a conflict has status 409 and the stored variable, without items",
            put,
        )
        .params(&[
            CHECK,
            flag("lock-acquire", "Acquire the lock in the body, and write the items if there are any"),
            flag("lock-renew", "Renew the lock in the body"),
            flag("lock-release", "Release the lock in the body"),
        ])
        .takes::<Variable>()
        .answers::<Variable>(),
        Route::delete("/v1/var/{path*}", Access::Variable(VariableCapability::Destroy), "Delete a variable", delete)
            .params(&[CHECK])
            .answers::<Variable>(),
    ]
}

async fn all(call: Call) -> Result<Response, Error> {
    let scope = match call.read()?.namespace {
        Some(namespace) => Scope::Namespace(Table::Variables, namespace),
        None => Scope::Table(Table::Variables),
    };
    let caller = call.caller();
    query::list(&call, &[scope], |view, read| {
        let mut variables: Vec<_> = match &read.namespace {
            Some(namespace) => view.variables_below(namespace, &read.prefix).collect(),
            None => view.variables().filter(|variable| variable.path.starts_with(&read.prefix)).collect(),
        };
        variables.retain(|variable| {
            let namespace = variable.namespace.as_str();
            caller.acl().allows_variable(namespace, &variable.path, VariableCapability::List)
        });
        page(
            read,
            variables,
            &Rows {
                key: &|variable| Key::Namespaced(variable.namespace.to_string(), variable.path.clone()),
                full: &|variable| to_value(&Variable::of(variable)),
                fields: field_names::<Variable>(),
                row: &|variable| Variable::of(variable),
            },
        )
    })
    .await
}

async fn read_variable(call: Call, path: String) -> Result<Response, Error> {
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let namespace = call.params.namespace();
    let control = call.agent.control()?;
    query::object(&call, &[Scope::Variable(namespace.clone(), path.clone())], |view| {
        let stored = view.variable(&namespace, &path).ok_or_else(|| Error::not_found("variable not found"))?;
        let mut variable = opened(&**control, stored)?;
        let wanted = call.params.get("item");
        variable.items.retain(|key, _| wanted.is_empty() || key == wanted);
        Ok(variable)
    })
    .await
}

/// A variable with its items.
pub(super) fn opened(control: &dyn ControlPlane, stored: &variable::Variable) -> Result<Variable, Error> {
    let items = opened_items(control, &stored.namespace, &stored.path, &stored.items)?;
    Ok(Variable { items, ..Variable::of(stored) })
}

/// The decrypted items of a variable.
pub(super) fn opened_items(
    control: &dyn ControlPlane,
    namespace: &Namespace,
    path: &str,
    items: &Sealed,
) -> Result<Items, Error> {
    let plain = control.open(&variable::Variable::seal_context(namespace, path), items)?;
    serde_json::from_slice(&plain).map_err(|_| Error::internal("the items of this variable are damaged"))
}

pub(super) fn sealed(
    control: &dyn ControlPlane,
    namespace: &Namespace,
    path: &str,
    items: &Items,
) -> Result<Sealed, Error> {
    let plain = serde_json::to_vec(items).map_err(|error| Error::internal(error.to_string()))?;
    control.seal(&variable::Variable::seal_context(namespace, path), &plain)
}

async fn put(call: Call, path: String) -> Result<Response, Error> {
    let mut call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let given: Variable = call.json().await?;
    if !given.path.is_empty() && given.path != path {
        return Err(Error::invalid("Variable path does not match the one in the URL"));
    }
    let namespace = call.params.namespace();
    if namespace.as_str() == "*" {
        return Err(Error::invalid("variables are in one namespace, not in \"*\""));
    }
    variable::check_path(&path).map_err(Error::invalid)?;
    let is_set = |name: &str| call.params.find(name).is_some_and(|value| value != "false");
    let control = call.agent.control()?;
    if !given.items.is_empty() {
        variable::check_items(&given.items).map_err(Error::invalid)?;
    }
    let seal = || sealed(&**control, &namespace, &path, &given.items);
    let change = if is_set("lock-acquire") {
        let lock = new_lock(given.lock.as_ref())?;
        let replace = !given.items.is_empty();
        VariableChange::Lock { lock, items: seal()?, replace }
    } else if is_set("lock-renew") {
        VariableChange::Renew { lock: held_lock(given.lock.as_ref())? }
    } else if is_set("lock-release") {
        VariableChange::Unlock { lock: held_lock(given.lock.as_ref())? }
    } else {
        if given.items.is_empty() {
            return Err(Error::invalid("variable missing required Items object"));
        }
        let lock = given.lock.as_ref().filter(|lock| !lock.id.is_empty());
        let lock = lock.map(|lock| held_lock(Some(lock))).transpose()?;
        let view = control.view(Consistency::Stale).await?;
        let stored = view.variable(&namespace, &path);
        let same = stored.filter(|stored| {
            opened_items(&**control, &namespace, &path, &stored.items).is_ok_and(|items| items == given.items)
        });
        let same_since = same.map(|stored| stored.items_index);
        let readers = new_readers(&call, &given, stored.map(|stored| &**stored)).await?;
        VariableChange::Put { items: seal()?, check_index: check_index(&call)?, lock, same_since, readers }
    };
    // Who may write a variable need not be permitted to read it.
    let may_read = call.caller().acl().allows_variable(namespace.as_str(), &path, VariableCapability::Read);
    let shows_items = may_read && !matches!(change, VariableChange::Renew { .. });
    let own_lock = change.lock();
    let Some(index) = write(&call, &namespace, &path, change).await? else {
        return conflict(&call, &namespace, &path).await;
    };
    let view = control.view(Consistency::Stale).await?;
    let stored = view.variable(&namespace, &path);
    let Some(stored) = stored.filter(|stored| stored.modify_index <= index) else {
        // The caller must not take a later write for its own, and check its next one against that index.
        let items = if shows_items { given.items } else { Items::default() };
        let own = Variable { namespace: namespace.to_string(), path, items, ..overtaken_write(stored, index) };
        return call.written(&own, index);
    };
    let mut written = if shows_items { opened(&**control, stored)? } else { Variable::of(stored) };
    if let Some(lock) = &mut written.lock
        && stored.lock.map(|held| held.id) == own_lock
    {
        lock.id = own_lock.map(|id| id.to_string()).unwrap_or_default();
    }
    call.written(&written, index)
}

/// The readers that a write sets; `None` if it leaves them as they are.
async fn new_readers(
    call: &Call,
    given: &Variable,
    stored: Option<&variable::Variable>,
) -> Result<Option<BTreeSet<String>>, Error> {
    let Some(readers) = &given.readers else { return Ok(None) };
    let readers = readers.iter().cloned().collect();
    variable::check_readers(&readers).map_err(Error::invalid)?;
    // Versions of a job can pin the former items, which a new reader would get although the writer may not see them.
    if let Some(stored) = stored.filter(|stored| !readers.is_subset(&stored.readers))
        && !call.acl().allows_variable(stored.namespace.as_str(), &stored.path, VariableCapability::Read)
    {
        return Err(Error::new(
            Kind::Forbidden,
            "Permission denied: adding a reader to an existing variable also needs `read`",
        ));
    }
    Ok(Some(readers))
}

/// Indexes and times of the write at `index`, after which the variable was changed to `stored`.
fn overtaken_write(stored: Option<&Arc<variable::Variable>>, index: StateIndex) -> Variable {
    let modify_time = now().0;
    let existing = stored.filter(|stored| stored.create_index <= index);
    let (create_index, create_time) =
        existing.map_or((index.0, modify_time), |variable| (variable.create_index.0, variable.create_time.0));
    Variable { create_index, create_time, modify_index: index.0, modify_time, ..Variable::default() }
}

async fn delete(call: Call, path: String) -> Result<Response, Error> {
    let namespace = call.params.namespace();
    call.note_action("Delete or purge a variable");
    let change = VariableChange::Delete { check_index: check_index(&call)?, lock: None };
    let Some(index) = write(&call, &namespace, &path, change).await? else {
        return conflict(&call, &namespace, &path).await;
    };
    let mut response = call.done_at(index);
    *response.status_mut() = StatusCode::NO_CONTENT;
    Ok(response)
}

fn check_index(call: &Call) -> Result<Option<StateIndex>, Error> {
    Ok(call.params.number("cas")?.map(StateIndex))
}

fn new_lock(given: Option<&VariableLock>) -> Result<variable::VariableLock, Error> {
    let given = given.cloned().unwrap_or_default();
    let id = if given.id.is_empty() { Uuid::new_v4() } else { held_lock(Some(&given))? };
    let or_default = |time: Nanos| if time == Nanos::ZERO { DEFAULT_LOCK_TIME } else { time };
    let ttl = or_default(given.ttl);
    let delay = or_default(given.lock_delay);
    let lock = variable::VariableLock { id, ttl, delay, renewed: Timestamp::NONE };
    lock.check().map_err(Error::invalid)?;
    Ok(lock)
}

/// The ID of the lock that the caller holds.
fn held_lock(given: Option<&VariableLock>) -> Result<Uuid, Error> {
    let id = given.map(|lock| lock.id.as_str()).unwrap_or_default();
    id.parse()
        .map_err(|_| Error::invalid(format!("invalid lock ID {id:?}: expected the one that lock-acquire returned")))
}

/// Proposes a change. `None` is a conflict with the stored variable.
pub(super) async fn write(
    call: &Call,
    namespace: &Namespace,
    path: &str,
    change: VariableChange,
) -> Result<Option<StateIndex>, Error> {
    let command = ChangeVariable { namespace: namespace.clone(), path: path.to_owned(), change };
    match call.propose(Command::ChangeVariable(Box::new(command))).await {
        Ok(committed) => Ok(Some(committed.index)),
        Err(error) if error.kind() == Kind::Conflict => Ok(None),
        Err(error) => Err(error),
    }
}

/// Answers with the stored variable, and with its items if it is not locked and the caller may read them.
async fn conflict(call: &Call, namespace: &Namespace, path: &str) -> Result<Response, Error> {
    let control = call.agent.control()?;
    let view = control.view(Consistency::Linearizable).await?;
    let may_read = call.caller().acl().allows_variable(namespace.as_str(), path, VariableCapability::Read);
    let missing = || Variable { namespace: namespace.to_string(), path: path.to_owned(), ..Variable::default() };
    let stored = view.variable(namespace, path).map_or_else(missing, |stored| {
        // The conflict is the answer even on a server that lacks the key.
        let whole = (may_read && stored.lock.is_none()).then(|| opened(&**control, stored).ok());
        whole.flatten().unwrap_or_else(|| Variable::of(stored))
    });
    let mut response = call.answer(&stored)?;
    *response.status_mut() = StatusCode::CONFLICT;
    Ok(response)
}
