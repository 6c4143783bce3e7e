//! Consistent and blocking reads of the state.

use std::time::Duration;

use axum::response::IntoResponse as _;
use orch_model::StateIndex;
use serde::Serialize;
use tokio::time::Instant;

use super::{Call, ReadMeta};
use crate::access::denied;
use crate::control::{Scope, View};
use crate::error::{Error, Kind};
use crate::list::Page;
use crate::protocol::params::Read;
use crate::{Response, limits, telemetry};

/// In a state with more jobs, evaluations and allocations than this, a list may take long enough to delay Raft.
const MANY_RECORDS: usize = 5_000;

/// Reads one object and answers with it.
pub(crate) async fn object<T: Serialize>(
    call: &Call,
    scopes: &[Scope],
    find: impl FnOnce(&View) -> Result<T, Error>,
) -> Result<Response, Error> {
    enveloped(call, scopes, |view, _| find(view)).await
}

/// Like [`object`], for an answer whose cost grows with what tenants have stored.
pub(crate) async fn costly<T: Serialize + Send + 'static>(
    call: &Call,
    scopes: &[Scope],
    find: impl FnOnce(&View, &Read) -> Result<T, Error> + Send + 'static,
) -> Result<Response, Error> {
    let (view, read) = fresh_view(call, call.read()?, scopes).await?;
    let meta = ReadMeta::from_view(&view, view.newest(scopes));
    let found = call.read_threads.run(&call.caller(), move || find(&view, &read)).await?;
    answer(call, found, &meta)
}

/// Like [`object`], for responses that repeat the metadata of the headers in their body.
pub(crate) async fn enveloped<T: Serialize>(
    call: &Call,
    scopes: &[Scope],
    find: impl FnOnce(&View, &ReadMeta) -> Result<T, Error>,
) -> Result<Response, Error> {
    let (view, meta) = view(call, scopes).await?;
    answer(call, find(&view, &meta), &meta)
}

fn answer<T: Serialize>(call: &Call, found: Result<T, Error>, meta: &ReadMeta) -> Result<Response, Error> {
    let mut response = match found {
        Ok(found) => call.answer_read::<T>(&found)?,
        // A blocking query for a missing object needs the index, too.
        Err(error) if error.kind() == Kind::NotFound => error.into_response(),
        Err(error) => return Err(error),
    };
    meta.write_to(response.headers_mut());
    Ok(response)
}

/// The state for a response that is not made from it at once, with the metadata of the response.
pub(crate) async fn view(call: &Call, scopes: &[Scope]) -> Result<(View, ReadMeta), Error> {
    let (view, _) = fresh_view(call, call.read()?, scopes).await?;
    let meta = ReadMeta::from_view(&view, view.newest(scopes));
    Ok((view, meta))
}

/// Reads a page of a list and answers with it.
pub(crate) async fn list<T: Serialize>(
    call: &Call,
    scopes: &[Scope],
    find: impl FnOnce(&View, &Read) -> Result<Page<T>, Error>,
) -> Result<Response, Error> {
    list_as::<T, T>(call, scopes, find).await
}

/// Like [`list`], for rows whose JSON is that of a `T`.
pub(crate) async fn list_as<T, R: Serialize>(
    call: &Call,
    scopes: &[Scope],
    find: impl FnOnce(&View, &Read) -> Result<Page<R>, Error>,
) -> Result<Response, Error> {
    let (view, read) = fresh_view(call, call.read()?, scopes).await?;
    let mut meta = ReadMeta::from_view(&view, view.newest(scopes));
    let permits = match view.record_count() {
        0..=MANY_RECORDS => None,
        _ => Some(call.read_threads.permits(&call.caller()).await),
    };
    let build = || {
        let page = find(&view, &read)?;
        Ok::<_, Error>((call.answer_read::<Vec<T>>(&page.items)?, page.next_token))
    };
    let (mut response, next_token) = match permits {
        Some(permits) => permits.run_here(build)?,
        None => build()?,
    };
    meta.next_token = next_token;
    meta.write_to(response.headers_mut());
    Ok(response)
}

/// Waits until `scopes` are newer than the query's index, or its `wait` has passed, and returns the state.
///
/// Holds no snapshot while waiting, so that old state can be freed. The wait ends with the caller's permission, and the
/// returned parameters have the permissions after it.
async fn fresh_view(call: &Call, mut read: Read, scopes: &[Scope]) -> Result<(View, Read), Error> {
    let control = call.agent.control()?;
    if read.index == StateIndex(0) {
        return Ok((control.view(read.consistency).await?, read));
    }
    let deadline = Instant::now() + lengthened(read.wait);
    let view = control.view(read.consistency).await?;
    if view.newest(scopes) > read.index {
        return Ok((view, read));
    }
    drop(view);
    let _permit = call.waiting.try_acquire().map_err(|_| {
        telemetry::wait_refused();
        Error::new(
            Kind::TooMany,
            format!("this server has {} blocking queries already: retry later", limits::WAITING_READS),
        )
    })?;
    tokio::select! {
        () = control.wait(scopes, read.index, deadline) => {}
        () = call.lease().ended() => return Err(denied()),
    }
    call.renew_lease().await?;
    read.visible.acl = call.acl();
    Ok((control.view(read.consistency).await?, read))
}

/// `wait` plus jitter.
fn lengthened(wait: Duration) -> Duration {
    let (random, _) = uuid::Uuid::new_v4().as_u64_pair();
    let permille = u32::try_from(random % 1000).unwrap_or_default();
    wait + wait / limits::WAIT_JITTER_PART / 1000 * permille
}
