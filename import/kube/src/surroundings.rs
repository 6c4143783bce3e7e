//! The data and the storage of a namespace, which are read before its workloads.

use std::collections::BTreeMap;

use crate::claims::{self, Claim, ClaimedVolume, Storage};
use crate::config::{self, Configs, SecretValues};
use crate::field::Field;
use crate::object::{Kind, Object};
use crate::report::Report;

/// What workloads refer to.
pub(crate) struct Surroundings<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) report: &'a Report,
    pub(crate) secrets: SecretValues,
    pub(crate) configs: Configs<'a>,
    /// A claim that has no volume yet says what it waits for.
    pub(crate) claims: BTreeMap<&'a str, Result<Claim, String>>,
    pub(crate) storage: Storage<'a>,
}

pub(crate) fn read<'a>(
    objects: &[&'a Object],
    namespace: &'a str,
    secrets: SecretValues,
    report: &'a Report,
) -> Surroundings<'a> {
    let mut storage = Storage::default();
    objects
        .iter()
        .filter(|object| object.id.kind == Kind::PersistentVolumeClaim)
        .for_each(|claim| storage.reserve_for(claim));
    let mut configs = Configs::new();
    let mut claims = BTreeMap::new();
    for object in objects {
        match object.id.kind {
            Kind::ConfigMap | Kind::Secret => drop(configs.insert(object.id.clone(), config::read(object, report))),
            Kind::StorageClass => storage.add_class(object, report),
            Kind::PersistentVolume => storage.add_volume(object, namespace, report),
            Kind::PersistentVolumeClaim => {
                let name = claims::volume_name(&object.id.name, namespace);
                let volume =
                    ClaimedVolume { owner: object.id.clone(), name, is_per_instance: false, is_retained: false };
                claims.insert(&*object.id.name, storage.claim(Field::spec_of(object, report), volume));
            }
            _ => {}
        }
    }
    if secrets == SecretValues::External {
        config::declare_external(objects, &mut configs, report);
    }
    Surroundings { namespace, report, secrets, configs, claims, storage }
}
