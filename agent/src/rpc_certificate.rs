//! The certificate for connections between agents, where an operator makes it: its reload and expiry.

use std::sync::Arc;

use jiff::Timestamp;
use orch_failure::ErrorChain;
use orch_tls::{AgentName, OperatorCertificate, Role, RpcFiles};
use tracing::{error, info};

use super::expiry::{self, Expiry};
use super::metrics;

#[derive(Debug)]
pub(super) struct RpcCertificate {
    pub(super) certificate: Arc<OperatorCertificate>,
    expiry: Expiry,
    /// The name that other agents expect in it.
    name: AgentName,
}

impl RpcCertificate {
    /// Reads the certificate. An expired certificate is used as well, because the agent also runs tasks.
    pub(super) fn load(files: &RpcFiles, config: &orch_config::Agent) -> anyhow::Result<Self> {
        let certificate = OperatorCertificate::load(files)?;
        let expiry = Expiry::new("RPC");
        let role = if config.server.is_some() { Role::Server } else { Role::Client };
        let name = AgentName { role, region: config.region.clone(), id: None };
        let loaded = Self { certificate: Arc::new(certificate), expiry, name };
        loaded.check_name(files);
        Ok(loaded)
    }

    /// Other agents only close the connection, so this agent has to log the cause.
    fn check_name(&self, files: &RpcFiles) {
        let names = self.certificate.info().dns_names;
        // A server may do all that a client may.
        let of_server = AgentName { role: Role::Server, ..self.name.clone() };
        if !names.contains(&self.name.host()) && !names.contains(&of_server.host()) {
            let AgentName { role, region, id: _ } = &self.name;
            error!(
                path = %files.certificate.display(),
                name = self.name.host(),
                command = format!("orch tls cert create -{role} -cluster-region={region}"),
                "the RPC certificate lacks the DNS name of this agent's role, so other agents refuse it: make another one"
            );
        }
    }

    /// Reads the files again, for new connections. After an error, the old certificate stays in use.
    pub(super) fn reload(&self, files: &RpcFiles) {
        match self.certificate.reload(files, Timestamp::now()) {
            Ok(()) => info!(not_after = %self.certificate.info().not_after, "RPC certificate reloaded"),
            Err(error) => {
                let error = ErrorChain(&error).to_string();
                error!(error, "cannot reload the RPC certificate; keeping the old one");
            }
        }
        self.check_name(files);
        self.check_dates();
    }

    /// Logs when the certificate's end comes near, until the task is dropped.
    pub(super) async fn watch_dates(&self) {
        loop {
            self.check_dates();
            tokio::time::sleep(expiry::until_next_check(self.certificate.info().not_after, Timestamp::now())).await;
        }
    }

    fn check_dates(&self) {
        let now = Timestamp::now();
        let info = self.certificate.info();
        metrics::rpc_certificate_end(info.not_after);
        self.expiry.check(&info, self.certificate.check_validity(now), now);
    }
}
