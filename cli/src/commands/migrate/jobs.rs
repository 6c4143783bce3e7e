//! Copying jobs, and starting those that no longer run in Nomad.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::Namespace;
use orch_api::job::{JobPlanRequest, JobRegisterRequest};
use orch_model::Job;
use orch_model::admission::{TaskRead, reads_of_task};
use orch_model::diff::{DiffType, JobDiff};
use orch_model::job::JobStatus;

use super::report::{Failure, Finding, Kind, Outcome, qualified};
use super::serving::{Serving, serving_version, take_counts};
use super::source::SourceError;
use super::{Migration, existing, in_namespace, job_spec};

impl Migration<'_> {
    pub(super) async fn copy_jobs(&mut self, namespace: &Namespace) -> anyhow::Result<()> {
        let list = self.source.jobs(&namespace.name, "").await;
        let is_readable = list.is_ok();
        let mut children = BTreeMap::<String, usize>::new();
        for job in self.report.listed(Kind::Job, &qualified("*", &namespace.name), list)? {
            if job.parent_id.is_empty() {
                let step = self.copy_job(namespace, &job.id).await;
                self.report.add(Kind::Job, &qualified(&job.id, &namespace.name), step)?;
            } else {
                *children.entry(job.parent_id).or_default() += 1;
            }
        }
        if self.args.start && is_readable {
            self.name_orphaned_copies(&namespace.name).await?;
        }
        for (parent, count) in children {
            let skipped =
                Finding::because(Outcome::Skipped, format!("launched and dispatched jobs stay in Nomad: {count}"));
            self.report.add(Kind::Job, &qualified(&format!("{parent}/*"), &namespace.name), Ok(skipped))?;
        }
        Ok(())
    }

    /// Reports the copies of an earlier run that have never started, and whose jobs Nomad has collected or purged since.
    async fn name_orphaned_copies(&mut self, namespace: &str) -> anyhow::Result<()> {
        let own = match self.target.jobs(&in_namespace(namespace)).await {
            Ok((own, _)) => own,
            Err(error) => return self.report.add(Kind::Job, &qualified("*", namespace), Err(error.into())),
        };
        // Only a job that was registered as stopped has not changed since its creation.
        for copy in own.iter().filter(|job| job.stop && job.job_modify_index == job.create_index) {
            let name = qualified(&copy.id, namespace);
            let is_template = copy.periodic || copy.parameterized_job;
            if self.report.outcome(Kind::Job, &name).is_none() && (is_template || !is_batch(&copy.r#type)) {
                let note = "Nomad no longer lists it, so its copy stays stopped: `orch job start` runs it, \
                            `orch job stop -purge` removes it";
                self.report.add(Kind::Job, &name, Ok(Finding::because(Outcome::Waiting, note)))?;
            }
        }
        Ok(())
    }

    async fn copy_job(&self, namespace: &Namespace, id: &str) -> Result<Finding, Failure> {
        let newest = self.source.job(&namespace.name, id).await?;
        let versions = self.source.versions(&newest.job).await?;
        let history: Vec<_> = versions.iter().map(|version| &version.job).collect();
        let mut notes = Vec::new();
        let chosen = match serving_version(&history) {
            Serving::Newest => &newest,
            Serving::Earlier(number) => {
                notes.push(format!("version {number} is taken: no later one has completed its deployment in Nomad"));
                versions.iter().find(|version| version.job.version == number).unwrap_or(&newest)
            }
            Serving::Unknown => {
                let note = "it has canaries, and no version has completed a deployment in Nomad, so it is unclear which \
                            one serves: run the right file with `orch job run`";
                return Ok(Finding::because(Outcome::Waiting, note));
            }
        };
        // Whether the job runs depends on the newest version.
        let mut original = Job { stop: newest.job.stop, status: newest.job.status, ..chosen.job.clone() };
        take_counts(&mut original, &newest.job);
        let mut job = original.clone();
        let changes = job_spec::adapt(&mut job, &chosen.json);
        if job.stop {
            job_spec::restore_scaling(&mut job, &history);
        }
        let own = existing(self.target.job(id, &in_namespace(&namespace.name)).await)?.map(|(own, _)| own);
        let mut finding = match own {
            Some(own) => self.reconcile(&original, job, own).await?,
            None => {
                notes.extend(changes);
                let refusals = self.validate(namespace, &job, &mut notes).await?;
                if !refusals.is_empty() {
                    return Ok(Finding { outcome: Outcome::Refused, notes: refusals });
                }
                self.create(&original, job).await?
            }
        };
        finding.notes.append(&mut notes);
        Ok(finding)
    }

    /// The reasons for which orch would refuse the job. Its warnings are added to `notes`.
    async fn validate(
        &self,
        namespace: &Namespace,
        job: &Job,
        notes: &mut Vec<String>,
    ) -> Result<Vec<String>, Failure> {
        let running = Arc::new(Job { stop: false, ..job.clone() });
        let response = self.target.in_namespace(&namespace.name).validate_job(running).await?;
        notes.extend(response.warnings.lines().filter_map(|line| line.strip_prefix("* ")).map(str::to_owned));
        let mut refusals = response.validation_errors;
        // A dry run has not created the namespace and the pool, so the agent does not find them.
        // Each refusal begins with the path of its field.
        let is_planned =
            |kind, name: &str| self.args.dry_run && self.report.outcome(kind, name) == Some(Outcome::Copied);
        if is_planned(Kind::Namespace, &namespace.name) {
            refusals.retain(|refusal| !refusal.starts_with("namespace:"));
            refusals.extend(namespace.to_model().iter().flat_map(|namespace| namespace.refusals(job)));
        }
        if is_planned(Kind::NodePool, &job.node_pool) {
            refusals.retain(|refusal| !refusal.starts_with("node_pool:"));
        }
        Ok(refusals)
    }

    async fn create(&self, original: &Job, mut job: Job) -> Result<Finding, Failure> {
        let finding = self.decide_start(original, Outcome::Copied).await?;
        if finding.outcome != Outcome::Waiting {
            job.stop = finding.outcome != Outcome::Started;
            self.register(original, job, 0).await?;
        }
        Ok(finding)
    }

    /// Compares the job with orch's job of that ID, and starts orch's job if it is the untouched copy of an earlier
    /// run.
    async fn reconcile(&self, original: &Job, job: Job, own: Job) -> Result<Finding, Failure> {
        if job.kind() != own.kind() || job.is_template() != own.is_template() {
            return Ok(Finding::existing(&["Type".to_owned()]));
        }
        let job = Some(Arc::new(Job { stop: own.stop, ..job }));
        let request = JobPlanRequest { job, diff: true, ..JobPlanRequest::default() };
        let plan = self.target.in_namespace(own.namespace.as_str()).plan_job(own.id.as_str(), &request).await?;
        let compared = Finding::existing(&plan.diff.as_ref().map(differing_parts).unwrap_or_default());
        if compared.outcome != Outcome::Present || !own.stop {
            return Ok(compared);
        }
        if own.version > 0 {
            return Ok(Finding::because(Outcome::Present, "it was stopped in orch, and stays so"));
        }
        let finding = self.decide_start(original, Outcome::Present).await?;
        if finding.outcome == Outcome::Started {
            let index = own.job_modify_index.0;
            self.register(original, Job { stop: false, ..own }, index).await?;
        }
        Ok(finding)
    }

    /// Whether the job is started, has to wait, or stays stopped with the outcome `stopped`.
    async fn decide_start(&self, original: &Job, stopped: Outcome) -> Result<Finding, SourceError> {
        if !self.args.start {
            return Ok(Finding::of(stopped));
        }
        if let Some(reason) = self.activity_in_nomad(original).await? {
            return Ok(Finding::because(Outcome::Waiting, reason));
        }
        if runs_once(original) {
            return Ok(Finding::because(stopped, "it stays stopped, so that its work is not done twice"));
        }
        if let Some(variable) = self.report.unsettled(Kind::Variable).find(|name| is_variable_of(name, original)) {
            return Ok(Finding::because(Outcome::Waiting, format!("its variable {variable} was not copied")));
        }
        Ok(Finding::of(Outcome::Started))
    }

    /// The reason why the job counts as running in Nomad, if it does.
    async fn activity_in_nomad(&self, job: &Job) -> Result<Option<&'static str>, SourceError> {
        let namespace = job.namespace.as_str();
        let id = job.id.as_str();
        // Any other job without allocations can get some: by a launch, a dispatch, scaling or a new node.
        let has_finished = runs_once(job) && job.status == JobStatus::Dead;
        if !job.stop && !has_finished {
            return Ok(Some("it still runs in Nomad: stop it there"));
        }
        if self.has_live_allocations(namespace, id).await? {
            return Ok(Some("its allocations in Nomad have not ended yet"));
        }
        if job.is_template() {
            let below = self.source.jobs(namespace, &format!("{id}/")).await?;
            for child in below.iter().filter(|child| !child.parent_id.is_empty()) {
                // A stopped child is dead before its tasks have ended.
                if child.status != JobStatus::Dead
                    || child.stop && self.has_live_allocations(namespace, &child.id).await?
                {
                    return Ok(Some("jobs that it has launched or dispatched still run in Nomad"));
                }
            }
        }
        Ok(None)
    }

    async fn has_live_allocations(&self, namespace: &str, id: &str) -> Result<bool, SourceError> {
        Ok(self.source.allocations(namespace, id).await?.iter().any(|alloc| !alloc.client_status.is_terminal()))
    }

    /// Registers the job with its source, if orch's job of that ID is at `index`; 0 means that it must not exist.
    async fn register(&self, original: &Job, job: Job, index: u64) -> Result<(), Failure> {
        let request = JobRegisterRequest {
            job: Some(Arc::new(job)),
            submission: self.source.submission(original).await?,
            enforce_index: true,
            job_modify_index: index,
            ..JobRegisterRequest::default()
        };
        if !self.args.dry_run {
            self.target.in_namespace(original.namespace.as_str()).register_job(&request).await?;
        }
        Ok(())
    }
}

/// Whether the job is a piece of batch work, and not a template for such work.
fn runs_once(job: &Job) -> bool {
    is_batch(&job.r#type) && !job.is_template()
}

fn is_batch(job_type: &str) -> bool {
    matches!(job_type, "batch" | "sysbatch")
}

/// Whether a name in the report stands for variables that the job owns, or that its tasks name.
fn is_variable_of(name: &str, job: &Job) -> bool {
    let Some((path, namespace)) = name.rsplit_once('@') else { return false };
    let below = path.strip_prefix("nomad/jobs/").and_then(|rest| rest.strip_prefix(job.id.as_str()));
    let is_own =
        ["*", "nomad/jobs"].contains(&path) || below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let is_named = |read: TaskRead| match read {
        TaskRead::Variable { namespace: place, path: named } => place == namespace && ["*", &named].contains(&path),
        TaskRead::VariableList { namespace: place, prefix } => {
            (place == "*" || place == namespace) && (path == "*" || path.starts_with(&prefix))
        }
        TaskRead::Keys(_) | TaskRead::Nodes | TaskRead::Unknown => false,
    };
    let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    is_own && namespace == job.namespace.as_str()
        || tasks.flat_map(|task| reads_of_task(task, &job.namespace)).any(is_named)
}

/// The names of the fields, blocks and groups that differ. Their values may be secrets.
fn differing_parts(diff: &JobDiff) -> Vec<String> {
    let fields = diff.fields.iter().map(|field| (field.r#type, field.name.clone()));
    let blocks = diff.objects.iter().map(|block| (block.r#type, block.name.clone()));
    let groups = diff.task_groups.iter().map(|group| (group.r#type, format!("group {:?}", group.name)));
    fields.chain(blocks).chain(groups).filter(|(change, _)| *change != DiffType::None).map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_owns_the_variables_at_and_below_its_path() {
        let job = Job { id: "web".into(), namespace: "apps".into(), ..Job::default() };
        for name in ["*@apps", "nomad/jobs@apps", "nomad/jobs/web@apps", "nomad/jobs/web/front@apps"] {
            assert!(is_variable_of(name, &job), "{name}");
        }
        for name in ["nomad/jobs/web@default", "nomad/jobs/website@apps", "web@apps"] {
            assert!(!is_variable_of(name, &job), "{name}");
        }
    }

    #[test]
    fn a_job_also_waits_for_the_variables_that_it_names() {
        let template = serde_json::json!({"EmbeddedTmpl": r#"{{ nomadVar "db@shared" }}{{ nomadVarList "users" }}"#});
        let job = serde_json::json!({"Namespace": "apps", "TaskGroups": [{"Tasks": [{"Templates": [template]}]}]});
        let job: Job = serde_json::from_value(job).unwrap();
        let names = ["db@shared", "*@shared", "users/ann@apps", "db@apps", "users/ann@shared"];
        assert_eq!(names.map(|name| is_variable_of(name, &job)), [true, true, true, false, false]);
    }
}
