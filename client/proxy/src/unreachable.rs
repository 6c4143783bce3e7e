//! Finds the instances to which this process cannot connect, although they are listed.
//!
//! A check runs on the instance's own node, so it passes while a firewall drops what callers send. An instance that has
//! refused a request is probed until it answers, so that the finding needs no further request, neither to last nor to end.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::backend::Backend;
use crate::connect::{STREAM_LOST_AFTER, is_denial};

const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Instances in one report.
const MAX_LISTED: usize = 100;

/// The instances whose last probe has failed. A route that is dropped takes its instances with it.
static UNREACHABLE: Mutex<Vec<Weak<Backend>>> = Mutex::new(Vec::new());

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreachableInstance {
    pub service: String,
    pub id: String,
    /// Its own address, or that of the mesh on its node.
    pub address: String,
}

impl UnreachableInstance {
    fn of(backend: &Backend) -> Self {
        Self { service: backend.service.clone(), id: backend.id.clone(), address: backend.endpoint().to_owned() }
    }
}

pub fn list() -> Vec<UnreachableInstance> {
    let backends: Vec<_> = UNREACHABLE.lock().iter().filter_map(Weak::upgrade).take(MAX_LISTED).collect();
    backends.iter().map(|backend| UnreachableInstance::of(backend)).collect()
}

/// Begins to probe an instance that has refused a connection, unless that is under way.
pub(crate) fn watch(backend: &Arc<Backend>) {
    if !backend.service.is_empty() && !backend.is_probed.swap(true, Ordering::Relaxed) {
        tokio::spawn(probe(Arc::downgrade(backend)));
    }
}

async fn probe(watched: Weak<Backend>) {
    let mut is_listed = false;
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let Some(backend) = watched.upgrade() else { break };
        if !backend.has_refused() || takes_connections(&backend).await {
            backend.is_probed.store(false, Ordering::Relaxed);
            break;
        }
        if !std::mem::replace(&mut is_listed, true) {
            UNREACHABLE.lock().push(Weak::clone(&watched));
        }
    }
    UNREACHABLE.lock().retain(|other| !other.ptr_eq(&watched));
}

async fn takes_connections(backend: &Backend) -> bool {
    match backend.remote().open(STREAM_LOST_AFTER).await {
        Ok(_) => true,
        // Its node has answered.
        Err(error) => is_denial(&error),
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::AtomicBool;

    use orch_model::service::ServiceRegistration;

    use super::*;
    use crate::connect::{ByteStream, Dialer};

    #[derive(Debug)]
    struct Firewall(Arc<AtomicBool>);

    #[async_trait::async_trait]
    impl Dialer for Firewall {
        async fn dial(&self, _: Duration) -> io::Result<Box<dyn ByteStream>> {
            if self.0.load(Ordering::Relaxed) {
                Ok(Box::new(tokio::io::duplex(1).0))
            } else {
                Err(io::ErrorKind::TimedOut.into())
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_instance_is_listed_until_it_answers_or_is_gone_without_a_further_request() {
        let is_open = Arc::new(AtomicBool::new(false));
        let instance = ServiceRegistration { service_name: "walled".into(), ..ServiceRegistration::default() };
        let dialer = Box::new(Firewall(Arc::clone(&is_open)));
        let backend = Arc::new(Backend::new(&instance, "192.0.2.1:80".into(), &[]).with_dialer(Some(dialer)));
        let is_listed_later = async || {
            tokio::time::sleep(PROBE_INTERVAL * 3).await;
            list().iter().any(|listed| listed.service == "walled")
        };
        for mends in [true, false] {
            is_open.store(false, Ordering::Relaxed);
            backend.pause();
            watch(&backend);
            assert!(is_listed_later().await);
            is_open.store(mends, Ordering::Relaxed);
            assert_eq!(is_listed_later().await, !mends);
        }
        drop(backend);
        assert!(!is_listed_later().await);
    }
}
