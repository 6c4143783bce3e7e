//! Backups of the servers' state.

use std::time::Duration;

use bytes::Bytes;
use http::Method;

use super::{Client, Error, Query, QueryOptions};

/// Timeout for saving or restoring a backup.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);

const PATH: &str = "/v1/operator/snapshot";

impl Client {
    /// Saves the replicated state; with `stale`, from any server.
    pub async fn save_snapshot(&self, stale: bool) -> Result<Bytes, Error> {
        let query = Query::of(&QueryOptions { stale, ..QueryOptions::default() }).add_defaults(self.config());
        let (connection, response) = self.send(Method::GET, PATH, &query, Bytes::new(), TRANSFER_TIMEOUT).await?;
        self.accepted(connection, response, TRANSFER_TIMEOUT).await
    }

    /// Replaces the replicated state by a backup's state.
    pub async fn restore_snapshot(&self, backup: Bytes) -> Result<(), Error> {
        let query = Query::default().add_defaults(self.config());
        let (connection, response) = self.send(Method::PUT, PATH, &query, backup, TRANSFER_TIMEOUT).await?;
        self.accepted(connection, response, TRANSFER_TIMEOUT).await.map(drop)
    }
}
