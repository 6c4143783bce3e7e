//! Creates the host volumes that the jobs of a source lack.

use std::time::Duration;

use orch_http::control::VolumeManagement as _;
use orch_model::JobKey;
use orch_model::gitops::{GitSource, Obstacle, WantedVolume};
use orch_node_api::volume_definition::{self, VolumeOrigin};
use orch_state::commands::{AdvanceSource, SourceStep};
use tokio::time::Instant;
use tracing::{debug, info};

use super::SourceRunner;

const RETRY_AFTER: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct VolumeProvider {
    /// Set after a failure. An attempt can write to the log, which would start the next at once.
    retry_at: Option<Instant>,
}

impl VolumeProvider {
    /// Returns whether it has created one.
    pub(super) async fn provide(
        &mut self,
        runner: &SourceRunner,
        source: &GitSource,
        missing: Vec<(JobKey, Vec<WantedVolume>)>,
    ) -> bool {
        if self.retry_at.is_some_and(|at| Instant::now() < at) {
            return false;
        }
        let mut has_created = false;
        for (job, volumes) in missing {
            for volume in volumes {
                let Err(error) = create(runner, &job, &volume).await else {
                    has_created = true;
                    continue;
                };
                self.retry_at = Some(Instant::now() + RETRY_AFTER);
                note(
                    runner,
                    source,
                    job,
                    Obstacle::for_volume(&volume.name, &format!(", which cannot be created: {error}")),
                )
                .await;
                break;
            }
        }
        has_created
    }
}

async fn create(runner: &SourceRunner, job: &JobKey, wanted: &WantedVolume) -> Result<(), String> {
    let mut definition: orch_api::HostVolume =
        serde_json::from_str(&wanted.definition).map_err(|error| error.to_string())?;
    definition.namespace = job.namespace.to_string();
    definition.name.clone_from(&wanted.name);
    definition.id.clear();
    let state = runner.server.node.store().snapshot();
    let named =
        |name: &str| state.host_volumes().find(|volume| volume.name == name && volume.namespace == job.namespace);
    match named(&wanted.name) {
        // Another job of the plan mounts it too.
        Some(volume) if volume.state != orch_model::volume::VolumeState::Pending => return Ok(()),
        // A former leader has begun it.
        Some(volume) => definition.id = volume.id.to_string(),
        None if let Some(neighbour) =
            wanted.neighbours.iter().find_map(|name| named(name)).filter(|_| definition.node_id.is_empty()) =>
        {
            definition.node_id = neighbour.node_id.to_string();
        }
        None => {}
    }
    drop(state);
    let request = volume_definition::validate(definition, VolumeOrigin::Created).map_err(|error| error.to_string())?;
    runner.server.put_host_volume(request).await.map_err(|error| error.to_string())?;
    info!(source = %runner.key, volume = wanted.name, "source created a volume");
    Ok(())
}

async fn note(runner: &SourceRunner, source: &GitSource, job: JobKey, obstacle: Obstacle) {
    let state = runner.server.node.store().snapshot();
    if state.managed_job(&source.key, &job).is_some_and(|managed| managed.obstacle.as_ref() != Some(&obstacle))
        && let Err(error) = runner.propose(AdvanceSource::new(source, SourceStep::Note { job, obstacle })).await
    {
        debug!(source = %source.key, %error, "cannot record why a volume is missing");
    }
}
