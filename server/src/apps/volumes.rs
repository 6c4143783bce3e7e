//! Creates the host volumes that the jobs of an application lack.

use std::collections::BTreeSet;
use std::time::Duration;

use orch_http::control::{PutHostVolume, VolumeManagement as _};
use orch_model::apps::{App, Obstacle, WantedVolume, volume_name_in_files};
use orch_model::job::{Constraint, Operator};
use orch_model::seed::Seed;
use orch_model::volume::VolumeState;
use orch_model::{HostVolume, Job, JobKey, NodeId, StateIndex};
use orch_node_api::volume_definition::{self, VolumeOrigin};
use orch_scheduler::{VolumeRequirements, volume_node};
use orch_state::State;
use orch_state::commands::{AdvanceApp, AppStep};
use tokio::time::Instant;
use tracing::{debug, info};

use super::AppRunner;

const RETRY_AFTER: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct VolumeProvider {
    /// Set after a failure, with the application's `accepted`. An attempt can write to the log, which would start the next at once.
    retry: Option<(Instant, StateIndex)>,
    /// The names that have failed since no volume was missing.
    failed: BTreeSet<String>,
}

impl VolumeProvider {
    /// Returns whether the next plan is due at once.
    pub(super) async fn provide(
        &mut self,
        runner: &AppRunner,
        app: &App,
        missing: Vec<(JobKey, Vec<WantedVolume>)>,
    ) -> bool {
        if missing.is_empty() {
            self.failed.clear();
        }
        // A new revision may have mended the cause.
        if self.retry.is_some_and(|(at, accepted)| Instant::now() < at && accepted == app.accepted) {
            return false;
        }
        let mut has_created = false;
        for (job, mut volumes) in missing {
            volumes.sort_by_cached_key(freedom);
            for volume in volumes {
                let Err(error) = create(runner, &job, &volume).await else {
                    has_created = true;
                    continue;
                };
                // Another namespace may have taken the name just now. The next plan then chooses another.
                if self.failed.insert(volume.name.clone()) {
                    return true;
                }
                self.retry = Some((Instant::now() + RETRY_AFTER, app.accepted));
                note(runner, app, job, orch_apps::volume_obstacle(app, &volume.name, Some(&error))).await;
                break;
            }
        }
        has_created
    }
}

/// New volumes follow their neighbours, so those with the least choice of a node come first.
fn freedom(wanted: &WantedVolume) -> (bool, bool) {
    let definition: orch_api::HostVolume = serde_json::from_str(&wanted.definition).unwrap_or_default();
    (definition.node_id.is_empty(), definition.constraints.is_empty())
}

async fn create(runner: &AppRunner, job: &JobKey, wanted: &WantedVolume) -> Result<(), String> {
    let state = runner.server.node.store().snapshot();
    let Some(managed) = state.managed_job(&runner.key, job) else { return Ok(()) };
    let Some(request) = request(&state, &managed.rendering.job, wanted)? else { return Ok(()) };
    runner.server.put_host_volume(request).await.map_err(|error| error.to_string())?;
    info!(app = %runner.key, volume = wanted.name, "application created a volume");
    Ok(())
}

/// `None` if the volume exists by now, because another job of the plan mounts it too.
fn request(state: &State, job: &Job, wanted: &WantedVolume) -> Result<Option<PutHostVolume>, String> {
    let mut definition: orch_api::HostVolume =
        serde_json::from_str(&wanted.definition).map_err(|error| error.to_string())?;
    definition.namespace = job.namespace.to_string();
    definition.name.clone_from(&wanted.name);
    definition.id.clear();
    let origin = if definition.host_path.is_empty() { VolumeOrigin::Created } else { VolumeOrigin::Registered };
    let validate = |definition| volume_definition::validate(definition, origin).map_err(|error| error.to_string());
    let named =
        |name: &str| state.host_volumes().find(|volume| volume.name == name && volume.namespace == job.namespace);
    match named(&wanted.name) {
        Some(volume) if volume.state != VolumeState::Pending => return Ok(None),
        // A former leader has begun it.
        Some(volume) => definition.id = volume.id.to_string(),
        None if !definition.node_id.is_empty() => {}
        None if let Some(neighbour) = wanted.neighbours.iter().find_map(|name| named(name)) => {
            definition.node_id = neighbour.node_id.to_string();
        }
        None if let Ok(home) = wanted.home.parse() => {
            let volume = validate(definition.clone())?.volume;
            let is_suitable = |constraints| {
                let requirements = VolumeRequirements { constraints, ..VolumeRequirements::of(&volume, Some(home)) };
                volume_node(state, &requirements, Seed::new(0)).is_ok()
            };
            // Only its constraints send it elsewhere. A home that is down is an error.
            if is_suitable(&volume.constraints) || !is_suitable(&[]) {
                definition.node_id.clone_from(&wanted.home);
            }
        }
        None => {
            let volume = validate(definition.clone())?.volume;
            definition.node_id = node_for(state, job, &volume).map(|node| node.to_string()).unwrap_or_default();
        }
    }
    validate(definition).map(Some)
}

/// A node for a new volume on which the groups that mount it can run.
fn node_for(state: &State, job: &Job, volume: &HostVolume) -> Option<NodeId> {
    let name = volume_name_in_files(&volume.name, job.namespace.as_str());
    let mut constraints = [&volume.constraints[..], &job.constraints[..]].concat();
    for group in &job.task_groups {
        if !group.volumes.values().any(|request| request.source == name) {
            continue;
        }
        constraints.extend(group.constraints.iter().cloned());
        for task in &group.tasks {
            constraints.push(Constraint::new(&format!("${{attr.driver.{}}}", task.driver), Operator::IsSet, ""));
        }
    }
    let pool = if volume.node_pool.is_empty() { &job.node_pool } else { &volume.node_pool };
    let requirements = VolumeRequirements { constraints: &constraints, pool, ..VolumeRequirements::of(volume, None) };
    volume_node(state, &requirements, Seed::new(rand::random())).ok()
}

async fn note(runner: &AppRunner, app: &App, job: JobKey, obstacle: Obstacle) {
    let state = runner.server.node.store().snapshot();
    if state.managed_job(&app.key, &job).is_some_and(|managed| managed.obstacle.as_ref() != Some(&obstacle))
        && let Err(error) = runner.propose(AdvanceApp::new(app, AppStep::Note { job, obstacle })).await
    {
        debug!(app = %app.key, %error, "cannot record why a volume is missing");
    }
}
