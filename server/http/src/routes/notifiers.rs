//! Notifiers. A notifier of a namespace needs `submit-job`; a notifier of the cluster needs a management token.

use std::sync::Arc;

use orch_api::notify::{Notifier, NotifierFormat, NotifierRequest, NotifierScope, NotifierTest};
use orch_model::notify::{self, DEFAULT_DELAY, DELAYS, MAX_URL_BYTES, NotifierKey, NotifierSettings};
use orch_model::{Namespace, Nanos, Timestamp};
use orch_state::commands::{ChangeNotifier, NotifierChange, SettingWrite, TooNew};
use orch_state::{Command, RULES_WITH_EXPECTATIONS};

use crate::Response;
use crate::call::check_and_set::CREATE;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::{Consistency, Prerequisite, Scope, Table};
use crate::error::{Error, Kind};
use crate::list::Page;
use crate::route::{Access, Capability, Route, text};

const LONGEST_MUTE: Nanos = Nanos::from_secs(365 * 86_400);

pub(crate) fn routes() -> Vec<Route> {
    const WRITE: Access = Access::Namespace(&[Capability::SubmitJob]);
    const NOTIFIER: &str = "/v1/orch/notifier/{name}";
    vec![
        Route::get("/v1/orch/notifiers", Access::READ_JOB, "List notifiers, without their URLs", list)
            .reads::<Vec<Notifier>>(),
        Route::put(NOTIFIER, WRITE, "Create a notifier, or replace its settings", put)
            .of_leader()
            .needs(Prerequisite::RootKey)
            .params(&[CREATE])
            .takes::<NotifierRequest>()
            .answers::<Notifier>(),
        Route::delete(NOTIFIER, WRITE, "Delete a notifier", delete),
        Route::put("/v1/orch/notifier/{name}/test", WRITE, "Send a test message", test)
            .of_leader()
            .answers::<NotifierTest>(),
        Route::put("/v1/orch/notifier/{name}/mute", WRITE, "Hold the messages of a notifier back", mute)
            .params(&[text("for", "A duration such as `2h` or `3d`; `0s` ends the mute")])
            .answers::<Notifier>(),
    ]
}

fn key(call: &Call, name: String) -> NotifierKey {
    NotifierKey { namespace: call.params.namespace(), name }
}

/// Without access control, every caller is one.
fn is_operator(call: &Call) -> bool {
    call.acl().is_management()
}

fn is_visible(call: &Call, notifier: &notify::Notifier) -> bool {
    notifier.settings.scope == NotifierScope::Namespace || is_operator(call)
}

fn row(notifier: &notify::Notifier) -> Notifier {
    let NotifierSettings { origin, format, scope, delay, link, labels, url: _, is_of_operator: _ } =
        notifier.settings.clone();
    Notifier {
        name: notifier.key.name.clone(),
        namespace: notifier.key.namespace.to_string(),
        origin,
        format,
        scope,
        after: delay,
        link,
        labels,
        muted_until: if notifier.is_muted(now()) { notifier.muted_until } else { Timestamp::NONE }.into(),
        firing: notifier.alerts.values().filter(|alert| !alert.has_ended()).count() as u64,
        undelivered: notifier.undelivered().count() as u64,
        delivered_at: notifier.delivered_at.into(),
        error: notifier.failure.as_ref().map(|failure| failure.error.clone()).unwrap_or_default(),
    }
}

async fn list(call: Call) -> Result<Response, Error> {
    query::list(&call, &[Scope::Table(Table::Notifiers)], |view, read| {
        let listed =
            view.notifiers().filter(|notifier| read.is_in(&notifier.key.namespace) && is_visible(&call, notifier));
        Ok(Page::whole(listed.map(|notifier| row(notifier)).collect()))
    })
    .await
}

async fn stored(call: &Call, key: &NotifierKey) -> Result<Arc<notify::Notifier>, Error> {
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let found = view.notifier(key).filter(|notifier| is_visible(call, notifier));
    found.cloned().ok_or_else(|| Error::not_found("notifier not found"))
}

async fn put(mut call: Call, name: String) -> Result<Response, Error> {
    let request: NotifierRequest = call.json().await?;
    let key = key(&call, name);
    key.check().map_err(Error::invalid)?;
    let control = call.agent.control()?;
    let former = stored(&call, &key).await.ok();
    let is_of_operator = is_operator(&call);
    let is_cluster_by_default = is_of_operator && key.namespace.as_str() == Namespace::DEFAULT;
    // A new URL must not widen what a tenant's receiver hears.
    let scope = request.scope.or(former.as_ref().map(|former| former.settings.scope));
    let scope = scope.unwrap_or(if is_cluster_by_default { NotifierScope::Cluster } else { NotifierScope::Namespace });
    if scope == NotifierScope::Cluster && !is_of_operator {
        return Err(Error::new(
            Kind::Forbidden,
            "Permission denied: a notifier of the whole cluster needs a management token",
        ));
    }
    if !call.acl().allows(key.namespace.as_str(), &[Capability::ReadJob]) {
        return Err(Error::new(
            Kind::Forbidden,
            "Permission denied: messages tell of jobs, so a notifier also needs `read-job`",
        ));
    }
    let delay = if request.after == Nanos::ZERO { DEFAULT_DELAY } else { request.after };
    if !DELAYS.contains(&delay) {
        return Err(Error::invalid(format!("a problem can be reported after 1s to 1h, not after {delay}")));
    }
    notify::check_labels(&request.labels).map_err(Error::invalid)?;
    let is_heartbeat = request.format == Some(NotifierFormat::Heartbeat);
    if is_heartbeat && !request.labels.is_empty() {
        return Err(Error::invalid("a heartbeat has no message, so it takes no labels"));
    }
    if (is_heartbeat || !request.labels.is_empty())
        && control.view(Consistency::Linearizable).await?.rules() < RULES_WITH_EXPECTATIONS
    {
        return Err(Error::invalid(TooNew.to_string()));
    }
    let receiver = control.check_receiver(request.url.reveal(), request.format, is_of_operator)?;
    let seal_context = key.sealed_record().seal_context();
    let former_url = former.and_then(|former| control.open(&seal_context, &former.settings.url).ok());
    let settings = NotifierSettings {
        url: control.seal(&seal_context, receiver.url.as_bytes())?,
        origin: receiver.origin,
        format: receiver.format,
        scope,
        delay,
        link: link(&call, &request.link)?,
        is_of_operator,
        labels: request.labels,
    };
    let has_same_url = former_url.as_deref() == Some(receiver.url.as_bytes());
    let change = NotifierChange::Put { settings: Box::new(settings), has_same_url };
    let write = SettingWrite::Notifier(ChangeNotifier { key: key.clone(), change, is_by_operator: is_of_operator });
    let index = call.put_setting(write).await?;
    call.written(&row(&*stored(&call, &key).await?), index)
}

/// The address of the web UI, without `/ui/`. Messages have it unescaped.
fn link(call: &Call, given: &str) -> Result<String, Error> {
    if given.is_empty() {
        let is_encrypted = call.agent.info.config.pointer("/TLSConfig/EnableHTTP") == Some(&true.into());
        let scheme = if is_encrypted { "https" } else { "http" };
        return Ok(format!("{scheme}://{}", call.agent.control()?.advertised_http_address()));
    }
    let is_plain = |rest: &str| {
        !rest.is_empty() && rest.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._~:/[]%".contains(letter))
    };
    let rest = given.strip_prefix("https://").or_else(|| given.strip_prefix("http://"));
    if given.len() > MAX_URL_BYTES / 8 || !rest.is_some_and(is_plain) {
        return Err(Error::invalid("the link must be the address of the web UI, such as https://orch.example.com"));
    }
    Ok(given.trim_end_matches('/').trim_end_matches("/ui").to_owned())
}

async fn test(call: Call, name: String) -> Result<Response, Error> {
    let notifier = stored(&call, &key(&call, name)).await?;
    // Its receiver may be private, and the answer is shown.
    if notifier.settings.is_of_operator && !is_operator(&call) {
        return Err(Error::new(Kind::Forbidden, "Permission denied: only a management token may test this notifier"));
    }
    let error = call.agent.control()?.send_test(&notifier).await.err().unwrap_or_default();
    call.answer(&NotifierTest { error })
}

async fn mute(call: Call, name: String) -> Result<Response, Error> {
    let given = call.params.get("for");
    let time = Nanos::parse_with_days(given).filter(|time| (Nanos::ZERO..=LONGEST_MUTE).contains(time));
    let time =
        time.ok_or_else(|| Error::invalid(format!("a mute lasts up to a year, such as 2h or 3d, not {given:?}")))?;
    let key = key(&call, name);
    let index = call.propose(command(&call, key.clone(), NotifierChange::Mute(time))).await?.index;
    call.written(&row(&*stored(&call, &key).await?), index)
}

async fn delete(call: Call, name: String) -> Result<Response, Error> {
    call.write_plain(command(&call, key(&call, name), NotifierChange::Delete)).await
}

fn command(call: &Call, key: NotifierKey, change: NotifierChange) -> Command {
    Command::ChangeNotifier(Box::new(ChangeNotifier { key, change, is_by_operator: is_operator(call) }))
}
