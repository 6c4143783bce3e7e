//! CSI volumes as `orch volume status` shows them.

use orch_api::csi::{CsiTopology, CsiVolume, CsiVolumeStub};

use crate::output::{Pairs, Style, Table, Verbose, or_none, size};
use crate::views::allocations;

pub(super) fn table(volumes: Vec<CsiVolumeStub>) -> Table {
    let mut table = Table::new(["ID", "Name", "Namespace", "Plugin ID", "Schedulable", "Access Mode"]);
    for volume in volumes {
        let name = or_none(&volume.name);
        let mode = or_none(&volume.access_mode);
        table.row([&volume.id, name, &volume.namespace, &volume.plugin_id, &volume.schedulable.to_string(), mode]);
    }
    table
}

/// A topology as text, such as `rack=1,zone=a`.
pub(crate) fn topology(place: &CsiTopology) -> String {
    place.segments.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
}

pub(super) fn detail(volume: CsiVolume, verbose: Verbose, style: Style) -> String {
    let mut text = overview(&volume);
    if !volume.attachments.is_empty() {
        let mut table = Table::new(["Node ID", "Node Name", "State", "Since"]);
        for attachment in &volume.attachments {
            table.row([
                &verbose.id(&attachment.node_id),
                or_none(&attachment.node_name),
                &attachment.state,
                &verbose.time(attachment.since.0.0),
            ]);
        }
        text += &format!("\n{}\n{}", style.bold("Attachments"), table.render(style));
        for attachment in volume.attachments.iter().filter(|attachment| !attachment.wait.is_empty()) {
            let wait = crate::output::printable(format!(
                "It is {} on node {}: {}",
                attachment.state,
                verbose.id(&attachment.node_id),
                attachment.wait
            ));
            text += &if attachment.command.is_empty() {
                format!("\n{wait}\n")
            } else {
                format!("\n{wait}\n  {}\n", attachment.command)
            };
        }
    }
    if !volume.allocations.is_empty() {
        text += &format!(
            "\n{}\n{}",
            style.bold("Allocations"),
            allocations::table(volume.allocations, verbose).render(style)
        );
    }
    text
}

fn overview(volume: &CsiVolume) -> String {
    let modes =
        volume.requested_capabilities.iter().map(|mode| format!("{}/{}", mode.access_mode, mode.attachment_mode));
    let places = volume.topologies.iter().flatten().map(topology);
    let options = volume.mount_options.clone().unwrap_or_default();
    let options = [("fs_type", options.fs_type), ("flags", options.mount_flags.join(","))];
    let options = options.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("{name}: {value}"));
    let mut pairs = Pairs::new();
    pairs
        .add("ID", &volume.id)
        .add("Name", or_none(&volume.name))
        .add("Namespace", &volume.namespace)
        .add("External ID", &volume.external_id)
        .add("Plugin ID", &volume.plugin_id)
        .add("Provider", or_none(&volume.provider))
        .add("Version", or_none(&volume.provider_version))
        .add("Capacity", size(volume.capacity))
        .add("Schedulable", volume.schedulable)
        .add("Controllers Healthy", volume.controllers_healthy)
        .add("Controllers Expected", volume.controllers_expected)
        .add("Nodes Healthy", volume.nodes_healthy)
        .add("Nodes Expected", volume.nodes_expected)
        .add("Access Mode", or_none(&volume.access_mode))
        .add("Attachment Mode", or_none(&volume.attachment_mode))
        .add("Mount Options", or_none(&options.collect::<Vec<_>>().join(" ")))
        .add("Capabilities", modes.collect::<Vec<_>>().join(","))
        .add_some("Topologies", &places.collect::<Vec<_>>().join(" or "));
    pairs.render()
}
