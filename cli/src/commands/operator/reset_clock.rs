//! `orch operator reset-clock`.

use orch_model::Nanos;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

pub(super) async fn run(context: &Context) -> CommandResult {
    let step = context.client.reset_clock().await?.step;
    if step == Nanos::ZERO {
        terminal::line("The cluster already has the time of its servers' clocks");
    } else {
        let direction = if step < Nanos::ZERO { "back" } else { "forward" };
        terminal::line(format!("The cluster's time went {direction} by {}", step.rough()));
    }
    Ok(SUCCESS)
}
