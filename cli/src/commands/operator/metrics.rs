//! `orch operator metrics`.

use anyhow::Context as _;
use clap::ValueEnum;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::DataFormat;
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct OperatorMetricsArgs {
    /// Output format
    #[arg(long, value_name = "format", value_enum, default_value_t = MetricsFormat::Json, conflicts_with = "DataFormat")]
    format: MetricsFormat,
    /// Print indented JSON
    #[arg(long)]
    pretty: bool,
    #[command(flatten)]
    output: DataFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum MetricsFormat {
    Json,
    Prometheus,
}

pub(super) async fn run(context: &Context, args: OperatorMetricsArgs) -> CommandResult {
    match args.format {
        MetricsFormat::Prometheus => terminal::raw(context.client.metrics_text().await?.0),
        MetricsFormat::Json => {
            let metrics = context.client.metrics().await?;
            if args.pretty || args.output.is_requested() {
                terminal::out(args.output.render(&metrics)?);
            } else {
                terminal::line(serde_json::to_string(&metrics).context("cannot write the metrics as JSON")?);
            }
        }
    }
    Ok(SUCCESS)
}
