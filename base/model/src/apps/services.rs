//! The standalone services of an application. They stand beside its jobs, so a switch works during a stuck rollout.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::App;
use crate::StateIndex;
use crate::load::ServiceName;
use crate::mesh::{Intention, StandaloneService};

/// What a revision says about one standalone service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRendering {
    /// [Canonical](StandaloneService::canonical), with a namespace.
    pub service: StandaloneService,
    /// Its path in the repository, or among the files of the command.
    pub file: String,
    /// Written in one step with the service, so that it is never open without them.
    pub intentions: Vec<Intention>,
}

impl ServiceRendering {
    /// A renamed file is no reason to write a service.
    pub fn has_same_effect(&self, other: &Self) -> bool {
        self.service == other.service && self.intentions == other.intentions
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedService {
    /// The last that a revision has had.
    pub rendering: Arc<ServiceRendering>,
    /// Index of the revision that has last asked for a write, or that has dropped the service.
    pub changed: StateIndex,
    pub is_wanted: bool,
    /// The last write. Set once the application owns the service.
    pub applied: Option<Arc<ServiceRendering>>,
    /// Whether `rendering` has yet to be written.
    pub is_due: bool,
    /// Why the leader's last write or deletion was refused; empty if it was not.
    pub refusal: String,
}

impl ManagedService {
    pub fn key(&self) -> ServiceName {
        self.rendering.service.key()
    }
}

impl App {
    pub fn service(&self, name: &ServiceName) -> Option<&ManagedService> {
        let position = self.service_position(name)?;
        Some(&self.services[position])
    }

    pub fn service_mut(&mut self, name: &ServiceName) -> Option<&mut ManagedService> {
        let position = self.service_position(name)?;
        Some(&mut self.services[position])
    }

    pub fn forget_service(&mut self, name: &ServiceName) {
        if let Some(position) = self.service_position(name) {
            self.services.remove(position);
        }
    }

    fn service_position(&self, name: &ServiceName) -> Option<usize> {
        let found = self.services.binary_search_by(|managed| {
            let StandaloneService { namespace, name: own, .. } = &managed.rendering.service;
            (namespace, own).cmp(&(&name.namespace, &name.name))
        });
        found.ok()
    }

    /// Those of the revision in force, by namespace and name.
    pub fn wanted_services(&self) -> impl Iterator<Item = &Arc<ServiceRendering>> {
        self.services.iter().filter(|managed| managed.is_wanted).map(|managed| &managed.rendering)
    }

    /// Takes all services of a new revision, at `index`.
    pub fn follow_services(&mut self, renderings: &[Arc<ServiceRendering>], index: StateIndex) {
        let mut former: BTreeMap<_, _> = self.services.drain(..).map(|managed| (managed.key(), managed)).collect();
        for rendering in renderings.iter().cloned() {
            let managed = match former.remove(&rendering.service.key()) {
                Some(old) if old.is_wanted && old.rendering.has_same_effect(&rendering) => {
                    ManagedService { rendering, ..old }
                }
                old => ManagedService {
                    rendering,
                    changed: index,
                    is_wanted: true,
                    applied: old.and_then(|old| old.applied),
                    is_due: true,
                    refusal: String::new(),
                },
            };
            self.services.push(managed);
        }
        for mut left in former.into_values().filter(|managed| managed.applied.is_some()) {
            if left.is_wanted {
                left =
                    ManagedService { changed: index, is_wanted: false, is_due: false, refusal: String::new(), ..left };
            }
            self.services.push(left);
        }
        self.services.sort_by_key(ManagedService::key);
    }
}
