//! The key and the certificates of an agent, and its encrypted connections to others.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwapOption;
use orch_host::files::{self, Durability, Mode};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData as _};
use rustls::client::{WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::api_certificate::ApiCertificate;
use crate::authority::{Authority, AuthorityError, BACKDATED, leaf_params};
use crate::clock::{AgentClock, AtClusterTime};
use crate::credentials::Credentials;
use crate::der::{certificates, issuer, key_hash, own_subject, validity};
use crate::name::{AgentName, Role, host};
use crate::operator::OperatorCertificate;
use crate::protocol::{FORMATION, MEMBERS, SECRET_ENROLMENT};
use crate::verifier::ServerVerifier;

/// Files of an agent.
const KEY: &str = "key.pem";
const CERTIFICATE: &str = "certificate.pem";
const ROOTS: &str = "ca.pem";

/// Takes the place of the secret on servers that have none. It proves nothing, but their connections are encrypted.
const PUBLIC_SECRET: &[u8] = b"none";

/// How long others wait for this agent's first certificate. The servers of a new cluster get theirs moments apart.
const FIRST_CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{} is damaged ({reason}): remove the directory {}, and the agent asks for a new certificate", path.display(), path.parent().unwrap_or(path).display())]
    Damaged { path: PathBuf, reason: String },
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error("the certificate cannot be used: {0}")]
    Certificate(#[from] rustls::Error),
    #[error("the certificate is not valid PEM: {0}")]
    Pem(#[from] rustls::pki_types::pem::Error),
    #[error("the roots cannot be used: {0}")]
    Verifier(#[from] rustls::client::VerifierBuilderError),
}

/// A certificate that a cluster has issued to an agent, and the roots that vouch for the other agents, in PEM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The agent's certificate, then its intermediate certificates.
    pub chain: String,
    pub roots: String,
}

impl Membership {
    /// The name that the certificate vouches for.
    pub fn name(&self) -> Option<AgentName> {
        AgentName::of(certificates(&self.chain).ok()?.first()?)
    }

    /// The name of the CA that has issued the certificate, in DER.
    pub fn issuer(&self) -> Option<Vec<u8>> {
        issuer(certificates(&self.chain).ok()?.first()?)
    }

    /// The time from which on the certificate should be renewed, and the time at which it ends.
    ///
    /// `spread` (0 to 1) differs between agents, so that they do not all renew at once.
    pub fn renewal(&self, spread: f64) -> Option<(SystemTime, SystemTime)> {
        let leaf = certificates(&self.chain).ok()?.into_iter().next()?;
        let (begin, end) = validity(&leaf)?;
        let life = end.duration_since(begin).ok()?;
        Some((begin + life.mul_f64(0.5 + 0.2 * spread.clamp(0.0, 1.0)), end))
    }

    /// Whether the certificate should be renewed at `now`, or begins after the cluster's time: then a wrong clock has dated it.
    pub fn is_due(&self, spread: f64, now: SystemTime, of_cluster: Option<SystemTime>) -> bool {
        let begin = certificates(&self.chain).ok().and_then(|chain| Some(validity(chain.first()?)?.0));
        let is_early = begin.zip(of_cluster).is_some_and(|(begin, time)| begin > time);
        is_early || self.renewal(spread).is_none_or(|(due, _)| due <= now)
    }
}

/// The key of an agent, its certificate, and the configurations made of them.
#[derive(Debug)]
pub struct AgentTls {
    pub(crate) role: Role,
    pub(crate) region: String,
    server_name: ServerName<'static>,
    pub(crate) key: AgentKey,
    /// `None` keeps everything in memory.
    dir: Option<PathBuf>,
    membership: ArcSwapOption<Membership>,
    members: ArcSwapOption<Credentials>,
    /// Key hashes of the CAs that a client still trusts after it has lost its certificate.
    pub(crate) kept_roots: Vec<[u8; 32]>,
    /// Number of certificates that were installed.
    generation: AtomicU64,
    /// Notified when a certificate was installed.
    installed: Notify,
    /// For connections between servers that have no certificates yet.
    formation: Option<Credentials>,
    pub(crate) has_secret: bool,
    /// Takes the place of the certificate that the cluster issues.
    operator: Option<Arc<OperatorCertificate>>,
    clock: Arc<AgentClock>,
    /// Gets each certificate, if the HTTPS port uses them.
    api: Option<Arc<ApiCertificate>>,
}

/// The private key of an agent. It is made once, and its hash identifies the agent to the cluster.
pub(crate) struct AgentKey(KeyPair);

impl std::fmt::Debug for AgentKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AgentKey")
    }
}

impl AgentKey {
    /// A certificate that only shows which key the agent has.
    pub(crate) fn self_signed(&self, name: &AgentName) -> Result<CertificateDer<'static>, AuthorityError> {
        Ok(leaf_params(name, SystemTime::now())?.self_signed(&self.0)?.der().clone())
    }

    pub(crate) fn private_key(&self) -> PrivatePkcs8KeyDer<'static> {
        self.0.serialize_der().into()
    }
}

impl AgentTls {
    /// Reads key and certificate from `dir`, and makes a key if there is none. Blocks.
    ///
    /// Servers with the same `secret` recognise each other before they have a cluster.
    pub fn open(dir: Option<&Path>, role: Role, region: &str, secret: Option<&[u8]>) -> Result<Self, TlsError> {
        let key = AgentKey(match dir {
            Some(dir) => open_key(dir)?,
            None => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(AuthorityError::from)?,
        });
        let formation = match role {
            Role::Server => Some(formation_credentials(secret.unwrap_or(PUBLIC_SECRET), &key, role, region)?),
            Role::Client => None,
        };
        let mut agent = Self {
            role,
            region: region.to_owned(),
            server_name: ServerName::try_from(host(Role::Server, region))
                .map_err(|_| AuthorityError::Name(region.to_owned()))?,
            key,
            dir: dir.map(Path::to_owned),
            membership: ArcSwapOption::empty(),
            members: ArcSwapOption::empty(),
            kept_roots: Vec::new(),
            generation: AtomicU64::new(0),
            installed: Notify::new(),
            formation,
            has_secret: secret.is_some(),
            operator: None,
            clock: Arc::default(),
            api: None,
        };
        let Some(dir) = dir else { return Ok(agent) };
        match (read(&dir.join(CERTIFICATE))?, read(&dir.join(ROOTS))?) {
            (Some(chain), Some(roots)) => {
                let damaged = |error: TlsError| {
                    // The error of the PEM parser has the section's name as a list of numbers.
                    let cause = if matches!(error, TlsError::Pem(_)) {
                        "it is not valid PEM".into()
                    } else {
                        error.to_string()
                    };
                    let reason = format!("or {ROOTS} beside it: {cause}");
                    TlsError::Damaged { path: dir.join(CERTIFICATE), reason }
                };
                agent.apply(Membership { chain, roots }).map_err(damaged)?;
            }
            (None, Some(roots)) if role == Role::Client => {
                agent.kept_roots = Membership { chain: String::new(), roots }.roots();
            }
            _ => {}
        }
        Ok(agent)
    }

    /// Removes key and certificate from a `dir` that is [damaged](TlsError::Damaged). Blocks.
    ///
    /// The roots stay if the damage is in another file, so that the agent still recognises its cluster.
    pub fn discard_damaged(dir: &Path) -> Result<(), TlsError> {
        let parsed = |file| Ok::<_, TlsError>(certificates(&read(&dir.join(file))?.unwrap_or_default()).ok());
        let chain = parsed(CERTIFICATE)?.unwrap_or_default();
        let roots = parsed(ROOTS)?.unwrap_or_default();
        let is_chain_torn = chain.first().is_none_or(|leaf| validity(leaf).is_none());
        let keeps_roots = root_store(roots).is_ok_and(|roots| is_chain_torn || check_chain(&chain, &roots).is_ok());
        // The certificate last: without it, roots count as intact.
        for file in [ROOTS, KEY, CERTIFICATE].into_iter().skip(usize::from(keeps_roots)) {
            let path = dir.join(file);
            match fs::remove_file(&path) {
                Err(source) if source.kind() != io::ErrorKind::NotFound => {
                    return Err(TlsError::File { action: "remove", path, source });
                }
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Uses a certificate that an operator has made, if there is one.
    #[must_use]
    pub fn with_operator_certificate(self, operator: Option<Arc<OperatorCertificate>>) -> Self {
        Self { operator, ..self }
    }

    /// Gives the present certificate and all later ones to the HTTPS port, if that uses them.
    pub fn with_api_certificate(self, api: Option<Arc<ApiCertificate>>) -> Result<Self, TlsError> {
        let agent = Self { api, ..self };
        if let Some(membership) = agent.membership() {
            agent.serve_api_with(&membership)?;
        }
        Ok(agent)
    }

    fn serve_api_with(&self, membership: &Membership) -> Result<(), TlsError> {
        if let Some(api) = &self.api {
            let chain = certificates(&membership.chain)?;
            api.replace(CertifiedKey::from_der(chain, self.key.private_key().into(), &crate::provider())?);
        }
        Ok(())
    }

    pub fn api_certificate(&self) -> Option<&ApiCertificate> {
        self.api.as_deref()
    }

    /// The hosts to ask for in an enrolment.
    pub fn api_hosts(&self) -> Vec<String> {
        self.api.as_ref().map(|api| api.hosts().to_vec()).unwrap_or_default()
    }

    /// Whether the HTTPS port needs a certificate for other hosts.
    pub fn needs_api_hosts(&self) -> bool {
        self.api.as_ref().is_some_and(|api| api.is_outdated())
    }

    pub(crate) const fn operator(&self) -> Option<&Arc<OperatorCertificate>> {
        self.operator.as_ref()
    }

    pub const fn has_operator_certificate(&self) -> bool {
        self.operator.is_some()
    }

    /// Whether the agent uses certificates of the built-in CA.
    pub fn uses_built_in_ca(&self) -> bool {
        self.operator.as_ref().is_none_or(|operator| operator.accepts_cluster_certificates())
    }

    /// The hash of this agent's public key.
    pub fn key_hash(&self) -> [u8; 32] {
        key_hash(&self.key.0.subject_public_key_info())
    }

    /// The public key (SubjectPublicKeyInfo).
    pub fn public_key(&self) -> Vec<u8> {
        self.key.0.subject_public_key_info()
    }

    /// The certificate that the cluster has issued to this agent.
    pub fn membership(&self) -> Option<Arc<Membership>> {
        self.membership.load_full()
    }

    /// Uses a new certificate from the next connection on, and stores it. Blocks.
    pub fn install(&self, membership: Membership) -> Result<(), TlsError> {
        if self.role == Role::Client {
            // A server has just made it, so it tells the time. What the client knew may be from a clock that was wrong.
            let made = certificates(&membership.chain)?.first().and_then(|leaf| validity(leaf));
            made.into_iter().for_each(|(begin, _)| self.clock.set(begin + BACKDATED));
        }
        if let Some(dir) = &self.dir {
            // The roots first: they only grow while there is an agent with a certificate of an older root.
            write_private(&dir.join(ROOTS), membership.roots.as_bytes())?;
            write_private(&dir.join(CERTIFICATE), membership.chain.as_bytes())?;
        }
        self.apply(membership)?;
        self.api.iter().for_each(|api| api.mark_requested());
        Ok(())
    }

    fn apply(&self, membership: Membership) -> Result<(), TlsError> {
        let chain = certificates(&membership.chain)?;
        let roots = certificates(&membership.roots)?;
        let retired = chain.iter().skip(1).filter(|other| !roots.contains(other)).filter_map(own_subject).collect();
        // Sessions and tickets belong to a configuration, so a revoked certificate cannot resume an old session.
        let own = credentials(chain, self.key.private_key(), roots, &[MEMBERS], &self.clock)?;
        let credentials = Credentials { retired, ..own };
        self.serve_api_with(&membership)?;
        self.membership.store(Some(Arc::new(membership)));
        self.members.store(Some(Arc::new(credentials)));
        self.generation.fetch_add(1, Ordering::Relaxed);
        self.installed.notify_waiters();
        Ok(())
    }

    /// Records the cluster's time, as a server has told it.
    pub fn set_time(&self, time: SystemTime) {
        self.clock.set(time);
    }

    /// Records the raft ids of the cluster's servers, whose certificates this server accepts after their end, too.
    pub fn set_members(&self, ids: std::collections::BTreeSet<String>) {
        self.clock.set_members(ids);
    }

    /// A time that the cluster has reached, whatever this machine's clock says.
    pub fn time(&self) -> SystemTime {
        self.clock.now()
    }

    /// Waits a moment for a certificate, if this agent has none at all. Callers check whether it has come.
    pub async fn wait_for_first_certificate(&self) {
        let installed = self.installed.notified();
        if !self.has_certificate() {
            drop(tokio::time::timeout(FIRST_CERTIFICATE_TIMEOUT, installed).await);
        }
    }

    /// Whether the agent has a certificate of its cluster or its operator.
    pub fn has_certificate(&self) -> bool {
        self.operator.is_some() || self.members.load().is_some()
    }

    /// Changes with each certificate, so that connections which were opened with an earlier one can be replaced.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// Whether the CA named `issuer` was retired, so that its certificates are no longer valid.
    pub fn has_retired(&self, issuer: &Vec<u8>) -> bool {
        self.members.load().as_ref().is_some_and(|own| own.retired.contains(issuer))
    }

    pub(crate) fn members(&self) -> Option<Arc<Credentials>> {
        self.members.load_full()
    }

    pub(crate) const fn formation(&self) -> Option<&Credentials> {
        self.formation.as_ref()
    }

    /// The name that the certificates of servers have.
    pub(crate) fn server_name(&self) -> ServerName<'static> {
        self.server_name.clone()
    }
}

fn formation_credentials(secret: &[u8], key: &AgentKey, role: Role, region: &str) -> Result<Credentials, TlsError> {
    let authority = Authority::derive(secret)?;
    let name = AgentName { role, region: region.to_owned(), id: None };
    let leaf = authority.issue(&name, &key.0.subject_public_key_info())?;
    credentials(
        certificates(&leaf)?,
        key.private_key(),
        certificates(authority.root())?,
        &[FORMATION, SECRET_ENROLMENT],
        &Arc::new(AgentClock::timeless()),
    )
}

fn credentials(
    chain: Vec<CertificateDer<'static>>,
    key: PrivatePkcs8KeyDer<'static>,
    roots: Vec<CertificateDer<'static>>,
    protocols: &[&[u8]],
    clock: &Arc<AgentClock>,
) -> Result<Credentials, TlsError> {
    let store = Arc::new(root_store(roots)?);
    let provider = crate::provider();
    check_chain(&chain, &store)?;
    chain.first().into_iter().for_each(|leaf| clock.start_from(leaf));
    let of_clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&store), Arc::clone(&provider)).build()?;
    let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(Arc::new(AtClusterTime { inner: of_clients, clock: Arc::clone(clock) }))
        .with_single_cert(chain.clone(), key.clone_key().into())?;
    let of_servers = WebPkiServerVerifier::builder_with_provider(store, Arc::clone(&provider)).build()?;
    let rules = AtClusterTime { inner: of_servers, clock: Arc::clone(clock) };
    let verifier = ServerVerifier { rules, algorithms: provider.signature_verification_algorithms };
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_auth_cert(chain, key.into())?;
    server.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    client.alpn_protocols = protocols.iter().take(1).map(|protocol| protocol.to_vec()).collect();
    Ok(Credentials::new(server, client))
}

pub(crate) fn root_store(roots: Vec<CertificateDer<'static>>) -> Result<RootCertStore, rustls::Error> {
    let mut store = RootCertStore::empty();
    roots.into_iter().try_for_each(|root| store.add(root))?;
    Ok(store)
}

/// Fails unless one of the roots has signed the certificate: one of the two files may be damaged.
fn check_chain(chain: &[CertificateDer<'_>], roots: &RootCertStore) -> Result<(), TlsError> {
    let (leaf, others) = chain.split_first().ok_or(CertificateError::BadEncoding).map_err(rustls::Error::from)?;
    let begin = validity(leaf).ok_or(CertificateError::BadEncoding).map_err(rustls::Error::from)?.0 + BACKDATED;
    let now = UnixTime::since_unix_epoch(begin.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
    let algorithms = crate::provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&ParsedCertificate::try_from(leaf)?, roots, others, now, algorithms)?;
    Ok(())
}

fn open_key(dir: &Path) -> Result<KeyPair, TlsError> {
    let path = dir.join(KEY);
    if let Some(text) = read(&path)? {
        return KeyPair::from_pem(&text).map_err(|error| TlsError::Damaged { path, reason: error.to_string() });
    }
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(|source| TlsError::File { action: "create", path: dir.to_owned(), source })?;
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(AuthorityError::from)?;
    write_private(&path, key.serialize_pem().as_bytes())?;
    Ok(key)
}

fn read(path: &Path) -> Result<Option<String>, TlsError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(TlsError::File { action: "read", path: path.to_owned(), source }),
    }
}

/// Replaces a file that only the agent may read, atomically and durably.
fn write_private(path: &Path, bytes: &[u8]) -> Result<(), TlsError> {
    files::replace(path, bytes, Mode::OwnerOnly, Durability::Synced).map_err(|source| TlsError::File {
        action: "write",
        path: path.to_owned(),
        source,
    })
}
