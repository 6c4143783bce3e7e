//! Copying jobs, and starting those that no longer run in Nomad.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::Namespace;
use orch_api::job::{JobPlanRequest, JobRegisterRequest};
use orch_model::Job;
use orch_model::diff::{DiffType, JobDiff};
use orch_model::job::JobStatus;

use super::report::{Failure, Finding, Kind, Outcome, qualified};
use super::source::SourceError;
use super::{Migration, existing, in_namespace, job_spec};

impl Migration<'_> {
    pub(super) async fn copy_jobs(&mut self, namespace: &Namespace) -> anyhow::Result<()> {
        let list = self.source.jobs(&namespace.name, "").await;
        let mut children = BTreeMap::<String, usize>::new();
        for job in self.report.listed(Kind::Job, &qualified("*", &namespace.name), list)? {
            if job.parent_id.is_empty() {
                let step = self.copy_job(namespace, &job.id).await;
                self.report.add(Kind::Job, &qualified(&job.id, &namespace.name), step)?;
            } else {
                *children.entry(job.parent_id).or_default() += 1;
            }
        }
        for (parent, count) in children {
            let skipped =
                Finding::because(Outcome::Skipped, format!("launched and dispatched jobs stay in Nomad: {count}"));
            self.report.add(Kind::Job, &qualified(&format!("{parent}/*"), &namespace.name), Ok(skipped))?;
        }
        Ok(())
    }

    async fn copy_job(&self, namespace: &Namespace, id: &str) -> Result<Finding, Failure> {
        let (original, json) = self.source.job(&namespace.name, id).await?;
        let mut job = original.clone();
        let mut notes = job_spec::adapt(&mut job, &json);
        if job.stop && job_spec::has_scaling(&job) {
            job_spec::restore_scaling(&mut job, &self.source.versions(&original).await?);
        }
        let own = existing(self.target.job(id, &in_namespace(&namespace.name)).await)?.map(|(own, _)| own);
        let mut finding = match own {
            Some(own) => {
                notes.clear();
                self.reconcile(&original, job, own).await?
            }
            None => {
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
        // A dry run has not created the namespace and the pool, so the agent misses them.
        let is_planned =
            |kind, name: &str| self.args.dry_run && self.report.outcome(kind, name) == Some(Outcome::Copied);
        if is_planned(Kind::Namespace, &namespace.name) {
            refusals.retain(|refusal| !refusal.contains("is in nonexistent namespace"));
            refusals.extend(namespace.to_model().iter().flat_map(|namespace| namespace.refusals(job)));
        }
        if is_planned(Kind::NodePool, &job.node_pool) {
            refusals.retain(|refusal| !refusal.contains("is in nonexistent node pool"));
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

    /// Compares the job with the one that orch has, and starts that one if it is the untouched copy of an earlier run.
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
        if let Some(variable) = self.report.unsettled(Kind::Variable).find(|name| is_own_variable(name, original)) {
            return Ok(Finding::because(Outcome::Waiting, format!("its variable {variable} was not copied")));
        }
        Ok(Finding::of(Outcome::Started))
    }

    /// The reason why the job counts as running in Nomad, if it does.
    async fn activity_in_nomad(&self, job: &Job) -> Result<Option<&'static str>, SourceError> {
        let (namespace, id) = (job.namespace.as_str(), job.id.as_str());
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

    /// Registers the job with its source, if orch's job of that ID is at `index`; 0 is for none.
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
    matches!(job.r#type.as_str(), "batch" | "sysbatch") && !job.is_template()
}

/// Whether a name in the report stands for variables that the job's tasks read without a policy.
fn is_own_variable(name: &str, job: &Job) -> bool {
    let Some((path, namespace)) = name.rsplit_once('@') else { return false };
    let below = path.strip_prefix("nomad/jobs/").and_then(|rest| rest.strip_prefix(job.id.as_str()));
    let is_own =
        ["*", "nomad/jobs"].contains(&path) || below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    is_own && namespace == job.namespace.as_str()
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
            assert!(is_own_variable(name, &job), "{name}");
        }
        for name in ["nomad/jobs/web@default", "nomad/jobs/website@apps", "web@apps"] {
            assert!(!is_own_variable(name, &job), "{name}");
        }
    }
}
