//! The exits of containers, for `up -abort-on-container-exit`.

use std::collections::BTreeSet;

use super::running::{Deployed, allocations, instances_of};
use crate::context::Context;

/// An exit: its time by the node's clock, its service, and its code.
type Exit = (i64, String, i64);

/// The exits that had happened before the command began.
#[derive(Debug, Default)]
pub(super) struct Exits(BTreeSet<Exit>);

impl Exits {
    pub(super) async fn before(context: &Context, deployed: &Deployed) -> anyhow::Result<Self> {
        Ok(Self(read(context, deployed, &mut 0).await?))
    }

    pub(super) async fn wait_for_next(&self, context: &Context, deployed: &Deployed) -> anyhow::Result<()> {
        let mut index = 0;
        while !read(context, deployed, &mut index).await?.difference(&self.0).any(|exit| aborts(deployed, exit)) {}
        Ok(())
    }

    /// The code of the first new exit of `service`, or else of the first that aborts.
    pub(super) async fn code(
        &self,
        context: &Context,
        deployed: &Deployed,
        service: Option<&String>,
    ) -> anyhow::Result<Option<u8>> {
        let exits = read(context, deployed, &mut 0).await?;
        let is_wanted = |exit: &&Exit| service.map_or_else(|| aborts(deployed, exit), |service| exit.1 == *service);
        Ok(exits.difference(&self.0).find(is_wanted).and_then(|(.., code)| u8::try_from(*code).ok()))
    }
}

/// A migration that succeeds is a step of the start.
fn aborts(deployed: &Deployed, (_, service, code): &Exit) -> bool {
    let mut dependencies = deployed.jobs.iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.depends_on);
    *code != 0 || !dependencies.any(|wanted| wanted.group == *service && wanted.condition == "completed")
}

/// The exits of the instances that the stored jobs have started. Waits a moment for a change after `index`.
async fn read(context: &Context, deployed: &Deployed, index: &mut u64) -> anyhow::Result<BTreeSet<Exit>> {
    let services = deployed.project.services();
    let seen = *index;
    let mut exits = BTreeSet::new();
    for job in &deployed.jobs {
        let (mut allocs, newest) = allocations(context, job.id.as_str(), seen).await?;
        *index = newest.max(*index);
        // The others have exited because this command has replaced them.
        allocs.retain(|alloc| alloc.job_version >= job.version);
        for instance in instances_of(job, allocs).iter().filter(|instance| services.contains(&instance.service)) {
            exits.extend(instance.exits().map(|(time, code)| (time, instance.service.clone(), code)));
        }
    }
    Ok(exits)
}
