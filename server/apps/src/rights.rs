//! What a source may do: no more than whoever has applied it, by the policies as they are now.

use std::collections::BTreeSet;

use orch_acl::{Acl, NamespaceCapability, Policy, VariableCapability, Workload};
use orch_admission::task_variables::{acl_of_task, policies_of};
use orch_admission::{AdmittedJob, Inputs, Permissions, Refusal, Settings, TaskAcl};
use orch_model::acl::AclPolicy;
use orch_model::gitops::{GitSource, is_allowed_url};
use orch_model::{Job, Namespace, Timestamp};
use orch_state::State;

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
    pub(crate) source: &'a GitSource,
    acl: Acl,
}

/// `None` if a policy cannot be read: to leave it out could leave out a `deny`.
fn merged<'a>(policies: impl Iterator<Item = &'a AclPolicy>) -> Option<Acl> {
    let parsed: Option<Vec<Policy>> = policies.map(|policy| Policy::parse(&policy.name, &policy.rules).ok()).collect();
    Some(Acl::new(&parsed?))
}

/// Fails unless the servers may ask the source's repository, with its credentials.
pub fn permit_fetch(state: &State, cluster: Cluster<'_>, source: &GitSource) -> Result<(), String> {
    if !cluster.requires_tokens || source.grant.as_ref().is_some_and(|grant| grant.is_of_operator) {
        return Ok(());
    }
    let rights = Rights::new(state, cluster, source)?;
    if !is_allowed_url(&source.settings.url, cluster.allowed_urls) {
        return Err("the URL is not below one of the servers' `gitops_urls`".to_owned());
    }
    let path = &source.settings.credentials;
    if !path.is_empty() && !rights.acl.allows_variable(source.key.namespace.as_str(), path, VariableCapability::Read) {
        return Err(format!("the source's policies do not let it read its credentials, the variable {path}"));
    }
    Ok(())
}

impl<'a> Rights<'a> {
    pub(crate) fn new(state: &State, cluster: Cluster<'a>, source: &'a GitSource) -> Result<Self, String> {
        if !cluster.requires_tokens {
            return Ok(Self { cluster, source, acl: Acl::management() });
        }
        let grant = source.grant.as_ref().ok_or(
            "the source was applied before access control began, so it has no rights: run `orch gitops apply` again, \
             with -policy if yours is a management token",
        )?;
        let of_roles = grant.roles.iter().filter_map(|id| state.acl_role(id)).flat_map(|role| &role.policies);
        let names: BTreeSet<&String> = grant.policies.iter().chain(of_roles).collect();
        let policies = names.into_iter().filter_map(|name| state.acl_policy(name)).map(|policy| &**policy);
        Ok(Self { cluster, source, acl: merged(policies).ok_or("a policy of the source cannot be read")? })
    }

    /// Fails unless the source has one of the capabilities in a namespace. The error names the first.
    pub(crate) fn permit(&self, namespace: &Namespace, any: &[NamespaceCapability]) -> Result<(), String> {
        use orch_acl::Capability as _;
        if !self.source.covers(namespace) {
            return Err(format!(
                "the namespace {:?} is not the source's: an operator can add it with -namespaces",
                namespace.as_str()
            ));
        }
        if !self.acl.allows(namespace.as_str(), any) {
            let name = any.first().map_or("", |capability| capability.name());
            return Err(format!("the source's policies lack `{name}` in the namespace {:?}", namespace.as_str()));
        }
        Ok(())
    }

    /// In a region that checks no tokens, a rollout could do everything.
    pub(crate) fn permit_regions(&self, state: &State, job: &Job) -> Result<(), String> {
        let is_open = |name: &&str| state.region(name).is_some_and(|region| region.description.is_open);
        match job.regions().find(is_open).filter(|_| !self.acl.is_management()) {
            Some(name) => Err(format!("the region {name:?} checks no tokens, so a source cannot deploy there")),
            None => Ok(()),
        }
    }

    /// Admits a job as the API would for a token with the source's policies.
    pub(crate) fn admit(&self, state: &State, job: &Job) -> Result<AdmittedJob, String> {
        self.permit(&job.namespace, &[NamespaceCapability::SubmitJob])?;
        self.permit_regions(state, job)?;
        let Cluster { settings, region, requires_tokens, now, .. } = self.cluster;
        let task_acl: TaskAcl<'_> = &|workload: &Workload| {
            Some(acl_of_task(state, workload, merged(policies_of(state, workload).map(|policy| &**policy))?))
        };
        let permissions = Permissions { submitter: &self.acl, task_acl: requires_tokens.then_some(task_acl) };
        let admitted = orch_admission::admit(&Inputs { state, permissions, settings, region, now }, job.clone());
        admitted.map_err(|refusal| match refusal {
            Refusal::Invalid { report, .. } => report.to_string(),
            Refusal::Denied(denial) if let Some(hint) = denial.hint => format!("Permission denied: {hint}"),
            Refusal::Denied(_) => {
                let requests = job.task_groups.iter().flat_map(|group| group.volumes.values());
                let names: Vec<&str> = requests.map(|request| request.source.as_str()).collect();
                format!("Permission denied: the source's policies do not allow all of the volumes {names:?}: each needs a rule such as \
                     `host_volume \"NAME\" {{ policy = \"write\" }}`")
            }
        })
    }
}
