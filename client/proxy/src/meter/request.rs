//! Follows one request through its attempts, so that each has exactly one outcome.
//!
//! An attempt is an error unless it is answered or excused. So no path can forget an outcome, not even a future that is dropped
//! because its caller has given up.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use orch_model::AllocId;
use orch_model::load::{Outcomes, ServiceTraffic};
use orch_model::service::ServiceRegistration;
use tokio::time::{Instant, Sleep, sleep};

use super::{Meter, Metered};

/// Silence of an instance within a body after which the response has stalled.
const STALL_TIME: Duration = Duration::from_secs(10);
/// The stall time if the caller gives up. A download that is cancelled while it flows has shorter pauses.
const ABANDONED_STALL_TIME: Duration = Duration::from_millis(250);

/// Says whether the instance may pause within the body of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyKind {
    /// Its length is announced, so a stall is an error.
    Sized,
    /// A document or a stream. Only a comparison with other versions shows whether its stalls are normal.
    Unsized,
    /// Known to pause.
    Stream,
}

/// An instance of a metered group.
#[derive(Debug, PartialEq)]
pub struct MeteredInstance {
    pub(crate) group: Metered,
    alloc: Option<AllocId>,
    /// The version of its job, if it is a canary.
    canary: Option<u64>,
}

impl MeteredInstance {
    /// `None` unless the instance belongs to one of `groups`.
    pub(crate) fn find(instance: &ServiceRegistration, groups: &[Metered]) -> Option<Self> {
        let group = groups.iter().find(|group| group.service.covers(&instance.job_id, &instance.task_group))?.clone();
        Some(Self {
            group,
            alloc: instance.alloc_id.parse().ok(),
            canary: instance.canary.then_some(instance.job_version),
        })
    }
}

/// A request, which is open until it is dropped. It counts for the group that it waits for or was last passed to.
#[derive(Debug, Default)]
pub struct MeteredRequest(Option<Box<CountedRequest>>);

#[derive(Debug)]
struct CountedRequest {
    meter: Arc<Meter>,
    phase: Phase,
    /// The version of the last instance, if that is a canary.
    canary: Option<u64>,
    alloc: Option<AllocId>,
    body: BodyKind,
    /// Runs for [`STALL_TIME`] while the next part of the body is awaited.
    silence: Option<Pin<Box<Sleep>>>,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    /// The request has waited for an instance since then.
    Held(Instant),
    /// The request has waited for a response since then.
    Sent(Instant),
    /// A good response has begun, and may still break off or stall.
    Answered,
    /// Nothing is left to record.
    Settled,
}

impl MeteredRequest {
    /// The request waits for an instance of `awaited`.
    pub fn hold(&mut self, awaited: Option<&Metered>) {
        let Some(request) = self.count_for(awaited) else { return };
        if matches!(request.phase, Phase::Held(_)) {
            return;
        }
        request.phase = Phase::Held(Instant::now());
        request.assign(None);
        let held = &mut request.meter.counts.lock().traffic.held;
        *held += 1;
        if *held == 1 {
            request.meter.first_held.notify_one();
        }
    }

    /// The request is passed to an instance.
    pub fn attempt(&mut self, instance: Option<&MeteredInstance>) {
        let Some(request) = self.count_for(instance.map(|instance| &instance.group)) else { return };
        request.settle();
        request.phase = Phase::Sent(Instant::now());
        request.assign(instance);
    }

    /// The instance has begun a good response. That counts at once, because a stream can last for hours.
    pub fn answered(&mut self) {
        if let Some(request) = &mut self.0
            && let Phase::Sent(since) = request.phase
        {
            outcomes(&mut request.meter.counts.lock().traffic, request.canary).record(since.elapsed(), false);
            request.phase = Phase::Answered;
        }
    }

    /// The response has a body that may stall. `kind` is only called if the request is metered.
    pub fn watch_body(&mut self, kind: impl FnOnce() -> BodyKind) {
        if let Some(request) = &mut self.0 {
            request.body = kind();
        }
    }

    /// The caller waits for more of the body, and the instance has sent none. Wakes the task when that becomes a stall.
    pub fn body_pending(&mut self, context: &mut Context<'_>) {
        let Some(request) = self.0.as_mut().filter(|request| request.body != BodyKind::Stream) else { return };
        if request.silence.get_or_insert_with(|| Box::pin(sleep(STALL_TIME))).as_mut().poll(context).is_ready() {
            request.stall();
        }
    }

    /// The instance has sent more of the body, or its end.
    pub fn body_advanced(&mut self) {
        self.0.iter_mut().for_each(|request| request.silence = None);
    }

    /// The attempt has failed, before or after its response began.
    pub fn failed(&mut self) {
        self.0.iter_mut().for_each(|request| request.fail());
    }

    /// The attempt says nothing about the instance.
    pub fn excuse(&mut self) {
        self.0.iter_mut().for_each(|request| request.settle());
    }

    /// Ends an open attempt, and moves the request to the meter of `group`.
    fn count_for(&mut self, group: Option<&Metered>) -> Option<&mut CountedRequest> {
        if let Some(request) = &mut self.0 {
            if matches!(request.phase, Phase::Sent(_)) {
                request.fail();
            }
            if group.is_none_or(|group| !Arc::ptr_eq(&group.meter, &request.meter)) {
                request.settle();
                self.0 = None;
            }
        }
        let meter = &group?.meter;
        Some(self.0.get_or_insert_with(|| Box::new(CountedRequest::open(meter))))
    }
}

impl CountedRequest {
    fn open(meter: &Arc<Meter>) -> Self {
        let mut counts = meter.counts.lock();
        counts.advance();
        counts.open += 1;
        counts.traffic.requests += 1;
        Self {
            meter: Arc::clone(meter),
            phase: Phase::Settled,
            canary: None,
            alloc: None,
            body: BodyKind::Stream,
            silence: None,
        }
    }

    /// Sets the instance that works on the request.
    fn assign(&mut self, instance: Option<&MeteredInstance>) {
        self.canary = instance.and_then(|instance| instance.canary);
        let former = std::mem::replace(&mut self.alloc, instance.and_then(|instance| instance.alloc));
        let open = &mut self.meter.counts.lock().open_by_alloc;
        if let Some(former) = former {
            open.entry(former).and_modify(|open| *open -= 1);
        }
        if let Some(alloc) = self.alloc {
            *open.entry(alloc).or_default() += 1;
        }
    }

    fn fail(&mut self) {
        let mut counts = self.meter.counts.lock();
        match self.phase {
            Phase::Held(since) | Phase::Sent(since) => {
                outcomes(&mut counts.traffic, self.canary).record(since.elapsed(), true)
            }
            Phase::Answered => outcomes(&mut counts.traffic, self.canary).errors += 1,
            Phase::Settled => {}
        }
        drop(counts);
        self.settle();
    }

    /// Only the first stall of a response counts.
    fn stall(&mut self) {
        match std::mem::replace(&mut self.body, BodyKind::Stream) {
            BodyKind::Sized => self.fail(),
            BodyKind::Unsized => outcomes(&mut self.meter.counts.lock().traffic, self.canary).stalls += 1,
            BodyKind::Stream => {}
        }
    }

    fn silent_for(&self) -> Duration {
        self.silence.as_ref().map_or(Duration::ZERO, |timer| (timer.deadline() - STALL_TIME).elapsed())
    }

    fn settle(&mut self) {
        if let Phase::Held(_) = std::mem::replace(&mut self.phase, Phase::Settled) {
            self.meter.counts.lock().traffic.held -= 1;
        }
    }
}

impl Drop for CountedRequest {
    fn drop(&mut self) {
        match self.phase {
            Phase::Held(_) | Phase::Sent(_) => self.fail(),
            Phase::Answered if self.silent_for() >= ABANDONED_STALL_TIME => self.stall(),
            Phase::Answered | Phase::Settled => {}
        }
        self.assign(None);
        let mut counts = self.meter.counts.lock();
        counts.advance();
        counts.open -= 1;
    }
}

fn outcomes(traffic: &mut ServiceTraffic, canary: Option<u64>) -> &mut Outcomes {
    match canary {
        Some(version) => traffic.canaries.entry(version).or_default(),
        None => &mut traffic.outcomes,
    }
}

#[cfg(test)]
mod tests {
    use orch_model::load::{MeteredService, ServiceName, ServiceOwner};

    use super::*;
    use crate::meter::Meters;

    #[tokio::test(start_paused = true)]
    async fn a_repeated_request_counts_for_the_group_of_each_instance() {
        let mut meters = Meters::default();
        let service = |group| MeteredService { owner: Some(ServiceOwner::new("shop", group)), ..Default::default() };
        meters.configure(vec![service("blue"), service("green"), service("idle")]);
        let mut request = MeteredRequest::default();
        for group in ["blue", "unmetered", "green"] {
            let instance =
                ServiceRegistration { job_id: "shop".into(), task_group: group.into(), ..Default::default() };
            request.attempt(MeteredInstance::find(&instance, &meters.services()[&ServiceName::default()]).as_ref());
        }
        request.answered();
        drop(request);
        let describe = |traffic: ServiceTraffic| {
            format!("{}: {} of {}", traffic.owner.unwrap().group, traffic.outcomes.errors, traffic.outcomes.attempts())
        };
        let report: Vec<_> = meters.next_report().await.into_iter().map(describe).collect();
        assert_eq!(report, ["blue: 1 of 1", "green: 0 of 1"]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_allocation_is_busy_until_its_response_has_ended() {
        let mut meters = Meters::default();
        meters.configure(vec![MeteredService::default()]);
        let instance = ServiceRegistration { alloc_id: AllocId::default().to_string(), ..Default::default() };
        let mut request = MeteredRequest::default();
        request.attempt(MeteredInstance::find(&instance, &meters.services()[&ServiceName::default()]).as_ref());
        request.answered();
        assert_eq!(meters.next_report().await[0].busy_allocs, [(AllocId::default(), 1)].into());
        tokio::time::advance(Duration::from_millis(1)).await;
        drop(request);
        assert_eq!(meters.next_report().await[0].busy_allocs, [].into());
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_its_caller_leaves_has_stalled_only_if_the_instance_was_silent() {
        for (kind, silent_ms, has_resumed, expected) in [
            (BodyKind::Sized, 2000, false, (1, 0)),
            (BodyKind::Sized, 2000, true, (0, 0)),
            (BodyKind::Sized, 10, false, (0, 0)),
            (BodyKind::Unsized, 2000, false, (0, 1)),
            (BodyKind::Stream, 2000, false, (0, 0)),
        ] {
            let mut meters = Meters::default();
            meters.configure(vec![MeteredService::default()]);
            let mut request = MeteredRequest::default();
            request.attempt(
                MeteredInstance::find(&Default::default(), &meters.services()[&ServiceName::default()]).as_ref(),
            );
            request.answered();
            request.watch_body(|| kind);
            request.body_pending(&mut Context::from_waker(std::task::Waker::noop()));
            tokio::time::advance(Duration::from_millis(silent_ms)).await;
            if has_resumed {
                request.body_advanced();
            }
            drop(request);
            let outcomes = &meters.next_report().await[0].outcomes;
            assert_eq!((outcomes.errors, outcomes.stalls), expected, "{kind:?}, {silent_ms} ms, {has_resumed}");
        }
    }
}
