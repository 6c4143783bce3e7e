//! Messages between servers, each addressed to one server of one cluster.
//!
//! Servers can take over each other's addresses. A vote or a log entry must not count if it reaches the wrong server,
//! so every request names its cluster, sender and receiver.

use orch_model::{RaftId, document};
use orch_proto::v1::Envelope;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

use crate::data_dir::Identity;

/// Wraps `value` in an envelope from this server to the server with Raft id `to`.
pub fn seal<T: Serialize>(identity: &Identity, to: u64, value: &T) -> Result<Envelope, document::Error> {
    Ok(seal_encoded(identity, to, document::encode(value)?))
}

/// Like [`seal`], for a value that is already encoded.
pub fn seal_encoded(identity: &Identity, to: u64, document: Vec<u8>) -> Envelope {
    Envelope { cluster_id: identity.cluster_id_text(), from: identity.raft_id().0, document, to }
}

/// Decodes the content of an envelope. Fails if it was not addressed to this server.
pub fn open<T: DeserializeOwned>(identity: &Identity, envelope: &Envelope) -> Result<T, Status> {
    document::decode(open_encoded(identity, envelope)?).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Like [`open`], but leaves the content encoded.
pub fn open_encoded<'a>(identity: &Identity, envelope: &'a Envelope) -> Result<&'a [u8], Status> {
    check_cluster(identity, &envelope.cluster_id)?;
    check_receiver(identity, envelope.to)?;
    Ok(&envelope.document)
}

/// Refuses a request for another server.
pub fn check_receiver(identity: &Identity, to: u64) -> Result<(), Status> {
    let own = identity.raft_id();
    if to == own.0 {
        return Ok(());
    }
    Err(Status::failed_precondition(format!("this is server {own}, not {}", RaftId(to))))
}

/// Refuses a request of another cluster.
pub fn check_cluster(identity: &Identity, cluster_id: &str) -> Result<(), Status> {
    let own = identity.cluster_id_text();
    if own.is_empty() || own != cluster_id {
        let own = if own.is_empty() { "no cluster yet" } else { &own };
        return Err(Status::failed_precondition(format!(
            "this server belongs to {own}, not to cluster {cluster_id:?}"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use orch_model::ids::ClusterId;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_request_for_another_server_or_cluster_is_refused() {
        let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let [sender, receiver, stranger] = dirs.each_ref().map(|dir| Identity::open(dir.path()).unwrap());
        let cluster = |number| ClusterId::from_uuid(Uuid::from_u128(number));
        for (identity, number) in [(&sender, 1), (&receiver, 1), (&stranger, 2)] {
            identity.record_join(cluster(number)).unwrap();
        }
        let request = seal(&sender, receiver.raft_id().0, &7_u8).unwrap();
        assert_eq!(open::<u8>(&receiver, &request).unwrap(), 7);
        let misdirected = seal(&sender, receiver.raft_id().0 + 1, &7_u8).unwrap();
        assert!(open::<u8>(&receiver, &misdirected).unwrap_err().message().contains("this is server"));
        let foreign = seal(&stranger, receiver.raft_id().0, &7_u8).unwrap();
        assert!(open::<u8>(&receiver, &foreign).unwrap_err().message().contains("not to cluster"));
    }
}
