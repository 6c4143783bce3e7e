//! `orch agent-info`.

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::DataFormat;
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct AgentInfoArgs {
    #[command(flatten)]
    format: DataFormat,
}

pub(crate) async fn run(context: &Context, args: AgentInfoArgs) -> CommandResult {
    let agent = context.client.agent_self().await?;
    if args.format.is_requested() {
        // Templates for Nomad name the fields of its struct, which here differ from the names in the JSON.
        let fields = serde_json::json!({"Config": agent.config, "Member": agent.member, "Stats": agent.stats});
        terminal::out(if args.format.has_template() {
            args.format.render(&fields)
        } else {
            args.format.render(&agent)
        }?);
        return Ok(SUCCESS);
    }
    let mut text = String::new();
    for (group, stats) in &agent.stats {
        text.push_str(&format!("{group}\n"));
        stats.iter().for_each(|(name, value)| text.push_str(&format!("  {name} = {value}\n")));
    }
    terminal::out(text);
    Ok(SUCCESS)
}
