//! Settings of the commands that talk to an agent: its address, namespace and region, and the colours of the output.

use std::sync::Arc;

use anyhow::Context as _;
use orch_api::Client;
use orch_api::client::{Address, Config};

use crate::env::{EnvLookup, env, env_flag};
use crate::https_options::HttpsOptions;
use crate::local_token;
use crate::output::Style;

/// Options of every command that talks to an agent.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "General options")]
pub(crate) struct GeneralOptions {
    /// Address of the agent: http://host:port, https://host:port or unix:///path [env: ORCH_ADDR, NOMAD_ADDR]
    #[arg(long, global = true, value_name = "addr")]
    address: Option<String>,
    /// Region that is to answer, if not that of the agent [env: ORCH_REGION, NOMAD_REGION]
    #[arg(long, global = true, value_name = "region")]
    pub(crate) region: Option<String>,
    /// Namespace of jobs and allocations; * lists those of all namespaces [env: ORCH_NAMESPACE, NOMAD_NAMESPACE]
    #[arg(long, global = true, value_name = "namespace")]
    namespace: Option<String>,
    /// Token to send with each request [env: ORCH_TOKEN, NOMAD_TOKEN]; default the owner's, if the agent is on this machine and its file is readable
    #[arg(long, global = true, value_name = "secret")]
    token: Option<String>,
    /// Print without colours [env: ORCH_CLI_NO_COLOR, NOMAD_CLI_NO_COLOR]
    #[arg(long, global = true)]
    no_color: bool,
    /// Print colours even if standard output is not a terminal [env: ORCH_CLI_FORCE_COLOR, NOMAD_CLI_FORCE_COLOR]
    #[arg(long, global = true)]
    force_color: bool,
    #[command(flatten)]
    https: HttpsOptions,
}

impl GeneralOptions {
    /// These options without a token, also if the environment has one.
    pub(crate) fn anonymous(&self) -> Self {
        Self { token: Some(String::new()), ..self.clone() }
    }
}

/// The client for requests to the agent, and the style of the output.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) style: Style,
    /// Whether requests have a token.
    pub(crate) has_token: bool,
    /// Whether that is the owner's token, found in the file of a server on this machine.
    pub(crate) is_local_owner: bool,
    pub(crate) https: Arc<HttpsOptions>,
    /// The value of `-address`. The environment also holds for the next command.
    address_flag: Option<String>,
}

impl Context {
    /// Flags take precedence over environment variables.
    pub(crate) fn new(options: &GeneralOptions) -> anyhow::Result<Self> {
        Self::with_env(options, env)
    }

    /// [`Self::new`] with another source of environment variables.
    pub(crate) fn with_env(options: &GeneralOptions, env: EnvLookup) -> anyhow::Result<Self> {
        let or = |flag: &Option<String>, name: &str| flag.clone().or_else(|| env(name));
        let text = or(&options.address, "ADDR");
        let https = text.as_deref().and_then(Address::of_https);
        let tls = if https.is_some() {
            Some(options.https.load(env)?)
        } else {
            options.https.reject()?;
            None
        };
        let mut address = match (https, &text) {
            (Some(address), _) => address.context("invalid address of the agent")?,
            (None, Some(text)) => text.parse().context("invalid address of the agent")?,
            (None, None) => Address::default(),
        };
        let given = or(&options.token, "TOKEN");
        let found = if given.is_none() { local_token::find(&mut address) } else { None };
        let is_local_owner = found.as_ref().is_some_and(|found| found.file.ends_with("owner-token"));
        let token = given.or(found.map(|found| found.text)).unwrap_or_default();
        let config = Config {
            address,
            namespace: or(&options.namespace, "NAMESPACE").unwrap_or_default(),
            region: or(&options.region, "REGION").unwrap_or_default(),
            // A token from a file or a secret of a CI system often ends with a line break, which no header may have.
            token: token.trim().to_owned(),
        };
        let has_token = !config.token.is_empty();
        let no_color = options.no_color || env_flag("CLI_NO_COLOR") || std::env::var_os("NO_COLOR").is_some();
        let style = Style::choose(no_color, options.force_color || env_flag("CLI_FORCE_COLOR"));
        let mut client = Client::new(config);
        if let Some(tls) = tls {
            client = client.with_tls(tls);
        }
        if let Some(auth) = env("HTTP_AUTH") {
            let (user, password) = auth.split_once(':').unwrap_or((&auth, ""));
            client = client.with_basic_auth(user, password);
        }
        let address_flag = options.address.clone();
        Ok(Self { client, style, has_token, is_local_owner, https: Arc::new(options.https.clone()), address_flag })
    }

    /// The flags with which another command reaches the same cluster and region.
    pub(crate) fn target_flags(&self) -> Vec<String> {
        let region = &self.client.config().region;
        let region = (!region.is_empty()).then(|| format!("-region={region}"));
        self.address_flag.iter().map(|address| format!("-address={address}")).chain(region).collect()
    }

    /// The selected namespace, or else the default one.
    pub(crate) fn namespace(&self) -> &str {
        match self.client.config().namespace.as_str() {
            "" => orch_model::Namespace::DEFAULT,
            selected => selected,
        }
    }

    /// Whether the user selected all namespaces (`-namespace=*`).
    pub(crate) fn all_namespaces(&self) -> bool {
        self.client.config().namespace == "*"
    }

    /// This context with the namespace and the region that a job file names.
    pub(crate) async fn for_job(&self, job: &orch_model::Job) -> Self {
        let context = self.in_namespace(job.namespace.as_str());
        let chosen = &self.client.config().region;
        if job.multiregion.is_some() || ["", chosen].contains(&job.region.as_str()) {
            return context;
        }
        // `-region` still overrides the name of a region that is not joined, so that one file fits several clusters.
        let is_joined = self.client.regions().await.is_ok_and(|regions| regions.contains(&job.region));
        if is_joined { context.in_region(&job.region) } else { context }
    }

    pub(crate) fn in_region(&self, region: &str) -> Self {
        Self { client: self.client.in_region(region), ..self.clone() }
    }

    /// This context with another namespace, unless that is empty.
    pub(crate) fn in_namespace(&self, namespace: &str) -> Self {
        if namespace.is_empty() {
            return self.clone();
        }
        Self { client: self.client.in_namespace(namespace), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_may_end_with_a_line_break() {
        let address = Some("http://127.0.0.1:1".into());
        let token = Some("s3cret\r\n".into());
        let context = Context::new(&GeneralOptions { address, token, ..GeneralOptions::default() }).unwrap();
        assert_eq!(context.client.config().token, "s3cret");
    }
}
