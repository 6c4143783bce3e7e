//! The stream of events: what differs between the state that a client has seen last and the present one.
//!
//! So nothing is kept for clients that are away, and one that comes back gets all objects that have changed since its last
//! event. Of several changes within a moment, it gets the last.

mod differences;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use http::{HeaderValue, header};
use orch_acl::{Acl, Level};
use orch_api::event::{Event, Events};
use orch_model::StateIndex;
use orch_state::State;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use self::differences::{TOPICS, Topic};
use crate::access::{Lease, denied};
use crate::call::Call;
use crate::control::{Consistency, ControlPlane, Scope};
use crate::error::{Error, Kind};
use crate::route::{Access, Route, number, text};
use crate::{Body, Response};

const HEARTBEAT: Duration = Duration::from_secs(30);

pub(crate) fn routes() -> Vec<Route> {
    // Topics have permissions of their own.
    const FOLLOW: Access = Access::Any(&[Access::READ_JOB, Access::Node(Level::Read)]);
    vec![
        Route::get("/v1/event/stream", FOLLOW, "Follow changes, a line of JSON for each index", stream)
            .params(&[
                text("topic", "Only these events: `Topic`, or `Topic:key` for one object; can be repeated"),
                text("namespace", "Only events of this namespace; `*`: of all; default: `default`"),
                number("index", "Begin with the changes since this index; default: with the next one"),
            ])
            .answers::<Events>(),
    ]
}

/// Selects the events that a client asked for.
#[derive(Debug, Clone)]
struct EventFilter {
    /// Topics with a key, or `*`.
    topics: Vec<(String, String)>,
    /// `None` for all.
    namespace: Option<String>,
    from: u64,
}

impl EventFilter {
    fn from_call(call: &Call) -> Result<Self, Error> {
        let mut topics = Vec::new();
        for given in call.params.all("topic") {
            let (topic, key) = given.split_once(':').unwrap_or((given, "*"));
            if topic != "*" && !TOPICS.iter().any(|known| known.name == topic) {
                let names: Vec<_> = TOPICS.iter().map(|known| known.name).collect();
                return Err(Error::invalid(format!("unknown topic {topic:?}: expected one of {}", names.join(", "))));
            }
            topics.push((topic.to_owned(), key.to_owned()));
        }
        if topics.is_empty() {
            topics.push(("*".to_owned(), "*".to_owned()));
        }
        let namespace = call.params.namespace().to_string();
        Ok(Self {
            topics,
            namespace: Some(namespace).filter(|namespace| namespace != "*"),
            from: call.params.number("index")?.unwrap_or(0),
        })
    }

    fn topics(&self) -> impl Iterator<Item = &'static Topic> {
        TOPICS.iter().filter(|topic| self.topics.iter().any(|(name, _)| name == "*" || name == topic.name))
    }

    fn wants(&self, event: &Event) -> bool {
        let is_named = |(topic, key): &(String, String)| {
            (topic == "*" || *topic == event.topic)
                && (key == "*" || *key == event.key || event.filter_keys.contains(key))
        };
        event.index >= self.from
            && self.topics.iter().any(is_named)
            && (event.namespace.is_empty() || self.namespace.as_ref().is_none_or(|own| *own == event.namespace))
    }

    /// The events that lead from one state to another, by index.
    fn events(&self, old: &State, new: &State, acl: &Acl) -> Vec<Events> {
        let mut found = Vec::new();
        for topic in self.topics() {
            (topic.collect)(old, new, acl, &mut |event| {
                if self.wants(&event) {
                    found.push(event);
                }
            });
        }
        found.sort_by_key(|event| event.index);
        let of_one_index = found.chunk_by(|a, b| a.index == b.index);
        of_one_index.map(|events| Events { index: events[0].index, events: events.to_vec() }).collect()
    }
}

async fn stream(call: Call) -> Result<Response, Error> {
    let filter = EventFilter::from_call(&call)?;
    let acl = call.acl();
    let is_denied = |topic: &Topic| !(topic.is_permitted)(&acl);
    let is_explicit = filter.topics.iter().all(|(topic, _)| topic != "*");
    if filter.topics().all(is_denied) || is_explicit && filter.topics().any(is_denied) {
        return Err(denied());
    }
    let control = Arc::clone(call.agent.control()?);
    let permit = Arc::clone(&call.waiting).try_acquire_owned();
    let permit =
        permit.map_err(|_| Error::new(Kind::TooMany, "this server has too many blocking queries: retry later"))?;
    let view = control.view(Consistency::Linearizable).await?;
    let seen = if filter.from > 0 { Arc::default() } else { Arc::clone(&view.state) };
    drop(view);
    let subscription = Subscription { filter, seen, control, lease: call.lease(), _permit: permit };
    let first = stream::once(async { Ok(Bytes::from_static(b"{}\n")) });
    let mut response = Response::new(Body::from_stream(first.chain(subscription.lines())));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// An open event stream, with the state that its client has seen last.
struct Subscription {
    filter: EventFilter,
    seen: Arc<State>,
    control: Arc<dyn ControlPlane>,
    lease: Lease,
    _permit: OwnedSemaphorePermit,
}

impl Subscription {
    fn lines(self) -> BoxStream<'static, Result<Bytes, Error>> {
        stream::unfold(Some(self), |subscription| async move {
            let mut subscription = subscription?;
            match subscription.next().await {
                Ok(lines) => Some((Ok(lines), Some(subscription))),
                Err(error) => Some((Err(error), None)),
            }
        })
        .boxed()
    }

    /// Lines for the next changes, or a heartbeat.
    async fn next(&mut self) -> Result<Bytes, Error> {
        let deadline = Instant::now() + HEARTBEAT;
        let scopes: Vec<_> = self.filter.topics().map(|topic| Scope::Table(topic.table)).collect();
        loop {
            let newest = scopes.iter().map(|scope| self.seen.scope_index(scope)).max().unwrap_or(StateIndex(0));
            self.control.wait(&scopes, newest, deadline).await;
            // The permission may have ended, or changed.
            self.lease.renew().await?;
            let view = self.control.view(Consistency::Stale).await?;
            let events = self.filter.events(&self.seen, &view.state, self.lease.caller().acl());
            self.seen = Arc::clone(&view.state);
            if !events.is_empty() {
                return lines(&events);
            }
            if Instant::now() >= deadline {
                return Ok(Bytes::from_static(b"{}\n"));
            }
        }
    }
}

fn lines(events: &[Events]) -> Result<Bytes, Error> {
    let mut text = Vec::new();
    for line in events {
        text.extend(crate::body::render(line, false)?);
        text.push(b'\n');
    }
    Ok(text.into())
}
