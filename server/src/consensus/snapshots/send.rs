//! Sends a snapshot to another server, in chunks with checksums. An interrupted transfer is resumed.

use std::io::SeekFrom;
use std::path::PathBuf;
use std::time::Duration;

use futures::Stream;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::Unreachable;
use openraft::raft::SnapshotResponse;
use orch_proto::v1::{Envelope, SnapshotChunk, SnapshotId};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::sync::watch;

use crate::consensus::network::{PeerClient, RpcError, unreachable};
use crate::consensus::types::{SnapshotFile, TypeConfig};

const CHUNK_BYTES: usize = 1 << 20;

/// A transfer fails after this time without progress. Its total duration is not limited.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Time for the receiver to read and install the complete snapshot.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Time for the receiver to report how much it already has.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum SendSnapshotError {
    #[error("cannot read the snapshot {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("the transfer of the snapshot has stalled")]
    Stalled,
}

/// Sends `snapshot`, and waits until the other server has installed it.
pub(in crate::consensus) async fn send(
    peer: &PeerClient,
    vote: &VoteOf<TypeConfig>,
    snapshot: &SnapshotOf<TypeConfig, SnapshotFile>,
) -> Result<SnapshotResponse<TypeConfig>, RpcError> {
    let path = &snapshot.snapshot.path;
    let unreadable = |source| Unreachable::new(&SendSnapshotError::Read { path: path.clone(), source });
    let header = peer.seal(&(vote, &snapshot.meta))?;
    let mut file = File::open(path).await.map_err(unreadable)?;
    let size = file.metadata().await.map_err(unreadable)?.len();
    let (index, term) = snapshot.meta.last_log_id.map_or((0, 0), |id| (id.index, id.leader_id.term));
    let id = SnapshotId { cluster_id: header.cluster_id.clone(), from: header.from, to: header.to, term, index, size };
    let mut client = peer.client()?;
    // Without an answer, the server gets the whole file.
    let progress = tokio::time::timeout(PROGRESS_TIMEOUT, client.snapshot_progress(id.clone())).await;
    let offset = progress.ok().and_then(Result::ok).map_or(0, |reply| reply.into_inner().offset).min(size);
    file.seek(SeekFrom::Start(offset)).await.map_err(unreadable)?;
    let (sent, progress) = watch::channel(offset);
    let response = client.install_snapshot(chunks(header, id, file, sent));
    tokio::select! {
        response = response => peer.open(response.map_err(|status| unreachable(&status))?.get_ref()),
        () = stalled(progress, size) => Err(Unreachable::new(&SendSnapshotError::Stalled).into()),
    }
}

/// Returns after too long a time without progress.
async fn stalled(mut progress: watch::Receiver<u64>, size: u64) {
    loop {
        let limit = if *progress.borrow_and_update() < size { STALL_TIMEOUT } else { INSTALL_TIMEOUT };
        match tokio::time::timeout(limit, progress.changed()).await {
            Ok(Ok(())) => {}
            // The complete file is sent. Only the response is missing.
            Ok(Err(_)) => return tokio::time::sleep(INSTALL_TIMEOUT).await,
            Err(_) => return,
        }
    }
}

/// The remaining part of a snapshot file: a header, followed by chunks with checksums.
///
/// A read error ends the stream early. The receiver notices that by the size.
fn chunks(
    header: Envelope,
    id: SnapshotId,
    file: File,
    sent: watch::Sender<u64>,
) -> impl Stream<Item = SnapshotChunk> + Send + 'static {
    let offset = *sent.borrow();
    let first = SnapshotChunk { header: Some(header), id: Some(id), offset, ..SnapshotChunk::default() };
    let rest = futures::stream::unfold((file, sent), |(mut file, sent)| async move {
        let mut data = Vec::with_capacity(CHUNK_BYTES);
        (&mut file).take(CHUNK_BYTES as u64).read_to_end(&mut data).await.ok().filter(|read| *read > 0)?;
        sent.send_modify(|total| *total += data.len() as u64);
        let crc32 = crc32fast::hash(&data);
        Some((SnapshotChunk { data, crc32, ..SnapshotChunk::default() }, (file, sent)))
    });
    futures::StreamExt::chain(futures::stream::once(futures::future::ready(first)), rest)
}
