//! The Nomad cluster that is copied. Its client is private to this file, which only reads.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, ensure};
use http::Method;
use orch_api::acl::{AclPolicy, AclPolicyListStub, AclRole};
use orch_api::client::{Address, Error, ErrorKind, Tls};
use orch_api::{
    AllocListStub, Client, Config, JobListStub, JobSubmission, Namespace, NodePool, QueryMeta, QueryOptions, Variable,
};
use orch_model::Job;
use orch_tls::ClientFiles;
use serde_json::Value;

use super::{existing, in_namespace, is_acl_disabled};
use crate::env::orch_env;

const PER_PAGE: u32 = 100;
const MAX_PAGES: usize = 10_000;

const UNKNOWN_JOB: &str = "the response is not this job, or not in a form that orch knows";

#[derive(Debug, Default, clap::Args)]
pub(super) struct SourceOptions {
    /// Address of an agent of Nomad: http://host:port or https://host:port. This command ignores all NOMAD_ variables
    #[arg(long, value_name = "addr")]
    from: String,
    /// Token for Nomad; only a management token reads everything [env: ORCH_FROM_TOKEN]
    #[arg(long, value_name = "secret")]
    from_token: Option<String>,
    /// Region of Nomad to copy; default that of its agent
    #[arg(long, value_name = "region")]
    from_region: Option<String>,
    /// PEM file with the authority that signed Nomad's HTTPS certificate; default those of the system
    #[arg(long, value_name = "path")]
    from_ca_cert: Option<PathBuf>,
    /// PEM file with the certificate to present to Nomad
    #[arg(long, value_name = "path", requires = "from_client_key")]
    from_client_cert: Option<PathBuf>,
    /// PEM file with the private key of that certificate
    #[arg(long, value_name = "path", requires = "from_client_cert")]
    from_client_key: Option<PathBuf>,
    /// Name to expect in Nomad's certificate instead of the host of its address
    #[arg(long, value_name = "name")]
    from_tls_server_name: Option<String>,
}

impl SourceOptions {
    fn tls_files(&self) -> ClientFiles {
        ClientFiles {
            authorities: self.from_ca_cert.clone(),
            identity: self.from_client_cert.clone().zip(self.from_client_key.clone()),
            ..ClientFiles::default()
        }
    }

    fn tls(&self) -> anyhow::Result<Tls> {
        let tls = Tls::new(self.tls_files().load()?);
        Ok(match &self.from_tls_server_name {
            Some(name) => tls.with_server_name(name)?,
            None => tls,
        })
    }
}

/// A failed read from Nomad.
#[derive(Debug)]
pub(super) enum SourceError {
    Request(Error),
    /// A response that Nomad would not send.
    Malformed(&'static str),
}

impl From<Error> for SourceError {
    fn from(error: Error) -> Self {
        Self::Request(error)
    }
}

impl SourceError {
    /// The reason why one object cannot be read; `None` if further reads would fail as well.
    ///
    /// Causes are left out, because decoding errors quote the response.
    pub(super) fn about_object(&self) -> Option<String> {
        match self {
            Self::Request(error) if error.kind().is_temporary() || error.is_tls() => None,
            Self::Request(error) => Some(error.to_string()),
            Self::Malformed(problem) => Some((*problem).to_owned()),
        }
    }

    /// The error that ends the command. The client's own advice names the options for orch.
    pub(super) fn into_fatal(self) -> anyhow::Error {
        let reason = match self {
            Self::Request(error) if error.is_tls() => format!(
                "{error} (for Nomad, the flags are -from-ca-cert, -from-client-cert, -from-client-key and \
                 -from-tls-server-name)"
            ),
            Self::Request(Error::Unreachable { source, .. }) => format!("{source}: check -from"),
            Self::Request(error) if error.kind() == ErrorKind::PermissionDenied => {
                format!("{error}: set ORCH_FROM_TOKEN or -from-token to a token of Nomad")
            }
            Self::Request(error) => error.to_string(),
            Self::Malformed(problem) => problem.to_owned(),
        };
        anyhow!("cannot read from Nomad: {reason}")
    }
}

/// A version of a job, and its JSON, which also has the fields that orch does not know.
pub(super) struct SourceJob {
    pub(super) job: Job,
    pub(super) json: Value,
}

impl SourceJob {
    fn decode(json: Value) -> Result<Self, SourceError> {
        let job = serde_json::from_str(&json.to_string()).map_err(|_| SourceError::Malformed(UNKNOWN_JOB))?;
        Ok(Self { job, json })
    }
}

pub(super) struct Source(Client);

impl Source {
    pub(super) fn new(options: &SourceOptions) -> anyhow::Result<Self> {
        let https = Address::of_https(&options.from);
        let is_https = https.is_some();
        let token = options.from_token.clone().or_else(|| orch_env("FROM_TOKEN")).unwrap_or_default();
        let client = Client::new(Config {
            address: https.unwrap_or_else(|| options.from.parse()).context("invalid address in -from")?,
            region: options.from_region.clone().unwrap_or_default(),
            token: token.trim().to_owned(),
            namespace: String::new(),
        });
        if is_https {
            return Ok(Self(client.with_tls(options.tls().context("invalid TLS settings for Nomad")?)));
        }
        let has_tls_flags = options.tls_files() != ClientFiles::default() || options.from_tls_server_name.is_some();
        ensure!(!has_tls_flags, "TLS settings for Nomad need an address with https:// in -from");
        Ok(Self(client))
    }

    pub(super) const fn address(&self) -> &Address {
        &self.0.config().address
    }

    /// `management` or `client`; `None` without access control.
    pub(super) async fn token_type(&self) -> Result<Option<String>, SourceError> {
        // `token/self` has a made-up token where access control is off.
        match self.0.acl_policies(&QueryOptions::default()).await {
            Err(error) if is_acl_disabled(&error) => Ok(None),
            Err(error) if error.kind() != ErrorKind::PermissionDenied => Err(error.into()),
            Ok(_) | Err(_) => Ok(Some(self.0.acl_own_token().await?.r#type)),
        }
    }

    pub(super) async fn namespaces(&self) -> Result<Vec<Namespace>, SourceError> {
        all_pages(QueryOptions::default(), async |page| self.0.namespaces(page).await).await
    }

    pub(super) async fn node_pools(&self) -> Result<Vec<NodePool>, SourceError> {
        all_pages(QueryOptions::default(), async |page| self.0.node_pools(page).await).await
    }

    pub(super) async fn policies(&self) -> Result<Vec<AclPolicyListStub>, SourceError> {
        all_pages(QueryOptions::default(), async |page| self.0.acl_policies(page).await).await
    }

    pub(super) async fn policy(&self, name: &str) -> Result<AclPolicy, SourceError> {
        Ok(self.0.acl_policy(name).await?)
    }

    pub(super) async fn roles(&self) -> Result<Vec<AclRole>, SourceError> {
        all_pages(QueryOptions::default(), async |page| self.0.acl_roles(page).await).await
    }

    pub(super) async fn variables(&self, namespace: &str) -> Result<Vec<Variable>, SourceError> {
        all_pages(in_namespace(namespace), async |page| self.0.variables(page).await).await
    }

    pub(super) async fn variable(&self, namespace: &str, path: &str) -> Result<Variable, SourceError> {
        Ok(self.0.variable(path, &in_namespace(namespace)).await?.0)
    }

    pub(super) async fn jobs(&self, namespace: &str, prefix: &str) -> Result<Vec<JobListStub>, SourceError> {
        let options = QueryOptions { prefix: prefix.to_owned(), ..in_namespace(namespace) };
        all_pages(options, async |page| self.0.jobs(page).await).await
    }

    pub(super) async fn job(&self, namespace: &str, id: &str) -> Result<SourceJob, SourceError> {
        let job = SourceJob::decode(self.json(namespace, &job_path(id)).await?)?;
        // An ID such as `a/summary` leads to another endpoint.
        if job.job.id.as_str() != id || job.job.namespace.as_str() != namespace {
            return Err(SourceError::Malformed(UNKNOWN_JOB));
        }
        Ok(job)
    }

    /// All versions of a job, newest first.
    pub(super) async fn versions(&self, job: &Job) -> Result<Vec<SourceJob>, SourceError> {
        let response = self.json(job.namespace.as_str(), &format!("{}/versions", job_path(job.id.as_str()))).await?;
        response["Versions"].as_array().into_iter().flatten().cloned().map(SourceJob::decode).collect()
    }

    /// The response to a read, whatever its fields.
    pub(super) async fn json(&self, namespace: &str, path: &str) -> Result<Value, SourceError> {
        let response = self.0.in_namespace(namespace).raw(Method::GET, path, None).await?;
        if !response.status.is_success() {
            return Err(Error::status(response.status, &response.headers, &response.body).into());
        }
        serde_json::from_slice(&response.body).map_err(|_| SourceError::Malformed("the response is not JSON"))
    }

    pub(super) async fn submission(&self, job: &Job) -> Result<Option<JobSubmission>, SourceError> {
        let read = self.0.job_submission(job.id.as_str(), job.version, &in_namespace(job.namespace.as_str())).await;
        Ok(existing(read)?.map(|(submission, _)| submission))
    }

    /// The allocations of a job, and of earlier jobs with its ID.
    pub(super) async fn allocations(&self, namespace: &str, id: &str) -> Result<Vec<AllocListStub>, SourceError> {
        all_pages(in_namespace(namespace), async |page| self.0.job_allocations(id, true, page).await).await
    }
}

fn job_path(id: &str) -> String {
    // In a path, `+` is no space.
    format!("/v1/job/{}", form_urlencoded::byte_serialize(id.as_bytes()).collect::<String>().replace('+', "%20"))
}

async fn all_pages<T>(
    mut page: QueryOptions,
    read: impl AsyncFn(&QueryOptions) -> Result<(Vec<T>, QueryMeta), Error>,
) -> Result<Vec<T>, SourceError> {
    page.per_page = PER_PAGE;
    let mut all = Vec::new();
    let mut tokens = BTreeSet::new();
    while tokens.len() < MAX_PAGES && tokens.insert(page.next_token.clone()) {
        let (items, meta) = read(&page).await?;
        all.extend(items);
        let Some(next_token) = meta.next_token else { return Ok(all) };
        page.next_token = next_token;
    }
    Err(SourceError::Malformed("the list repeats a page, or has more than 10,000 pages"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_list_that_never_ends_is_an_error() {
        let repeated: fn(&str) -> String = |_| "same".to_owned();
        let endless: fn(&str) -> String = |token| (token.parse().unwrap_or(0_u32) + 1).to_string();
        for next in [repeated, endless] {
            let read = async |page: &QueryOptions| {
                Ok((vec![()], QueryMeta { next_token: Some(next(&page.next_token)), ..QueryMeta::default() }))
            };
            assert!(matches!(all_pages(QueryOptions::default(), read).await, Err(SourceError::Malformed(_))));
        }
    }

    #[test]
    fn tls_settings_are_refused_with_plain_http() {
        let from_ca_cert = Some("ca.pem".into());
        let options = SourceOptions { from: "http://127.0.0.1:1".into(), from_ca_cert, ..SourceOptions::default() };
        assert!(Source::new(&options).err().unwrap().to_string().contains("https://"));
    }
}
