//! `orch scaling policy …`.

use clap::Subcommand;
use orch_api::client::QueryOptions;
use orch_api::sizing::TaskSize;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, Verbose, to_json};
use crate::terminal;
use crate::views::{autoscaling, sizes};

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum ScalingCommand {
    /// List and show the scaling policies of jobs
    Policy {
        #[command(subcommand)]
        command: ScalingPolicyCommand,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum ScalingPolicyCommand {
    /// List scaling policies
    List(ScalingPolicyListArgs),
    /// Show a scaling policy
    Info(ScalingPolicyInfoArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct ScalingPolicyListArgs {
    /// Only policies of this job
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    job: String,
    /// Only policies of this type, such as horizontal or vertical
    #[arg(long = "type", value_name = "type", default_value = "", hide_default_value = true)]
    kind: String,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ScalingPolicyInfoArgs {
    /// ID of the policy, or a unique prefix of it
    policy: String,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

pub(crate) async fn run(context: &Context, command: ScalingCommand) -> CommandResult {
    let ScalingCommand::Policy { command } = command;
    match command {
        ScalingPolicyCommand::List(args) => {
            let options = QueryOptions::default();
            let (policies, _) = context.client.scaling_policies(&args.job, &args.kind, &options).await?;
            if args.format.is_requested() {
                terminal::out(args.format.render(&policies)?);
                return Ok(SUCCESS);
            }
            if policies.is_empty() {
                terminal::line("No policies found");
                return Ok(SUCCESS);
            }
            let mut table = Table::new(["ID", "Enabled", "Type", "Target"]);
            for policy in policies {
                let id = args.verbose.id(&policy.id);
                table.row([id, policy.enabled.to_string(), policy.r#type, target(&policy.target)]);
            }
            terminal::out(table.render(context.style));
        }
        ScalingPolicyCommand::Info(args) => {
            let (policy, _) = context.client.scaling_policy(&args.policy, &QueryOptions::default()).await?;
            if args.format.is_requested() {
                terminal::out(args.format.render(&policy)?);
                return Ok(SUCCESS);
            }
            let bound = |bound: Option<i64>| match bound.unwrap_or_default() {
                0 if policy.target.contains_key("Task") => "<default>".to_owned(),
                bound => bound.to_string(),
            };
            let mut pairs = Pairs::new();
            pairs
                .add("ID", args.verbose.id(&policy.id))
                .add("Enabled", policy.enabled)
                .add("Target", target(&policy.target))
                .add("Min", bound(policy.min))
                .add("Max", bound(policy.max));
            terminal::out(pairs.render());
            let of = |key: &str| policy.target.get(key).map_or("", String::as_str);
            let is_own = |size: &TaskSize| {
                [&*size.group, &size.task, size.resource.policy_type()] == [of("Group"), of("Task"), &policy.r#type]
            };
            terminal::out(match of("Task") {
                "" => autoscaling::render_job(context, of("Namespace"), of("Job"), Some(of("Group"))).await,
                _ => sizes::render_job(&context.in_namespace(of("Namespace")), of("Job"), &is_own).await,
            });
            terminal::out(format!("\n{}\n{}\n", context.style.bold("Policy"), to_json(&policy.policy)?));
        }
    }
    Ok(SUCCESS)
}

/// `Namespace:default,Job:web,Group:main`.
fn target(target: &std::collections::BTreeMap<String, String>) -> String {
    let parts = ["Namespace", "Job", "Group", "Task"].into_iter().filter_map(|key| Some((key, target.get(key)?)));
    parts.map(|(key, value)| format!("{key}:{value}")).collect::<Vec<_>>().join(",")
}
