//! Quotas and their usage.

use orch_acl::Level;
use orch_api::Blob;
use orch_api::quota::{QuotaSpec, QuotaUsage};
use orch_model::quota::{Quota, RegionLimits};
use orch_state::Command;
use orch_state::commands::ChangeQuota;

use super::acl::hash;
use crate::Response;
use crate::call::{Call, query};
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Access, Home, Route};

const SCOPES: [Scope; 1] = [Scope::Table(Table::Quotas)];

pub(crate) fn routes() -> Vec<Route> {
    let read = Access::Quota(Level::Read);
    let write = Access::Quota(Level::Write);
    vec![
        Route::get("/v1/quotas", read, "List quotas", all).lists::<QuotaSpec>(),
        Route::put("/v1/quota", write, "Create or update a quota", |call| put(call, String::new()))
            .at_home(Home::Authority)
            .takes::<QuotaSpec>(),
        Route::get("/v1/quota/{quota}", read, "Read a quota", read_quota).reads::<QuotaSpec>(),
        Route::put("/v1/quota/{quota}", write, "Create or update a quota", put)
            .at_home(Home::Authority)
            .takes::<QuotaSpec>(),
        Route::delete("/v1/quota/{quota}", write, "Delete a quota that no namespace uses", delete)
            .at_home(Home::Authority),
        Route::get("/v1/quota-usages", read, "List what the quotas' namespaces use", usages).lists::<QuotaUsage>(),
        Route::get("/v1/quota/usage/{quota}", read, "Read what the namespaces of a quota use", usage)
            .reads::<QuotaUsage>(),
    ]
}

fn hash_of(limits: &RegionLimits) -> Blob {
    // A record from the state can be encoded.
    hash(limits).unwrap_or_default()
}

fn spec(quota: &Quota) -> QuotaSpec {
    QuotaSpec::of(quota, hash_of)
}

fn used(view: &View, quota: &Quota) -> QuotaUsage {
    QuotaUsage::of(quota, &view.quota_usage(&quota.name), hash_of)
}

fn find<'v>(view: &'v View, name: &str) -> Result<&'v Quota, Error> {
    view.quota(name).map(|quota| &**quota).ok_or_else(|| Error::not_found(format!("Quota {name:?} not found")))
}

async fn all(call: Call) -> Result<Response, Error> {
    query::list(&call, &SCOPES, |view, read| {
        let quotas = view.quotas().map(|quota| spec(quota)).filter(|quota| quota.name.starts_with(&read.prefix));
        let rows = Rows {
            key: &|quota: &QuotaSpec| Key::Text(quota.name.clone()),
            full: &to_value,
            fields: field_names::<QuotaSpec>(),
            row: &QuotaSpec::clone,
        };
        page(read, quotas.collect::<Vec<_>>(), &rows)
    })
    .await
}

async fn usages(call: Call) -> Result<Response, Error> {
    query::list(&call, &SCOPES, |view, read| {
        let quotas = view.quotas().map(|quota| used(view, quota)).filter(|quota| quota.name.starts_with(&read.prefix));
        let rows = Rows {
            key: &|quota: &QuotaUsage| Key::Text(quota.name.clone()),
            full: &to_value,
            fields: field_names::<QuotaUsage>(),
            row: &QuotaUsage::clone,
        };
        page(read, quotas.collect::<Vec<_>>(), &rows)
    })
    .await
}

async fn read_quota(call: Call, name: String) -> Result<Response, Error> {
    query::object(&call, &SCOPES, |view| find(view, &name).map(spec)).await
}

async fn usage(call: Call, name: String) -> Result<Response, Error> {
    query::object(&call, &SCOPES, |view| find(view, &name).map(|quota| used(view, quota))).await
}

async fn put(mut call: Call, name: String) -> Result<Response, Error> {
    let mut given: QuotaSpec = call.json().await?;
    if given.name.is_empty() {
        given.name = name;
    } else if !name.is_empty() && given.name != name {
        return Err(Error::invalid("Quota name does not match the one in the path"));
    }
    call.note_subject(&given.name);
    let quota = given.to_model(&call.agent.info.region).map_err(Error::invalid)?;
    call.write_plain(Command::ChangeQuota(ChangeQuota::Put(quota))).await
}

async fn delete(call: Call, name: String) -> Result<Response, Error> {
    call.write_plain(Command::ChangeQuota(ChangeQuota::Delete { name })).await
}
