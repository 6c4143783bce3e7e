//! Keeps the certificate of this server valid: gets the first one, and renews it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_failure::Backoff;
use orch_proto::v1::Empty;
use orch_proto::v1::peers_client::PeersClient;
use orch_state::{OLDEST_SHARED_RULES, Scope, Table};
use orch_tls::{AgentTls, Enrolled, EnrolmentReply, EnrolmentRequest, Peer, Role, Trust, is_unknown_issuer};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::{EnrolmentService, Proof, authorities};
use crate::cluster::Discovery;
use crate::config::Config;
use crate::consensus::{Consensus as _, RaftNode};
use crate::data_dir::Identity;
use crate::keyring::{KeyEncryptionKey, Keyring};
use crate::transport::OpenConnections;
use crate::transport::channels::{Channels, Purpose};

const OTHER_TOKEN: &str = "the servers belong to another cluster than the join token: make one there with `orch node \
                           join-token -server`, or correct `retry_join`";

const ENROLMENT: &[Scope] = &[Scope::Table(Table::Enrolment)];

/// Pause between attempts to get a certificate, once the cluster works. Until this server has its own, the others cannot
/// reach it.
const RETRY: Duration = Duration::from_millis(50);
/// Pause between requests for a certificate while this server knows no cluster.
const RETRY_EARLY: Duration = Duration::from_secs(1);
/// Pause after a certificate could not be stored, as on a full disk.
const STORE_RETRY: Duration = Duration::from_secs(10);
/// Pauses between requests for missing key-encryption keys.
const KEY_RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
/// Pause between checks whether the certificate must be renewed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a leader after which this server asks the others for a certificate: they may accept its own no longer.
const ISOLATION_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct OwnCertificate {
    pub config: Arc<Config>,
    pub identity: Arc<Identity>,
    pub node: Arc<RaftNode>,
    pub discovery: Arc<Discovery>,
    pub tls: Arc<AgentTls>,
    pub keyring: Arc<Keyring>,
    pub service: Arc<EnrolmentService>,
    /// Connections to this server, which may outlive the CA that issued their certificates.
    pub open: Arc<OpenConnections>,
    pub channels: Arc<Channels>,
}

impl OwnCertificate {
    pub async fn run(self, shutdown: CancellationToken) {
        tokio::join!(self.renew(&shutdown), self.collect_keys(&shutdown));
    }

    /// Asks the other servers for key-encryption keys that this one lacks.
    async fn collect_keys(&self, shutdown: &CancellationToken) {
        let mut last_refusal = String::new();
        let mut missing = None;
        let mut backoff = KEY_RETRIES;
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = tokio::time::sleep(backoff.limit()) => {}
            }
            let Some(key) = self.keyring.missing_key().filter(|_| self.tls.has_certificate()) else {
                if missing.take().is_some() {
                    info!("this server has all key-encryption keys again");
                }
                backoff.reset();
                continue;
            };
            // The first server that answers may lack the same key.
            for address in self.other_addresses() {
                let keys = match self.tls.uses_built_in_ca() {
                    true => self
                        .ask(&address, &self.request(), &mut last_refusal)
                        .await
                        .map(|enrolled| enrolled.key_encryption_keys),
                    false => self.fetch_keys(&address).await,
                };
                if let Some(keys) = keys {
                    self.store_keys(keys).await;
                }
                if self.keyring.missing_key().is_none() {
                    break;
                }
            }
            if missing.is_none() && self.keyring.missing_key().is_some() {
                warn!(
                    key_encryption_key = key,
                    "no server that answers has the key-encryption key: secrets are unavailable until one has it, or \
                     `orch operator keyring recover` gets the recovery key"
                );
            }
            missing = Some(key);
            backoff.double();
        }
    }

    async fn renew(&self, shutdown: &CancellationToken) {
        let mut last_refusal = String::new();
        let mut last_contact = Instant::now();
        if !self.tls.uses_built_in_ca() {
            return;
        }
        loop {
            let seen = self.node.store().snapshot().highest_scope_index();
            self.tls.set_members(self.node.members().iter().map(|member| member.id.to_string()).collect());
            let is_due = self.is_due();
            if self.node.has_leader_contact() {
                last_contact = Instant::now();
            }
            let enrolled = if is_due {
                self.enrol(&mut last_refusal).await
            } else if last_contact.elapsed() >= ISOLATION_TIMEOUT {
                last_contact = Instant::now();
                let enrolled = self.ask_others(&self.request(), &mut last_refusal).await;
                // Any server without a leader gets here. The certificate is only to blame if the CAs have changed.
                enrolled.filter(|new| self.tls.membership().is_none_or(|own| own.roots != new.membership.roots))
            } else {
                None
            };
            if let Some(enrolled) = enrolled {
                if !self.install(enrolled).await {
                    shutdown.run_until_cancelled(tokio::time::sleep(STORE_RETRY)).await;
                }
                if shutdown.is_cancelled() {
                    return;
                }
                continue;
            }
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.pause(is_due) => {}
                // The first certificate waits for the CA.
                () = self.node.store().changed(ENROLMENT, seen), if self.tls.membership().is_none() => {}
            }
        }
    }

    async fn pause(&self, is_due: bool) {
        if !is_due {
            return tokio::time::sleep(CHECK_INTERVAL).await;
        }
        let began = Instant::now();
        loop {
            tokio::time::sleep(RETRY).await;
            let knows_cluster = self.node.store().with_unconfirmed().rules() >= OLDEST_SHARED_RULES;
            if knows_cluster || began.elapsed() >= RETRY_EARLY {
                return;
            }
        }
    }

    /// Whether the certificate is missing, names another raft id or other hosts, is due for renewal, or predates a change of the CAs.
    fn is_due(&self) -> bool {
        let Some(membership) = self.tls.membership() else { return true };
        let id = self.identity.raft_id().to_string();
        // The spread of the servers' renewals follows from their ids.
        let spread = f64::from(u16::try_from(self.identity.raft_id().0 & 0xffff).unwrap_or_default()) / 65536.0;
        let is_old = membership.is_due(spread, orch_host::clock::now(), orch_host::clock::kept());
        let is_outdated = || authorities::is_outdated(&membership, &self.node.store().with_unconfirmed());
        is_old
            || is_outdated()
            || self.tls.needs_api_hosts()
            || membership.name().and_then(|name| name.id).is_none_or(|named| named != id)
    }

    /// Signs the certificate itself if this server can, and asks the others if not.
    async fn enrol(&self, last_refusal: &mut String) -> Option<Enrolled> {
        let mut leadership = self.node.leadership();
        let is_leader = leadership.borrow().is_self;
        if !is_leader {
            self.establish_authority().await;
        }
        let request = self.request();
        // The others cannot record a leader that has no certificate, because they cannot reach it. This comes first, so
        // that a leader does not turn to them only because the cluster's ID or its CA is a moment away.
        if is_leader && (self.identity.cluster_id().is_none() || !self.service.record_self(&request).await) {
            return None;
        }
        if let EnrolmentReply::Enrolled(enrolled) =
            self.service.answer(&request, &self.tls.public_key(), Proof::Own, None).await
        {
            return Some(*enrolled);
        }
        tokio::select! {
            enrolled = self.ask_others(&request, last_refusal) => enrolled,
            // From then on, each of the others would wait for this server until its timeout.
            Ok(_) = leadership.wait_for(|now| now.is_self), if !is_leader => None,
        }
    }

    /// Creates the CA if there is none. The leader cannot if the root key is from an earlier leader: the key that opens
    /// it only comes with a certificate.
    async fn establish_authority(&self) {
        let is_missing = self.node.store().with_unconfirmed().certificate_authority().is_none();
        if is_missing
            && self.node.has_leader_contact()
            && self.keyring.is_usable()
            && let Err(error) = authorities::establish(&self.keyring, &*self.node).await
        {
            debug!(%error, "cannot create the certificate authority");
        }
    }

    fn request(&self) -> EnrolmentRequest {
        EnrolmentRequest {
            role: Role::Server,
            region: self.config.region.clone(),
            id: self.identity.raft_id().to_string(),
            name: self.config.name.clone(),
            node_pool: String::new(),
            node_secret: String::new(),
            machine_secret: String::new(),
            join_token: self.config.join_token.as_ref().map(|token| token.secret().to_owned()).unwrap_or_default(),
            hosts: self.tls.api_hosts(),
        }
    }

    async fn ask_others(&self, request: &EnrolmentRequest, last_refusal: &mut String) -> Option<Enrolled> {
        for address in self.other_addresses() {
            let enrolled = self.ask(&address, request, last_refusal).await;
            if enrolled.is_some() {
                info!(server = address, "certificate issued");
                return enrolled;
            }
        }
        None
    }

    fn other_addresses(&self) -> BTreeSet<String> {
        let mut addrs: BTreeSet<String> = self.config.retry_join.iter().cloned().collect();
        addrs.extend(self.discovery.added_addrs());
        addrs.extend(self.node.addresses().all());
        addrs.remove(&self.discovery.own().rpc_addr);
        addrs
    }

    /// Asks the server at `address` for a certificate and its key-encryption keys.
    async fn ask(&self, address: &str, request: &EnrolmentRequest, last_refusal: &mut String) -> Option<Enrolled> {
        let trust = self.config.join_token.as_ref().map_or(Trust::SecretOrFirst, |token| Trust::Root(token.root()));
        match self.tls.enrol(address, trust, request).await {
            Ok(EnrolmentReply::Enrolled(enrolled)) => return Some(*enrolled),
            Ok(EnrolmentReply::Refused { reason }) => {
                if *last_refusal != reason {
                    warn!(server = address, reason, "certificate request refused");
                    *last_refusal = reason;
                }
            }
            Ok(EnrolmentReply::NotReady { reason, .. }) => debug!(server = address, reason, "no certificate yet"),
            Err(error) if self.config.join_token.is_some() && is_unknown_issuer(&error) => {
                if *last_refusal != OTHER_TOKEN {
                    warn!(server = address, reason = OTHER_TOKEN, "cannot join");
                    OTHER_TOKEN.clone_into(last_refusal);
                }
            }
            Err(error) => debug!(server = address, %error, "cannot ask for a certificate"),
        }
        None
    }

    /// Asks the server at `address` for the keys that come with the certificate where the cluster issues it.
    async fn fetch_keys(&self, address: &str) -> Option<Vec<String>> {
        let channel = self.channels.to(address, Purpose::General).ok()?;
        match PeersClient::new(channel).key_encryption_keys(Empty {}).await {
            Ok(reply) => Some(reply.into_inner().keys),
            Err(status) => {
                debug!(server = address, error = status.message(), "cannot get key-encryption keys");
                None
            }
        }
    }

    /// Stores the certificate and the keys. Returns whether it could.
    async fn install(&self, enrolled: Enrolled) -> bool {
        if !self.store_keys(enrolled.key_encryption_keys).await {
            return false;
        }
        let tls = Arc::clone(&self.tls);
        match tokio::task::spawn_blocking(move || tls.install(enrolled.membership)).await {
            Ok(Ok(())) => {
                self.open
                    .close_unless(|peer| !matches!(peer, Peer::Member(member) if self.tls.has_retired(&member.issuer)));
                info!("certificate of this server installed");
                true
            }
            Ok(Err(error)) => {
                error!(%error, "cannot store the certificate of this server");
                false
            }
            Err(error) => {
                error!(%error, "storing the certificate of this server was interrupted");
                false
            }
        }
    }

    async fn store_keys(&self, texts: Vec<String>) -> bool {
        let keys: Vec<_> = texts.iter().filter_map(|text| KeyEncryptionKey::parse(text)).collect();
        let keyring = Arc::clone(&self.keyring);
        let store = move || keys.into_iter().try_for_each(|key| keyring.add_key_encryption_key(key));
        match tokio::task::spawn_blocking(store).await {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => error!(%error, "cannot store a key-encryption key"),
            Err(error) => error!(%error, "storing the key-encryption keys was interrupted"),
        }
        false
    }
}
