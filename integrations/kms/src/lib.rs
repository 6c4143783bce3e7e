//! Keys of key management services, which encrypt the root keys of a cluster.
//!
//! [`KmsKey`] sends one request for each encryption and decryption. It uses the credentials of its configuration and of
//! the environment variables that its provider names, and never looks for other credentials: no request goes to the
//! metadata service of a cloud.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod aws;
mod azure;
mod double;
mod gcp;
mod http_client;
mod settings;
#[cfg(test)]
mod testing;
mod transit;

use std::fmt;
use std::time::Duration;

use zeroize::Zeroizing;

pub use self::double::TransitDouble;
use self::http_client::HttpClient;
pub use self::settings::{KmsSettings, Variables};

/// A provider of keys, as the label of its `keyring` block names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Provider {
    /// The transit engine of Vault or OpenBao.
    Transit,
    AwsKms,
    AzureKeyVault,
    GcpCkms,
}

impl Provider {
    pub const ALL: [Self; 4] = [Self::Transit, Self::AwsKms, Self::AzureKeyVault, Self::GcpCkms];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Transit => "transit",
            Self::AwsKms => "awskms",
            Self::AzureKeyVault => "azurekeyvault",
            Self::GcpCkms => "gcpckms",
        }
    }
}

/// The configuration of a key is incomplete or wrong.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSettings(pub String);

/// A request to a key management service has failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{key}: {problem}")]
pub struct KmsError {
    /// The key, as [`KmsKey::id`] names it.
    pub key: String,
    pub problem: String,
}

/// A key of a key management service, ready for use.
pub struct KmsKey {
    id: String,
    client: HttpClient,
    service: Service,
}

impl fmt::Debug for KmsKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KmsKey({})", self.id)
    }
}

enum Service {
    Transit(transit::Transit),
    Aws(aws::AwsKms),
    Azure(azure::KeyVault),
    Gcp(gcp::CloudKms),
}

impl KmsKey {
    /// Checks `settings` and reads the files that they name. Sends nothing. Blocks.
    pub fn open(settings: &KmsSettings) -> Result<Self, InvalidSettings> {
        let (service, client) = match settings.provider {
            Provider::Transit => {
                let (transit, client) = transit::Transit::open(settings)?;
                (Service::Transit(transit), client)
            }
            Provider::AwsKms => {
                let aws = aws::AwsKms::open(settings)?;
                let client = HttpClient::new(aws.url())?;
                (Service::Aws(aws), client)
            }
            Provider::AzureKeyVault => {
                let azure = azure::KeyVault::open(settings)?;
                let client = HttpClient::new(azure.url())?;
                (Service::Azure(azure), client)
            }
            Provider::GcpCkms => {
                let gcp = gcp::CloudKms::open(settings)?;
                let client = HttpClient::new(gcp.url())?;
                (Service::Gcp(gcp), client)
            }
        };
        let key = match &service {
            Service::Transit(transit) => transit.key(),
            Service::Aws(aws) => aws.key(),
            Service::Azure(azure) => azure.key(),
            Service::Gcp(gcp) => gcp.key(),
        };
        let kind = settings.provider.name();
        let id = match settings.name() {
            "" => format!("{kind}:{key}"),
            name => format!("{kind}.{name}:{key}"),
        };
        Ok(Self { id, client, service })
    }

    /// The provider, the name of the block if it has one, and the key: `awskms:alias/orch`. It is stored beside each
    /// ciphertext.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Encrypts up to 190 bytes, as much as a key of Azure can.
    pub async fn encrypt(&self, plain: &[u8]) -> Result<Vec<u8>, KmsError> {
        let encrypted = match &self.service {
            Service::Transit(transit) => transit.encrypt(&self.client, plain).await,
            Service::Aws(aws) => aws.encrypt(&self.client, plain).await,
            Service::Azure(azure) => azure.encrypt(&self.client, plain).await,
            Service::Gcp(gcp) => gcp.encrypt(&self.client, plain).await,
        };
        encrypted.map_err(|problem| self.error(problem))
    }

    /// Decrypts what [`KmsKey::encrypt`] returned, also after the service has rotated the key.
    pub async fn decrypt(&self, encrypted: &[u8]) -> Result<Zeroizing<Vec<u8>>, KmsError> {
        let plain = match &self.service {
            Service::Transit(transit) => transit.decrypt(&self.client, encrypted).await,
            Service::Aws(aws) => aws.decrypt(&self.client, encrypted).await,
            Service::Azure(azure) => azure.decrypt(&self.client, encrypted).await,
            Service::Gcp(gcp) => gcp.decrypt(&self.client, encrypted).await,
        };
        plain.map(Zeroizing::new).map_err(|problem| self.error(problem))
    }

    /// Renews the token that the service is used with. Returns the time until the next renewal, or `None` if there is
    /// nothing to renew.
    pub async fn renew_token(&self) -> Result<Option<Duration>, KmsError> {
        match &self.service {
            Service::Transit(transit) => transit.renew_token(&self.client).await.map_err(|problem| self.error(problem)),
            Service::Aws(_) | Service::Azure(_) | Service::Gcp(_) => Ok(None),
        }
    }

    fn error(&self, problem: String) -> KmsError {
        KmsError { key: self.id.clone(), problem }
    }
}
