//! The home node of a project, which gets its volumes and runs the services that need its files.

use anyhow::{Context as _, bail};
use orch_api::client::QueryOptions;
use orch_api::{HostVolumeStub, NodeListStub};
use orch_compose::Project;
use orch_import::{Engine, HOME_ATTRIBUTE, Secrets};
use orch_model::Job;
use orch_model::node::NodeStatus;

use super::project::TranslationFlags;
use super::running::Deployed;
use super::volumes::is_named;
use crate::commands::imported::{available_engine, has_engine, secrets};
use crate::context::Context;
use crate::resolve;

pub(super) struct Home {
    pub(super) node: NodeListStub,
    pub(super) engine: Engine,
    /// Whether the node has the files and the engine that this command sees.
    pub(super) is_this_machine: bool,
    pub(super) has_other_nodes: bool,
}

impl Home {
    /// The node of `-node`; else that of its files and images, the agent's own, that of its volumes, or any that has the engine.
    pub(super) async fn choose(
        context: &Context,
        deployed: &Deployed,
        flags: &TranslationFlags,
        volumes: &[HostVolumeStub],
    ) -> anyhow::Result<Self> {
        let (nodes, _) = context.client.nodes(&QueryOptions::default()).await.context("cannot list the nodes")?;
        let Some(engine) = flags.driver.map(Engine::from).or(deployed.engine()).or_else(|| available_engine(&nodes))
        else {
            bail!("no node has Docker or Podman: `orch node status -verbose NODE` says why its drivers do not work");
        };

        // A name may also belong to nodes that are gone.
        let named = |name: &str| {
            nodes.iter().filter(|node| node.name == name).max_by_key(|node| node.status == NodeStatus::Ready)
        };
        let with_id = |id: &str| nodes.iter().find(|node| node.id == id);
        // A server has none, and a token may lack the right to ask.
        let own = resolve::own_node(context).await.ok();
        let node = if let Some(name) = &flags.node {
            named(name).with_context(|| format!("no node has the name {name:?}"))?
        } else {
            let pinned = pinned_node(&deployed.jobs).map(str::to_owned);
            let remembered =
                if pinned.is_some() { pinned } else { remembered_node(context, &deployed.project).await? };
            let of_files = remembered.map(|name| {
                named(&name).with_context(|| format!("the project's node {name:?} is gone: choose another with -node"))
            });
            let wanted = deployed.project.volume_names();
            let of_volumes = volumes.iter().find(|volume| {
                wanted.iter().any(|name| is_named(volume, name)) || deployed.project.is_unnamed_volume(&volume.name)
            });
            (of_files.transpose()?)
                .or_else(|| with_id(own.as_ref()?).filter(|node| has_engine(node, engine)))
                .or_else(|| with_id(&of_volumes?.node_id))
                .or_else(|| nodes.iter().find(|node| has_engine(node, engine)))
                .with_context(|| format!("no node has the driver {}", engine.name()))?
        };
        let is_this_machine = own.as_ref() == Some(&node.id) && has_own_hostname(context, &node.id).await?;
        Ok(Self { node: node.clone(), engine, is_this_machine, has_other_nodes: nodes.len() > 1 })
    }
}

fn pinned_node(jobs: &[Job]) -> Option<&str> {
    let mut constraints = jobs.iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.constraints);
    constraints.find(|rule| rule.l_target == HOME_ATTRIBUTE).map(|rule| rule.r_target.as_str())
}

/// The item of the variable that names the node of a project's bind mounts.
const NODE_ITEM: &str = "home";

fn variable_path(project: &Project) -> String {
    format!("compose/{}", project.name())
}

async fn remembered_node(context: &Context, project: &Project) -> anyhow::Result<Option<String>> {
    if !project.has_bind_mounts() {
        return Ok(None);
    }
    Ok(secrets::read(context, &variable_path(project)).await?.items.remove(NODE_ITEM))
}

/// The record of the node that has the bind mounts of `jobs`. It outlives `down`, as the data in those paths does.
pub(super) fn record(project: &Project, jobs: &[Job]) -> Option<Secrets> {
    let node = pinned_node(jobs).filter(|_| project.has_bind_mounts())?;
    let items = [(NODE_ITEM.to_owned(), node.to_owned())].into();
    Some(Secrets { path: variable_path(project), items, external: Vec::new() })
}

/// The agent's address does not tell: a tunnel leads from loopback to another machine.
async fn has_own_hostname(context: &Context, node: &str) -> anyhow::Result<bool> {
    let (node, _) = context.client.node(node, &QueryOptions::default()).await?;
    let own = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    Ok(node.attributes.get("unique.hostname").is_some_and(|name| name == own.trim()))
}
