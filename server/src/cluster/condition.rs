//! What a server tells the leader about its own machine.

use orch_host::disk::{DiskRoom, Shortage};
use orch_proto::v1::ServerCondition;

use crate::config::Config;

pub async fn own_condition(config: &Config) -> ServerCondition {
    let dir = config.data_dir.clone();
    let room = tokio::task::spawn_blocking(move || DiskRoom::of(&dir)).await.ok().flatten();
    let shortage = room.and_then(|room| room.shortage(None));
    ServerCondition {
        disk_shortage: shortage.map_or("", Shortage::predicate).to_owned(),
        wants_backups: config.backup.is_some(),
    }
}
