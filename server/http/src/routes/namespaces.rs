//! Namespaces.

use orch_api::Namespace;
use orch_state::{Command, RULES_WITH_QUEUE, State, commands};

use crate::Response;
use crate::call::check_and_set::{CREATE, HASH};
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table, View};
use crate::error::Error;
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Access, Home, Route};

const SCOPES: [Scope; 1] = [Scope::Table(Table::Namespaces)];

pub(crate) fn routes() -> Vec<Route> {
    const ANY: Access = Access::KnownNamespace;
    vec![
        Route::get("/v1/namespaces", ANY, "List namespaces", all).lists::<Namespace>(),
        Route::put("/v1/namespace", Access::Management, "Create or update a namespace", |call| {
            put(call, String::new())
        })
        .at_home(Home::Authority)
        .params(&[CREATE, HASH])
        .takes::<Namespace>(),
        Route::get("/v1/namespace/{namespace}", ANY, "Read a namespace", read_namespace).reads::<Namespace>(),
        Route::put("/v1/namespace/{namespace}", Access::Management, "Create or update a namespace", put)
            .at_home(Home::Authority)
            .params(&[CREATE, HASH])
            .takes::<Namespace>(),
        Route::delete("/v1/namespace/{namespace}", Access::Management, "Delete a namespace without jobs", delete)
            .at_home(Home::Authority),
    ]
}

async fn all(call: Call) -> Result<Response, Error> {
    query::list(&call, &SCOPES, |view, read| {
        let mut namespaces: Vec<_> = collect_namespaces(view).into_iter().map(with_hash).collect();
        let acl = &read.visible.acl;
        namespaces.retain(|namespace| namespace.name.starts_with(&read.prefix) && acl.knows_namespace(&namespace.name));
        page(
            read,
            namespaces,
            &Rows {
                key: &|namespace: &Namespace| Key::Text(namespace.name.clone()),
                full: &to_value,
                fields: field_names::<Namespace>(),
                row: &Namespace::clone,
            },
        )
    })
    .await
}

/// All namespaces by name. Before an upgrade is complete there are no records, only the default namespace.
pub(crate) fn collect_namespaces(view: &View) -> Vec<Namespace> {
    let stored: Vec<_> = view.namespaces().map(|namespace| Namespace::of(namespace)).collect();
    if stored.is_empty() { vec![Namespace::builtin()] } else { stored }
}

async fn read_namespace(call: Call, name: String) -> Result<Response, Error> {
    query::object(&call, &SCOPES, |view| {
        let namespace = collect_namespaces(view).into_iter().find(|namespace| namespace.name == name);
        namespace.map(with_hash).ok_or_else(|| Error::not_found(format!("Namespace not found: {name:?}")))
    })
    .await
}

async fn delete(call: Call, name: String) -> Result<Response, Error> {
    call.write_plain(Command::DeleteNamespace(commands::DeleteNamespace { name: name.as_str().into() })).await
}

async fn put(mut call: Call, name: String) -> Result<Response, Error> {
    let mut given: Namespace = call.json().await?;
    if given.name.is_empty() {
        given.name = name;
    } else if !name.is_empty() && given.name != name {
        return Err(Error::invalid("Namespace name does not match the one in the path"));
    }
    call.note_subject(&given.name);
    let namespace = given.to_model().map_err(Error::invalid)?;
    if !namespace.queue.is_default() && call.agent.control()?.view(Consistency::Stale).await?.rules() < RULES_WITH_QUEUE
    {
        return Err(Error::invalid(commands::TooNew.to_string()));
    }
    let name = namespace.name.clone();
    let stored_hash = |state: &State| with_hash(Namespace::of(state.namespace(&name)?)).hash;
    let write = commands::SettingWrite::Namespace(commands::PutNamespace { namespace: namespace.into() });
    Ok(call.done_at(call.put_hashed(write, &stored_hash).await?))
}

fn with_hash(namespace: Namespace) -> Namespace {
    let content = Namespace { create_index: 0, modify_index: 0, ..namespace.clone() };
    Namespace { hash: super::acl::hash(&content).ok(), ..namespace }
}
