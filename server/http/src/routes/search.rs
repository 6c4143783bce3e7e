//! Prefix search over ids.

use std::sync::Arc;

use orch_acl::{Acl, VariableCapability};
use orch_api::search::{SearchRequest, SearchResponse};
use orch_model::{AllocId, DeploymentId, EvalId, HostVolume, Namespace, NodeId};

use super::{jobs, namespaces, pools, recommendations, scaling_policies};
use crate::call::{Call, query};
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::list::sorted;
use crate::protocol::ids;
use crate::route::{Access, Capability, Level, NodePoolCapability, Route};
use crate::{Response, limits};

/// The searchable contexts.
const CONTEXTS: [&str; 8] =
    ["allocs", "deployment", "evals", "host_volumes", "jobs", "namespaces", "node_pools", "nodes"];

/// Contexts that `all` leaves out, so that a variable with the name of a job does not make `orch status` ambiguous.
const NAMED_CONTEXTS: [&str; 5] = ["plugins", "recommendations", "scaling_policy", "vars", "volumes"];

/// The tables of the contexts.
pub(super) const TABLES: [Table; 12] = [
    Table::CsiPlugins,
    Table::CsiVolumes,
    Table::Jobs,
    Table::Allocs,
    Table::Evals,
    Table::Deployments,
    Table::HostVolumes,
    Table::Nodes,
    Table::Namespaces,
    Table::NodePools,
    Table::Recommendations,
    Table::Variables,
];

pub(super) const ANYTHING: Access = Access::Any(&[
    Access::Namespace(&[
        Capability::ListJobs,
        Capability::ReadJob,
        Capability::HostVolumeRead,
        Capability::CsiListVolume,
        Capability::CsiReadVolume,
    ]),
    Access::Plugin(Level::List),
    Access::Node(Level::Read),
    Access::NodePool(NodePoolCapability::Read),
]);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::put("/v1/search", ANYTHING, "Find objects by the beginning of their ID", prefix)
            .changes_nothing()
            .takes::<SearchRequest>()
            .reads::<SearchResponse>(),
    ]
}

async fn prefix(mut call: Call) -> Result<Response, Error> {
    let request: SearchRequest = call.json().await?;
    let contexts: Vec<&str> = match request.context.as_str() {
        "" | "all" => CONTEXTS.to_vec(),
        one => CONTEXTS.into_iter().chain(NAMED_CONTEXTS).filter(|context| *context == one).collect(),
    };
    if contexts.is_empty() {
        let known = [&CONTEXTS[..], &NAMED_CONTEXTS].concat().join(", ");
        return Err(Error::invalid(format!("context {:?} is not one of {known} and all", request.context)));
    }
    let namespace = match request.namespace.as_str() {
        "" => call.read()?.namespace,
        "*" => None,
        name => Some(Namespace::new(name)),
    };
    let scopes = TABLES.map(Scope::Table);
    query::enveloped(&call, &scopes, |view, meta| {
        let mut response = SearchResponse {
            index: meta.index.0,
            last_contact: meta.last_contact_nanos(),
            known_leader: meta.known_leader,
            ..SearchResponse::default()
        };
        let acl = call.acl();
        let search = Search { view, namespace: namespace.as_ref(), prefix: &request.prefix, acl: &acl };
        for context in contexts {
            let mut matches = search.matches(context);
            let truncated = matches.len() > limits::SEARCH_MATCHES;
            matches.truncate(limits::SEARCH_MATCHES);
            response.truncations.insert(context.to_owned(), truncated);
            response.matches.insert(context.to_owned(), matches);
        }
        Ok(response)
    })
    .await
}

pub(super) struct Search<'a> {
    pub(super) view: &'a View,
    pub(super) namespace: Option<&'a Namespace>,
    pub(super) prefix: &'a str,
    /// The result contains nothing that the caller could not list.
    pub(super) acl: &'a Acl,
}

impl Search<'_> {
    /// Whether the search includes a namespace, and the caller has one of `any` there.
    pub(super) fn is_in(&self, namespace: &Namespace, any: &[Capability]) -> bool {
        self.namespace.is_none_or(|wanted| wanted == namespace) && self.acl.allows(namespace.as_str(), any)
    }

    /// Matching ids of one context, up to one more than the limit, to detect truncation.
    pub(super) fn matches(&self, context: &str) -> Vec<String> {
        let named = |names: Vec<String>| -> Vec<String> {
            names.into_iter().filter(|name| name.starts_with(self.prefix)).take(limits::SEARCH_MATCHES + 1).collect()
        };
        match context {
            "jobs" => {
                let jobs =
                    jobs::select(self.view, self.prefix, |namespace| self.is_in(namespace, &[Capability::ListJobs]));
                jobs.iter().take(limits::SEARCH_MATCHES + 1).map(|row| row.job.id.to_string()).collect()
            }
            "namespaces" => {
                let names = namespaces::collect_namespaces(self.view).into_iter().map(|namespace| namespace.name);
                named(names.filter(|name| self.acl.knows_namespace(name)).collect())
            }
            "node_pools" => {
                let names = pools::collect_pools(self.view).into_iter().map(|pool| pool.name);
                named(names.filter(|name| self.acl.allows_node_pool(name, NodePoolCapability::Read)).collect())
            }
            "recommendations" => {
                let visible = self
                    .view
                    .recommendations()
                    .filter(|recommendation| self.is_in(&recommendation.namespace, recommendations::READ));
                named(visible.map(|recommendation| recommendation.id.clone()).collect())
            }
            "scaling_policy" => {
                let any = [Capability::ListScalingPolicies, Capability::ReadJob];
                let policies = scaling_policies::policies(self.view, |job| self.is_in(&job.namespace, &any));
                named(policies.iter().map(|policy| policy.id.clone()).collect())
            }
            "plugins" => named(self.plugins()),
            "volumes" => {
                let keys = self.view.csi_volumes().map(|volume| &volume.key);
                named(
                    keys.filter(|key| self.is_in(&key.namespace, super::csi::LIST)).map(|key| key.id.clone()).collect(),
                )
            }
            "vars" => {
                let visible = self.view.variables().filter(|variable| {
                    self.namespace.is_none_or(|wanted| *wanted == variable.namespace)
                        && self.acl.allows_variable(
                            variable.namespace.as_str(),
                            &variable.path,
                            VariableCapability::List,
                        )
                });
                named(visible.map(|variable| variable.path.clone()).collect())
            }
            _ => self.matches_of_uuids(context),
        }
    }

    /// The IDs of the CSI plugins, if the caller may list them.
    pub(super) fn plugins(&self) -> Vec<String> {
        if self.acl.allows_plugin(Level::List) { super::csi::plugin_ids(self.view) } else { Vec::new() }
    }

    fn matches_of_uuids(&self, context: &str) -> Vec<String> {
        // A prefix that is not hexadecimal matches nothing.
        let Ok((first, last)) = ids::range(self.prefix) else { return Vec::new() };
        let here = |namespace: &Namespace| self.is_in(namespace, &[Capability::ReadJob]);
        let most = limits::SEARCH_MATCHES + 1;
        match context {
            "allocs" => {
                let allocs = self.view.allocs_between(AllocId::from_uuid(first), AllocId::from_uuid(last));
                let here = allocs.filter(|alloc| here(&alloc.job.namespace));
                here.take(most).map(|alloc| alloc.id.to_string()).collect()
            }
            "evals" => {
                let evals = self.view.evals_between(EvalId::from_uuid(first), EvalId::from_uuid(last));
                evals.filter(|eval| here(&eval.namespace)).take(most).map(|eval| eval.id.to_string()).collect()
            }
            "deployment" => {
                let found =
                    self.view.deployments_between(DeploymentId::from_uuid(first), DeploymentId::from_uuid(last));
                let here = found.filter(|deployment| here(&deployment.job_key().namespace));
                here.take(most).map(|deployment| deployment.id.to_string()).collect()
            }
            "host_volumes" => {
                let is_wanted = |volume: &&Arc<HostVolume>| {
                    self.is_in(&volume.namespace, &[Capability::HostVolumeRead])
                        && (first..=last).contains(&volume.id.as_uuid())
                };
                let found = sorted(self.view.host_volumes().filter(is_wanted), |volume| volume.id);
                found.iter().take(most).map(|volume| volume.id.to_string()).collect()
            }
            "nodes" if !self.acl.allows_node(Level::Read) => Vec::new(),
            "nodes" => {
                let nodes = self.view.nodes_between(NodeId::from_uuid(first), NodeId::from_uuid(last));
                nodes.take(most).map(|node| node.id.to_string()).collect()
            }
            _ => Vec::new(),
        }
    }
}
