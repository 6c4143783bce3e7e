//! Certificates from a certificate authority (CA) that speaks ACME, such as Let's Encrypt.
//!
//! An [`Order`] is plain data: once it is stored, another process can resume it.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod coverage;
mod dns_hook;

use std::path::{Path, PathBuf};
use std::time::Duration;

use instant_acme::{
    Account, AccountBuilder, AuthorizationStatus, ChallengeType, ExternalAccountKey, Identifier, NewAccount, NewOrder,
    OrderStatus, RetryPolicy,
};
use orch_api::ingress::{Certificate, ChallengeAnswer};
use rcgen::{CertificateParams, CustomExtension, DistinguishedName, KeyPair};
use serde::{Deserialize, Serialize};

pub use self::coverage::{Coverage, needs_order, without_redundant};

/// The directory of Let's Encrypt.
pub const DEFAULT_DIRECTORY: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// Timeout for the CA to validate all names, and to sign.
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);

/// Timeout for the requests of one step, apart from the time in which the CA validates or signs.
const REQUESTS_TIMEOUT: Duration = Duration::from_secs(60);

/// An ACME CA, and the challenge with which it validates host names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// URL of the CA's directory.
    pub directory: String,
    /// Contact address for the CA's expiry notices.
    pub email: Option<String>,
    /// The root certificate for the HTTPS endpoint of a private CA.
    pub ca_file: Option<PathBuf>,
    pub binding: Option<AccountBinding>,
    pub challenge: ChallengeKind,
    /// Domains that get certificates, with their subdomains; empty allows all.
    pub domains: Vec<String>,
}

/// External account binding (RFC 8555, 7.3.4): ties a new ACME account to a customer of the CA.
#[derive(Clone, PartialEq, Eq)]
pub struct AccountBinding {
    pub key_id: String,
    pub hmac_key: Vec<u8>,
}

impl std::fmt::Debug for AccountBinding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccountBinding").field("key_id", &self.key_id).finish_non_exhaustive()
    }
}

/// How a CA validates that a host name is ours.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChallengeKind {
    /// HTTP-01: the CA fetches a file from port 80.
    Http,
    /// TLS-ALPN-01: the CA checks a certificate at port 443.
    Tls,
    /// DNS-01: the CA looks up a DNS record, which the program `hook` sets.
    Dns { hook: PathBuf },
}

/// A certificate was not issued.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the certificate authority: {0}")]
    Authority(#[from] instant_acme::Error),
    #[error("the certificate authority: timeout after {} s", .0.as_secs())]
    Timeout(Duration),
    #[error(
        "the certificate authority requires external account binding: set eab_key_id and eab_hmac_key in the acme block"
    )]
    NeedsBinding,
    #[error("the certificate authority does not offer this kind of challenge for {0}")]
    NoChallenge(String),
    #[error("the certificate authority could not check the names: {0}")]
    Refused(String),
    #[error("cannot make a key or request: {0}")]
    Key(#[from] rcgen::Error),
    #[error("the stored account is damaged: {0}")]
    Account(#[from] serde_json::Error),
    #[error("cannot read {}: {source}", path.display())]
    CaFile { path: PathBuf, source: std::io::Error },
    #[error("the DNS hook {0}")]
    DnsHook(String),
}

impl Error {
    /// Whether the CA does not know the account, for example because a private CA was set up anew.
    pub fn is_unknown_account(&self) -> bool {
        self.problem_type() == Some("accountDoesNotExist")
    }

    fn problem_type(&self) -> Option<&str> {
        let Self::Authority(instant_acme::Error::Api(problem)) = self else { return None };
        problem.r#type.as_deref()?.strip_prefix("urn:ietf:params:acme:error:")
    }
}

/// A certificate that is being issued.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Order {
    /// The order's URL at the CA.
    pub url: String,
    pub names: Vec<String>,
    /// The private key of the certificate, in PEM.
    pub key: String,
    /// The challenges that nodes with ingress have to answer before [`Client::finish`].
    pub challenges: Vec<ChallengeAnswer>,
}

/// An account at a CA.
pub struct Client {
    account: Account,
    challenge: ChallengeKind,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("challenge", &self.challenge).finish_non_exhaustive()
    }
}

/// The library reads the file itself, and takes a byte order mark for part of the first line.
fn builder_with_root(file: &Path) -> Result<AccountBuilder, Error> {
    let failed = |source| Error::CaFile { path: file.to_owned(), source };
    let text = std::fs::read(file).map_err(failed)?;
    let Some(unmarked) = text.strip_prefix("\u{feff}".as_bytes()) else { return Ok(Account::builder_with_root(file)?) };
    let copy = tempfile::NamedTempFile::new().map_err(failed)?;
    std::fs::write(&copy, unmarked).map_err(failed)?;
    Ok(Account::builder_with_root(&copy)?)
}

impl Client {
    /// Opens the account with these credentials, or else creates an account and returns its credentials.
    ///
    /// In both cases the account gets the configured email address as its contact.
    ///
    /// # Errors
    /// The CA does not answer, or refuses.
    pub async fn open(settings: &Settings, credentials: Option<&str>) -> Result<(Self, Option<String>), Error> {
        let builder = match &settings.ca_file {
            Some(file) => builder_with_root(file)?,
            None => Account::builder()?,
        };
        match within(REQUESTS_TIMEOUT, Box::pin(Self::open_account(builder, settings, credentials))).await {
            Err(error) if settings.binding.is_none() && error.problem_type() == Some("externalAccountRequired") => {
                Err(Error::NeedsBinding)
            }
            opened => opened,
        }
    }

    async fn open_account(
        builder: AccountBuilder,
        settings: &Settings,
        credentials: Option<&str>,
    ) -> Result<(Self, Option<String>), Error> {
        let challenge = settings.challenge.clone();
        let contact: Vec<_> = settings.email.iter().map(|email| format!("mailto:{email}")).collect();
        let contact: Vec<_> = contact.iter().map(String::as_str).collect();
        if let Some(credentials) = credentials {
            let account = builder.from_credentials(serde_json::from_str(credentials)?).await?;
            // The address may have changed since the account was created. A refusal must not keep certificates from
            // being renewed.
            if !contact.is_empty()
                && let Err(error) = account.update_contacts(&contact).await
            {
                tracing::warn!(%error, "cannot set the email address of the ACME account");
            }
            return Ok((Self { account, challenge }, None));
        }
        let new = NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let binding =
            settings.binding.as_ref().map(|binding| ExternalAccountKey::new(binding.key_id.clone(), &binding.hmac_key));
        let (account, credentials) = builder.create(&new, settings.directory.clone(), binding.as_ref()).await?;
        Ok((Self { account, challenge }, Some(serde_json::to_string(&credentials)?)))
    }

    /// Orders a certificate for these names.
    ///
    /// # Errors
    /// The CA does not answer, refuses, or does not offer the configured kind of challenge.
    pub async fn order(&self, names: &[String]) -> Result<Order, Error> {
        within(REQUESTS_TIMEOUT, Box::pin(self.create_order(names))).await
    }

    async fn create_order(&self, names: &[String]) -> Result<Order, Error> {
        let identifiers: Vec<_> = names.iter().cloned().map(Identifier::Dns).collect();
        let mut order = self.account.new_order(&NewOrder::new(&identifiers)).await?;
        let mut challenges = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            let host = authorization.identifier().to_string();
            let challenge = authorization.challenge(self.kind()).ok_or_else(|| Error::NoChallenge(host.clone()))?;
            let answer = challenge.key_authorization();
            let certificate = match self.challenge {
                ChallengeKind::Tls => Some(certificate_of_challenge(&host, answer.digest().as_ref())?),
                ChallengeKind::Http | ChallengeKind::Dns { .. } => None,
            };
            let answer = match self.challenge {
                ChallengeKind::Dns { .. } => answer.dns_value(),
                ChallengeKind::Http | ChallengeKind::Tls => answer.as_str().to_owned(),
            };
            challenges.push(ChallengeAnswer { host, token: challenge.token.clone(), answer, certificate });
        }
        let key = KeyPair::generate()?.serialize_pem();
        Ok(Order { url: order.url().to_owned(), names: names.to_vec(), key, challenges })
    }

    /// Asks the CA to validate the names, and gets the certificate.
    ///
    /// # Errors
    /// The CA does not answer, or refuses.
    pub async fn finish(&self, order: &Order) -> Result<Certificate, Error> {
        if let ChallengeKind::Dns { hook } = &self.challenge {
            dns_hook::run(hook, "set", &order.challenges).await?;
        }
        let issued = within(2 * CHECK_TIMEOUT + REQUESTS_TIMEOUT, Box::pin(self.check_and_sign(order))).await;
        // An authority issues few certificates a week, so none is given up for a record that stays.
        if let ChallengeKind::Dns { hook } = &self.challenge
            && let Err(error) = dns_hook::run(hook, "delete", &order.challenges).await
        {
            tracing::warn!(names = ?order.names, %error, "cannot delete the DNS records of a challenge");
        }
        issued
    }

    async fn check_and_sign(&self, stored: &Order) -> Result<Certificate, Error> {
        let retries = RetryPolicy::new().timeout(CHECK_TIMEOUT);
        let mut order = self.account.order(stored.url.clone()).await?;
        if order.state().status == OrderStatus::Pending {
            let mut authorizations = order.authorizations();
            while let Some(authorization) = authorizations.next().await {
                let mut authorization = authorization?;
                if authorization.status == AuthorizationStatus::Pending
                    && let Some(mut challenge) = authorization.challenge(self.kind())
                {
                    challenge.set_ready().await?;
                }
            }
            if order.poll_ready(&retries).await? == OrderStatus::Invalid {
                return Err(Error::Refused(reasons(&mut order).await));
            }
        }
        if order.state().status == OrderStatus::Ready {
            let key = KeyPair::from_pem(&stored.key)?;
            let mut parameters = CertificateParams::new(stored.names.clone())?;
            parameters.distinguished_name = DistinguishedName::new();
            order.finalize_csr(parameters.serialize_request(&key)?.der()).await?;
        }
        Ok(Certificate { certificate: order.poll_certificate(&retries).await?, key: stored.key.clone() })
    }

    fn kind(&self) -> ChallengeType {
        match self.challenge {
            ChallengeKind::Http => ChallengeType::Http01,
            ChallengeKind::Tls => ChallengeType::TlsAlpn01,
            ChallengeKind::Dns { .. } => ChallengeType::Dns01,
        }
    }
}

/// Why the CA has refused an order.
async fn reasons(order: &mut instant_acme::Order) -> String {
    let mut reasons = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(Ok(authorization)) = authorizations.next().await {
        let problems = authorization.challenges.iter().filter_map(|challenge| challenge.error.as_ref());
        reasons.extend(problems.map(ToString::to_string));
    }
    if reasons.is_empty() { "it gives no reason".to_owned() } else { reasons.join("; ") }
}

/// The certificate that proves a name by TLS-ALPN-01.
fn certificate_of_challenge(host: &str, digest: &[u8]) -> Result<Certificate, Error> {
    let mut parameters = CertificateParams::new([host.to_owned()])?;
    parameters.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];
    let key = KeyPair::generate()?;
    Ok(Certificate { certificate: parameters.self_signed(&key)?.pem(), key: key.serialize_pem() })
}

/// Limits the time of a step. The ACME library waits for a response without a limit.
async fn within<T>(limit: Duration, step: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(limit, step).await.unwrap_or(Err(Error::Timeout(limit)))
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::mpsc;

    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use bytes::Bytes;
    use http_body_util::BodyExt as _;
    use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
    use serde_json::{Value, json};

    use super::*;

    /// A CA that only keeps accounts. It passes on the contacts that it is sent, and refuses those at `.invalid`.
    struct Accounts(mpsc::Sender<Value>);

    impl HttpClient for Accounts {
        fn request(
            &self,
            request: http::Request<BodyWrapper<Bytes>>,
        ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
            let contacts = self.0.clone();
            Box::pin(async move {
                let mut status = 200;
                let body = request.into_body().collect().await.unwrap().to_bytes();
                if let Ok(signed) = serde_json::from_slice::<Value>(&body) {
                    let payload = URL_SAFE_NO_PAD.decode(signed["payload"].as_str().unwrap()).unwrap();
                    let contact = serde_json::from_slice::<Value>(&payload).unwrap()["contact"].take();
                    if contact.to_string().contains(".invalid") {
                        status = 403;
                    }
                    contacts.send(contact).unwrap();
                }
                // Directory and account in one.
                let url = "https://ca.test/";
                let body = json!({ "newNonce": url, "newAccount": url, "newOrder": url, "status": "valid" });
                let response =
                    http::Response::builder().status(status).header("replay-nonce", "n").header("location", url);
                Ok(response.body(body.to_string()).unwrap().into())
            })
        }
    }

    #[tokio::test]
    async fn new_and_existing_accounts_get_the_configured_email_address() {
        let (sender, contacts) = mpsc::channel();
        let open = async |email: Option<&str>, credentials: Option<&str>| {
            let settings = Settings {
                directory: "https://ca.test/".into(),
                email: email.map(str::to_owned),
                ca_file: None,
                binding: None,
                challenge: ChallengeKind::Http,
                domains: Vec::new(),
            };
            let builder = Account::builder_with_http(Box::new(Accounts(sender.clone())));
            Client::open_account(builder, &settings, credentials).await.unwrap().1
        };
        let credentials = open(Some("first@example.org"), None).await.unwrap();
        for email in [Some("second@example.org"), None, Some("refused@example.invalid")] {
            assert_eq!(open(email, Some(&credentials)).await, None, "the account is kept");
        }
        let expected = ["first@example.org", "second@example.org", "refused@example.invalid"];
        assert_eq!(contacts.try_iter().collect::<Vec<_>>(), expected.map(|email| json!([format!("mailto:{email}")])));
    }

    #[tokio::test(start_paused = true)]
    async fn a_ca_that_accepts_the_connection_and_stays_silent_times_out() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let root = tempfile::NamedTempFile::new().unwrap();
        let certificate = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem();
        std::fs::write(&root, format!("\u{feff}{certificate}")).unwrap();
        let settings = Settings {
            directory: format!("https://{}/dir", silent.local_addr().unwrap()),
            email: None,
            ca_file: Some(root.path().to_owned()),
            binding: None,
            challenge: ChallengeKind::Http,
            domains: Vec::new(),
        };
        let error = Client::open(&settings, None).await.unwrap_err();
        assert_eq!(error.to_string(), "the certificate authority: timeout after 60 s");
    }
}
