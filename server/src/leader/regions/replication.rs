//! Replicates policies, global tokens, namespaces and the like from the authoritative region.
//!
//! One command replaces all replicated records.

use std::time::Duration;

use orch_failure::Backoff;
use orch_model::region::Region;
use orch_model::{StateIndex, document};
use orch_state::Command;
use orch_state::commands::{ChangeRegion, Replicate, ReplicatedChange};
use tracing::{debug, info, warn};

use crate::clock::wall_clock;
use crate::config::ReplicationConfig;
use crate::consensus::ConsensusError;
use crate::federation::{Federation, REPLICATION_WAIT, RegionError, RegionRequest, SharedRecords};
use crate::keyring::KeyringError;
use crate::metrics;

/// Each round transfers all records, so this bounds the traffic from a region that makes tokens all the time.
const MIN_PAUSE: Duration = Duration::from_millis(200);

const RETRIES: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));

/// Size from which the changes continue in another log entry.
const ENTRY_BYTES: usize = 1 << 20;

/// The most records that an error names.
const NAMED_RECORDS: usize = 5;

#[derive(Debug, thiserror::Error)]
enum ReplicationError {
    #[error(transparent)]
    Region(#[from] RegionError),
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    #[error(transparent)]
    Log(#[from] ConsensusError),
    #[error(
        "it would delete {count} records that only this region has, such as {examples}: delete them here, or create them in region {region:?}"
    )]
    OwnRecords { count: usize, examples: String, region: String },
}

/// Runs until the region is removed.
pub(super) async fn run(federation: &Federation, config: &ReplicationConfig) {
    let mut records = SharedRecords::default();
    let mut backoff = RETRIES;
    loop {
        let Some(region) = federation.store.snapshot().region(&config.region).cloned() else { return };
        let result = round(federation, config, &region, &mut records).await;
        metrics::replication_is_current(result.is_ok());
        let Err(error) = result else {
            backoff.reset();
            tokio::time::sleep(MIN_PAUSE).await;
            continue;
        };
        // The next request is then answered at once, also by another cluster that has lower indexes.
        records = SharedRecords::default();
        record_error(federation, &region, error.to_string()).await;
        tokio::time::sleep(backoff.limit()).await;
        backoff.double();
    }
}

/// Waits for newer records, and makes this region's equal to them.
async fn round(
    federation: &Federation,
    config: &ReplicationConfig,
    region: &Region,
    records: &mut SharedRecords,
) -> Result<(), ReplicationError> {
    let after = if region.replicated.is_some() { records.index } else { StateIndex(0) };
    let request = RegionRequest::Replicate { token: config.token.clone(), after };
    let reply = federation.exchange(&region.description, &request, REPLICATION_WAIT).await?;
    // Strictly: a field that this version does not know may restrict a token.
    if let Some(newer) = document::decode_strict(&reply).map_err(RegionError::from)? {
        *records = newer;
    }
    // Without newer ones, a namespace or pool that was in use may be free by now.
    let changes = changes(federation, region, records)?;
    if changes.is_empty() && region.replicated == Some(records.index) && region.replication_error.is_none() {
        return Ok(());
    }
    let mut entries = split(changes).into_iter().peekable();
    while let Some(changes) = entries.next() {
        let completes = entries.peek().is_none().then_some(records.index);
        let command = Replicate { region: config.region.clone(), changes, completes };
        federation.consensus.propose(Command::Replicate(command)).await?;
    }
    if region.replicated.is_none() || region.replication_error.is_some() {
        info!(region = config.region, "replication is up to date");
    }
    Ok(())
}

fn changes(
    federation: &Federation,
    region: &Region,
    wanted: &SharedRecords,
) -> Result<Vec<ReplicatedChange>, ReplicationError> {
    let state = federation.store.snapshot();
    let own = SharedRecords::read(&state, &federation.keyring, wall_clock())?;
    let mut differences = own.compare(wanted);
    let mut changes = Vec::new();
    // Later on, a record that the authoritative region lacks is one that it has deleted.
    if region.replicated.is_none() {
        let names = differences.own_records();
        if !names.is_empty() {
            let examples = names[..names.len().min(NAMED_RECORDS)].join(", ");
            let region = region.description.name.clone();
            return Err(ReplicationError::OwnRecords { count: names.len(), examples, region });
        }
        changes = differences.keep_own_tokens();
    }
    changes.extend(differences.changes(&federation.config.region, &state, &federation.keyring)?);
    Ok(changes)
}

/// The changes by log entry. There is at least one entry.
fn split(changes: Vec<ReplicatedChange>) -> Vec<Vec<ReplicatedChange>> {
    let mut entries = Vec::new();
    let mut entry = Vec::new();
    let mut bytes = 0;
    for change in changes {
        if bytes >= ENTRY_BYTES {
            entries.push(std::mem::take(&mut entry));
            bytes = 0;
        }
        bytes += document::encode(&change).map_or(0, |encoded| encoded.len());
        entry.push(change);
    }
    entries.push(entry);
    entries
}

async fn record_error(federation: &Federation, region: &Region, error: String) {
    if region.replication_error.as_ref() == Some(&error) {
        return;
    }
    let name = region.description.name.clone();
    warn!(region = name, error, "replication failed: retrying");
    let change = ChangeRegion::SetReplicationError { name, error: Some(error) };
    if let Err(error) = federation.consensus.propose(Command::ChangeRegion(Box::new(change))).await {
        debug!(%error, "cannot record the error of the replication");
    }
}
