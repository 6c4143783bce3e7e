//! Sends spans to a collector in batches.

use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, StatusCode};
use orch_failure::Backoff;
use orch_http_client::{Endpoint, InvalidSettings, TlsSettings, cause};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::span::Span;
use super::{SINK, TraceSettings, otlp};
use crate::losses::{OutageLog, count_dropped};

const PATH: &str = "/v1/traces";
const MAX_BATCH: usize = 512;

/// Time that the first span of a batch waits for others.
const LINGER: Duration = Duration::from_millis(200);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_RETRY: Duration = Duration::from_millis(500);
const LONGEST_RETRY: Duration = Duration::from_secs(30);

/// Time that a stopping agent gives to its last spans.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The statuses after which OTLP permits another attempt.
const RETRYABLE: [StatusCode; 4] = [
    StatusCode::TOO_MANY_REQUESTS,
    StatusCode::BAD_GATEWAY,
    StatusCode::SERVICE_UNAVAILABLE,
    StatusCode::GATEWAY_TIMEOUT,
];

#[derive(Debug)]
pub struct Exporter {
    endpoint: Endpoint,
    resource: Vec<(&'static str, String)>,
    spans: mpsc::Receiver<Span>,
    /// The spans that are being sent.
    batch: Vec<Span>,
    outages: OutageLog,
}

impl Exporter {
    pub(super) fn new(
        settings: &TraceSettings,
        resource: Vec<(&'static str, String)>,
        spans: mpsc::Receiver<Span>,
    ) -> Result<Self, InvalidSettings> {
        let base = settings.endpoint.trim_end_matches('/');
        let url = format!("{}{PATH}", base.strip_suffix(PATH).unwrap_or(base));
        let tls = TlsSettings { ca_file: settings.ca_file.clone(), ..TlsSettings::default() };
        let mut endpoint = orch_http_client::connect(&url, &tls, REQUEST_TIMEOUT)?;
        for (name, value) in &settings.headers {
            let (Ok(header), Ok(mut value)) = (HeaderName::try_from(name), HeaderValue::try_from(value.reveal()))
            else {
                return Err(InvalidSettings(format!("{name:?} is not a valid header")));
            };
            value.set_sensitive(true);
            endpoint.headers.insert(header, value);
        }
        endpoint.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok(Self { endpoint, resource, spans, batch: Vec::new(), outages: OutageLog::new(SINK) })
    }

    /// Exports until `shutdown`, and then for a moment what is left.
    pub async fn run(mut self, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(self.export()).await;
        self.spans.close();
        let _unfinished = timeout(FLUSH_TIMEOUT, self.export()).await;
    }

    /// Ends when the queue is closed and empty. Cancel-safe, but a batch may then arrive twice.
    async fn export(&mut self) {
        while !self.batch.is_empty() || self.spans.recv_many(&mut self.batch, MAX_BATCH).await > 0 {
            if self.batch.len() < MAX_BATCH && !self.spans.is_closed() {
                sleep(LINGER).await;
                let room = MAX_BATCH - self.batch.len();
                self.batch.extend(std::iter::from_fn(|| self.spans.try_recv().ok()).take(room));
            }
            self.send_batch().await;
            self.batch.clear();
        }
    }

    /// Retries until the collector accepts or rejects the batch. Meanwhile the queue fills up.
    async fn send_batch(&mut self) {
        let body = otlp::encode(&self.resource, &self.batch);
        let mut backoff = Backoff::new(FIRST_RETRY, LONGEST_RETRY);
        loop {
            let Endpoint { http, url, headers } = &self.endpoint;
            match http.post(url.clone()).headers(headers.clone()).body(body.clone()).send().await {
                Ok(response) if response.status().is_success() => return self.outages.succeeded(),
                Ok(response) => {
                    self.outages.failed(&format_args!("the collector answered {}", response.status()));
                    if !RETRYABLE.contains(&response.status()) {
                        return count_dropped(SINK, self.batch.len());
                    }
                }
                Err(error) => self.outages.failed(&cause(&error)),
            }
            sleep(backoff.next_delay()).await;
        }
    }
}
