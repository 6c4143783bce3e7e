//! Intentions. Each belongs to the namespace of its destination, which must be that of the request.

mod check;

use orch_api::mesh::{DestinationIntentions, IntentionCheck};
use orch_model::mesh::{Intention, IntentionKey, MAX_INTENTIONS, MeshName};
use orch_state::commands::{ChangeIntentions, IntentionChange};
use orch_state::{Command, State};

use crate::Response;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table};
use crate::error::Error;
use crate::forward::{Answerer, to_leader};
use crate::list::Page;
use crate::route::{Access, Capability, Param, Route, flag, number, text};

pub(crate) fn routes() -> Vec<Route> {
    const WRITE: Access = Access::Namespace(&[Capability::SubmitJob]);
    const PAIR: [Param; 2] = [
        text("source", "The caller: a service, `job:ID` or `*`, each also after `NAMESPACE/`; or `@ingress`"),
        text("destination", "The callee: a service, `job:ID` or `*`"),
    ];
    vec![
        Route::get("/v1/intentions", Access::READ_JOB, "List the intentions for callees in a namespace", list)
            .reads::<Vec<Intention>>(),
        Route::put("/v1/intentions", WRITE, "Create an intention", put)
            .params(&[flag("replace", "Replace an intention with the same names and ports, but the other action")])
            .takes::<Intention>(),
        Route::delete("/v1/intentions", WRITE, "Delete an intention", delete).params(&PAIR).params(&[
            text("port", "Its ports, with commas in between; default: the intention for all ports"),
            flag("all", "Delete every intention of the caller and the callee, whatever its ports"),
        ]),
        Route::put("/v1/intentions/destination", WRITE, "Replace all intentions of a callee", replace)
            .takes::<DestinationIntentions>(),
        Route::get("/v1/intentions/check", Access::READ_JOB, "Read whether a call would be allowed", check)
            .params(&PAIR)
            .params(&[number("port", "The port that is called; default: that of the service")])
            .reads::<IntentionCheck>(),
    ]
}

async fn list(call: Call) -> Result<Response, Error> {
    let scope = match call.read()?.namespace {
        Some(namespace) => Scope::Namespace(Table::Intentions, namespace),
        None => Scope::Table(Table::Intentions),
    };
    query::list(&call, &[scope], |view, read| {
        let namespaces = view.namespaces().filter(|namespace| read.is_in(&namespace.name));
        let stored = namespaces.flat_map(|namespace| view.intentions_in(namespace.name.as_str()));
        Ok(Page::whole(stored.map(|intention| Intention::clone(intention)).collect()))
    })
    .await
}

async fn put(call: Call) -> Result<Response, Error> {
    let mut call = match forward_write(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let submitted = call.json().await?;
    let intention = canonical(&call, submitted)?;
    call.note_subject(&intention.to_string());
    let replaces = call.params.flag("replace")?.unwrap_or(false);
    write(&call, if replaces { IntentionChange::Put(intention) } else { IntentionChange::Create(intention) }).await
}

async fn delete(call: Call) -> Result<Response, Error> {
    let call = match forward_write(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let key = named_in_query(&call)?.key();
    call.note_subject(&format!("{} => {}", key.source, key.destination));
    let deletes_pair = call.params.flag("all")?.unwrap_or(false);
    if deletes_pair && !key.ports.is_empty() {
        return Err(Error::invalid("`all` cannot be combined with `port`"));
    }
    if deletes_pair || !key.ports.is_empty() {
        return write(&call, IntentionChange::Delete(key)).await;
    }
    let _exclusive = call.intention_writes.write().await;
    let change = deletion(&*call.agent.control()?.view(Consistency::Linearizable).await?, key)?;
    propose(&call, change).await
}

/// The change that deletes a pair's intention for all ports, and no other.
fn deletion(state: &State, key: IntentionKey) -> Result<IntentionChange, Error> {
    let others = || state.intentions_for(key.destination.clone()).filter(|stored| stored.key() != key);
    if !others().any(|other| other.source == key.source) {
        return Ok(IntentionChange::Delete(key));
    }
    if state.intention(&key).is_none() {
        return Err(Error::not_found(format!(
            "intention not found: {} => {} has intentions only for some ports: name the ports of the one to delete",
            key.source, key.destination
        )));
    }
    // `Delete` would take the pair's other intentions too, and writing them again would open their ports in between.
    let intentions = others().map(|other| Intention::clone(other)).collect();
    Ok(IntentionChange::Replace { destination: key.destination, intentions })
}

async fn replace(call: Call) -> Result<Response, Error> {
    let mut call = match forward_write(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let DestinationIntentions { destination, intentions } = call.json().await?;
    // `apply` counts too, but only after the whole list was replicated.
    if intentions.len() > MAX_INTENTIONS {
        return Err(Error::invalid(format!("a namespace has at most {MAX_INTENTIONS} intentions")));
    }
    let source = MeshName::new(MeshName::ANY, MeshName::ANY);
    let destination = canonical(&call, Intention { source, destination, ..Intention::default() })?.destination;
    let intentions = intentions.into_iter().map(|intention| canonical(&call, intention)).collect::<Result<_, _>>()?;
    write(&call, IntentionChange::Replace { destination, intentions }).await
}

/// Passes a write on to the leader, whose lock keeps a concurrent [`deletion`] from undoing it.
async fn forward_write(call: Call) -> Result<Answerer, Error> {
    let control = call.agent.control()?;
    if !control.leads() {
        // Waits for the end of an election, as other writes do.
        control.view(Consistency::Linearizable).await?;
    }
    to_leader(call).await
}

async fn write(call: &Call, change: IntentionChange) -> Result<Response, Error> {
    let _shared = call.intention_writes.read().await;
    propose(call, change).await
}

async fn propose(call: &Call, change: IntentionChange) -> Result<Response, Error> {
    let command = ChangeIntentions { namespace: call.params.namespace(), change };
    call.write_plain(Command::ChangeIntentions(Box::new(command))).await
}

async fn check(call: Call) -> Result<Response, Error> {
    let port = call.params.number("port")?;
    let Intention { source, destination, .. } = named_in_query(&call)?;
    query::object(&call, &[Scope::Table(Table::Intentions), Scope::Table(Table::Jobs)], |view| {
        check::decide(view, &call.read()?.visible, &source, &destination, port)
    })
    .await
}

fn named_in_query(call: &Call) -> Result<Intention, Error> {
    let namespace = call.params.namespace();
    let source = MeshName::source(call.params.get("source"), namespace.as_str());
    let destination = MeshName::destination(call.params.get("destination"), namespace.as_str());
    let ports: Result<_, _> = call.params.get("port").split_terminator(',').map(str::parse::<u16>).collect();
    let ports = ports.map_err(|_| Error::invalid("port must list numbers from 1 to 65535, such as 80,443"))?;
    canonical(call, Intention { source, destination, ports, ..Intention::default() })
}

/// Checks a submitted intention. Names without a namespace get that of the request, except for the source `*`.
pub(super) fn canonical(call: &Call, mut intention: Intention) -> Result<Intention, Error> {
    let namespace = call.params.namespace();
    if intention.source.namespace.is_empty() {
        intention.source = MeshName::source(&intention.source.name, namespace.as_str());
    }
    if intention.destination.namespace.is_empty() {
        intention.destination = MeshName::destination(&intention.destination.name, namespace.as_str());
    }
    let intention = intention.canonical().map_err(Error::invalid)?;
    if intention.destination.namespace != namespace.as_str() {
        return Err(Error::invalid("the parameter `namespace` must be the namespace of the intention's destination"));
    }
    Ok(intention)
}
