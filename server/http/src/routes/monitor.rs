//! Following the log of an agent: this one, a node's, or another server's.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use orch_api::{Blob, StreamFrame};
use tracing::level_filters::LevelFilter;

use super::files::{frames_response, plain_response};
use super::forward::{Answerer, for_agent};
use crate::call::Call;
use crate::error::{Error, Kind};
use crate::local::FrameStream;
use crate::monitor::MonitorOptions;
use crate::params::Params;
use crate::route::{Access, Level, Route, flag, text};
use crate::{Response, limits};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/agent/monitor", Access::Agent(Level::Read), "Follow the log of an agent", monitor)
            .of_every_agent()
            .params(&[
                text("log_level", "`trace`, `debug`, `info`, `warn` or `error`; default: `info`"),
                flag("log_json", "Write each message as a JSON object"),
                flag("log_include_location", "Add the source file and line to each message"),
                flag("plain", "Send the lines themselves, not frames"),
                text("node_id", "ID of a node; default: this agent"),
                text("server_id", "ID or name of a server, or `leader`; default: this agent"),
            ])
            .answers::<StreamFrame>(),
    ]
}

async fn monitor(mut call: Call) -> Result<Response, Error> {
    let options = options(&call.params)?;
    let is_plain = call.params.flag("plain")?.unwrap_or(false);
    if is_plain {
        ask_for_frames(&mut call)?;
    }
    match for_agent(call).await? {
        Answerer::Here(call) => {
            let frames = follow(&call, options)?;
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
    let permit = Arc::clone(&call.monitors).try_acquire_owned().map_err(|_| {
        Error::new(Kind::TooMany, format!("this agent has {} monitors already: retry later", limits::MONITORS))
    })?;
    let frames = stream::unfold((log.monitor(options), permit), |(mut monitor, permit)| async move {
        let data = Blob(Bytes::from(monitor.next_lines().await));
        Some((Ok(StreamFrame { data, file_event: "log".into(), ..StreamFrame::default() }), (monitor, permit)))
    });
    Ok(frames.boxed())
}
