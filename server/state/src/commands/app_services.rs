//! The steps of the leader for the standalone services of an application.

use orch_model::apps::{App, ManagedService};
use orch_model::load::ServiceName;
use serde::{Deserialize, Serialize};

use super::app_intentions::{check_room_for_intentions, withdraw_intentions};
use super::{ChangeService, Reply, StandaloneChange};
use crate::tx::Tx;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceStep {
    pub name: ServiceName,
    /// The modify index of the service when the step was decided; 0 if it did not exist.
    pub seen: u64,
    pub action: ServiceAction,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceAction {
    /// Write the service with its intentions, and own it.
    Write,
    /// Delete a service that the revision lacks, with its intentions, and forget it.
    Prune,
    /// Record why one of those was refused.
    Refuse(String),
}

impl ServiceStep {
    pub(super) fn take(&self, tx: &mut Tx<'_>, app: &mut App) -> Result<(), Reply> {
        let stored = tx.state.standalone_service(&self.name).map_or(0, |stored| stored.modify_index);
        if stored != self.seen {
            return Err(outdated());
        }
        let managed = app.service_mut(&self.name).ok_or_else(outdated)?;
        match &self.action {
            ServiceAction::Refuse(reason) => {
                managed.refusal.clone_from(reason);
                Ok(())
            }
            ServiceAction::Write if managed.is_wanted => self.write(tx, app),
            ServiceAction::Prune if !managed.is_wanted => self.prune(tx, app),
            ServiceAction::Write | ServiceAction::Prune => Err(outdated()),
        }
    }

    fn write(&self, tx: &mut Tx<'_>, app: &mut App) -> Result<(), Reply> {
        let owner = tx.state.service_owner(&self.name).map(|owner| App::clone(owner));
        let former = owner.as_ref().and_then(|owner| owner.service(&self.name)).cloned();
        let other = owner.filter(|owner| owner.key != app.key);
        if other.is_some() && former.as_ref().is_some_and(|former| former.is_wanted) {
            return Err(outdated());
        }
        let managed = app.service_mut(&self.name).ok_or_else(outdated)?;
        let rendering = &managed.rendering;
        check_room_for_intentions(tx.state, &self.name.namespace, &rendering.intentions).map_err(Reply::invalid)?;
        let change = StandaloneChange::Put(Box::new(rendering.service.clone()));
        let reply = ChangeService { namespace: self.name.namespace.as_str().into(), change }.apply(tx);
        if let Reply::Rejected(_) = reply {
            return Err(reply);
        }
        rendering.intentions.iter().for_each(|intention| tx.put_intention(intention.clone()));
        managed.applied = Some(rendering.clone());
        managed.is_due = false;
        managed.refusal.clear();
        if let Some(mut other) = other {
            let key = other.key.clone();
            other.forget_service(&self.name);
            tx.put_app(other);
            tx.remove_app_if_empty(&key);
        }
        withdraw_former(tx, former.as_ref());
        Ok(())
    }

    fn prune(&self, tx: &mut Tx<'_>, app: &mut App) -> Result<(), Reply> {
        // A newer commit may want the service again, also in the folder of another source.
        let exists = self.seen > 0;
        if exists && (!app.fetch_error().is_empty() || tx.state.app_that_wants_service(&self.name).is_some()) {
            return Err(outdated());
        }
        tx.remove_standalone_service(&self.name);
        withdraw_former(tx, app.service(&self.name));
        app.forget_service(&self.name);
        Ok(())
    }
}

fn withdraw_former(tx: &mut Tx<'_>, former: Option<&ManagedService>) {
    if let Some(applied) = former.and_then(|former| former.applied.as_ref()) {
        withdraw_intentions(tx, &applied.intentions);
    }
}

fn outdated() -> Reply {
    Reply::conflict("the service has changed since the leader read it")
}
