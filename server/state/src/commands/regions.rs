//! Joining regions, and keeping their records current.

use orch_model::region::{MAX_REGIONS, Region, RegionDescription, RegionToken};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::tx::Tx;

/// Change the joined regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeRegion {
    CreateToken(RegionToken),
    /// Add a region, or replace one that is away by another cluster.
    Join {
        description: RegionDescription,
        /// The hash of the token that the region has sent; `None` if this region has asked to join.
        token: Option<[u8; 32]>,
    },
    /// Update the description of a joined region.
    Describe(RegionDescription),
    SetAbsence {
        name: String,
        absence: Option<String>,
    },
    SetReplicationError {
        name: String,
        error: Option<String>,
    },
    Remove {
        name: String,
    },
}

impl ChangeRegion {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        match self {
            Self::CreateToken(token) => {
                tx.put_region_token(token.clone());
                Reply::Done
            }
            Self::Join { description, token } => join(tx, description, token.as_ref()),
            Self::Describe(new) => update(tx, &new.name, |region| region.description.clone_from(new)),
            Self::SetAbsence { name, absence } => update(tx, name, |region| region.absence.clone_from(absence)),
            Self::SetReplicationError { name, error } => {
                update(tx, name, |region| region.replication_error.clone_from(error))
            }
            Self::Remove { name } if tx.state.region(name).is_none() => not_joined(name),
            Self::Remove { name } => {
                tx.remove_region(name);
                // Otherwise the region could join again with the token that it has used.
                let others = tx.state.region_tokens.values().filter(|token| token.region != *name).cloned();
                tx.state.region_tokens = others.map(|token| (token.secret, token)).collect();
                Reply::Done
            }
        }
    }
}

pub(super) fn not_joined(name: &str) -> Reply {
    Reply::not_found(format!("region {name:?} is not joined: `orch region list` shows those that are"))
}

pub(super) fn update(tx: &mut Tx<'_>, name: &str, change: impl FnOnce(&mut Region)) -> Reply {
    let Some(mut region) = tx.state.region(name).map(|known| Region::clone(known)) else { return not_joined(name) };
    change(&mut region);
    tx.put_region(region);
    Reply::Done
}

fn join(tx: &mut Tx<'_>, description: &RegionDescription, secret: Option<&[u8; 32]>) -> Reply {
    let RegionDescription { name, cluster_id, .. } = description;
    let token = match secret.map(|secret| tx.state.admit_region(secret, description, tx.now)).transpose() {
        Ok(token) => token.cloned(),
        Err(reason) => return Reply::forbidden(reason),
    };
    let known = match tx.state.region(name) {
        Some(known) if known.description.cluster_id == *cluster_id => Region::clone(known),
        Some(known) if known.absence.is_none() => {
            return Reply::conflict(format!(
                "another cluster is joined as region {name:?}: wait until it counts as away, or run `orch region remove {name}`"
            ));
        }
        None if tx.state.regions.len() >= MAX_REGIONS => {
            return Reply::invalid(format!("{MAX_REGIONS} regions are joined, which is the limit"));
        }
        // Another cluster may be empty, so its first replication is checked again.
        Some(_) | None => Region::default(),
    };
    if let Some(token) = token {
        tx.put_region_token(RegionToken { used_by: Some(cluster_id.clone()), ..token });
    }
    tx.put_region(Region { description: description.clone(), absence: None, ..known });
    Reply::Done
}
