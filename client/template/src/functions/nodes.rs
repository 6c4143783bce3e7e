//! Consul's function for the nodes of the cluster.

use std::net::IpAddr;

use orch_go_template::functions::text;
use orch_go_template::{EvalError, Record, Value};
use orch_model::node::ListedNode;

use super::TaskFunctions;
use crate::context::TaskContext;
use crate::data::Dependency;

pub(super) const TABLE: TaskFunctions = &[("nodes", nodes)];

/// All nodes, or the nodes of the datacenter after `@`.
fn nodes(ctx: &mut TaskContext<'_>, args: &[Value]) -> Result<Value, EvalError> {
    let given = match args {
        [] => "",
        [given] => text(given)?,
        _ => return Err("takes at most a datacenter".into()),
    };
    // Consul sorts by distance from the node after `~`, which needs coordinates.
    let datacenter = given.split_once('~').map_or(given, |(place, _)| place).trim_start_matches('@');
    let answer = ctx.data.nodes();
    let found = ctx.resolve(Dependency::Nodes, answer)?.unwrap_or_default();
    let found = found.iter().filter(|node| datacenter.is_empty() || node.datacenter == datacenter);
    let list = Value::list(found.map(record).collect::<Result<_, _>>()?)?;
    ctx.render.allocate(list.weight())?;
    Ok(list)
}

fn record(node: &ListedNode) -> Result<Value, EvalError> {
    let tags = ["lan", "wan"].iter().chain(family_tags(&node.address));
    let fields = [
        ("ID", Value::text(node.id.to_string())),
        ("Node", Value::text(node.name.as_str())),
        ("Address", Value::text(node.address.as_str())),
        ("Datacenter", Value::text(node.datacenter.as_str())),
        ("TaggedAddresses", Value::text_map(tags.map(|tag| (*tag, node.address.as_str())))?),
        // In Consul this is the metadata of its own agent, so the client's does not belong here.
        ("Meta", Value::text_map([])?),
    ];
    Value::record(Record::with_fields(&["ID", "Node", "Address", "Datacenter", "TaggedAddresses", "Meta"]), fields)
}

/// The tags that Consul gives an address by itself.
pub(super) fn family_tags(address: &str) -> &'static [&'static str] {
    match address.parse::<IpAddr>() {
        Ok(IpAddr::V4(_)) => &["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => &["lan_ipv6", "wan_ipv6"],
        Err(_) => &[],
    }
}
