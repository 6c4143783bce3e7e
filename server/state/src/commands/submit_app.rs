//! The revisions that commands submit.

use std::sync::Arc;

use orch_model::acl::SecretHash;
use orch_model::apps::{
    App, AppKey, AppliedJob, Departure, Folder, Grant, ManagedJob, Removal, Rendering, Revision, ServiceRendering,
};
use orch_model::load::ServiceName;
use orch_model::{JobKey, StateIndex};
use serde::{Deserialize, Serialize};

use super::{ChangeVariable, Reply, index_conflict};
use crate::row::Submitter;
use crate::tx::Tx;

/// Accept a revision with its variables, whole or not at all. The leader then writes its jobs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SubmitApp {
    pub key: AppKey,
    /// The application's `accepted` when the revision was checked; 0 if it did not exist.
    pub accepted: StateIndex,
    pub grant: Grant,
    pub author: Option<SecretHash>,
    pub submitter: Option<Submitter>,
    pub subject: String,
    /// `None` keeps the former one.
    pub folder: Option<Folder>,
    /// The jobs to write. The others stay as they are, unless they are `dropped`.
    pub renderings: Vec<Arc<Rendering>>,
    /// The last rendering of each job that leaves.
    pub dropped: Vec<Arc<Rendering>>,
    pub removal: Removal,
    /// The applications that it may take jobs from.
    pub displaced: Vec<AppKey>,
    /// An application that it succeeds under a new name, with that one's `accepted`. All its jobs are purged.
    pub replaced: Option<(AppKey, StateIndex)>,
    /// Jobs that must have been last written at these indexes.
    pub enforced: Vec<(JobKey, StateIndex)>,
    pub variables: Vec<ChangeVariable>,
    /// All its standalone services, if they change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Vec<Arc<ServiceRendering>>>,
    /// The services to write again, because others have changed them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drifted_services: Vec<ServiceName>,
}

impl SubmitApp {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let mut state = tx.state.clone();
        let mut trial = tx.trial(&mut state);
        if let Err(rejection) = self.accept(&mut trial) {
            return rejection;
        }
        let Tx { digest, changes, deployments_written, .. } = trial;
        tx.adopt(state, digest, changes, deployments_written);
        Reply::Done
    }

    fn accept(&self, tx: &mut Tx<'_>) -> Result<(), Reply> {
        if tx.state.namespace(&self.key.namespace).is_none() {
            return Err(Reply::invalid(format!("namespace not found: {:?}", self.key.namespace.as_str())));
        }
        let stored = tx.state.app(&self.key).map(|stored| App::clone(stored));
        let mut app = stored.unwrap_or_else(|| App::new(self.key.clone(), tx.index));
        if app.accepted != self.accepted {
            return Err(self.outdated());
        }
        for (job, index) in &self.enforced {
            if let Some(message) = index_conflict(*index, tx.state.job(job).map(Arc::as_ref)) {
                return Err(Reply::conflict(message));
            }
        }
        for variable in &self.variables {
            if let Reply::Rejected(mut rejection) = variable.apply(tx) {
                rejection.message = format!("cannot write the variable {}: {}", variable.path, rejection.message);
                return Err(Reply::Rejected(rejection));
            }
        }
        if let Some((former, accepted)) = &self.replaced {
            self.replace(tx, &mut app, former, *accepted)?;
        }
        for rendering in &self.renderings {
            let managed = self.own(tx, rendering)?;
            tx.put_managed_job(managed);
        }
        let departure = Departure { index: tx.index, time: tx.now, is_confirmed: true, removal: self.removal };
        for rendering in &self.dropped {
            let managed = self.own(tx, rendering)?;
            if managed.applied.is_some() {
                tx.put_managed_job(ManagedJob { departure: Some(departure), ..managed });
            } else {
                tx.remove_managed_job(&self.key, &managed.key());
            }
        }

        if let Some(services) = &self.services {
            app.follow_services(services, tx.index);
        }
        for name in &self.drifted_services {
            app.service_mut(name).ok_or_else(|| self.outdated())?.is_due = true;
        }

        app.grant = Some(self.grant.clone());
        app.author = self.author;
        app.folder = self.folder.clone().or(app.folder);
        app.accepted = tx.index;
        // The check of a submission has asked about its data.
        app.confirmed = tx.index;
        app.requested = tx.index;
        tx.add_revision(self.revision(tx, &app));
        tx.put_app(app);
        tx.remove_app_if_empty(&self.key);
        Ok(())
    }

    /// Takes all records of `former`, also of the jobs that it has dropped itself, whose allocations may still write.
    fn replace(&self, tx: &mut Tx<'_>, app: &mut App, former: &AppKey, accepted: StateIndex) -> Result<(), Reply> {
        let Some(old) = tx.state.app(former).filter(|old| old.accepted == accepted) else {
            return Err(self.outdated());
        };
        let wanted: Vec<_> = app.wanted_services().cloned().collect();
        // Of two records with one name, `follow_services` keeps the later.
        app.services.extend(old.services.iter().filter(|managed| managed.applied.is_some()).cloned());
        app.follow_services(&wanted, tx.index);
        let records: Vec<_> = tx.state.managed_jobs(former).filter(|it| it.applied.is_some()).cloned().collect();
        tx.remove_app(former);
        for managed in records {
            let index = managed.departure.map_or(tx.index, |departure| departure.index);
            let departure = Departure { index, time: tx.now, is_confirmed: true, removal: Removal::Purge };
            let managed = ManagedJob::clone(&managed);
            tx.put_managed_job(ManagedJob {
                app: self.key.clone(),
                departure: Some(departure),
                obstacle: None,
                ..managed
            });
        }
        Ok(())
    }

    /// The record of a job whose write is due. A stored job becomes the application's now, so that no other takes it.
    fn own(&self, tx: &mut Tx<'_>, rendering: &Arc<Rendering>) -> Result<ManagedJob, Reply> {
        let job = rendering.job.key();
        let former = tx.state.ownership(&job).map(|owned| ManagedJob::clone(owned));
        if let Some(other) = former.as_ref().filter(|former| former.app != self.key) {
            if !self.displaced.contains(&other.app) {
                return Err(self.outdated());
            }
            tx.displace(other);
        }
        let mut managed = ManagedJob::new(self.key.clone(), Arc::clone(rendering), tx.index);
        let own = former.as_ref().filter(|former| former.app == self.key);
        // The next write withdraws the intentions that the rendering lacks.
        let intentions = own.map(|own| own.written_intentions().to_vec()).unwrap_or_default();
        let written = former.and_then(|former| former.applied);
        managed.applied = match tx.state.job(&job) {
            Some(stored) => {
                let homes = written.map(|written| written.homes).unwrap_or_default();
                Some(AppliedJob { homes, intentions, ..AppliedJob::adopted(Arc::clone(stored), StateIndex(0)) })
            }
            None => written.map(|written| AppliedJob { intentions, ..AppliedJob::adopted(written.job, StateIndex(0)) }),
        };
        Ok(managed)
    }

    fn revision(&self, tx: &Tx<'_>, app: &App) -> Revision {
        let wanted = tx.state.managed_jobs(&self.key).filter(|managed| managed.is_wanted());
        let Submitter { name, accessor } = self.submitter.clone().unwrap_or_default();
        Revision {
            app: self.key.clone(),
            number: tx.state.revision_number(&self.key) + 1,
            time: tx.now,
            commit: String::new(),
            subject: self.subject.clone(),
            author: name,
            accessor,
            renderings: wanted.map(|managed| Arc::clone(&managed.rendering)).collect(),
            services: app.wanted_services().cloned().collect(),
        }
    }

    fn outdated(&self) -> Reply {
        Reply::conflict(Self::outdated_message(&self.key))
    }

    pub fn outdated_message(key: &AppKey) -> String {
        format!("{} has changed while this command ran, and stays as it now is: run the command again", key.described())
    }
}
