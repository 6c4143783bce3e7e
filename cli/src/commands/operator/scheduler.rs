//! `orch operator scheduler …`.

use anyhow::bail;
use clap::Subcommand;
use orch_api::operator::SchedulerConfiguration;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum SchedulerCommand {
    /// Show the scheduler configuration
    GetConfig {
        #[command(flatten)]
        format: DataFormat,
    },
    /// Change the scheduler configuration
    SetConfig(SchedulerSetConfigArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct SchedulerSetConfigArgs {
    /// Placement algorithm: binpack or spread
    #[arg(long, value_name = "name")]
    scheduler_algorithm: Option<String>,
    /// Reject the registration of jobs
    #[arg(long, value_name = "bool", require_equals = true, num_args = 0..=1, default_missing_value = "true", hide_possible_values = true)]
    reject_job_registration: Option<bool>,
    /// Pause the processing of evaluations
    #[arg(long, value_name = "bool", require_equals = true, num_args = 0..=1, default_missing_value = "true", hide_possible_values = true)]
    pause_eval_broker: Option<bool>,
    /// Let tasks use more memory than they reserve, up to memory_max
    #[arg(long, value_name = "bool", require_equals = true, num_args = 0..=1, default_missing_value = "true", hide_possible_values = true)]
    memory_oversubscription: Option<bool>,
    /// Let system jobs evict allocations of jobs with a lower priority
    #[arg(long, value_name = "bool", require_equals = true, num_args = 0..=1, default_missing_value = "true", hide_possible_values = true)]
    preempt_system_scheduler: Option<bool>,
    /// Let sysbatch jobs evict allocations of jobs with a lower priority
    #[arg(long, value_name = "bool", require_equals = true, num_args = 0..=1, default_missing_value = "true", hide_possible_values = true)]
    preempt_sysbatch_scheduler: Option<bool>,
    /// Let batch jobs evict allocations of jobs with a lower priority
    #[arg(long, value_name = "bool", require_equals = true, num_args = 0..=1, default_missing_value = "true", hide_possible_values = true)]
    preempt_batch_scheduler: Option<bool>,
    /// Let service jobs evict allocations of jobs with a lower priority
    #[arg(long, value_name = "bool", require_equals = true, num_args = 0..=1, default_missing_value = "true", hide_possible_values = true)]
    preempt_service_scheduler: Option<bool>,
    /// Fail unless the current configuration has this modify index
    #[arg(long, value_name = "index")]
    check_index: Option<u64>,
}

pub(super) async fn run(context: &Context, command: SchedulerCommand) -> CommandResult {
    match command {
        SchedulerCommand::GetConfig { format } => {
            let response = context.client.scheduler_configuration().await?;
            if format.is_requested() {
                terminal::out(format.render(&response)?);
            } else {
                terminal::out(config_pairs(&response.scheduler_config).render());
            }
        }
        SchedulerCommand::SetConfig(args) => {
            let current = context.client.scheduler_configuration().await?.scheduler_config;
            let mut new = current.clone();
            if let Some(algorithm) = args.scheduler_algorithm {
                new.scheduler_algorithm = algorithm;
            }
            let preemption = &mut new.preemption_config;
            for (setting, wanted) in [
                (&mut new.reject_job_registration, args.reject_job_registration),
                (&mut new.pause_eval_broker, args.pause_eval_broker),
                (&mut new.memory_oversubscription_enabled, args.memory_oversubscription),
                (&mut preemption.system_scheduler_enabled, args.preempt_system_scheduler),
                (&mut preemption.sys_batch_scheduler_enabled, args.preempt_sysbatch_scheduler),
                (&mut preemption.batch_scheduler_enabled, args.preempt_batch_scheduler),
                (&mut preemption.service_scheduler_enabled, args.preempt_service_scheduler),
            ] {
                *setting = wanted.unwrap_or(*setting);
            }
            // Detects concurrent changes since the read above.
            let expected = args.check_index.unwrap_or(current.modify_index);
            let response = context.client.set_scheduler_configuration(&new, Some(expected)).await?;
            if !response.updated {
                bail!("Scheduler configuration could not be atomically updated, please try again");
            }
            terminal::line("Scheduler configuration updated!");
        }
    }
    Ok(SUCCESS)
}

fn config_pairs(config: &SchedulerConfiguration) -> Pairs {
    let preemption = &config.preemption_config;
    let mut pairs = Pairs::new();
    pairs
        .add("Scheduler Algorithm", &config.scheduler_algorithm)
        .add("Memory Oversubscription", config.memory_oversubscription_enabled)
        .add("Reject Job Registration", config.reject_job_registration)
        .add("Pause Eval Broker", config.pause_eval_broker)
        .add("Preemption System Scheduler", preemption.system_scheduler_enabled)
        .add("Preemption Service Scheduler", preemption.service_scheduler_enabled)
        .add("Preemption Batch Scheduler", preemption.batch_scheduler_enabled)
        .add("Preemption SysBatch Scheduler", preemption.sys_batch_scheduler_enabled)
        .add("Modify Index", config.modify_index);
    pairs
}
