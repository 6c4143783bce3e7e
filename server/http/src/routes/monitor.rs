//! Following and exporting the log of an agent: this one, a node's, or another server's.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future, stream};
use orch_api::{Blob, StreamFrame};
use orch_model::Nanos;
use tokio::io::AsyncReadExt as _;
use tokio::sync::OwnedSemaphorePermit;
use tracing::level_filters::LevelFilter;

use super::files::{frames_response, plain_response};
use crate::agent::diagnostics::PastLog;
use crate::agent::monitor::MonitorOptions;
use crate::call::Call;
use crate::error::{Error, Kind};
use crate::forward::{AGENT, Answerer, for_agent};
use crate::local::FrameStream;
use crate::protocol::params::Params;
use crate::route::{Access, Level, Param, Route, flag, text};
use crate::{Response, limits};

const PLAIN: Param = flag("plain", "Send the lines themselves, not frames");
const DEFAULT_JOURNAL_AGE: Duration = Duration::from_hours(72);
/// Bytes of a past log in one frame.
const CHUNK: usize = 32 * 1024;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/agent/monitor", Access::Agent(Level::Read), "Follow the log of an agent", monitor)
            .of_every_agent()
            .params(&[
                text("log_level", "`trace`, `debug`, `info`, `warn` or `error`; default: `info`"),
                flag("log_json", "Write each message as a JSON object"),
                flag("log_include_location", "Add the source file and line to each message"),
                PLAIN,
            ])
            .params(&AGENT)
            .answers::<StreamFrame>(),
        Route::get("/v1/agent/monitor/export", Access::Agent(Level::Read), "Read the past log of an agent", export)
            .of_every_agent()
            .params(&[
                flag("on_disk", "Read the agent's `log_file`"),
                text(
                    "service_name",
                    "Read the journal of this systemd service, which has `orch` or `nomad` in its name",
                ),
                text("logs_since", "Age of the journal's oldest message; default: `72h`"),
                flag("follow", "Continue with new messages of the journal"),
                PLAIN,
            ])
            .params(&AGENT)
            .answers::<StreamFrame>(),
    ]
}

async fn monitor(call: Call) -> Result<Response, Error> {
    let options = options(&call.params)?;
    respond(call, move |call| future::ready(follow(&call, options)).boxed()).await
}

async fn export(call: Call) -> Result<Response, Error> {
    let log = past_log(&call.params)?;
    respond(call, move |call| read_past(call, log).boxed()).await
}

/// Answers with the frames that `open` gives on the agent that the request names.
async fn respond(
    mut call: Call,
    open: impl FnOnce(Call) -> BoxFuture<'static, Result<FrameStream, Error>>,
) -> Result<Response, Error> {
    let is_plain = call.params.flag("plain")?.unwrap_or(false);
    if is_plain {
        ask_for_frames(&mut call)?;
    }
    match for_agent(call).await? {
        Answerer::Here(call) => {
            let frames = open(call).await?;
            Ok(if is_plain { plain_response(frames) } else { frames_response(frames) })
        }
        Answerer::Forwarded(response) if is_plain && response.status().is_success() => {
            Ok(plain_response(frames_of(response)))
        }
        Answerer::Forwarded(response) => Ok(response),
    }
}

fn options(params: &Params) -> Result<MonitorOptions, Error> {
    let given = params.get("log_level");
    let level = match given.trim().to_ascii_lowercase().as_str() {
        "trace" => LevelFilter::TRACE,
        "debug" => LevelFilter::DEBUG,
        "" | "info" => LevelFilter::INFO,
        "warn" => LevelFilter::WARN,
        "error" => LevelFilter::ERROR,
        "off" => LevelFilter::OFF,
        _ => return Err(Error::invalid(format!("Unknown log level: {given}: use trace, debug, info, warn or error"))),
    };
    Ok(MonitorOptions {
        level,
        as_json: params.flag("log_json")?.unwrap_or(false),
        with_location: params.flag("log_include_location")?.unwrap_or(false),
    })
}

fn past_log(params: &Params) -> Result<PastLog, Error> {
    let unit = match (params.flag("on_disk")?.unwrap_or(false), params.get("service_name")) {
        (true, "") => return Ok(PastLog::File),
        (true, _) => return Err(Error::invalid("Cannot export the log file and the journal at once")),
        (false, "") => return Err(Error::invalid("Either -service-name or -on-disk must be set")),
        (false, unit) => unit,
    };
    // journalctl accepts patterns, which would also match the logs of other services.
    let is_name = unit.len() <= 255 && unit.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@:".contains(c));
    if !is_name || !(unit.contains("orch") || unit.contains("nomad")) {
        return Err(Error::invalid("service_name must be the name of a systemd service, with orch or nomad in it"));
    }
    let since = match params.get("logs_since") {
        "" => Some(DEFAULT_JOURNAL_AGE),
        text => text.parse::<Nanos>().ok().and_then(|age| u64::try_from(age.0).ok()).map(Duration::from_nanos),
    };
    let since = since.ok_or_else(|| Error::invalid("logs_since must be a duration such as 2h"))?;
    Ok(PastLog::Journal { unit: unit.to_owned(), since, follow: params.flag("follow")?.unwrap_or(false) })
}

/// Changes the request to ask for frames if it is forwarded.
///
/// A tunnel notices that its reader has left only when it writes. Without the heartbeats of frames, an agent with a
/// quiet log would keep the monitor forever.
fn ask_for_frames(call: &mut Call) -> Result<(), Error> {
    let uri = call.request_mut().uri_mut();
    // The first value of a parameter counts.
    let changed = format!("{}?plain=false&{}", uri.path(), uri.query().unwrap_or_default());
    *uri = changed.parse().map_err(|error| Error::invalid(format!("cannot use the request's query: {error}")))?;
    Ok(())
}

/// Decodes the frames that another agent sends, without its heartbeats.
fn frames_of(response: Response) -> FrameStream {
    let chunks = response.into_body().into_data_stream();
    let frames = stream::try_unfold((chunks, BytesMut::new()), |(mut chunks, mut unread)| async move {
        let broken = |reason: String| Error::new(Kind::Unavailable, format!("the log of the other agent {reason}"));
        loop {
            // These frames have neither nested objects nor braces in strings.
            if let Some(last) = unread.iter().position(|byte| *byte == b'}') {
                let frame = serde_json::from_slice::<StreamFrame>(&unread.split_to(last + 1));
                let frame = frame.map_err(|error| broken(format!("is malformed: {error}")))?;
                return Ok(Some((frame, (chunks, unread))));
            }
            match chunks.next().await {
                Some(Ok(_)) if unread.len() > limits::MONITOR_FRAME_BYTES => {
                    return Err(broken("has a frame that is too long".into()));
                }
                Some(Ok(chunk)) => unread.extend_from_slice(&chunk),
                Some(Err(error)) => return Err(broken(format!("broke off: {error}"))),
                None => return Ok(None),
            }
        }
    });
    frames.try_filter(|frame| future::ready(!frame.is_heartbeat())).boxed()
}

/// The log of this agent.
fn follow(call: &Call, options: MonitorOptions) -> Result<FrameStream, Error> {
    let log = call.agent.log.as_ref().ok_or_else(|| Error::new(Kind::NotImplemented, "this agent has no log"))?;
    let permit = monitor_permit(call)?;
    let frames = stream::unfold((log.monitor(options), permit), |(mut monitor, permit)| async move {
        Some((Ok(frame(monitor.next_lines().await.into())), (monitor, permit)))
    });
    Ok(frames.boxed())
}

async fn read_past(call: Call, log: PastLog) -> Result<FrameStream, Error> {
    let failed = |error: io::Error| {
        let kind = if error.kind() == io::ErrorKind::NotFound { Kind::Invalid } else { Kind::Internal };
        Error::new(kind, format!("cannot read the log: {error}"))
    };
    let permit = monitor_permit(&call)?;
    let reader = call.agent.diagnostics()?.past_log(log).await.map_err(failed)?;
    let frames = stream::try_unfold((reader, permit), move |(mut reader, permit)| async move {
        let mut chunk = BytesMut::with_capacity(CHUNK);
        let read = reader.lines.read_buf(&mut chunk).await.map_err(failed)?;
        Ok((read > 0).then(|| (frame(chunk.freeze()), (reader, permit))))
    });
    Ok(frames.boxed())
}

fn monitor_permit(call: &Call) -> Result<OwnedSemaphorePermit, Error> {
    Arc::clone(&call.monitors).try_acquire_owned().map_err(|_| {
        Error::new(Kind::TooMany, format!("this agent has {} monitors already: retry later", limits::MONITORS))
    })
}

fn frame(lines: Bytes) -> StreamFrame {
    StreamFrame { data: Blob(lines), file_event: "log".into(), ..StreamFrame::default() }
}
