//! The stream of events: what differs between the state that a client has seen last and the present one.
//!
//! So nothing is kept for clients that are away, and one that comes back gets all objects that have changed since its last
//! event. Of several changes within a moment, it gets the last.

mod collector;
mod differences;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use http::{HeaderValue, header};
use orch_acl::{Acl, Level};
use orch_api::event::{Event, Events};
use orch_model::{Nanos, StateIndex};
use orch_state::State;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use self::collector::{Collector, EventFilter};
use self::differences::{OWN_TOPICS, TOPICS, Topic};
use crate::access::{Lease, lacking_right};
use crate::call::Call;
use crate::control::{Consistency, ControlPlane, Scope, View};
use crate::error::{Error, Kind};
use crate::protocol::params::Params;
use crate::route::{Access, Capability, Route, flag, number, text};
use crate::{Body, Response};

/// Time without a line until a heartbeat is sent. It is also the longest `every`, which would delay heartbeats.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// How often an idle stream checks that its server has a leader.
const LEADER_CHECK: Duration = Duration::from_secs(5);

pub(crate) fn routes() -> Vec<Route> {
    // Topics have permissions of their own.
    const FOLLOW: Access = Access::Any(&[
        Access::Namespace(&[Capability::ReadJob, Capability::HostVolumeRead, Capability::CsiReadVolume]),
        Access::Node(Level::Read),
    ]);
    vec![
        Route::get("/v1/event/stream", FOLLOW, "Follow changes, a line of JSON for each index", stream)
            .params(&[
                text("topic", "Only these events: `Topic`, or `Topic:key` for one object; can be repeated"),
                text("namespace", "Only events of this namespace; `*`: of all; default: `default`"),
                number("index", "Begin with the changes at this index; default: with the next one"),
                flag("payload", "`false` leaves the objects out, and adds the topics `Namespace` and `VolumeClaim`"),
                text("every", "Merge the changes into at most one line in this time, such as `1s`"),
            ])
            .answers::<Events>(),
    ]
}

fn filter_of(params: &Params) -> Result<EventFilter, Error> {
    let with_payloads = params.flag("payload")?.unwrap_or(true);
    let mut topics = Vec::new();
    for given in params.all("topic") {
        let (topic, key) = given.split_once(':').unwrap_or((given, "*"));
        if topic != "*" && !available(with_payloads).any(|known| known.name == topic) {
            let names: Vec<_> = available(with_payloads).map(|known| known.name).collect();
            return Err(Error::invalid(format!(
                "Invalid key value pair: unknown topic {topic:?}: expected one of {}",
                names.join(", ")
            )));
        }
        topics.push((topic.to_owned(), key.to_owned()));
    }
    if topics.is_empty() {
        topics.push(("*".to_owned(), "*".to_owned()));
    }
    Ok(EventFilter {
        topics,
        namespace: Some(params.namespace().to_string()).filter(|namespace| namespace != "*"),
        from: params
            .number("index")
            .map_err(|error| Error::invalid(format!("Unable to parse index: {error}")))?
            .unwrap_or(0),
        with_payloads,
        every: every(params.get("every"))?,
    })
}

fn every(text: &str) -> Result<Option<Duration>, Error> {
    match text.parse::<Nanos>() {
        _ if text.is_empty() => Ok(None),
        Ok(every) if every.0 > 0 && every.to_std() <= HEARTBEAT => Ok(Some(every.to_std())),
        Ok(_) | Err(_) => Err(Error::invalid(format!("every must be a duration of up to {HEARTBEAT:?}, such as 1s"))),
    }
}

fn available(with_payloads: bool) -> impl Iterator<Item = &'static Topic> {
    TOPICS.iter().chain(OWN_TOPICS.iter().filter(move |_| !with_payloads))
}

fn topics(filter: &EventFilter) -> impl Iterator<Item = &'static Topic> {
    let is_named = |topic: &&Topic| filter.topics.iter().any(|(name, _)| name == "*" || name == topic.name);
    available(filter.with_payloads).filter(is_named)
}

/// The events that lead from one state to another, by index.
fn events_between(filter: &EventFilter, old: &State, new: &State, acl: &Acl) -> Vec<Event> {
    let mut events = Vec::new();
    for topic in topics(filter).filter(|topic| (topic.is_permitted)(acl)) {
        let mut collector = Collector::new(filter, topic.name, old, new);
        let _is_summarised = (topic.collect)(old, new, acl, &mut collector);
        events.extend(collector.into_events());
    }
    events.sort_by_key(|event| event.index);
    events
}

async fn stream(call: Call) -> Result<Response, Error> {
    let mut filter = filter_of(&call.params)?;
    let acl = call.acl();
    let is_denied = |topic: &Topic| !(topic.is_permitted)(&acl);
    let is_explicit = filter.topics.iter().all(|(topic, _)| topic != "*");
    if let Some(topic) = topics(&filter).find(|topic| is_denied(topic))
        && (is_explicit || topics(&filter).all(is_denied))
    {
        return Err(lacking_right(
            &format!("the right to read what the topic {} is about", topic.name),
            &call.caller(),
        ));
    }
    let control = Arc::clone(call.agent.control()?);
    let permit = Arc::clone(&call.waiting).try_acquire_owned();
    let permit =
        permit.map_err(|_| Error::new(Kind::TooMany, "this server has too many blocking queries: retry later"))?;
    let view = control.view(Consistency::Linearizable).await?;
    // An index of another cluster, such as a dev agent's before its restart, would silence the stream.
    filter.from = filter.from.min(view.last_index().0.saturating_add(1));
    let seen = if filter.from > 0 { Arc::default() } else { Arc::clone(&view.state) };
    drop(view);
    let subscription = Subscription { filter, seen, paused_until: None, control, lease: call.lease(), _permit: permit };
    let first = stream::once(async { Ok(Bytes::from_static(b"{}\n")) });
    let mut response = Response::new(Body::from_stream(first.chain(subscription.lines())));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// An open event stream, with the state that its client has seen last.
struct Subscription {
    filter: EventFilter,
    seen: Arc<State>,
    /// End of the pause that `every` asks for after a line.
    paused_until: Option<Instant>,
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
        let heartbeat = Instant::now() + HEARTBEAT;
        if let Some(end) = self.paused_until.take() {
            tokio::time::sleep_until(end).await;
        }
        let scopes: Vec<_> = topics(&self.filter).map(|topic| Scope::Table(topic.table)).collect();
        loop {
            let newest = scopes.iter().map(|scope| self.seen.scope_index(scope)).max().unwrap_or(StateIndex(0));
            self.control.wait(&scopes, newest, heartbeat.min(Instant::now() + LEADER_CHECK)).await;
            let view = self.current_view().await?;
            // The permission may have ended, or changed.
            self.lease.renew().await?;
            let events = events_between(&self.filter, &self.seen, &view.state, self.lease.caller().acl());
            self.seen = view.state;
            if !events.is_empty() {
                self.paused_until = self.filter.every.map(|every| Instant::now() + every);
                return lines(events, &self.filter);
            }
            if Instant::now() >= heartbeat {
                return Ok(Bytes::from_static(b"{}\n"));
            }
        }
    }

    /// This server's state. Fails if it stays without a leader, where heartbeats would pretend that nothing changes.
    async fn current_view(&mut self) -> Result<View, Error> {
        let view = self.control.view(Consistency::Stale).await?;
        // A linearizable read outlasts an election.
        if view.known_leader { Ok(view) } else { self.control.view(Consistency::Linearizable).await }
    }
}

/// A line for each index; with `every`, one for all.
fn lines(events: Vec<Event>, filter: &EventFilter) -> Result<Bytes, Error> {
    let mut lines: Vec<Events> = Vec::new();
    for event in events {
        match lines.last_mut() {
            Some(line) if line.index == event.index || filter.every.is_some() => {
                line.index = event.index;
                line.events.push(event);
            }
            Some(_) | None => lines.push(Events { index: event.index, events: vec![event] }),
        }
    }
    let mut text = Vec::new();
    for line in &lines {
        text.extend(crate::protocol::body::render(line, false)?);
        text.push(b'\n');
    }
    Ok(text.into())
}
