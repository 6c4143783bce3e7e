//! What an application may do: no more than whoever has applied or submitted it, by the policies as they are now.

use std::collections::BTreeSet;

use orch_acl::{Acl, NamespaceCapability, Policy, VariableCapability, Workload};
use orch_admission::task_variables::{acl_of_task, policies_of};
use orch_admission::{AdmittedJob, Inputs, Permissions, Refusal, Settings, TaskAcl};
use orch_model::acl::AclPolicy;
use orch_model::apps::App;
use orch_model::gitops::is_allowed_url;
use orch_model::{Job, Namespace, Timestamp};
use orch_state::State;
use orch_state::commands::{Rejection, RejectionKind};

/// What decisions depend on besides the state.
#[derive(Debug, Clone, Copy)]
pub struct Cluster<'a> {
    pub settings: &'a Settings,
    pub region: &'a str,
    pub requires_tokens: bool,
    /// `server.gitops_urls`
    pub allowed_urls: &'a [String],
    pub now: Timestamp,
}

pub(crate) struct Rights<'a> {
    pub(crate) cluster: Cluster<'a>,
    pub(crate) app: &'a App,
    acl: Acl,
}

/// `None` if a policy cannot be read: to leave it out could leave out a `deny`.
fn merged<'a>(policies: impl Iterator<Item = &'a AclPolicy>) -> Option<Acl> {
    let parsed: Option<Vec<Policy>> = policies.map(|policy| Policy::parse(&policy.name, &policy.rules).ok()).collect();
    Some(Acl::new(&parsed?))
}

/// Fails unless the servers may ask the source's repository, with its credentials.
pub fn permit_fetch(state: &State, cluster: Cluster<'_>, app: &App) -> Result<(), String> {
    let settings = &app.source.as_ref().ok_or("the application has no source")?.settings;
    if !cluster.requires_tokens || app.grant.as_ref().is_some_and(|grant| grant.is_of_operator) {
        return Ok(());
    }
    let rights = Rights::new(state, cluster, app)?;
    if !is_allowed_url(&settings.url, cluster.allowed_urls) {
        return Err("the URL is not below one of the servers' `gitops_urls`".to_owned());
    }
    let path = &settings.credentials;
    if !path.is_empty() && !rights.acl.allows_variable(app.key.namespace.as_str(), path, VariableCapability::Read) {
        return Err(format!("the source's policies do not let it read its credentials, the variable {path}"));
    }
    Ok(())
}

pub(crate) fn invalid(message: impl Into<String>) -> Rejection {
    Rejection::new(RejectionKind::Invalid, message)
}

fn forbidden(message: String) -> Rejection {
    Rejection::new(RejectionKind::Forbidden, message)
}

impl<'a> Rights<'a> {
    pub(crate) fn new(state: &State, cluster: Cluster<'a>, app: &'a App) -> Result<Self, String> {
        if !cluster.requires_tokens || app.grant.as_ref().is_some_and(|grant| grant.is_management) {
            return Ok(Self::with_acl(cluster, app, Acl::management()));
        }
        let grant = app.grant.as_ref().ok_or(
            "the source was applied before access control began, so it has no rights: run `orch gitops apply` again, \
             with -policy if yours is a management token",
        )?;
        let of_roles = grant.roles.iter().filter_map(|id| state.acl_role(id)).flat_map(|role| &role.policies);
        let names: BTreeSet<&String> = grant.policies.iter().chain(of_roles).collect();
        let policies = names.into_iter().filter_map(|name| state.acl_policy(name)).map(|policy| &**policy);
        let acl = merged(policies).ok_or_else(|| format!("a policy of {} cannot be read", app.key.described()))?;
        Ok(Self::with_acl(cluster, app, acl))
    }

    pub(crate) const fn with_acl(cluster: Cluster<'a>, app: &'a App, acl: Acl) -> Self {
        Self { cluster, app, acl }
    }

    fn holder(&self) -> &'static str {
        if self.app.is_submitted() { "token" } else { "source" }
    }

    /// Fails unless it has one of the capabilities in a namespace. The error names the first.
    pub(crate) fn permit(&self, namespace: &Namespace, any: &[NamespaceCapability]) -> Result<(), Rejection> {
        use orch_acl::Capability as _;
        if !self.app.covers(namespace) {
            return Err(forbidden(format!(
                "the namespace {:?} is not the source's: an operator can add it with -namespaces",
                namespace.as_str()
            )));
        }
        if !self.acl.allows(namespace.as_str(), any) {
            let (holder, name) = (self.holder(), any.first().map_or("", |capability| capability.name()));
            return Err(forbidden(format!(
                "the {holder}'s policies lack `{name}` in the namespace {:?}",
                namespace.as_str()
            )));
        }
        Ok(())
    }

    /// In a region that checks no tokens, a rollout could do everything.
    pub(crate) fn permit_regions(&self, state: &State, job: &Job) -> Result<(), Rejection> {
        if self.acl.is_management() {
            return Ok(());
        }
        match job.regions().find(|name| state.region(name).is_some_and(|region| region.description.is_open)) {
            Some(name) => Err(forbidden(format!(
                "the region {name:?} checks no tokens, so a {} cannot deploy there",
                self.holder()
            ))),
            None => Ok(()),
        }
    }

    /// Admits a job as the API would for a token with these policies.
    pub(crate) fn admit(&self, state: &State, job: &Job) -> Result<AdmittedJob, Rejection> {
        self.permit(&job.namespace, &[NamespaceCapability::SubmitJob])?;
        self.permit_regions(state, job)?;
        let admitted = self.with_inputs(state, |inputs| orch_admission::admit(inputs, job.clone()));
        admitted.map_err(|refusal| match refusal {
            Refusal::Invalid { report, .. } => invalid(report.to_string()),
            Refusal::Denied(denial) if let Some(hint) = denial.hint => forbidden(format!("Permission denied: {hint}")),
            Refusal::Denied(_) => {
                let requests = job.task_groups.iter().flat_map(|group| group.volumes.values());
                let names: Vec<&str> = requests.map(|request| request.source.as_str()).collect();
                forbidden(format!(
                    "Permission denied: the {}'s policies do not allow all of the volumes {names:?}: each needs a rule such \
                     as `host_volume \"NAME\" {{ policy = \"write\" }}`",
                    self.holder()
                ))
            }
        })
    }

    /// The job with its defaults, and its warnings, for a caller that may only plan.
    pub(crate) fn examine(&self, state: &State, job: &Job) -> Result<(Job, Vec<String>), Rejection> {
        let mut job = job.clone();
        let report = self.with_inputs(state, |inputs| orch_admission::examine(inputs, &mut job));
        if report.is_accepted() { Ok((job, report.warnings)) } else { Err(invalid(report.to_string())) }
    }

    fn with_inputs<T>(&self, state: &State, run: impl FnOnce(&Inputs<'_>) -> T) -> T {
        let Cluster { settings, region, requires_tokens, now, .. } = self.cluster;
        let task_acl: TaskAcl<'_> = &|workload: &Workload| {
            Some(acl_of_task(state, workload, merged(policies_of(state, workload).map(|policy| &**policy))?))
        };
        let permissions = Permissions { submitter: &self.acl, task_acl: requires_tokens.then_some(task_acl) };
        run(&Inputs { state, permissions, settings, region, now })
    }
}
