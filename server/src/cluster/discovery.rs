//! Servers that are known before there is a cluster, and the membership problem that `server members` shows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use orch_proto::v1::peers_client::PeersClient;
use orch_proto::v1::{BlankPeer, StatusReply, StatusRequest};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::consensus::Member;
use crate::transport::channels::{Channels, Purpose};

pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Most addresses of callers that are kept, and of further servers that are asked.
pub(super) const MAX_CALLERS: usize = 16;

#[derive(Debug)]
pub struct Discovery {
    own: Member,
    raft_id: u64,
    bootstrap_expect: u32,
    /// Servers without a cluster, including this one: RPC address by Raft id.
    blank: Mutex<BTreeMap<u64, String>>,
    /// Addresses from `orch server join`, in addition to `retry_join`.
    added_addrs: Mutex<BTreeSet<String>>,
    /// Addresses that a registry such as Consul lists now.
    discovered_addrs: watch::Sender<Vec<String>>,
    /// Servers without a cluster that have contacted this one, the latest last.
    callers: Mutex<VecDeque<String>>,
    problem: Mutex<Option<String>>,
}

impl Discovery {
    pub fn new(own: Member, raft_id: u64, bootstrap_expect: u32) -> Self {
        let blank = Mutex::new(BTreeMap::from([(raft_id, own.rpc_addr.clone())]));
        Self {
            own,
            raft_id,
            bootstrap_expect,
            blank,
            added_addrs: Mutex::default(),
            discovered_addrs: watch::Sender::default(),
            callers: Mutex::default(),
            problem: Mutex::default(),
        }
    }

    /// Adds the address of a server to contact.
    pub fn add_addr(&self, addr: String) {
        self.added_addrs.lock().insert(addr);
    }

    /// Records the address of a server that wants to form a cluster with this one.
    pub fn add_caller(&self, addr: String) {
        let mut callers = self.callers.lock();
        callers.retain(|known| *known != addr);
        if callers.len() == MAX_CALLERS {
            callers.pop_front();
        }
        callers.push_back(addr);
    }

    pub(super) fn callers(&self) -> Vec<String> {
        self.callers.lock().iter().cloned().collect()
    }

    pub fn discovered_addrs(&self) -> watch::Sender<Vec<String>> {
        self.discovered_addrs.clone()
    }

    /// The addresses that were added or discovered.
    pub fn added_addrs(&self) -> BTreeSet<String> {
        self.added_addrs.lock().iter().chain(&*self.discovered_addrs.borrow()).cloned().collect()
    }

    /// Description of this server for the others.
    pub const fn own(&self) -> &Member {
        &self.own
    }

    pub const fn bootstrap_expect(&self) -> u32 {
        self.bootstrap_expect
    }

    /// Known servers without a cluster, including this one, ordered by Raft id.
    pub fn blank_peers(&self) -> Vec<BlankPeer> {
        let blank = self.blank.lock();
        blank.iter().map(|(id, addr)| BlankPeer { raft_id: *id, rpc_addr: addr.clone() }).collect()
    }

    pub(super) fn update_blank_peers(&self, replies: &[StatusReply]) {
        let mut blank = BTreeMap::from([(self.raft_id, self.own.rpc_addr.clone())]);
        let others = replies.iter().filter(|reply| reply.cluster_id.is_empty());
        blank.extend(others.map(|reply| (reply.raft_id, reply.rpc_addr.clone())));
        *self.blank.lock() = blank;
    }

    /// Sets or clears the problem with the cluster's servers. Logs only changes.
    pub(super) fn set_problem(&self, problem: Option<String>) {
        let mut known = self.problem.lock();
        if *known == problem {
            return;
        }
        match &problem {
            Some(problem) => warn!(problem, "cluster membership problem"),
            None => info!("cluster membership problem solved"),
        }
        *known = problem;
    }

    /// Why this server does not work with the others, and what to do about it.
    pub fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }
}

/// Requests the status of the server at `addr`. The error is the reason why it did not respond.
pub async fn request_status(channels: &Channels, addr: &str) -> Result<StatusReply, String> {
    send_status_request(channels, addr, StatusRequest::default()).await
}

pub(super) async fn send_status_request(
    channels: &Channels,
    addr: &str,
    request: StatusRequest,
) -> Result<StatusReply, String> {
    let channel = channels.to(addr, Purpose::General).map_err(|error| error.to_string())?;
    let response = tokio::time::timeout(STATUS_TIMEOUT, PeersClient::new(channel).status(request)).await;
    let reply = response.map_err(|_| "it did not respond in time".to_owned())?;
    reply.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
}
