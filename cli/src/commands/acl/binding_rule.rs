//! `orch acl binding-rule …`.

use clap::Subcommand;
use orch_api::acl_login::AclBindingRule;
use orch_api::client::QueryOptions;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, or_none};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum BindingRuleCommand {
    /// List rules, which say what logins permit
    List(ListArgs),
    /// Create a rule
    Create(CreateArgs),
    /// Show a rule
    Info(InfoArgs),
    /// Change a rule; what no flag names stays as it is
    Update(UpdateArgs),
    /// Delete a rule
    Delete(DeleteArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    /// Name of the auth method that the rule is for
    #[arg(long, value_name = "name")]
    auth_method: String,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, clap::Args)]
pub(crate) struct UpdateArgs {
    /// ID of the rule
    rule: String,
    /// Replace the whole rule by what the flags say
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, clap::Args)]
struct Settings {
    /// Description of the rule
    #[arg(long, value_name = "text")]
    description: Option<String>,
    /// Expression about the claims, such as '"ops" in list.groups'; all logins match an empty one
    #[arg(long, value_name = "expression")]
    selector: Option<String>,
    /// What matching logins get
    #[arg(long, value_name = "role|policy|management")]
    bind_type: Option<String>,
    /// Name of the role or policy, with ${value.NAME}
    #[arg(long, value_name = "name")]
    bind_name: Option<String>,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct InfoArgs {
    /// ID of the rule
    rule: String,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DeleteArgs {
    /// ID of the rule
    rule: String,
}

impl Settings {
    fn apply(self, rule: AclBindingRule) -> AclBindingRule {
        AclBindingRule {
            description: self.description.unwrap_or(rule.description),
            selector: self.selector.unwrap_or(rule.selector),
            bind_type: self.bind_type.unwrap_or(rule.bind_type),
            bind_name: self.bind_name.unwrap_or(rule.bind_name),
            ..rule
        }
    }
}

pub(super) async fn run(context: &Context, command: BindingRuleCommand) -> CommandResult {
    let client = &context.client;
    let (rule, format) = match command {
        BindingRuleCommand::List(args) => {
            let (rules, _) = client.acl_binding_rules(&QueryOptions::default()).await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&rules)?
            } else {
                table(&rules).render(context.style)
            });
            return Ok(SUCCESS);
        }
        BindingRuleCommand::Delete(args) => {
            client.delete_acl_binding_rule(&args.rule).await?;
            terminal::line(format!("ACL binding rule {} successfully deleted", args.rule));
            return Ok(SUCCESS);
        }
        BindingRuleCommand::Create(CreateArgs { auth_method, settings }) => {
            let format = settings.format.clone();
            let rule = settings.apply(AclBindingRule { auth_method, ..AclBindingRule::default() });
            (client.put_acl_binding_rule(&rule).await?, format)
        }
        BindingRuleCommand::Info(args) => (client.acl_binding_rule(&args.rule).await?, args.format),
        BindingRuleCommand::Update(UpdateArgs { rule, no_merge, settings }) => {
            let stored = client.acl_binding_rule(&rule).await?;
            let format = settings.format.clone();
            let rule = if no_merge { AclBindingRule { id: stored.id, ..AclBindingRule::default() } } else { stored };
            (client.put_acl_binding_rule(&settings.apply(rule)).await?, format)
        }
    };
    terminal::out(if format.is_requested() { format.render(&rule)? } else { detail(&rule) });
    Ok(SUCCESS)
}

fn table(rules: &[AclBindingRule]) -> Table {
    let mut table = Table::new(["ID", "Description", "Auth Method"]);
    for rule in rules {
        table.row([rule.id.as_str(), or_none(&rule.description), &rule.auth_method]);
    }
    table
}

fn detail(rule: &AclBindingRule) -> String {
    let mut pairs = Pairs::new();
    pairs
        .add("ID", &rule.id)
        .add("Description", or_none(&rule.description))
        .add("Auth Method", &rule.auth_method)
        .add("Selector", or_none(&rule.selector))
        .add("Bind Type", &rule.bind_type)
        .add("Bind Name", or_none(&rule.bind_name))
        .add("Create Index", rule.create_index)
        .add("Modify Index", rule.modify_index);
    pairs.render()
}
