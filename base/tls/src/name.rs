//! The names of agents in their certificates.

use std::fmt;

use rustls::pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// Begins the URI that names one agent.
const URI_PREFIX: &str = "orch:";

/// What an agent does in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Server,
    Client,
}

impl Role {
    const fn text(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

/// The name of an agent: what its certificate vouches for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentName {
    pub role: Role,
    pub region: String,
    /// The raft id of a server or the id of a node. Certificates that operators make by hand have none.
    pub id: Option<String>,
}

impl AgentName {
    /// The DNS name, as Nomad's certificates have it: `server.global.nomad`.
    pub fn host(&self) -> String {
        host(self.role, &self.region)
    }

    pub(crate) fn uri(&self) -> String {
        format!("{URI_PREFIX}{}", self.id.as_deref().unwrap_or_default())
    }

    /// Reads the name in a certificate; `None` if it is not an agent's name.
    ///
    /// A certificate with the names of both roles is a server's.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let names = certificate.subject_alternative_name().ok()??;
        let mut agent: Option<(Role, String)> = None;
        let mut id = None;
        for name in &names.value.general_names {
            match name {
                GeneralName::DNSName(host) => {
                    if let Some((role, region)) = parse_host(host)
                        && agent.as_ref().is_none_or(|(known, _)| role < *known)
                    {
                        agent = Some((role, region));
                    }
                }
                GeneralName::URI(uri) => {
                    id = id.or_else(|| uri.strip_prefix(URI_PREFIX).filter(|id| !id.is_empty()).map(str::to_owned));
                }
                _ => {}
            }
        }
        let (role, region) = agent?;
        Some(Self { role, region, id })
    }
}

/// The DNS name of the agents with a role in a region.
///
/// A region may have any name, a host name only some characters.
pub(crate) fn host(role: Role, region: &str) -> String {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    let region: String = region.chars().map(|character| if is_allowed(character) { character } else { '-' }).collect();
    format!("{role}.{region}.nomad")
}

fn parse_host(host: &str) -> Option<(Role, String)> {
    let (role, rest) = host.split_once('.')?;
    let region = rest.strip_suffix(".nomad").filter(|region| !region.is_empty())?;
    let role = [Role::Server, Role::Client].into_iter().find(|known| known.text() == role)?;
    Some((role, region.to_owned()))
}
