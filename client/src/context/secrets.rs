//! Sources of secrets beside the servers.

use std::sync::Arc;

use tracing::error;

use crate::config::Config;
use crate::error::Error;
use crate::loops::Loops;
use crate::node::vaults::VaultClusters;
use crate::node::{DescriptionSender, fingerprint};
use crate::sealed::Sealer;

#[derive(Debug)]
pub(crate) struct SecretSources {
    pub(crate) vaults: Arc<VaultClusters>,
    /// Set if the node keeps secrets for starts without a server.
    pub(crate) sealer: Option<Arc<Sealer>>,
}

impl SecretSources {
    pub(crate) fn open(config: &Config) -> Result<Self, Error> {
        Ok(Self { vaults: Arc::new(VaultClusters::open(&config.vaults)?), sealer: sealer(config) })
    }

    pub(super) fn spawn_loops(&self, loops: &mut Loops, description: &DescriptionSender) {
        loops.spawn(fingerprint::vault::watch(Arc::clone(&self.vaults), description.clone()));
    }
}

/// A key that cannot be read is no reason to leave a node without its agent.
fn sealer(config: &Config) -> Option<Arc<Sealer>> {
    let path = config.offline_secrets_key_file.as_ref()?;
    let unusable = |error: &std::io::Error| {
        error!(path = %path.display(), %error, "cannot use offline_secrets_key_file: tasks with secrets need a server to start");
    };
    Sealer::open(path).inspect_err(unusable).ok().map(Arc::new)
}
