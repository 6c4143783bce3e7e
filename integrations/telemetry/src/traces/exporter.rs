//! Sends spans to a collector in batches.

use std::time::Duration;

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use orch_failure::Backoff;
use orch_http_client::{Endpoint, InvalidSettings, TlsSettings, cause};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::span::Span;
use super::{SINK, TraceSettings, otlp};
use crate::losses::{SinkLog, count_dropped};

const PATH: &str = "/v1/traces";
const MAX_BATCH: usize = 512;

/// Time that the first span of a batch waits for others.
const LINGER: Duration = Duration::from_millis(200);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_RETRY: Duration = Duration::from_millis(500);
const LONGEST_RETRY: Duration = Duration::from_secs(30);
/// The longest pause that a collector can ask for.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);
const MAX_ANSWER_BYTES: usize = 64 << 10;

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
    outages: SinkLog,
    /// Whether the collector has rejected a part of the last batch.
    is_rejecting: bool,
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
        Ok(Self { endpoint, resource, spans, batch: Vec::new(), outages: SinkLog::new(SINK), is_rejecting: false })
    }

    /// Exports until `shutdown`, and then flushes the remaining spans for a moment.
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
            let mut pause = backoff.next_delay();
            let Endpoint { http, url, headers } = &self.endpoint;
            match http.post(url.clone()).headers(headers.clone()).body(body.clone()).send().await {
                Ok(mut response) if response.status().is_success() => {
                    let mut answer = Vec::new();
                    while answer.len() < MAX_ANSWER_BYTES
                        && let Ok(Some(chunk)) = response.chunk().await
                    {
                        answer.extend(chunk);
                    }
                    self.outages.succeeded();
                    return self.count_rejected(&answer);
                }
                Ok(response) => {
                    self.outages.failed(&format_args!("the collector answered {}", response.status()));
                    if !RETRYABLE.contains(&response.status()) {
                        return count_dropped(SINK, self.batch.len());
                    }
                    pause = pause.max(retry_after(response.headers()).unwrap_or_default());
                }
                Err(error) => self.outages.failed(&cause(&error)),
            }
            sleep(pause).await;
        }
    }

    /// OTLP forbids sending rejected spans again.
    fn count_rejected(&mut self, answer: &[u8]) {
        let rejected = rejected_spans(answer);
        let was_rejecting = std::mem::replace(&mut self.is_rejecting, rejected.is_some());
        let Some((spans, error)) = rejected else { return };
        count_dropped(SINK, spans.min(self.batch.len()));
        if !was_rejecting {
            tracing::warn!(sink = SINK, spans, ?error, "collector rejects spans");
        }
    }
}

/// The number of spans that a successful answer rejects, and the collector's reason.
fn rejected_spans(answer: &[u8]) -> Option<(usize, String)> {
    let answer: Value = serde_json::from_slice(answer).ok()?;
    let partial = &answer["partialSuccess"];
    // The JSON of Protobuf has a 64-bit integer as a string or as a number.
    let spans = partial["rejectedSpans"].to_string().trim_matches('"').parse().ok().filter(|spans| *spans > 0)?;
    Some((spans, partial["errorMessage"].as_str().unwrap_or_default().to_owned()))
}

/// The pause that a collector asks for in seconds.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds).min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successful_answer_may_reject_spans() {
        for (count, expected) in [("\"2\"", Some(2)), ("2", Some(2)), ("0", None)] {
            let answer = format!(r#"{{"partialSuccess": {{"rejectedSpans": {count}, "errorMessage": "old"}}}}"#);
            assert_eq!(rejected_spans(answer.as_bytes()), expected.map(|spans| (spans, "old".to_owned())));
        }
        assert_eq!([rejected_spans(b""), rejected_spans(br#"{"partialSuccess": {}}"#)], [None, None]);
    }

    #[test]
    fn a_collector_chooses_the_pause_up_to_a_limit() {
        for (value, seconds) in [("60", Some(60)), ("99999", Some(300)), ("soon", None)] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(value))]);
            assert_eq!(retry_after(&headers), seconds.map(Duration::from_secs));
        }
    }
}
