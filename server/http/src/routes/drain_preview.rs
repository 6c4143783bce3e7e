//! The effect that the drain of a node would have.
//!
//! This is a route of its own because servers ignore parameters that they do not know: to an older one, a `dry_run`
//! parameter of the drain's route would be a real drain.

use orch_api::drain_preview::DrainPreview;
use orch_api::node::NodeDrainRequest;
use orch_model::{Namespace, NodeId};

use super::nodes;
use crate::Response;
use crate::call::Call;
use crate::control::Consistency;
use crate::error::Error;
use crate::protocol::ids;
use crate::route::{Access, Capability, Level, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::put(
            "/v1/orch/node/{node_id}/drain-preview",
            Access::Node(Level::Write),
            "Show where a drain would move the allocations of a node, and change nothing. The body is that of a drain",
            preview,
        )
        .changes_nothing()
        .takes::<NodeDrainRequest>()
        .answers::<DrainPreview>(),
    ]
}

async fn preview(mut call: Call, path_id: String) -> Result<Response, Error> {
    let node_id: NodeId = ids::parse(&path_id, nodes::MISSING)?;
    let request: NodeDrainRequest = call.json().await?;
    nodes::must_match(&request.node_id, &path_id)?;
    let spec = request.drain_spec.ok_or_else(|| Error::invalid("DrainSpec is missing: send the drain to preview"))?;
    let drain = nodes::drain_request(spec);
    let control = call.agent.control()?;
    let view = control.view(Consistency::Linearizable).await?;
    if view.node(&node_id).is_none() {
        return Err(Error::not_found(nodes::MISSING));
    }
    let simulated = control.simulate_drain(view.state.clone(), node_id, drain).await?;
    let acl = call.acl();
    let is_visible = |namespace: &Namespace| acl.allows(namespace.as_str(), &[Capability::ReadJob]);
    let mut preview = orch_explain::explain_drain(&simulated, drain.deadline, &is_visible);
    preview.left_behind = orch_explain::data_on_node(&view, &node_id, &simulated.volumes, &is_visible);
    call.answer(&preview)
}
