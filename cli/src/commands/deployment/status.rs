//! `orch deployment status`.

use std::time::Duration;

use anyhow::bail;
use orch_api::client::QueryOptions;
use orch_model::Nanos;

use super::list;
use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Verbose};
use crate::views::{allocations, deployments};
use crate::{monitor, resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct DeploymentStatusArgs {
    /// ID of the deployment, or a unique prefix of it; lists all deployments if omitted
    deployment: Option<String>,
    /// Monitor the deployment until it ends; exits with 1 unless it succeeds
    #[arg(long, conflicts_with = "DataFormat")]
    monitor: bool,
    /// With -monitor: refresh interval while nothing changes
    #[arg(long, value_name = "duration", default_value = "2s", value_parser = parse_wait)]
    wait: Duration,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
    #[command(flatten)]
    ui: UiFlag,
}

fn parse_wait(text: &str) -> anyhow::Result<Duration> {
    let nanos: Nanos = text.parse()?;
    if nanos < Nanos::from_millis(1) {
        bail!("{text} is too short: use a longer time, such as 2s");
    }
    Ok(nanos.to_std())
}

impl DeploymentStatusArgs {
    /// The arguments for one deployment, with the defaults of the other options.
    pub(crate) fn of(deployment: &str, verbose: Verbose, ui: UiFlag) -> Self {
        Self {
            deployment: Some(deployment.to_owned()),
            monitor: false,
            wait: monitor::WAIT,
            format: DataFormat::default(),
            ui,
            verbose,
        }
    }
}

pub(crate) async fn run(context: &Context, args: DeploymentStatusArgs) -> CommandResult {
    let Some(given) = &args.deployment else {
        if args.monitor {
            bail!("-monitor needs the ID of a deployment");
        }
        args.ui.open(context, Page::Jobs);
        return list::show(context, &QueryOptions::default(), &args.format, args.verbose).await;
    };
    let found = resolve::deployment(context, given).await?;
    let context = context.in_namespace(&found.namespace);
    args.ui.open(&context, Page::Deployments(&found.job_id));
    if args.monitor {
        return monitor::deployment(&context, &found.id, args.wait, args.verbose).await;
    }
    let (deployment, _) = context.client.deployment(&found.id, &QueryOptions::default()).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&deployment)?);
        return Ok(SUCCESS);
    }
    terminal::out(deployments::detail(&deployment, args.verbose, context.style));
    if let Some(problem) = monitor::Problem::of_deployment(&context, &deployment, None).await {
        terminal::out(format!("\n{}", problem.render(context.style)));
    }
    if args.verbose.on {
        let (allocs, _) = context.client.deployment_allocations(&found.id, &QueryOptions::default()).await?;
        if !allocs.is_empty() {
            let table = allocations::table(allocs, args.verbose).render(context.style);
            terminal::out(format!("\n{}\n{table}", context.style.bold("Allocations")));
        }
    }
    Ok(SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_must_be_a_positive_duration() {
        assert_eq!(parse_wait("1m30s").unwrap(), Duration::from_secs(90));
        for wrong in ["0s", "-2s", "2 parsecs"] {
            assert!(parse_wait(wrong).is_err(), "{wrong}");
        }
    }
}
