//! Options for agents with `https://` addresses: whom to trust, and the client's own certificate.

use std::path::PathBuf;

use anyhow::bail;
use orch_api::client::Tls;
use orch_tls::ClientFiles;

use crate::env::{EnvLookup, is_true};

#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct HttpsOptions {
    /// PEM file with the authority that signed the agent's HTTPS certificate; default those of the system [env:
    /// ORCH_CACERT, NOMAD_CACERT]
    #[arg(long, global = true, value_name = "path")]
    ca_cert: Option<PathBuf>,
    /// Directory of such files, without effect with -ca-cert [env: ORCH_CAPATH, NOMAD_CAPATH]
    #[arg(long, global = true, value_name = "path")]
    ca_path: Option<PathBuf>,
    /// PEM file with the certificate to present to the agent [env: ORCH_CLIENT_CERT, NOMAD_CLIENT_CERT]
    #[arg(long, global = true, value_name = "path")]
    client_cert: Option<PathBuf>,
    /// PEM file with the private key of that certificate [env: ORCH_CLIENT_KEY, NOMAD_CLIENT_KEY]
    #[arg(long, global = true, value_name = "path")]
    client_key: Option<PathBuf>,
    /// Name to expect in the agent's certificate instead of the host of its address [env: ORCH_TLS_SERVER_NAME,
    /// NOMAD_TLS_SERVER_NAME]
    #[arg(long, global = true, value_name = "name")]
    tls_server_name: Option<String>,
    /// Accept any certificate, so that others can pose as the agent [env: ORCH_SKIP_VERIFY, NOMAD_SKIP_VERIFY]
    #[arg(long, global = true, alias = "insecure")]
    tls_skip_verify: bool,
}

impl HttpsOptions {
    /// Reads the files that the flags, or else the environment variables, name.
    pub(crate) fn load(&self, env: EnvLookup) -> anyhow::Result<Tls> {
        let tls = Tls::new(self.files(env)?.load()?);
        Ok(match self.server_name(env) {
            Some(name) => tls.with_server_name(&name)?,
            None => tls,
        })
    }

    pub(crate) fn server_name(&self, env: EnvLookup) -> Option<String> {
        self.tls_server_name.clone().or_else(|| env("TLS_SERVER_NAME"))
    }

    pub(crate) fn files(&self, env: EnvLookup) -> anyhow::Result<ClientFiles> {
        let or = |flag: &Option<PathBuf>, name: &str| flag.clone().or_else(|| env(name).map(PathBuf::from));
        let identity = match (or(&self.client_cert, "CLIENT_CERT"), or(&self.client_key, "CLIENT_KEY")) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            (Some(_), None) => {
                bail!("the client certificate needs its private key: set -client-key or ORCH_CLIENT_KEY")
            }
            (None, Some(_)) => bail!("the private key needs its certificate: set -client-cert or ORCH_CLIENT_CERT"),
        };
        Ok(ClientFiles {
            authorities: or(&self.ca_cert, "CACERT"),
            authority_dir: or(&self.ca_path, "CAPATH"),
            identity,
            skip_verify: self.tls_skip_verify || is_true(env("SKIP_VERIFY")),
        })
    }

    /// Fails if a flag asks for TLS although the agent's address is not `https://`. Environment variables may stay set.
    pub(crate) fn reject(&self) -> anyhow::Result<()> {
        let Self { ca_cert, ca_path, client_cert, client_key, tls_server_name, tls_skip_verify } = self;
        let given = [
            ("-ca-cert", ca_cert.is_some()),
            ("-ca-path", ca_path.is_some()),
            ("-client-cert", client_cert.is_some()),
            ("-client-key", client_key.is_some()),
            ("-tls-server-name", tls_server_name.is_some()),
            ("-tls-skip-verify", *tls_skip_verify),
        ];
        match given.into_iter().find(|(_, given)| *given) {
            Some((flag, _)) => bail!("{flag} needs an address with https://: set it with -address or ORCH_ADDR"),
            None => Ok(()),
        }
    }
}
