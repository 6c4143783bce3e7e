//! The credentials that an agent presents to other agents.

use std::sync::Arc;

use rustls::{ClientConfig, ServerConfig};

/// Configurations of rustls that present one certificate.
#[derive(Debug)]
pub(crate) struct Credentials {
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) client: Arc<ClientConfig>,
    /// Names of the former CAs, whose certificates are not valid any more.
    pub(crate) retired: Vec<Vec<u8>>,
}

impl Credentials {
    pub(crate) fn new(server: ServerConfig, client: ClientConfig) -> Self {
        Self { server: Arc::new(server), client: Arc::new(client), retired: Vec::new() }
    }
}
