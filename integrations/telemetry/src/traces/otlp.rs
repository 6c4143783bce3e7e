//! The JSON encoding of OTLP: IDs are hexadecimal, 64-bit numbers are strings, and enums are numbers.

use orch_model::Timestamp;
use serde_json::{Value, json};

use super::span::{Span, SpanContext, SpanKind};

const STATUS_ERROR: u8 = 2;

/// The body of an `ExportTraceServiceRequest`.
pub(super) fn encode(resource: &[(&'static str, String)], spans: &[Span]) -> String {
    let scope = json!({ "scope": { "name": "orch" }, "spans": spans.iter().map(span).collect::<Value>() });
    json!({ "resourceSpans": [{ "resource": { "attributes": attributes(resource) }, "scopeSpans": [scope] }] })
        .to_string()
}

fn span(span: &Span) -> Value {
    let mut encoded = ids(span.context);
    encoded["name"] = span.name.as_str().into();
    encoded["kind"] = match span.kind {
        SpanKind::Internal => 1.into(),
        SpanKind::Server => 2.into(),
    };
    encoded["startTimeUnixNano"] = time(span.start);
    encoded["endTimeUnixNano"] = time(span.end);
    encoded["attributes"] = attributes(&span.attributes);
    if let Some(parent) = span.parent {
        encoded["parentSpanId"] = ids(parent)["spanId"].take();
    }
    if let Some(link) = span.link {
        encoded["links"] = json!([ids(link)]);
    }
    if !span.events.is_empty() {
        encoded["events"] =
            span.events.iter().map(|(at, name)| json!({ "timeUnixNano": time(*at), "name": name })).collect();
    }
    if let Some(message) = &span.error {
        encoded["status"] = json!({ "code": STATUS_ERROR, "message": message });
    }
    encoded
}

fn ids(SpanContext { trace, span }: SpanContext) -> Value {
    json!({ "traceId": format!("{trace:032x}"), "spanId": format!("{span:016x}") })
}

fn time(time: Timestamp) -> Value {
    time.0.max(0).to_string().into()
}

fn attributes(pairs: &[(&'static str, String)]) -> Value {
    pairs.iter().map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } })).collect()
}
