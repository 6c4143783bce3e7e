//! Adding keys that sign workload identities.

use orch_model::identity::{SigningAlgorithm, SigningKey};
use orch_model::ids::SigningKeyId;
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::tx::Tx;

/// Add a key that signs identities from now on. Ignored if another key has replaced `former` in the meantime.
///
/// Keys stay as long as a task may have a token that they have signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddSigningKey {
    /// Its index is ignored.
    pub key: SigningKey,
    /// The newest key of the same algorithm that the proposer knows.
    pub former: Option<SigningKeyId>,
}

impl AddSigningKey {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let newest = tx.state.newest_signing_key(self.key.algorithm).map(|key| key.id);
        if newest == self.former {
            tx.add_signing_key(&self.key);
            remove_unused(tx, self.key.algorithm);
        }
        Reply::Done
    }
}

/// Removes the keys that were replaced before the oldest allocation was created that still lives.
fn remove_unused(tx: &mut Tx<'_>, algorithm: SigningAlgorithm) {
    let living = tx.state.allocs().filter(|alloc| !alloc.is_client_terminal()).map(|alloc| alloc.create_index);
    let oldest = living.min().unwrap_or(tx.index);
    let keys = tx.state.signing_keys().filter(|key| key.algorithm == algorithm);
    let mut keys: Vec<_> = keys.map(|key| (key.create_index, key.id)).collect();
    keys.sort_unstable();
    for pair in keys.windows(2) {
        let [(_, id), (replaced_at, _)] = pair else { continue };
        if *replaced_at < oldest {
            tx.remove_signing_key(id);
        }
    }
}
