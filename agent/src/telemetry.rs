//! Joins the metrics of all parts for the API and the sinks, and exports traces.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use orch_http::AccessMode;
use orch_http::{ControlPlane, RenderMetrics};
use orch_server::control_plane::JobSummaries;
use orch_telemetry::Readings;
use orch_telemetry::push::Pusher;
use orch_telemetry::traces::Tracer;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::VERSION;
use crate::edition::ServerMetrics;

/// Interval at which the recorder of metrics drops old samples.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Telemetry {
    recorded: PrometheusHandle,
    /// `None` once it has been started.
    pusher: Option<Pusher>,
    tasks: JoinSet<()>,
    shutdown: CancellationToken,
}

/// The parts of an agent that have gauges.
#[derive(Clone)]
pub(super) struct MetricSources {
    pub(super) server: Option<(ServerMetrics, Arc<dyn ControlPlane>)>,
    pub(super) client: Option<orch_client::Handle>,
}

impl MetricSources {
    fn read(&self, summaries: JobSummaries) -> Readings {
        let mut readings = self.client.as_ref().map(orch_client::Handle::readings).unwrap_or_default();
        if let Some((read, _)) = &self.server {
            read(summaries, &mut readings);
        }
        crate::runtime_metrics::read(&mut readings);
        readings
    }
}

impl Telemetry {
    /// Installs the recorder of metrics and the tracer. Call it before any part starts.
    pub(super) fn install(config: &orch_config::Agent) -> anyhow::Result<Self> {
        let settings = &config.telemetry;
        let mut builder = PrometheusBuilder::new();
        if !config.http.prometheus {
            // JSON has no quantiles, whose sketches take megabytes. These bounds double from a microsecond to 18 hours.
            let bounds: Vec<f64> = (-20..=16).map(|exponent| 2_f64.powi(exponent)).collect();
            builder = builder.set_buckets(&bounds).context("cannot set the buckets of histograms")?;
        }
        if let Some(host) = &settings.host {
            builder = builder.add_global_label("host", host);
        }
        let recorder = builder.build_recorder();
        let recorded = recorder.handle();
        let (pusher, is_installed) = match settings.push.clone() {
            Some(push) => {
                let (pusher, recorder) = Pusher::new(push, settings.host.clone(), Box::new(recorder));
                (Some(pusher), metrics::set_global_recorder(recorder).is_ok())
            }
            None => (None, metrics::set_global_recorder(recorder).is_ok()),
        };
        is_installed.then_some(()).ok_or_else(|| anyhow!("cannot install the recorder of metrics twice"))?;
        crate::metrics::describe();
        let mut telemetry = Self { recorded, pusher, tasks: JoinSet::new(), shutdown: CancellationToken::new() };
        if let Some(traces) = &settings.traces {
            let (tracer, exporter) = Tracer::new(traces, resource(config)).context("cannot use `telemetry.traces`")?;
            tracer.install();
            telemetry.tasks.spawn(exporter.run(telemetry.shutdown.clone()));
        }
        Ok(telemetry)
    }

    /// Begins to push to the sinks. Returns the function that renders the metrics for the API.
    pub(super) fn start(&mut self, config: &orch_config::Agent, sources: MetricSources) -> RenderMetrics {
        let settings = &config.telemetry;
        let summaries =
            if settings.summarises_dispatched { JobSummaries::All } else { JobSummaries::WithoutDispatched };
        if let Some(pusher) = self.pusher.take() {
            let sources = sources.clone();
            self.spawn(pusher.run(Box::new(move || sources.read(summaries))));
        }
        self.spawn(run_upkeep(self.recorded.clone()));
        let recorded = self.recorded.clone();
        let host = settings.host.clone();
        let is_scraped = config.http.prometheus;
        let may_name_jobs = settings.names_jobs;
        // A dev agent serves metrics by default, for its own user.
        let names_jobs_up_to = if config.dev { AccessMode::Private } else { AccessMode::Open };
        Arc::new(move || {
            // The route needs no token, so a cluster that asks for one names its jobs only if the operator has said so.
            let is_public =
                sources.server.as_ref().is_some_and(|(_, control)| control.access_mode() <= names_jobs_up_to);
            let shows_jobs = is_scraped && (may_name_jobs || is_public);
            // First, because it also records samples.
            let readings = sources.read(if shows_jobs { summaries } else { JobSummaries::None });
            recorded.render()
                + &orch_telemetry::TRAFFIC.to_prometheus(host.as_deref())
                + &readings.to_prometheus(host.as_deref())
        })
    }

    fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        let shutdown = self.shutdown.clone();
        self.tasks.spawn(async move { shutdown.run_until_cancelled(work).await.unwrap_or_default() });
    }

    /// Waits at most a second for the last spans.
    pub(super) async fn stop(mut self) {
        self.shutdown.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

/// The attributes by which a collector knows this agent.
fn resource(config: &orch_config::Agent) -> Vec<(&'static str, String)> {
    vec![
        ("service.name", "orch".to_owned()),
        ("service.version", VERSION.to_owned()),
        ("service.instance.id", config.name.clone()),
        ("orch.region", config.region.clone()),
        ("orch.datacenter", config.datacenter.clone()),
    ]
}

async fn run_upkeep(recorded: PrometheusHandle) {
    let mut ticks = tokio::time::interval(UPKEEP_INTERVAL);
    loop {
        ticks.tick().await;
        recorded.run_upkeep();
    }
}
