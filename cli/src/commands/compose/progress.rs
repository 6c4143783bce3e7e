//! Follows the services of a project until they have started, with a line for each change.

use std::collections::BTreeMap;
use std::time::Instant;

use futures::future::join_all;
use orch_api::client::QueryOptions;
use orch_api::why::{GroupReasons, JobHealth};
use orch_model::Job;
use orch_model::allocation::{ClientStatus, DesiredStatus};
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::EvalStatus;
use orch_model::job::TaskGroup;

use super::running::{Deployed, Health, Instance, allocations, instances_of};
use crate::context::Context;
use crate::monitor::{Problem, WAIT};
use crate::{retry, terminal};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    Started,
    Healthy,
    Completed,
}

/// What each service is to reach; `None` for one that is of no interest.
pub(super) type Goals<'a> = &'a dyn Fn(&str) -> Option<Goal>;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Stage {
    Waiting,
    Starting,
    Started,
    Healthy,
    Exited,
    Stopped,
    Failed(String),
}

impl Stage {
    fn has_reached(&self, goal: Goal) -> bool {
        match self {
            Self::Waiting | Self::Starting | Self::Failed(_) => false,
            Self::Started => goal == Goal::Started,
            Self::Healthy => goal != Goal::Completed,
            Self::Exited | Self::Stopped => true,
        }
    }
}

/// A job at one moment.
struct Moment<'a> {
    job: &'a Job,
    instances: Vec<Instance>,
    groups: Vec<GroupReasons>,
    /// That of the job's version.
    deployment: Option<DeploymentStatus>,
    /// The ID of that deployment, while it can be failed.
    running_deployment: Option<String>,
    /// By the IDs of allocations, for the instances whose check counts.
    health: BTreeMap<String, Health>,
    goals: Goals<'a>,
}

/// Returns whether all services have reached their goals. If not, the cause has been printed.
pub(super) async fn follow(
    context: &Context,
    deployed: &Deployed,
    evaluations: &[String],
    goals: Goals<'_>,
) -> anyhow::Result<bool> {
    let began = Instant::now();
    for evaluation in evaluations.iter().filter(|id| !id.is_empty()) {
        wait_scheduled(context, evaluation).await?;
    }
    let services = deployed.project.services();
    let width = services.iter().map(String::len).max().unwrap_or(0);
    let mut shown = BTreeMap::new();
    for job in &deployed.jobs {
        let mut index = 0;
        let mut known: Option<Problem> = None;
        loop {
            let mut moment = Moment::read(context, job, goals, &mut index).await?;
            moment.read_health(context).await;
            let mut stages = moment.stages();
            stages.retain(|(service, _)| services.iter().any(|wanted| wanted == service) && goals(service).is_some());
            let goal_of = |service: &str| goals(service).unwrap_or(Goal::Started);
            for (service, stage) in &stages {
                if shown.insert(*service, stage.clone()).as_ref() != Some(stage) {
                    print_stage(context, &format!("{service:width$}"), stage, goal_of(service), began);
                }
            }
            if stages.iter().all(|(service, stage)| stage.has_reached(goal_of(service))) {
                break;
            }
            let has_failed = stages.iter().any(|(_, stage)| matches!(stage, Stage::Failed(_)));
            let is_over =
                has_failed || matches!(moment.deployment, Some(DeploymentStatus::Failed | DeploymentStatus::Cancelled));
            let problem = Problem::of_job(context, job.id.as_str(), known.as_ref()).await;
            if let Some(problem) = problem.filter(|problem| is_over || problem.has_cause()) {
                terminal::err_bytes(terminal::escaped(&problem.render_after(known.as_ref(), context.style)).as_bytes());
                known = Some(problem);
            }
            if is_over {
                moment.roll_back(context, &stages).await?;
                let why = context.command("job why", &[&job.name]);
                terminal::err(format!("Not all services have started. `{why}` says more; `down` removes them"));
                return Ok(false);
            }
        }
    }
    Ok(true)
}

pub(super) async fn wait_scheduled(context: &Context, evaluation: &str) -> anyhow::Result<()> {
    let mut options = QueryOptions { wait: Some(WAIT), ..QueryOptions::default() };
    loop {
        let (found, meta) = retry::read(async || context.client.evaluation(evaluation, &options).await).await?;
        if found.status != EvalStatus::Pending {
            return Ok(());
        }
        options.index = meta.index;
    }
}

fn print_stage(context: &Context, service: &str, stage: &Stage, goal: Goal, began: Instant) {
    let style = context.style;
    let (mark, text) = match stage {
        Stage::Failed(cause) => (style.red("✘"), format!("Error: {cause}")),
        _ if stage.has_reached(goal) => (style.green("✔"), format!("{stage:?}  {:.1}s", began.elapsed().as_secs_f32())),
        _ => (" ".to_owned(), format!("{stage:?}")),
    };
    terminal::err(format!(" {mark} Service {service}  {text}"));
}

impl<'a> Moment<'a> {
    /// Waits a moment for a change after `index`, and advances it.
    async fn read(context: &Context, job: &'a Job, goals: Goals<'a>, index: &mut u64) -> anyhow::Result<Self> {
        let id = job.id.as_str();
        let (allocs, newest) = allocations(context, id, *index).await?;
        *index = newest;
        let options = QueryOptions::default();
        let (deployment, _) = retry::read(async || context.client.job_latest_deployment(id, &options).await).await?;
        let deployment = deployment.filter(|deployment| deployment.job_create_index == job.create_index.0);
        let status = deployment.as_ref().and_then(|deployment| match deployment.job_version.cmp(&job.version) {
            std::cmp::Ordering::Less => None,
            std::cmp::Ordering::Equal => Some(deployment.status),
            // This version is reverted or replaced.
            std::cmp::Ordering::Greater => Some(DeploymentStatus::Cancelled),
        });
        let is_running = status == Some(DeploymentStatus::Running);
        Ok(Self {
            job,
            instances: instances_of(job, allocs),
            groups: retry::read(async || context.job_reasons(id).await).await?.groups,
            deployment: status,
            running_deployment: deployment.filter(|_| is_running).map(|deployment| deployment.id),
            health: BTreeMap::new(),
            goals,
        })
    }

    /// Asks the nodes, because a deployment gives an instance five minutes, and does not judge it again afterwards.
    async fn read_health(&mut self, context: &Context) {
        let groups = self.job.task_groups.iter().filter(|group| is_checked(group) && self.needs_health(group));
        let groups: Vec<&str> = groups.map(|group| group.name.as_str()).collect();
        let wanted = self.instances.iter().filter(|instance| groups.contains(&instance.alloc.task_group.as_str()));
        let read =
            async |instance: &Instance| Some((instance.alloc.id.clone(), instance.health(context, self.job).await?));
        self.health = join_all(wanted.map(read)).await.into_iter().flatten().collect();
    }

    /// Whether the command fails if the group does not become healthy.
    fn needs_health(&self, group: &TaskGroup) -> bool {
        let mut dependencies = self.job.task_groups.iter().flat_map(|other| &other.depends_on);
        group.tasks.iter().any(|task| (self.goals)(&task.name) == Some(Goal::Healthy))
            || dependencies.any(|wanted| wanted.group == group.name && wanted.condition == "healthy")
    }

    /// Ends the deployment if a failed service asks for a rollback, which would otherwise wait for a deadline.
    async fn roll_back(&self, context: &Context, stages: &[(&str, Stage)]) -> anyhow::Result<()> {
        let has_failed = |group: &TaskGroup| {
            stages.iter().any(|(name, stage)| *name == group.name && matches!(stage, Stage::Failed(_)))
        };
        let reverts = |group: &TaskGroup| group.update.as_ref().is_some_and(|update| update.auto_revert == Some(true));
        let is_wanted = self.job.task_groups.iter().any(|group| has_failed(group) && reverts(group));
        if let Some(id) = self.running_deployment.as_ref().filter(|_| is_wanted)
            && let Some(version) = context.client.fail_deployment(id).await?.reverted_job_version
        {
            terminal::err(format!("Rolling back to version {version} of the job"));
        }
        Ok(())
    }

    fn stages(&self) -> Vec<(&'a str, Stage)> {
        let tasks = self.job.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
        tasks.map(|(group, task)| (task.name.as_str(), self.stage(group, &task.name))).collect()
    }

    fn stage(&self, group: &TaskGroup, service: &str) -> Stage {
        let Some(reasons) = self.groups.iter().find(|reasons| reasons.name == group.name) else {
            return Stage::Starting;
        };
        if group.count == 0 {
            return Stage::Stopped;
        }
        if reasons.stage == "waiting" {
            return Stage::Waiting;
        }
        if reasons.has_quit && self.needs_health(group) {
            return Stage::Failed("it has exited after it was healthy".to_owned());
        }
        if reasons.stage == "completed" {
            return Stage::Exited;
        }
        if reasons.unplaced > 0 {
            return Stage::Failed("no node can run it".to_owned());
        }
        // While a deployment runs, the instances of older versions are yet to be replaced.
        let is_settled = self.deployment.is_none_or(|status| status == DeploymentStatus::Successful);
        let is_current = |instance: &&Instance| {
            let alloc = &instance.alloc;
            let is_wanted = alloc.desired_status == DesiredStatus::Run && alloc.next_allocation.is_empty();
            instance.service == service && is_wanted && (is_settled || alloc.job_version == self.job.version)
        };
        let crash = self.instances.iter().filter(is_current).find_map(crash_code);
        if let Some(code) = crash.filter(|_| self.needs_health(group)) {
            return Stage::Failed(format!("it keeps exiting with code {code}"));
        }
        // An instance may look well to its node while the servers know better.
        let is_unwell = reasons.health.is_some_and(JobHealth::is_problem);
        let stage_of = |instance: &Instance| {
            let health = self.health.get(&instance.alloc.id).copied();
            // Without an answer of the node, a check that counts has not passed.
            let unknown = (is_checked(group) && self.needs_health(group)).then_some(Health::Starting);
            match stage_of(instance, health.or(unknown), is_settled) {
                Stage::Healthy if !self.needs_health(group) || is_unwell => Stage::Started,
                stage => stage,
            }
        };
        let stages: Vec<Stage> = self.instances.iter().filter(is_current).map(stage_of).collect();
        let is_complete = u64::try_from(stages.len()).is_ok_and(|count| count >= reasons.desired);
        let least = [Stage::Starting, Stage::Started, Stage::Healthy, Stage::Exited]
            .into_iter()
            .find(|stage| stages.contains(stage));
        let failure = stages.into_iter().find(|stage| matches!(stage, Stage::Failed(_)));
        failure.or(least.filter(|_| is_complete)).unwrap_or(Stage::Starting)
    }
}

fn is_checked(group: &TaskGroup) -> bool {
    group.services.iter().any(|service| !service.checks.is_empty())
}

/// The exit code of an instance that has failed several times without having been healthy.
fn crash_code(instance: &Instance) -> Option<i64> {
    const PATIENCE: u64 = 3;
    let was_healthy = instance.alloc.deployment_status.as_ref().is_none_or(|status| status.healthy == Some(true));
    let is_crashing = !was_healthy && !instance.is_running() && instance.task()?.restarts >= PATIENCE;
    instance.exit_code().filter(|code| is_crashing && *code != 0)
}

fn stage_of(instance: &Instance, health: Option<Health>, is_settled: bool) -> Stage {
    let is_healthy = instance.alloc.deployment_status.as_ref().and_then(|status| status.healthy);
    let is_accepted = is_settled || is_healthy == Some(true);
    match (instance.alloc.client_status, instance.start_error(), instance.exit_code()) {
        (_, Some(cause), _) => Stage::Failed(cause.to_owned()),
        (ClientStatus::Failed, _, Some(code)) => Stage::Failed(format!("it has exited with code {code}")),
        (ClientStatus::Failed, ..) => Stage::Failed(instance.alloc.client_description.clone()),
        _ if health == Some(Health::Unhealthy) => Stage::Failed("it is unhealthy".to_owned()),
        _ if is_healthy == Some(false) => Stage::Failed("it is unhealthy".to_owned()),
        _ if instance.is_running() && health != Some(Health::Starting) && is_accepted => Stage::Healthy,
        _ if instance.is_running() => Stage::Started,
        (.., Some(0)) => Stage::Exited,
        // It has run, and waits for its restart.
        (.., Some(_)) => Stage::Started,
        _ => Stage::Starting,
    }
}
