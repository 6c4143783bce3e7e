//! `orch acl policy …`.

use std::path::PathBuf;

use clap::Subcommand;
use orch_api::acl::{AclPolicy, JobAcl};
use orch_api::client::QueryOptions;

use crate::commands::spec_file;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, or_none};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum PolicyCommand {
    /// List policies
    List(OutputArgs),
    /// Show a policy with its rules
    Info(PolicyInfoArgs),
    /// Show the policies of the token in use
    #[command(name = "self")]
    Own(OutputArgs),
    /// Create or update a policy
    Apply(PolicyApplyArgs),
    /// Delete a policy
    Delete(PolicyNameArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct OutputArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct PolicyNameArgs {
    /// Name of the policy
    name: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct PolicyInfoArgs {
    /// Name of the policy
    name: String,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct PolicyApplyArgs {
    /// Name of the policy
    name: String,
    /// File with its rules, in HCL or JSON (- for standard input)
    path: PathBuf,
    /// Description of the policy
    #[arg(long, value_name = "text", default_value = "", hide_default_value = true)]
    description: String,
    /// Give the policy to all tasks of this job, without a token; its namespace is that of `-namespace`
    #[arg(long, value_name = "id")]
    job: Option<String>,
    /// Only to tasks of this group of the job
    #[arg(long, value_name = "name", requires = "job")]
    group: Option<String>,
    /// Only to this task of the group
    #[arg(long, value_name = "name", requires = "group")]
    task: Option<String>,
}

pub(super) async fn run(context: &Context, command: PolicyCommand) -> CommandResult {
    let client = &context.client;
    match command {
        PolicyCommand::List(args) => {
            let (policies, _) = client.acl_policies(&QueryOptions::default()).await?;
            let table = || {
                let mut table = Table::new(["Name", "Description"]);
                policies.iter().for_each(|policy| table.row([&policy.name, &policy.description]));
                table.render(context.style)
            };
            terminal::out(if args.format.is_requested() { args.format.render(&policies)? } else { table() });
        }
        PolicyCommand::Info(args) => {
            let policy = client.acl_policy(&args.name).await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&policy)?
            } else {
                detail(context, &policy)
            });
        }
        PolicyCommand::Own(args) => {
            let policies = client.acl_own_policies().await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&policies)?
            } else {
                own(&policies).render(context.style)
            });
        }
        PolicyCommand::Apply(args) => {
            let policy = policy(context, args)?;
            // Any failure but "not found" is also one of the write, which reports it.
            let former = client.acl_policy(&policy.name).await.ok().and_then(|former| former.job_acl);
            client.put_acl_policy(&policy).await?;
            terminal::line(format!("Successfully wrote {:?} ACL policy!", policy.name));
            if let Some(warning) = former.and_then(|former| loss_warning(&former, policy.job_acl.as_ref())) {
                terminal::err(warning);
            }
        }
        PolicyCommand::Delete(args) => {
            client.delete_acl_policy(&args.name).await?;
            terminal::line(format!("Successfully deleted {} policy!", args.name));
        }
    }
    Ok(SUCCESS)
}

fn policy(context: &Context, args: PolicyApplyArgs) -> anyhow::Result<AclPolicy> {
    let source = spec_file::read(&args.path)?;
    let namespace = match context.client.config().namespace.as_str() {
        "" => "default",
        name => name,
    };
    let job_acl = args.job.map(|job_id| JobAcl {
        namespace: namespace.to_owned(),
        job_id,
        group: args.group.unwrap_or_default(),
        task: args.task.unwrap_or_default(),
    });
    let name = args.name;
    let description = args.description;
    Ok(AclPolicy { name, description, rules: source.text().to_owned(), job_acl, ..AclPolicy::default() })
}

/// A warning if tasks that had a policy as `former` do not have it `now`.
fn loss_warning(former: &JobAcl, now: Option<&JobAcl>) -> Option<String> {
    fn parts(scope: &JobAcl) -> [(&'static str, &str); 4] {
        [("namespace", &scope.namespace), ("job", &scope.job_id), ("group", &scope.group), ("task", &scope.task)]
    }
    let covers = |now: &JobAcl| parts(now).iter().zip(parts(former)).all(|(new, old)| new.1.is_empty() || *new == old);
    let named = parts(former).into_iter().filter(|(_, name)| !name.is_empty());
    let named: Vec<_> = named.map(|(kind, name)| format!("{kind} {name:?}")).collect();
    (!now.is_some_and(covers)).then(|| {
        format!(
            "Warning: the policy was attached to {}, and tasks there have lost it. A policy belongs to one job: to give \
             the rules to a second job, apply them under another name.",
            named.join(" > ")
        )
    })
}

fn own(policies: &[AclPolicy]) -> Table {
    let mut table = Table::new(["Name", "Job ID", "Group Name", "Task Name"]);
    for policy in policies {
        let JobAcl { namespace: _, job_id, group, task } = policy.job_acl.clone().unwrap_or_default();
        table.row([policy.name.as_str(), or_none(&job_id), or_none(&group), or_none(&task)]);
    }
    table
}

fn detail(context: &Context, policy: &AclPolicy) -> String {
    let mut pairs = Pairs::new();
    pairs
        .add("Name", &policy.name)
        .add("Description", or_none(&policy.description))
        .add("CreateIndex", policy.create_index)
        .add("ModifyIndex", policy.modify_index);
    let mut text = pairs.render();
    if let Some(JobAcl { namespace, job_id, group, task }) = &policy.job_acl {
        let mut pairs = Pairs::new();
        pairs
            .add("Namespace", namespace)
            .add("JobID", or_none(job_id))
            .add("Group", or_none(group))
            .add("Task", or_none(task));
        text.push_str(&format!("\n{}\n{}", context.style.bold("Associated Workload"), pairs.render()));
    }
    text.push_str(&format!("\n{}\n\n{}\n", context.style.bold("Rules"), policy.rules.trim_end()));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_that_leaves_a_job_names_it() {
        let scope = |job: &str, group: &str| JobAcl {
            namespace: "default".into(),
            job_id: job.into(),
            group: group.into(),
            task: String::new(),
        };
        let former = scope("notes", "web");
        for now in [None, Some(scope("dump", "web")), Some(scope("notes", "db"))] {
            assert!(loss_warning(&former, now.as_ref()).unwrap().contains(r#"job "notes" > group "web","#), "{now:?}");
        }
        for now in [scope("notes", "web"), scope("notes", "")] {
            assert_eq!(loss_warning(&former, Some(&now)), None);
        }
    }
}
