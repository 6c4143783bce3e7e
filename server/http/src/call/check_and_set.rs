//! The conditions of writes that would otherwise replace a record: `create` and `hash`.
//!
//! A hash stands in for the record's index, because each region stores a replicated record under an index of its own.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orch_api::Blob;
use orch_model::StateIndex;
use orch_state::commands::{CheckAndSet, SettingWrite};
use orch_state::{Command, State};

use super::Call;
use crate::control::Consistency;
use crate::error::{Error, Kind};
use crate::protocol::declared_params::{Param, flag, text};

pub(crate) const CREATE: Param = flag("create", "Fail with status 409 if it exists");
pub(crate) const HASH: Param = text("hash", "Fail with status 409 unless it exists with this `Hash`");

/// The `Hash` of a stored record, as the API shows it.
pub(crate) type HashOf<'a> = &'a (dyn Fn(&State) -> Option<Blob> + Sync);

impl Call {
    /// Proposes `write` on a route with [`CREATE`].
    pub(crate) async fn put_setting(&self, write: SettingWrite) -> Result<StateIndex, Error> {
        if self.params.flag("create")?.unwrap_or(false) {
            return self.check_and_set(None, write).await;
        }
        Ok(self.propose(write.into_command()).await?.index)
    }

    /// Proposes `write` on a route with [`CREATE`] and [`HASH`].
    pub(crate) async fn put_hashed(&self, write: SettingWrite, hash_of: HashOf<'_>) -> Result<StateIndex, Error> {
        let wanted = self.params.get("hash");
        if wanted.is_empty() {
            return self.put_setting(write).await;
        }
        if self.params.flag("create")?.unwrap_or(false) {
            return Err(Error::invalid("`create` cannot be combined with `hash`"));
        }
        let view = self.agent.control()?.view(Consistency::Linearizable).await?;
        if hash_of(&view).is_none_or(|stored| BASE64_STANDARD.encode(stored.0) != wanted) {
            return Err(Error::new(Kind::Conflict, write.changed_meanwhile()));
        }
        let expected = write.stored_index(&view);
        drop(view);
        self.check_and_set(expected, write).await
    }

    async fn check_and_set(&self, expected: Option<StateIndex>, write: SettingWrite) -> Result<StateIndex, Error> {
        Ok(self.propose(Command::CheckAndSet(Box::new(CheckAndSet { expected, write }))).await?.index)
    }
}
