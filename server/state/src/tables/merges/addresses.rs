//! Addresses in the mesh outlast a restore: running tasks have them, and their callers have cached them.

use std::sync::Arc;

use orch_model::Allocation;
use orch_model::mesh::MeshSettings;

use super::Present;
use crate::mesh_addresses::Holder;
use crate::state::State;
use crate::tables::mesh::may_run;
use crate::tx::Tx;

/// The counter skips this part of the range if nothing says which addresses were assigned after the backup.
const SKIPPED_PART: u64 = 4;

pub(crate) fn mesh(tx: &mut Tx<'_>, present: &Present) {
    mesh_beside(tx, present, None);
}

/// `later` is a state that knows the addresses that were assigned since the backup.
pub(crate) fn mesh_beside(tx: &mut Tx<'_>, present: &Present, later: Option<&State>) {
    if !present.keeps_facts {
        return;
    }
    let own = &present.state.mesh;
    let saved = tx.state.mesh.clone();
    // The jobs of another cluster come with callers that may need their ports.
    let closes_sidecar_ports = if later.is_some() { own } else { &saved }.settings.closes_sidecar_ports;
    tx.put_mesh_settings(MeshSettings { closes_sidecar_ports, ..own.settings });
    let skipped = if later.is_some() { 0 } else { tx.state.mesh.capacity() / SKIPPED_PART };
    tx.state.mesh.counter = own.counter.max(saved.counter + skipped);

    // The holders are collected anew. Where two want one address, the first gets it: the present's come first.
    let known = later.map(|later| later.mesh.clone()).unwrap_or_default();
    tx.state.mesh.services = known.services;
    tx.state.mesh.holders = known.holders;
    for (name, address) in &saved.services {
        if !tx.state.mesh.services.contains_key(name) && !tx.state.mesh.holders.contains_key(&address.ip) {
            tx.state.mesh.put_service(name.clone(), *address);
        }
    }
    restore_alloc_addresses(tx, later);
    tx.settle_mesh_services();
    // Only now, so that no address of an allocation that the restore removes was assigned above.
    let is_held = |(ip, holder): &(_, Holder)| match holder {
        Holder::Alloc(id) => tx.state.alloc(id).and_then(|alloc| alloc.mesh_ip).is_some_and(|own| own.addr() == *ip),
        Holder::Service(_) => true,
    };
    tx.state.mesh.holders = tx.state.mesh.holders.clone().into_iter().filter(is_held).collect();
}

fn restore_alloc_addresses(tx: &mut Tx<'_>, later: Option<&State>) {
    let allocs: Vec<_> = tx.state.allocs().map(Arc::clone).collect();
    let mut displaced = Vec::new();
    for alloc in allocs {
        // An earlier restore may have given it another address.
        let current = later.and_then(|later| later.alloc(&alloc.id)?.mesh_ip);
        let Some(ip) = current.or(alloc.mesh_ip) else { continue };
        if *tx.state.mesh.holders.entry(ip.addr()).or_insert(Holder::Alloc(alloc.id)) != Holder::Alloc(alloc.id) {
            displaced.push(alloc);
        } else if alloc.mesh_ip != Some(ip) {
            tx.put_alloc(Allocation { mesh_ip: Some(ip), ..Allocation::clone(&alloc) });
        }
    }
    // These were collected since the backup, so their nodes start them anew.
    for alloc in displaced {
        let mesh_ip = may_run(&alloc).then(|| tx.assign_mesh_ip(alloc.id)).flatten();
        tx.put_alloc(Allocation { mesh_ip, ..Allocation::clone(&alloc) });
    }
}
