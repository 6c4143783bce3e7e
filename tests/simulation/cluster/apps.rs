//! The files of one application with data, whose revisions rename, move and drop its parts. Commands submit them, or two
//! sources fetch them. A command does nothing after its proposal, as if it were killed.

use orch_apps::{Submission, SubmittedBy};
use orch_model::apps::{AppKey, AppKind, Grant, Removal, Rendering, SyncRequest};
use orch_model::gitops::SourceSettings;
use orch_model::job::{TaskGroup, VolumeMount, VolumeRequest};
use orch_model::volume::VolumeState;

use super::*;
use crate::scenario::AppAction;

/// Each has a folder in the repository.
const JOBS: [(&str, &str); 2] = [("store-a", "a"), ("store-b", "b")];
const PLACES: [&str; 2] = ["/data", "/var/lib/db"];
/// The key in the `env` of a task that tells the invariants which service it is. Nothing else reads it.
pub(crate) const SERVICE: &str = "SERVICE";
/// The subject of a submission with `-confirm`.
pub(crate) const CONFIRMED: &str = "confirmed";

#[derive(Debug, Clone)]
struct Service {
    id: u64,
    job: usize,
    name: String,
    /// Its volume and where it is mounted. No two services have one volume.
    mount: Option<(String, &'static str)>,
}

#[derive(Debug, Default)]
pub(super) struct AppFiles {
    /// Oldest first.
    versions: Vec<Vec<Service>>,
    names: u64,
}

pub(crate) fn is_of_store(job: &Job) -> bool {
    JOBS.iter().any(|(id, _)| job.id.as_str() == *id)
}

fn group(service: &Service) -> TaskGroup {
    let mut group = testing::job("", 1).task_groups[0].clone();
    group.name.clone_from(&service.name);
    let task = &mut group.tasks[0];
    task.name.clone_from(&service.name);
    task.env.insert(SERVICE.to_owned(), service.id.to_string());
    task.config.insert("image".to_owned(), format!("program-{}", service.id).into());
    if let Some((volume, place)) = &service.mount {
        task.volume_mounts.push(VolumeMount {
            volume: "data".into(),
            destination: (*place).into(),
            ..Default::default()
        });
        // With this mode, neither admission nor the node keeps a second writer off, as with a path of the host.
        let request = VolumeRequest {
            name: "data".into(),
            r#type: "host".into(),
            source: volume.clone(),
            access_mode: "single-node-writer".into(),
            ..Default::default()
        };
        group.volumes.insert("data".into(), request);
    }
    group
}

/// Each with its folder.
fn jobs_of(services: &[Service]) -> Vec<(&'static str, Job)> {
    let mut jobs = Vec::new();
    for (number, (id, folder)) in JOBS.into_iter().enumerate() {
        let groups: Vec<_> = services.iter().filter(|service| service.job == number).map(group).collect();
        if !groups.is_empty() {
            jobs.push((folder, Job { task_groups: groups.into(), ..testing::job(id, 1) }));
        }
    }
    jobs
}

impl Cluster {
    pub(super) fn act_on_app(&mut self, action: AppAction) -> Option<String> {
        let is_confirmed = self.chance(40);
        if self.has(Feature::GitOps) {
            return match action {
                AppAction::Edit => self.edit_files(),
                AppAction::Submit | AppAction::Race | AppAction::Stop | AppAction::Remove => {
                    self.sync_folder(is_confirmed)
                }
            };
        }
        let newest = self.app_files.versions.len().checked_sub(1);
        match action {
            AppAction::Edit => self.edit_files(),
            AppAction::Submit => self.submit_files(newest?, is_confirmed),
            AppAction::Race => {
                let first = self.submit_files(newest?.checked_sub(1)?, is_confirmed)?;
                Some(format!("{first}, and at once {}", self.submit_files(newest?, false)?))
            }
            AppAction::Stop => {
                let stop = JOBS.map(|(id, _)| testing::job(id, 1).key()).into();
                self.submit("stop", &Submission { stop, is_partial: true, ..Submission::default() })
            }
            AppAction::Remove => self.submit("down", &Submission { removal: Removal::Purge, ..Submission::default() }),
        }
    }

    fn edit_files(&mut self) -> Option<String> {
        let mut services = self.app_files.versions.last().cloned().unwrap_or_default();
        self.app_files.names += 1;
        let number = self.app_files.names;
        let count = services.len() as u64;
        let [one, other] = [(); 2].map(|()| usize::try_from(self.seed.below(count.max(1))).unwrap());
        let place = self.random_item(&PLACES)?;
        let edit = match self.seed.below(9) {
            lot if count == 0 || (lot == 0 && count < 3) => {
                let mount = Some((self.new_volume(number)?, place));
                services.push(Service { id: number, job: other % 2, name: format!("service-{number}"), mount });
                "adds a service"
            }
            0 | 1 => {
                services[one].name = format!("service-{number}");
                "renames a service"
            }
            2 => {
                services[one].job = 1 - services[one].job;
                "moves a service to the other job"
            }
            3 => {
                services.iter_mut().for_each(|service| service.job = 1 - service.job);
                "renames the jobs"
            }
            4 => {
                services[one].mount = Some((self.new_volume(number)?, place));
                "renames a volume"
            }
            5 => {
                services[one].mount.as_mut()?.1 = place;
                "moves a mount"
            }
            6 => {
                let own = services[one].mount.clone();
                services[one].mount = std::mem::replace(&mut services[other].mount, own);
                "swaps two mounts"
            }
            7 => {
                services[one].mount = None;
                "drops a mount"
            }
            _ => {
                services.remove(one);
                "drops a service"
            }
        };
        self.repository.commit(jobs_of(&services));
        let line = format!("version {} {edit}: {services:?}", self.app_files.versions.len());
        self.app_files.versions.push(services);
        Some(line)
    }

    /// All are on one node, so that each service can run with each.
    fn new_volume(&mut self, number: u64) -> Option<String> {
        let name = format!("data-{number}");
        let mut volume = testing::host_volume(self.seed.uuid().as_u128(), &name);
        volume.node_id = self.state.nodes().next()?.id;
        self.store_volume(&volume, VolumeState::Pending);
        Some(name)
    }

    fn sync_folder(&mut self, is_confirmed: bool) -> Option<String> {
        let key = AppKey::of_source(&Namespace::DEFAULT.into(), self.random_item(&JOBS)?.1);
        let change = if self.state.app(&key).is_some() {
            SourceChange::Sync(SyncRequest { is_confirmed })
        } else {
            let settings = SourceSettings { path: key.name.clone(), prune: true, ..SourceSettings::default() };
            SourceChange::Put { settings: Box::new(settings), grant: None }
        };
        let line = format!("gitops {key} {change:?}");
        self.propose(Command::ChangeSource(ChangeSource { key, change }.into()), Proposer::User);
        Some(line)
    }

    fn submit_files(&mut self, version: usize, is_confirmed: bool) -> Option<String> {
        let jobs = jobs_of(&self.app_files.versions[version]);
        let submission = Submission {
            subject: if is_confirmed { CONFIRMED.to_owned() } else { String::new() },
            renderings: jobs.into_iter().map(|(_, job)| Rendering { job, ..Rendering::default() }).collect(),
            removal: self.random_item(&[Removal::AfterRollout, Removal::Stop, Removal::Purge])?,
            is_confirmed,
            ..Submission::default()
        };
        self.submit(
            &format!("up of version {version}, {:?}, confirmed: {is_confirmed}", submission.removal),
            &submission,
        )
    }

    fn submit(&mut self, verb: &str, submission: &Submission) -> Option<String> {
        let key = AppKey::new(&Namespace::DEFAULT.into(), AppKind::Pack, "store");
        let by =
            SubmittedBy { acl: orch_acl::Acl::management(), grant: Grant::default(), author: None, submitter: None };
        let checked =
            self.with_settings(|cluster| orch_apps::submit(&self.state, cluster, &key, submission, &by)).ok()?;
        if !checked.data_losses.is_empty() {
            self.coverage.add("question about data", 1);
            return Some(format!("{verb} is refused"));
        }
        self.propose(Command::SubmitApp(Box::new(checked.command?)), Proposer::User);
        Some(verb.to_owned())
    }
}
