//! Load balancing between the instances of a service.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use orch_model::service::ServiceRegistration;
use orch_model::timeline::GroupId;
use parking_lot::Mutex;
use rand::RngExt as _;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use crate::connect::{Dialer, InstanceStream, Remote, STREAM_LOST_AFTER, SendError};
use crate::meter::{Metered, MeteredInstance, MeteredRequest};

/// How long an instance that refuses connections is left out at first. The time doubles with each refusal.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// Failed responses in a row after which an instance is left out.
const EJECT_AFTER: u32 = 5;

/// Minimum interval between log lines about failures of one instance.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// An instance of a service.
#[derive(Debug, Default)]
pub struct Backend {
    pub id: String,
    /// Empty for a call to the address of an allocation.
    pub(crate) service: String,
    /// The value of sticky cookies. Visitors should not learn names of jobs and allocations from it.
    pub cookie: String,
    /// `host:port`.
    pub address: String,
    /// Set for an instance in the mesh, whose `address` is only a name.
    dialer: Option<Box<dyn Dialer>>,
    /// Where its node takes links. The dialer has a copy.
    mesh_endpoint: String,
    /// Version of the instance's job.
    pub version: u64,
    pub group: Arc<GroupId>,
    is_canary: bool,
    /// Set if the traffic of its group is counted.
    pub metered: Option<MeteredInstance>,
    /// Percentage of requests that all canaries get together, if one is set.
    split: Option<u8>,
    open: AtomicUsize,
    refusals: AtomicU32,
    pub(crate) is_probed: AtomicBool,
    paused_until: Mutex<Option<Instant>>,
    /// Failed responses in a row.
    failures: AtomicU32,
    ejected_until: Mutex<Option<Instant>>,
    failure_logged: Mutex<Option<Instant>>,
}

/// A request that an instance is working on.
#[derive(Debug)]
pub struct OpenRequest(pub Arc<Backend>);

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Backend {
    /// `groups` are the metered groups that offer its service.
    pub fn new(instance: &ServiceRegistration, address: String, groups: &[Metered]) -> Self {
        let metered = MeteredInstance::find(instance, groups);
        let analysed_share = metered.as_ref().and_then(|metered| metered.group.service.canary_share);
        let own_share = || orch_ingress_tags::canary_share(&instance.meta).ok().flatten();
        Self {
            id: instance.id.clone(),
            service: instance.service_name.clone(),
            cookie: BASE64_URL_SAFE_NO_PAD.encode(&Sha256::digest(&instance.id)[..12]),
            address,
            mesh_endpoint: instance.mesh_endpoint.clone(),
            version: instance.job_version,
            group: Arc::new(GroupId::of_instance(instance)),
            is_canary: instance.canary,
            metered,
            split: analysed_share.filter(|_| instance.canary).or_else(own_share),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn with_dialer(self, dialer: Option<Box<dyn Dialer>>) -> Self {
        Self { dialer, ..self }
    }

    /// Whether it is a canary to which neither its job nor an analysis gives a share.
    pub const fn is_canary_without_share(&self) -> bool {
        self.is_canary && self.split.is_none()
    }

    pub fn remote(&self) -> Remote<'_> {
        Remote { address: &self.address, dialer: self.dialer.as_deref() }
    }

    /// Counts a response, and leaves the instance out for a while if it keeps failing. `all` are the instances of its service.
    ///
    /// At most half of them are left out: if more fail, the cause is elsewhere, and the rest could not take the load.
    pub fn record_response(&self, has_failed: bool, all: &[Arc<Self>]) {
        // The analysis of a canary needs its failures.
        if self.split.is_some() || self.is_ejected() {
            return;
        }
        if !has_failed {
            return self.failures.store(0, Ordering::Relaxed);
        }
        let has_room = || all.iter().filter(|other| other.is_paused()).count() < all.len() / 2;
        if self.failures.fetch_add(1, Ordering::Relaxed) >= EJECT_AFTER - 1 && has_room() {
            *self.ejected_until.lock() = Some(Instant::now() + LONGEST_PAUSE);
        }
    }

    fn is_ejected(&self) -> bool {
        self.failures.load(Ordering::Relaxed) >= EJECT_AFTER
            && self.ejected_until.lock().is_some_and(|until| until > Instant::now())
    }

    /// Whether this backend can stand for `other`, so that its open requests and its pause carry over to a new table.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        (self.version, self.is_canary, self.split) == (other.version, other.is_canary, other.split)
            && self.metered == other.metered
            && self.mesh_endpoint == other.mesh_endpoint
    }

    /// Counts a request as open until the result is dropped.
    pub fn begin(self: &Arc<Self>) -> OpenRequest {
        self.open.fetch_add(1, Ordering::Relaxed);
        OpenRequest(Arc::clone(self))
    }

    /// Opens a TCP connection for a client's connection. Success counts as the answer to `request`.
    pub async fn connect(&self, request: &mut MeteredRequest) -> io::Result<InstanceStream> {
        self.remote().open(STREAM_LOST_AFTER).await.inspect(|_| request.answered())
    }

    /// Leaves the instance out for a while: it has refused a connection.
    pub(crate) fn pause(&self) {
        let before = self.refusals.fetch_add(1, Ordering::Relaxed);
        let pause = FIRST_PAUSE.saturating_mul(1 << before.min(5)).min(LONGEST_PAUSE);
        *self.paused_until.lock() = Some(Instant::now() + pause);
    }

    /// Logs why a request has failed, rate-limited by `LOG_INTERVAL`.
    pub fn log_failure(&self, service: &str, error: &SendError) {
        let mut logged = self.failure_logged.lock();
        if logged.is_none_or(|last| last.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!(service, instance = self.id, address = self.address, %error, "request to an instance failed");
        }
    }

    /// Ends the pause of an instance that has answered.
    pub(crate) fn mark_healthy(&self) {
        // Checked first, so that requests to a healthy instance take no lock.
        if self.has_refused() {
            self.refusals.store(0, Ordering::Relaxed);
            *self.paused_until.lock() = None;
        }
    }

    /// Whether it has refused a connection since it has last answered a request.
    pub(crate) fn has_refused(&self) -> bool {
        self.refusals.load(Ordering::Relaxed) > 0
    }

    /// Where connections to it go: its own address, or that of the mesh on its node.
    pub(crate) fn endpoint(&self) -> &str {
        if self.dialer.is_some() && !self.mesh_endpoint.is_empty() { &self.mesh_endpoint } else { &self.address }
    }

    fn is_paused(&self) -> bool {
        let is_resting = self.has_refused() && self.paused_until.lock().is_some_and(|until| until > Instant::now());
        is_resting || self.is_ejected()
    }
}

/// Chooses an instance that is not in `tried`, by the power of two choices: of two random instances, the one with fewer open
/// requests.
pub fn choose(backends: &[Arc<Backend>], tried: &[String]) -> Option<Arc<Backend>> {
    if let [only] = backends {
        return (!tried.contains(&only.id)).then(|| Arc::clone(only));
    }
    let left = backends.iter().filter(|backend| !tried.contains(&backend.id));
    let usable: Vec<_> = left.clone().filter(|backend| !backend.is_paused()).collect();
    // If all are paused, one of them may be back.
    let usable = if usable.is_empty() { left.collect() } else { usable };
    let usable = pick_canaries_or_others(usable);
    let (first, second) = match usable.len() {
        0 => return None,
        1 => (0, 0),
        count => {
            let first = rand::rng().random_range(0..count);
            (first, (first + rand::rng().random_range(1..count)) % count)
        }
    };
    let load = |backend: &Arc<Backend>| backend.open.load(Ordering::Relaxed);
    let first = usable.get(first)?;
    let second = usable.get(second)?;
    Some(Arc::clone(if load(second) < load(first) { second } else { first }))
}

/// Decides whether canaries with a share of their own get the request.
fn pick_canaries_or_others(usable: Vec<&Arc<Backend>>) -> Vec<&Arc<Backend>> {
    let Some(share) = usable.iter().find_map(|backend| backend.split) else { return usable };
    let (canaries, others): (Vec<_>, Vec<_>) = usable.into_iter().partition(|backend| backend.split.is_some());
    if others.is_empty() || rand::rng().random_range(0..100) < share { canaries } else { others }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backend(id: &str, split: Option<u8>) -> Arc<Backend> {
        Arc::new(Backend { id: id.into(), split, ..Backend::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn an_instance_that_refuses_connections_is_left_out_for_a_while() {
        let backends = ["a", "b"].map(|id| backend(id, None));
        let chosen = |tried: &[String]| choose(&backends, tried).map(|backend| backend.id.clone());
        backends[0].pause();
        assert!((0..50).all(|_| chosen(&[]).as_deref() == Some("b")));
        assert_eq!(chosen(&["b".to_owned()]).as_deref(), Some("a"), "it may be back");
        assert_eq!(chosen(&["a".to_owned(), "b".to_owned()]), None);
        tokio::time::advance(FIRST_PAUSE).await;
        let _busy: Vec<_> = (0..3).map(|_| backends[1].begin()).collect();
        assert!((0..50).all(|_| chosen(&[]).as_deref() == Some("a")), "the other one has more to do");
    }

    #[test]
    fn canaries_get_the_share_that_their_metadata_sets() {
        let backends = [backend("old", None), backend("canary", Some(20)), backend("other canary", Some(20))];
        let is_canary = |_: &i32| choose(&backends, &[]).is_some_and(|backend| backend.id != "old");
        let share = (0..10_000).filter(is_canary).count();
        // Five standard deviations around 2,000.
        assert!((1800..2200).contains(&share), "{share}");
        assert!(choose(&backends, &["old".to_owned()]).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn an_instance_that_keeps_failing_is_left_out_for_a_while_but_never_the_last_ones() {
        let all: [Arc<Backend>; 3] = Default::default();
        let left_out = || all.each_ref().map(|backend| backend.is_paused());
        for has_failed in [true, true, true, true, false, true] {
            all[0].record_response(has_failed, &all);
        }
        assert_eq!(left_out(), [false; 3]);
        for backend in &all {
            (0..EJECT_AFTER).for_each(|_| backend.record_response(true, &all));
        }
        assert_eq!(left_out(), [true, false, false]);
        tokio::time::advance(LONGEST_PAUSE).await;
        assert_eq!(left_out(), [false; 3]);
    }
}
