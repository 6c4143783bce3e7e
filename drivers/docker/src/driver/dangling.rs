//! Finds and removes containers that belong to no task.

use std::time::Duration;

use orch_driver::Error;
use orch_model::{Nanos, Timestamp};
use tracing::warn;

use super::DriverCore;
use crate::launch::force_removal;
use crate::listing::{self, ListedContainer};
use crate::task::TaskContainer;
use crate::{engine, image_volumes, time};

impl DriverCore {
    /// Finds containers of this node that belong to no task of this driver and are older than the grace period.
    ///
    /// `started` includes containers that were started. Before the agent has recovered its tasks, these may still be
    /// needed.
    async fn dangling(&self, started: bool) -> Result<Vec<ListedContainer>, Error> {
        let newest = time::now().since(Timestamp(Nanos::from(self.config.gc.dangling_grace).0));
        let mut found = self.containers(None).await?;
        found.retain(|found| {
            let TaskContainer { label, started_at: created, .. } = &found.container;
            (started || found.is_unstarted()) && created.0 <= newest.0 && !self.tasks.contains(&label.id)
        });
        Ok(found)
    }

    /// Removes dangling containers and volumes, and returns their descriptions.
    pub(super) async fn remove_dangling(&self, started: bool) -> Result<Vec<String>, Error> {
        if self.has_no_engine() {
            return Ok(Vec::new());
        }
        let mut removed = Vec::new();
        for ListedContainer { name, container: TaskContainer { id, label, .. }, .. } in self.dangling(started).await? {
            if self.config.gc.dangling_dry_run {
                removed.push(format!("container {name} of task {} (dry run: would be removed)", label.id));
                continue;
            }
            match self.docker("removing a container")?.remove_container(&id, Some(force_removal())).await {
                Ok(()) => removed.push(format!("container {name} of task {}", label.id)),
                Err(error) if engine::is_missing(&error) || engine::is_conflict(&error) => {}
                Err(error) => return Err(engine::failed(format_args!("removing container {name}"), &error)),
            }
        }
        let docker = self.docker("removing volumes")?;
        removed.extend(listing::remove_former(&docker, &self.identity, self.config.gc.dangling_dry_run).await?);
        removed.extend(image_volumes::sweep(&docker, &self.owner, self.config.gc.dangling_dry_run).await?);
        Ok(removed)
    }
}

pub(super) async fn sweep_periodically(driver: std::sync::Weak<DriverCore>, period: Duration) {
    loop {
        tokio::time::sleep(period).await;
        let Some(driver) = driver.upgrade() else { return };
        let name = driver.config.dialect.name();
        match driver.remove_dangling(true).await {
            Ok(removed) => removed
                .into_iter()
                .for_each(|what| warn!(driver = name, what, "removed a dangling container or volume")),
            Err(error) => warn!(driver = name, %error, "cannot remove dangling containers"),
        }
    }
}
