//! What a translation has known beyond the files, as its jobs record it.
//!
//! The next `up` may be unable to ask the engine, and lacks the flags of the last one. Without this record, it would replace
//! services that have not changed.

use orch_import::{HOME_ATTRIBUTE, literal};
use orch_model::Job;
use orch_model::job::{Task, TaskGroup};

use super::{CheckTiming, ConvertOptions, ImageFacts};
use crate::Project;

/// Keys in the `meta` of a task.
const IMAGE_ID: &str = "image";
const IMAGE_NAME: &str = "image_name";
const RECREATED: &str = "recreated";

/// `image` is the name under which the task runs it.
pub(super) fn note(task: &mut Task, project: &Project, options: &ConvertOptions, image: &str) {
    let written = project.image(&task.name);
    let id = options.images.get(&task.name).map(|facts| facts.id.clone());
    let entries = [
        (IMAGE_ID, id.filter(|id| !id.is_empty())),
        // A fixed name does not tell whether the file has another tag by now.
        (IMAGE_NAME, (written != image).then(|| literal(&written))),
        (RECREATED, options.recreated.get(&task.name).cloned()),
    ];
    task.meta.extend(entries.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));
}

/// Makes a stored task differ from its instances, so that they are replaced, or run again.
pub fn mark_recreated(task: &mut Task, time: String) {
    task.meta.insert(RECREATED.to_owned(), time);
}

impl ConvertOptions {
    /// Takes over what the translation that gave `jobs` has known, as far as it still holds for `project`.
    pub fn recall(&mut self, project: &Project, jobs: &[Job]) {
        for group in jobs.iter().flat_map(|job| &job.task_groups) {
            for task in group.tasks.iter().filter(|task| project.service(&task.name).is_some()) {
                if let Some(time) = task.meta.get(RECREATED) {
                    self.recreated.entry(task.name.clone()).or_insert_with(|| time.clone());
                }
                self.recall_image(project, group, task);
            }
        }
    }

    fn recall_image(&mut self, project: &Project, group: &TaskGroup, task: &Task) {
        // Another version of the image needs the same data.
        let unnamed = task.volume_mounts.iter().filter(|mount| project.is_unnamed_volume(&mount.volume));
        let volumes = unnamed.map(|mount| mount.destination.clone()).collect();
        let mut facts = ImageFacts { volumes, ..ImageFacts::default() };

        let written = project.image(&task.name);
        let stored = task.config.get("image").and_then(|stored| stored.as_str()).unwrap_or_default();
        let name = task.meta.get(IMAGE_NAME).map_or(stored, String::as_str);
        if let Some(id) = task.meta.get(IMAGE_ID)
            && (name == written || name == self.engine.qualified(written))
        {
            let mut checks = group.services.iter().flat_map(|service| &service.checks);
            facts.id.clone_from(id);
            facts.fixed_name = (name != stored).then(|| stored.to_owned());
            let is_of_image =
                checks.any(|check| check.command.is_empty() && ["", &task.name].contains(&&*check.task_name));
            facts.check = CheckTiming::of_task(group, task).filter(|_| is_of_image);
            // A bind mount keeps the group at home too. Then it makes no difference whether other nodes have the image.
            let mut pins = group.constraints.iter().filter(|rule| rule.l_target == HOME_ATTRIBUTE);
            let is_at_home = pins.any(|rule| self.home_node.as_ref() == Some(&rule.r_target));
            if is_at_home
                && (stored == project.image(&task.name) || stored.ends_with(id))
                && !task.config.contains_key("force_pull")
            {
                self.local_images.push(task.name.clone());
            }
        }
        self.images.insert(task.name.clone(), facts);
    }
}
