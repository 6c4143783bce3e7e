//! Saves the state as a backup, and restores it from one.

use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::StreamExt;
use orch_http::control::{Backup, Backups};
use orch_http::{Body, Consistency, Kind};
use orch_state::commands::{PART_BYTES, RestoreState};
use orch_state::{Command, snapshot};
use tokio::io::AsyncWriteExt;
use tokio::task::spawn_blocking;
use tracing::{info, warn};
use uuid::Uuid;

use super::{HttpResult, ServerControlPlane, to_http_error};
use crate::backup::{self, BackupError};
use crate::consensus::{Consensus, ConsensusError};

/// Time to commit one part. It must cover elections and the installation of a large state.
const PART_TIMEOUT: Duration = Duration::from_secs(120);

#[async_trait]
impl Backups for ServerControlPlane {
    async fn save_snapshot(&self, consistency: Consistency) -> HttpResult<Backup> {
        if consistency == Consistency::Linearizable {
            self.node.read_barrier().await.map_err(to_http_error)?;
        }
        let state = self.node.store().snapshot();
        let config = Arc::clone(&self.config);
        let index = state.last_index();
        let written = spawn_blocking(move || backup::write(&state, &config.version, &config.data_dir)).await;
        let archive = written.map_err(internal)?.map_err(backup_error)?;
        Ok(Backup { file: archive.file, size: archive.size, sha256: archive.sha256, index })
    }

    /// Verifies the complete backup before its first part is written to the log.
    async fn restore_snapshot(&self, body: Body) -> HttpResult<()> {
        // Fail now without a leader, not after minutes of retrying the first part.
        self.node.read_barrier().await.map_err(to_http_error)?;
        // Until then its rules are the oldest, and the backup would seem too new for it.
        if self.node.store().snapshot().meta().cluster_id.is_none() {
            return Err(orch_http::Error::new(
                Kind::Unavailable,
                "the cluster is still forming: try again in a moment",
            ));
        }
        let archive = self.receive(body).await?;
        let dir = self.config.data_dir.clone();
        let rules = self.node.store().snapshot().rules();
        let checked = spawn_blocking(move || {
            let (manifest, mut state) = backup::read(BufReader::new(archive), &dir)?;
            snapshot::read(&mut BufReader::new(&state))?;
            state.seek(SeekFrom::Start(0))?;
            Ok::<_, BackupError>((manifest, state))
        });
        let (manifest, state) = checked.await.map_err(internal)?.map_err(backup_error)?;
        if manifest.rules > rules {
            let found = manifest.rules;
            return Err(invalid(format!(
                "the backup needs rules version {found}, which not all servers support: upgrade them"
            )));
        }
        info!(raft.index = manifest.index.0, cluster_id = ?manifest.cluster_id, "restoring a backup");
        let index_base = self.node.store().snapshot().meta().index_base;
        self.send(state).await?;
        if self.node.store().snapshot().meta().index_base == index_base {
            info!("restored a backup");
        } else {
            warn!("restored a backup: nodes have 5 minutes to reconnect before they are given up");
        }
        Ok(())
    }
}

impl ServerControlPlane {
    /// Writes the request body to an unnamed temporary file.
    async fn receive(&self, body: Body) -> HttpResult<File> {
        let dir = self.config.data_dir.clone();
        let file = spawn_blocking(move || tempfile::tempfile_in(dir)).await.map_err(internal)?.map_err(internal)?;
        let mut file = tokio::fs::File::from_std(file);
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| invalid(format!("the backup was not received completely: {error}")))?;
            file.write_all(&chunk).await.map_err(internal)?;
        }
        file.flush().await.map_err(internal)?;
        let mut file = file.into_std().await;
        file.seek(SeekFrom::Start(0)).map_err(internal)?;
        Ok(file)
    }

    async fn send(&self, state: File) -> HttpResult<()> {
        let id = Uuid::new_v4();
        let size = state.metadata().map_err(internal)?.len();
        let parts = u32::try_from(size.div_ceil(PART_BYTES as u64)).map_err(internal)?;
        let state = Arc::new(state);
        for part in 0..parts {
            let file = Arc::clone(&state);
            let read = spawn_blocking(move || {
                let mut data = Vec::with_capacity(PART_BYTES);
                // Parts are read in order, so the file is positioned at the next one.
                (&*file).take(PART_BYTES as u64).read_to_end(&mut data).map(|_| data)
            });
            let data = read.await.map_err(internal)?.map_err(internal)?;
            self.send_part(RestoreState { id, part, parts, data: data.into() }).await?;
        }
        Ok(())
    }

    /// Proposes a part until it is committed. Duplicates have no effect.
    async fn send_part(&self, part: RestoreState) -> HttpResult<()> {
        let deadline = Instant::now() + PART_TIMEOUT;
        loop {
            match self.node.propose(Command::RestoreState(part.clone())).await {
                Ok(_) => return Ok(()),
                Err(ConsensusError::NoLeader | ConsensusError::OutcomeUnknown) if Instant::now() < deadline => {}
                Err(error) => return Err(to_http_error(error)),
            }
        }
    }
}

fn internal(error: impl std::fmt::Display) -> orch_http::Error {
    orch_http::Error::internal(error.to_string())
}

fn invalid(message: String) -> orch_http::Error {
    orch_http::Error::new(Kind::Invalid, message)
}

fn backup_error(error: BackupError) -> orch_http::Error {
    match error {
        BackupError::Io(_) => internal(error),
        BackupError::Damaged(_) | BackupError::NewerFormat { .. } | BackupError::State(_) | BackupError::Refused(_) => {
            invalid(error.to_string())
        }
    }
}
