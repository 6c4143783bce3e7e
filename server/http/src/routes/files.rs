//! Files and logs of allocations.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use http::{HeaderValue, header};
use orch_api::{FileInfo, StreamFrame};
use orch_model::AllocId;

use crate::call::Call;
use crate::error::Error;
use crate::forward::{Routed, for_alloc};
use crate::local::{ByteStream, FrameStream, LocalNode, LogKind, LogRequest, Origin, Position};
use crate::protocol::params::Params;
use crate::route::{Access, Capability, Param, Route, flag, number, text};
use crate::{Body, Response, limits};

pub(crate) fn routes() -> Vec<Route> {
    const READ_FS: Access = Access::alloc(&[Capability::ReadFs]);
    const READ_LOGS: Access = Access::alloc(&[Capability::ReadLogs, Capability::ReadFs]);
    const PATH: Param = text("path", "Path in the allocation's directory");
    const POSITION: [Param; 2] =
        [text("origin", "`start` (default) or `end`: where `offset` counts from"), number("offset", "Bytes to skip")];
    vec![
        Route::get("/v1/client/fs/ls/{alloc_id}", READ_FS, "List a directory of an allocation", |call, alloc| {
            files(call, alloc, |params| Ok(FileRequest::List { path: path_or_root(params) }))
        })
        .of_every_agent()
        .params(&[PATH])
        .answers::<Vec<FileInfo>>(),
        Route::get("/v1/client/fs/stat/{alloc_id}", READ_FS, "Read the attributes of a file", |call, alloc| {
            files(call, alloc, |params| Ok(FileRequest::Stat { path: path_or_root(params) }))
        })
        .of_every_agent()
        .params(&[PATH])
        .answers::<FileInfo>(),
        Route::get("/v1/client/fs/cat/{alloc_id}", READ_FS, "Read a file", |call, alloc| {
            files(call, alloc, |params| Ok(FileRequest::Read { path: file_name(params)?, offset: 0, limit: None }))
        })
        .of_every_agent()
        .params(&[PATH]),
        Route::get("/v1/client/fs/readat/{alloc_id}", READ_FS, "Read a part of a file", |call, alloc| {
            files(call, alloc, read_part)
        })
        .of_every_agent()
        .params(&[PATH, number("offset", "Bytes to skip"), number("limit", "Bytes to read; default: all")]),
        Route::get("/v1/client/fs/stream/{alloc_id}", READ_FS, "Follow a file, as frames", |call, alloc| {
            files(call, alloc, stream_of)
        })
        .of_every_agent()
        .params(&[PATH, flag("follow", "Wait for more at the end; default: true")])
        .params(&POSITION)
        .answers::<StreamFrame>(),
        Route::get("/v1/client/fs/logs/{alloc_id}", READ_LOGS, "Read or follow the output of a task", |call, alloc| {
            files(call, alloc, logs_of)
        })
        .of_every_agent()
        .params(&[
            text("task", "Name of the task"),
            text("type", "`stdout` or `stderr`"),
            flag("follow", "Wait for more at the end"),
            flag("plain", "Answer with the output itself instead of frames"),
        ])
        .params(&POSITION)
        .answers::<StreamFrame>(),
    ]
}

/// Serves a request for files of an allocation; `parse` reads its parameters.
async fn files(
    call: Call,
    alloc: String,
    parse: impl FnOnce(&Params) -> Result<FileRequest, Error>,
) -> Result<Response, Error> {
    let request = parse(&call.params)?;
    let alloc: AllocId = alloc.parse().map_err(|_| Error::invalid("must provide a valid alloc id"))?;
    match for_alloc(call, alloc).await? {
        Routed::Local(local, call) => request.answer(&call, &local, alloc).await,
        Routed::Forwarded(response) => Ok(response),
    }
}

/// A request for files of an allocation.
enum FileRequest {
    List { path: String },
    Stat { path: String },
    Read { path: String, offset: u64, limit: Option<u64> },
    Stream { path: String, from: Position, follow: bool },
    Logs { request: LogRequest, plain: bool },
}

impl FileRequest {
    async fn answer(self, call: &Call, local: &Arc<dyn LocalNode>, alloc: AllocId) -> Result<Response, Error> {
        match self {
            Self::List { path } => call.answer(&local.list(alloc, &path).await?),
            Self::Stat { path } => call.answer(&local.stat(alloc, &path).await?),
            Self::Read { path, offset, limit } => bytes_response(local.read(alloc, &path, offset, limit).await?).await,
            Self::Stream { path, from, follow } => {
                Ok(frames_response(local.stream(alloc, &path, from, follow).await.map_err(Error::about_stream)?))
            }
            Self::Logs { request, plain: false } => Ok(frames_response(local.logs(alloc, request).await?)),
            Self::Logs { request, plain: true } => Ok(plain_response(local.logs(alloc, request).await?)),
        }
    }
}

fn read_part(params: &Params) -> Result<FileRequest, Error> {
    Ok(FileRequest::Read {
        path: file_name(params)?,
        offset: params.number("offset")?.ok_or_else(|| Error::invalid("must provide an offset"))?,
        limit: params.number("limit")?.filter(|limit| *limit > 0),
    })
}

fn stream_of(params: &Params) -> Result<FileRequest, Error> {
    let follow = params.flag("follow")?.unwrap_or(true);
    Ok(FileRequest::Stream { path: file_name(params)?, from: position(params)?, follow })
}

fn logs_of(params: &Params) -> Result<FileRequest, Error> {
    Ok(FileRequest::Logs { request: log_request(params)?, plain: params.flag("plain")?.unwrap_or(false) })
}

fn path_or_root(params: &Params) -> String {
    match params.get("path") {
        "" => "/".to_owned(),
        path => path.to_owned(),
    }
}

fn file_name(params: &Params) -> Result<String, Error> {
    match params.get("path") {
        "" => Err(Error::invalid("must provide a file name")),
        path => Ok(path.to_owned()),
    }
}

fn position(params: &Params) -> Result<Position, Error> {
    let origin = match params.get("origin") {
        "" | "start" => Origin::Start,
        "end" => Origin::End,
        _ => return Err(Error::invalid("origin must be start or end")),
    };
    Ok(Position { origin, offset: params.number("offset")?.unwrap_or(0) })
}

fn log_request(params: &Params) -> Result<LogRequest, Error> {
    let task = match params.get("task") {
        "" => return Err(Error::invalid("must provide task name")),
        task => task.to_owned(),
    };
    let kind = match params.get("type") {
        "stdout" => LogKind::Stdout,
        "stderr" => LogKind::Stderr,
        _ => return Err(Error::invalid("must provide log type (stdout/stderr)")),
    };
    Ok(LogRequest { task, kind, from: position(params)?, follow: params.flag("follow")?.unwrap_or(false) })
}

/// The content of a file, with a content type that browsers do not execute.
async fn bytes_response(mut content: ByteStream) -> Result<Response, Error> {
    // An error before the first bytes can still become the response's status.
    let first = content.next().await.transpose()?.unwrap_or_default();
    let is_text = match std::str::from_utf8(&first) {
        Ok(text) => !text.contains('\0'),
        // The chunk may end within a character.
        Err(error) => error.error_len().is_none() && !first.contains(&0),
    };
    let body = Body::from_stream(stream::once(async { Ok::<_, Error>(first) }).chain(content));
    let content_type = if is_text { "text/plain; charset=utf-8" } else { "application/octet-stream" };
    Ok(streamed(body, content_type))
}

/// The data of frames, without the framing.
pub(super) fn plain_response(frames: FrameStream) -> Response {
    let bytes = frames.map(|frame| frame.map(|frame| frame.data.0));
    streamed(Body::from_stream(bytes), "text/plain; charset=utf-8")
}

/// Frames as consecutive JSON objects, with a heartbeat after each idle second.
pub(super) fn frames_response(frames: FrameStream) -> Response {
    streamed(Body::from_stream(with_heartbeats(frames)), "application/json")
}

fn with_heartbeats(frames: FrameStream) -> BoxStream<'static, Result<Bytes, Error>> {
    stream::unfold(frames, |mut frames| async {
        match tokio::time::timeout(limits::FRAME_HEARTBEAT, frames.next()).await {
            Ok(None) => None,
            Ok(Some(frame)) => Some((frame.and_then(|frame| encode(&frame)), frames)),
            Err(_) => Some((Ok(Bytes::from_static(b"{}")), frames)),
        }
    })
    .boxed()
}

fn encode(frame: &StreamFrame) -> Result<Bytes, Error> {
    let json = serde_json::to_vec(frame);
    json.map(Bytes::from).map_err(|error| Error::internal(format!("cannot render a frame: {error}")))
}

fn streamed(body: Body, content_type: &'static str) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
