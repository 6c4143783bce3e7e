//! Functions for secrets of Vault.

use std::collections::BTreeMap;

use orch_go_template::functions::{exactly, text};
use orch_go_template::{Entries, EvalError, Record, Value};
use serde_json::Value as Json;

use super::TaskFunctions;
use crate::context::TaskContext;
use crate::data::{Dependency, VaultRequest};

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

/// The fields of a secret, as `toJSON` orders them.
const SECRET_ORDER: &[&str] =
    &["RequestID", "LeaseID", "LeaseDuration", "Renewable", "Data", "Warnings", "Auth", "WrapInfo"];
const AUTH_ORDER: &[&str] = &["ClientToken", "Accessor", "Policies", "Metadata", "LeaseDuration", "Renewable"];

pub(super) const TABLE: TaskFunctions = &[
    ("secret", |ctx, args| {
        let (path, values) = path_and_values(args)?;
        let request = if args.len() == 1 { VaultRequest::Read(path) } else { VaultRequest::Write(path, values) };
        // The response to a write may have no body.
        let Some(response) = ask(ctx, request)?.filter(|response| !response.is_null()) else {
            return Ok(Value::Nil);
        };
        let auth = match &response["auth"] {
            Json::Null => Value::Nil,
            auth => Value::record(Record::with_fields(AUTH_ORDER), fields(auth, AUTH_FIELDS)?)?,
        };
        Value::record(
            Record::with_fields(SECRET_ORDER),
            fields(&response, SECRET_FIELDS)?.into_iter().chain([("Auth", auth)]),
        )
    }),
    ("secrets", |ctx, args| {
        let [path] = exactly(args)?;
        let response = match text(path)?.trim() {
            "" => None,
            path => ask(ctx, VaultRequest::List(path.to_owned()))?,
        };
        let names = response.as_ref().and_then(|response| response.pointer("/data/keys"));
        names.map_or_else(|| Value::list(Vec::new()), from_json)
    }),
    ("pkiCert", |ctx, args| {
        let (path, values) = path_and_values(args)?;
        // Roles issue on a write, even without values. Other paths, such as `pki/cert/ca`, can only be read.
        let is_read = args.len() == 1 && !path.split('/').any(|part| part == "issue");
        let request = if is_read { VaultRequest::Read(path) } else { VaultRequest::Write(path, values) };
        ask(ctx, request)?.map_or(Ok(Value::Nil), |response| certificate(&response["data"]))
    }),
];

fn fields(object: &Json, fields: &[Field]) -> Result<Vec<(&'static str, Value)>, EvalError> {
    let entry = |(name, key, zero): &Field| {
        let value = match &object[*key] {
            Json::Null => zero()?,
            // Unlike the numbers in `Data`, these are integers in Nomad.
            value => value.as_i64().map_or_else(|| from_json(value), |number| Ok(Value::Int(number)))?,
        };
        Ok((*name, value))
    };
    fields.iter().map(entry).collect()
}

/// The result of `pkiCert`.
fn certificate(data: &Json) -> Result<Value, EvalError> {
    let chain =
        data["ca_chain"].as_array().into_iter().flatten().map(|certificate| pem_block(certificate, "CERTIFICATE"));
    let fields = [
        ("Cert", pem_block(&data["certificate"], "CERTIFICATE")),
        ("Key", pem_block(&data["private_key"], "PRIVATE KEY")),
        ("CA", pem_block(&data["issuing_ca"], "CERTIFICATE")),
        ("CAChain", Value::list(chain.collect())?),
    ];
    let record = || Record::with_fields(&["Cert", "Key", "CA", "CAChain"]);
    // Both `.Cert` and `.Data.Cert` are in use.
    let data = Value::record(record(), fields.clone())?;
    Value::record(record(), fields.into_iter().chain([("Data", data)]))
}

/// The first PEM block whose label ends with `label`; all of the text if there is none, as with `format=der`.
///
/// With `format=pem_bundle`, the field `certificate` has the key, too. Unlike in Vault's response, the block ends with a
/// line break, so that `{{ .Cert }}{{ .Key }}` is a valid file.
fn pem_block(field: &Json, label: &str) -> Value {
    let text = field.as_str().unwrap_or_default();
    let end = format!("{label}-----");
    let block = text.split("-----BEGIN ").skip(1).map(str::trim_end).find(|block| block.ends_with(&end));
    Value::text(block.map_or_else(|| text.to_owned(), |block| format!("-----BEGIN {block}\n")))
}

/// The path, and the `key=value` arguments after it. `""` is allowed as an argument, for a write without values.
fn path_and_values(args: &[Value]) -> Result<(String, BTreeMap<String, String>), EvalError> {
    let [path, values @ ..] = args else { return Err("takes a path, and `key=value` to write".into()) };
    let path = text(path)?.trim().to_owned();
    if path.is_empty() {
        return Err("the path is empty".into());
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
    Ok((path, pairs))
}

fn ask(ctx: &mut TaskContext<'_>, request: VaultRequest) -> Result<Option<Json>, EvalError> {
    let answer = ctx.data.vault(&request);
    let found = ctx.resolve(Dependency::Vault(request), answer)?;
    ctx.render.allocate(found.as_ref().map_or(0, |response| response.to_string().len()))?;
    Ok(found)
}

/// Numbers keep the form in which Vault writes them.
fn from_json(value: &Json) -> Result<Value, EvalError> {
    match value {
        Json::Null => Ok(Value::Nil),
        Json::Bool(value) => Ok(Value::Bool(*value)),
        Json::Number(number) => Ok(Value::Numeral(number.to_string().into())),
        Json::String(text) => Ok(Value::text(text.as_str())),
        Json::Array(items) => Value::list(items.iter().map(from_json).collect::<Result<_, _>>()?),
        Json::Object(entries) => {
            let entries = entries.iter().map(|(key, value)| Ok((key.as_str().into(), from_json(value)?)));
            Value::map(entries.collect::<Result<_, EvalError>>()?)
        }
    }
}
