//! Functions for secrets of Vault.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::{FunctionTable, exactly, text};
use crate::context::RenderContext;
use crate::data::{Dependency, VaultRequest};
use crate::value::{Entries, EvalError, Value};

/// A field's name in templates, its name in Vault's response, and its value if the response has `null`.
type Field = (&'static str, &'static str, fn() -> Result<Value, EvalError>);

const SECRET_FIELDS: &[Field] = &[
    ("RequestID", "request_id", || Ok(Value::text(""))),
    ("LeaseID", "lease_id", || Ok(Value::text(""))),
    ("LeaseDuration", "lease_duration", || Ok(Value::Int(0))),
    ("Renewable", "renewable", || Ok(Value::Bool(false))),
    ("Data", "data", || Value::map(Entries::new())),
    ("Warnings", "warnings", || Value::list(Vec::new())),
    ("WrapInfo", "wrap_info", || Ok(Value::Nil)),
];

const AUTH_FIELDS: &[Field] = &[
    ("ClientToken", "client_token", || Ok(Value::text(""))),
    ("Accessor", "accessor", || Ok(Value::text(""))),
    ("Policies", "policies", || Value::list(Vec::new())),
    ("Metadata", "metadata", || Value::map(Entries::new())),
    ("LeaseDuration", "lease_duration", || Ok(Value::Int(0))),
    ("Renewable", "renewable", || Ok(Value::Bool(false))),
];

pub(super) const TABLE: FunctionTable = &[
    ("secret", |ctx, args| {
        // The response to a write may have no body.
        let Some(response) = ask(ctx, request(args)?)?.filter(|response| !response.is_null()) else {
            return Ok(Value::Nil);
        };
        let mut entries = fields(&response, SECRET_FIELDS)?;
        let auth = &response["auth"];
        entries
            .insert("Auth".into(), if auth.is_null() { Value::Nil } else { Value::map(fields(auth, AUTH_FIELDS)?)? });
        Value::map(entries)
    }),
    ("secrets", |ctx, args| {
        let [path] = exactly(args)?;
        let response = ask(ctx, VaultRequest::List(text(path)?.to_owned()))?;
        let names = response.as_ref().and_then(|response| response.pointer("/data/keys"));
        names.map_or_else(|| Value::list(Vec::new()), from_json)
    }),
    ("pkiCert", |ctx, args| {
        let Some(response) = ask(ctx, request(args)?)? else { return Ok(Value::Nil) };
        let names = [("Cert", "certificate"), ("Key", "private_key"), ("CA", "issuing_ca"), ("CAChain", "ca_chain")];
        let mut entries = Entries::new();
        for (name, field) in names {
            let found = response.get("data").and_then(|data| data.get(field));
            entries.insert(name.into(), found.map_or_else(|| Ok(Value::text("")), from_json)?);
        }
        // Both `.Cert` and `.Data.Cert` are in use.
        let data = Value::map(entries.clone())?;
        entries.insert("Data".into(), data);
        Value::map(entries)
    }),
];

fn fields(object: &Json, fields: &[Field]) -> Result<Entries, EvalError> {
    let entry = |(name, key, zero): &Field| {
        let value = &object[*key];
        Ok(((*name).into(), if value.is_null() { zero()? } else { from_json(value)? }))
    };
    fields.iter().map(entry).collect()
}

/// A path alone is read. With `key=value` arguments, they are written to it; `""` writes without any.
fn request(args: &[Value]) -> Result<VaultRequest, EvalError> {
    let [path, values @ ..] = args else { return Err("takes a path, and `key=value` to write".into()) };
    let path = text(path)?.to_owned();
    if values.is_empty() {
        return Ok(VaultRequest::Read(path));
    }
    let mut pairs = BTreeMap::new();
    for value in values {
        match text(value)? {
            "" => {}
            pair => {
                let (key, value) = pair.split_once('=').ok_or("takes `key=value` after the path")?;
                pairs.insert(key.trim().to_owned(), value.trim().to_owned());
            }
        }
    }
    Ok(VaultRequest::Write(path, pairs))
}

fn ask(ctx: &mut RenderContext<'_>, request: VaultRequest) -> Result<Option<Json>, EvalError> {
    let answer = ctx.data.vault(&request);
    let found = ctx.resolve(Dependency::Vault(request), answer)?;
    ctx.allocate(found.as_ref().map_or(0, |response| response.to_string().len()))?;
    Ok(found)
}

/// Numbers keep the form in which Vault writes them.
fn from_json(value: &Json) -> Result<Value, EvalError> {
    match value {
        Json::Null => Ok(Value::Nil),
        Json::Bool(value) => Ok(Value::Bool(*value)),
        Json::Number(number) => Ok(number.as_i64().map_or_else(|| Value::text(number.to_string()), Value::Int)),
        Json::String(text) => Ok(Value::text(text.as_str())),
        Json::Array(items) => Value::list(items.iter().map(from_json).collect::<Result<_, _>>()?),
        Json::Object(entries) => {
            let entries = entries.iter().map(|(key, value)| Ok((key.as_str().into(), from_json(value)?)));
            Value::map(entries.collect::<Result<_, EvalError>>()?)
        }
    }
}
