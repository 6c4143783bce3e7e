//! Connections to servers, and the certificate that they need.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use hyper_util::rt::TokioIo;
use orch_failure::{ErrorChain, OutageLog};
use orch_proto::v1;
use orch_tls::{
    AgentConnector, AgentTls, ApiCertificate, EnrolmentReply, EnrolmentRequest, JoinToken, KnownAuthorities,
    Membership, Role, TlsError, Trust, is_unknown_issuer,
};
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::sync::Notify;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt as _;
use tracing::{debug, info, warn};

use super::traffic::{MeteredStream, Traffic};
use crate::Error;
use crate::config::Config;
use crate::node::identity::Identity;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The same with a `heartbeat_interval`: the handshake may have to share a slow link with a download.
const FAR_CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval at which a client that has only its operator's certificate asks for one of the cluster.
const ENROLMENT_INTERVAL: Duration = Duration::from_secs(10);
/// Interval of the checks whether the certificate must be renewed.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(600);
/// Time over which clients spread their renewals when a CA was replaced.
const RENEWAL_SPREAD: Duration = Duration::from_secs(5);

/// Parts of the errors of connections that have failed before certificates could matter.
const NETWORK_ERRORS: [&str; 4] = ["Connection refused", "unreachable", "timed out", "deadline has elapsed"];

/// Connects this client to servers.
#[derive(Debug, Clone)]
pub(crate) struct Transport {
    tls: Arc<AgentTls>,
    /// The client's description of itself in a request for a certificate.
    request: Arc<EnrolmentRequest>,
    join_token: Option<JoinToken>,
    /// When in its life the certificate is renewed; it differs between clients.
    spread: f64,
    /// Notified when the CAs of the cluster have changed.
    outdated: Arc<Notify>,
    /// Whether the last connection may have failed because of a certificate.
    may_be_refused: Arc<AtomicBool>,
    /// Why the last connection failed.
    failure: Arc<Mutex<String>>,
    pub(super) traffic: Arc<Traffic>,
    connect_timeout: Duration,
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("the server refuses to give this client a certificate: {0}")]
    Refused(String),
    #[error("the server cannot give this client a certificate yet: {0}")]
    NotReady(String),
    #[error(transparent)]
    Enrolment(io::Error),
    #[error(transparent)]
    Transport(#[from] tonic::transport::Error),
}

impl ConnectError {
    /// Whether the server's certificate is from a CA that this client does not trust.
    pub(crate) fn is_unknown_issuer(&self) -> bool {
        let first: &dyn std::error::Error = match self {
            Self::Enrolment(error) => error,
            Self::Transport(error) => error,
            Self::Refused(_) | Self::NotReady(_) => return false,
        };
        let causes = std::iter::successors(Some(first), |cause| cause.source());
        causes.filter_map(|cause| cause.downcast_ref()).any(is_unknown_issuer)
    }
}

impl Transport {
    /// Reads the client's key and certificate. Blocks.
    pub(crate) fn open(config: &Config, identity: &Identity) -> Result<Self, Error> {
        let dir = config.state_dir.join("tls");
        let open = || AgentTls::open(Some(&dir), Role::Client, &config.region, None);
        let tls = match open() {
            Err(TlsError::Damaged { path, reason }) => {
                // The node's secret proves who it is, so it gets a certificate for another key.
                warn!(path = %path.display(), reason, "file is damaged: asking for a certificate for a new key");
                AgentTls::discard_damaged(&dir).and_then(|()| open())
            }
            opened => opened,
        };
        let tls = tls.and_then(|tls| tls.with_api_certificate(config.api_certificate.clone()));
        let tls = tls.map_err(Error::Certificate)?.with_operator_certificate(config.operator_certificate.clone());
        let request = EnrolmentRequest {
            role: Role::Client,
            region: config.region.clone(),
            id: identity.node_id.to_string(),
            name: config.name.clone(),
            node_pool: config.node_pool.clone(),
            node_secret: identity.secret.reveal().clone(),
            join_token: config.join_token.as_ref().map(|token| token.secret().to_owned()).unwrap_or_default(),
            machine_secret: String::new(),
            hosts: tls.api_hosts(),
        };
        Ok(Self {
            tls: Arc::new(tls),
            request: Arc::new(request),
            join_token: config.join_token.clone(),
            spread: rand::rng().random_range(0.0..1.0),
            outdated: Arc::default(),
            may_be_refused: Arc::default(),
            failure: Arc::default(),
            traffic: Arc::default(),
            connect_timeout: if config.heartbeat_interval.is_some() { FAR_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT },
        })
    }

    /// Whether the client has no certificate yet, and recognises its cluster by the join token.
    pub(crate) fn relies_on_token(&self) -> bool {
        self.join_token.is_some() && self.tls.membership().is_none()
    }

    /// Whether the operator makes the certificates.
    pub(crate) fn has_operator_certificate(&self) -> bool {
        self.tls.has_operator_certificate()
    }

    /// The key and certificate, for the heartbeat connection.
    pub(crate) const fn tls(&self) -> &Arc<AgentTls> {
        &self.tls
    }

    /// Renews the certificate soon if the cluster's CAs have changed since it was issued.
    pub(crate) fn compare(&self, security: &v1::Security) {
        let hashes = |all: &[Vec<u8>]| all.iter().filter_map(|hash| hash.as_slice().try_into().ok()).collect();
        let known =
            KnownAuthorities { valid: hashes(&security.authorities), former: hashes(&security.former_authorities) };
        if self.tls.membership().is_some_and(|membership| membership.is_outdated(&known)) {
            self.outdated.notify_one();
        }
    }

    /// Records why a connection has failed. The next one begins with a new certificate, unless the network was the reason.
    ///
    /// A server that refuses a certificate closes the connection, and the error rarely says why.
    pub(crate) fn record_failure(&self, reason: &str) {
        if !NETWORK_ERRORS.iter().any(|text| reason.contains(text)) {
            self.may_be_refused.store(true, Ordering::Relaxed);
        }
        reason.clone_into(&mut self.failure.lock());
    }

    /// Why the last connection failed.
    pub(crate) fn failure(&self) -> String {
        self.failure.lock().clone()
    }

    /// Connects to a server; `address` is `host:port`. The first time, the client gets its certificate there.
    pub(crate) async fn connect(&self, address: &str) -> Result<Channel, ConnectError> {
        let membership = self.tls.membership();
        let has_ended = membership.as_deref().is_none_or(|membership| has_ended(membership, self.tls.time()));
        // A client that has lost its identity is another node.
        let certified = membership.as_ref().and_then(|membership| membership.name()?.id);
        let is_other = certified.is_some_and(|id| id != self.request.id);
        let needs_certificate = (has_ended || is_other) && !self.tls.has_operator_certificate();
        let may_be_refused = self.may_be_refused.swap(false, Ordering::Relaxed);
        if self.tls.uses_built_in_ca() && (has_ended || is_other || may_be_refused || self.tls.needs_api_hosts()) {
            let is_final = |error: &ConnectError| {
                matches!(error, ConnectError::Refused(_)) && !self.tls.has_operator_certificate()
            };
            match self.enrol(address).await {
                Err(error) if needs_certificate || is_final(&error) => return Err(error),
                // The present certificate may be good, and the server unable to issue another.
                Err(error) => debug!(server = address, error = ErrorChain(&error).to_string(), "no new certificate"),
                Ok(()) => {}
            }
        }
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.connect_timeout(self.connect_timeout);
        // Frames that cross the reset of a tunnelled request count as errors, for the whole life of the connection.
        let endpoint = endpoint.http2_max_local_error_reset_streams(None);
        let traffic = Arc::clone(&self.traffic);
        let connector = AgentConnector(Arc::clone(&self.tls))
            .map_response(move |stream: TokioIo<_>| TokioIo::new(MeteredStream::new(stream.into_inner(), &traffic)));
        Ok(endpoint.connect_with_connector(connector).await?)
    }

    /// Asks a server for a certificate.
    async fn enrol(&self, address: &str) -> Result<(), ConnectError> {
        let trust = self.join_token.as_ref().map_or(Trust::SecretOrFirst, |token| Trust::Root(token.root()));
        let trust_name = self.tls.trust_name(trust);
        match self.tls.enrol(address, trust, &self.request).await {
            Ok(EnrolmentReply::Enrolled(enrolled)) => {
                let tls = Arc::clone(&self.tls);
                let installed = tokio::task::spawn_blocking(move || tls.install(enrolled.membership)).await;
                installed
                    .map_err(io::Error::other)
                    .and_then(|result| result.map_err(io::Error::other))
                    .map_err(ConnectError::Enrolment)?;
                info!(server = address, trust = trust_name, "certificate issued");
                let missing = self.tls.api_certificate().map(ApiCertificate::missing_hosts).unwrap_or_default();
                if !missing.is_empty() {
                    warn!(
                        addresses = missing.join(" "),
                        "the HTTPS certificate lacks addresses from which this client does not reach the servers: call \
                         the API there with -tls-server-name=client.REGION.nomad, or set `cert_file` and `key_file`"
                    );
                }
                Ok(())
            }
            Ok(EnrolmentReply::Refused { reason }) => Err(ConnectError::Refused(reason)),
            Ok(EnrolmentReply::NotReady { reason, .. }) => Err(ConnectError::NotReady(reason)),
            Err(error) => Err(ConnectError::Enrolment(error)),
        }
    }

    /// Waits until the client has a new certificate with which it should connect again.
    pub(crate) async fn renewed(&self, address: &str) {
        if !self.tls.uses_built_in_ca() {
            return std::future::pending().await;
        }
        let mut outage = OutageLog::default();
        loop {
            let interval = match self.tls.membership() {
                Some(_) => RENEWAL_INTERVAL,
                None => ENROLMENT_INTERVAL,
            };
            let is_outdated = tokio::select! {
                () = tokio::time::sleep(interval.mul_f64(0.5 + self.spread)) => false,
                () = self.outdated.notified() => true,
            };
            let membership = self.tls.membership();
            let now = self.tls.time();
            let is_due = membership.as_ref().is_none_or(|membership| membership.is_due(self.spread, now, Some(now)));
            if is_outdated {
                // All clients of the cluster hear of it at once.
                tokio::time::sleep(RENEWAL_SPREAD.mul_f64(0.1 + self.spread)).await;
            } else if !is_due {
                continue;
            }
            match self.enrol(address).await {
                Ok(()) => {
                    let renewed = self.tls.membership();
                    // When a CA is retired, the connection already uses a certificate from its successor.
                    let issuer = |of: &Option<Arc<Membership>>| of.as_ref().and_then(|membership| membership.issuer());
                    if renewed != membership && (is_due || issuer(&renewed) != issuer(&membership)) {
                        return;
                    }
                }
                Err(error) => {
                    outage.failed(|| {
                        warn!(
                            error = ErrorChain(&error).to_string(),
                            "cannot renew the certificate of this client: retrying"
                        );
                    });
                    if is_outdated {
                        self.outdated.notify_one();
                    }
                }
            }
        }
    }
}

fn has_ended(membership: &Membership, now: SystemTime) -> bool {
    membership.renewal(0.0).is_none_or(|(_, end)| end <= now)
}

#[cfg(test)]
mod tests {
    use orch_tls::testing::TestAuthority;
    use tokio::net::TcpListener;

    use super::*;

    fn member(cluster: &str, role: Role) -> AgentTls {
        TestAuthority::new(cluster).unwrap().agent(role).unwrap()
    }

    #[tokio::test]
    async fn a_server_of_another_cluster_is_told_from_one_that_hangs_up() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let server = member("a", Role::Server);
        let client = Arc::new(member("b", Role::Client));
        let connect = async || {
            let connected = endpoint.connect_with_connector(AgentConnector(Arc::clone(&client))).await;
            ConnectError::from(connected.unwrap_err())
        };
        let (error, _) = tokio::join!(connect(), async { server.accept(listener.accept().await.unwrap().0).await });
        assert!(error.is_unknown_issuer(), "{}", ErrorChain(&error));
        let (error, ()) = tokio::join!(connect(), async { drop(listener.accept().await) });
        assert!(!error.is_unknown_issuer(), "{}", ErrorChain(&error));
    }
}
