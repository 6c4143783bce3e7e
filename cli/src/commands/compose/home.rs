//! The home node of a project, which gets its volumes and runs the services that need its files.

use anyhow::{Context as _, bail};
use orch_api::client::QueryOptions;
use orch_api::{HostVolumeStub, NodeListStub};
use orch_compose::Engine;
use orch_model::node::NodeStatus;

use super::project::TranslationFlags;
use super::running::Deployed;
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
    /// The node of `-node`; else that of earlier runs, the agent's own, or any that has the engine.
    pub(super) async fn choose(
        context: &Context,
        deployed: &Deployed,
        flags: &TranslationFlags,
        volumes: &[HostVolumeStub],
    ) -> anyhow::Result<Self> {
        let (nodes, _) = context.client.nodes(&QueryOptions::default()).await.context("cannot list the nodes")?;
        let groups = || deployed.jobs.iter().flat_map(|job| &job.task_groups);
        let has_engine = |node: &&NodeListStub, engine: Engine| {
            node.status == NodeStatus::Ready && node.drivers.get(engine.name()).is_some_and(|driver| driver.healthy)
        };
        let engines = [Engine::Docker, Engine::Podman];
        let in_use = engines
            .into_iter()
            .find(|engine| groups().flat_map(|group| &group.tasks).any(|task| task.driver == engine.name()));
        let available = || engines.into_iter().find(|engine| nodes.iter().any(|node| has_engine(&node, *engine)));
        let Some(engine) = flags.driver.map(Engine::from).or(in_use).or_else(available) else {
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
            let pinned =
                groups().flat_map(|group| &group.constraints).find(|rule| rule.l_target == "${node.unique.name}");
            let wanted = deployed.project.volume_names();
            let of_volumes = volumes.iter().find(|volume| wanted.contains(&volume.name));
            (pinned.and_then(|rule| named(&rule.r_target)))
                .or_else(|| with_id(&of_volumes?.node_id))
                .or_else(|| with_id(own.as_ref()?).filter(|node| has_engine(node, engine)))
                .or_else(|| nodes.iter().find(|node| has_engine(node, engine)))
                .with_context(|| format!("no node has the driver {}", engine.name()))?
        };
        let is_this_machine = own.as_ref() == Some(&node.id) && has_own_hostname(context, &node.id).await?;
        Ok(Self { node: node.clone(), engine, is_this_machine, has_other_nodes: nodes.len() > 1 })
    }
}

/// The agent's address does not tell: a tunnel leads from loopback to another machine.
async fn has_own_hostname(context: &Context, node: &str) -> anyhow::Result<bool> {
    let (node, _) = context.client.node(node, &QueryOptions::default()).await?;
    let own = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    Ok(node.attributes.get("unique.hostname").is_some_and(|name| name == own.trim()))
}
