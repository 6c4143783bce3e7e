//! The HTTP/1.1 client for instances.
//!
//! It runs in the task of the request and borrows its headers. hyper's client, with a task for each connection and three channels
//! for each request, made the proxy a sixth more expensive. Requests of clients are parsed by hyper alone: `encode` frames
//! each anew, so an instance cannot see another end of it.

mod body;
mod decode;
mod encode;
mod pool;
pub mod replay;

use std::io;
use std::sync::Arc;

use http::header::UPGRADE;
use http::{Method, Response, StatusCode};
use http_body::Body as _;
use tokio::task::JoinHandle;

pub use self::body::InstanceBody;
use self::decode::Head;
pub use self::encode::InstanceRequest;
use self::pool::{Pool, Reader, Writer};
use crate::connect::{Encryption, LOST_AFTER, STREAM_LOST_AFTER, SendError};

/// Bytes of a body that the kernel of any instance takes, even if the instance does not read.
const SMALL_BODY: u64 = 32 << 10;

/// The connections of one thread to instances.
#[derive(Debug)]
pub struct Client {
    /// Notices soon that the machine of an instance is lost.
    small: Arc<Pool>,
    /// For requests that may have to wait until a busy instance reads them.
    streams: Arc<Pool>,
}

impl Client {
    pub(crate) fn new(tls: Option<Encryption>) -> Self {
        Self { small: Pool::new(tls.clone(), LOST_AFTER), streams: Pool::new(tls, STREAM_LOST_AFTER) }
    }

    /// Sends a request, and returns the response when its head has arrived.
    pub async fn send(&self, request: InstanceRequest<'_>) -> Result<Response<InstanceBody>, SendError> {
        let is_small = request.body.size_hint().upper().is_some_and(|bytes| bytes <= SMALL_BODY);
        let pool = if is_small && !request.headers.contains_key(UPGRADE) { &self.small } else { &self.streams };
        let is_repeatable = request.method.is_idempotent() && request.body.is_empty();
        // In the mesh, the close of an idle connection passes two relays, so that a request crosses it more often.
        let mut idle = pool.take(request.remote.address, !is_repeatable && request.remote.dialer.is_some());
        loop {
            let is_reused = idle.is_some();
            let (reader, writer) = match idle.take() {
                Some(idle) => idle,
                None => Box::pin(pool.connect(request.remote)).await.map_err(SendError::Refused)?,
            };
            match exchange(pool, reader, writer, &request).await {
                // The instance may have closed the connection while the request was on its way, and its other idle ones too.
                Err(error) if is_reused && is_repeatable && is_closed(&error) => {}
                answered => return answered.map_err(SendError::Broken),
            }
        }
    }
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
}

/// The sending half of a connection whose response has begun.
enum Upload {
    Complete(Writer),
    /// The instance has answered before the end of the request, and may still read it. The handle keeps the sending half open:
    /// many servers take its end for a client that has gone.
    Unfinished(#[expect(dead_code, reason = "kept until the response ends")] JoinHandle<io::Result<Writer>>),
    /// The instance has stopped reading, as after refusing a large body.
    Failed,
}

async fn exchange(
    pool: &Arc<Pool>,
    mut reader: Box<Reader>,
    mut writer: Writer,
    request: &InstanceRequest<'_>,
) -> io::Result<Response<InstanceBody>> {
    let (Head { response, decoder, keeps_alive }, upload) = if request.body.is_empty() {
        encode::write(&mut writer, &request.head()).await?;
        (read_head(&mut reader, request.method).await?, Upload::Complete(writer))
    } else {
        Box::pin(send_with_body(&mut reader, writer, request)).await?
    };
    let pool = keeps_alive.then(|| Arc::clone(pool));
    Ok(response.map(|()| InstanceBody::new(decoder, reader, upload, pool)))
}

/// Sends and receives at the same time: an instance may answer before it has read the body, or while it does.
async fn send_with_body(
    reader: &mut Reader,
    writer: Writer,
    request: &InstanceRequest<'_>,
) -> io::Result<(Head, Upload)> {
    let mut upload = Box::pin(encode::upload(writer, request.head(), request.body.clone()));
    let uploaded = tokio::select! {
        biased;
        uploaded = &mut upload => uploaded,
        head = read_head(reader, request.method) => return Ok((head?, Upload::Unfinished(tokio::spawn(upload)))),
    };
    let upload = match uploaded {
        Ok(writer) => Upload::Complete(writer),
        Err(error) if error.kind() == encode::BAD_BODY => return Err(error),
        Err(_) => Upload::Failed,
    };
    Ok((read_head(reader, request.method).await?, upload))
}

/// Reads the head of the final response. Cancelling it loses no bytes.
async fn read_head(reader: &mut Reader, method: &Method) -> io::Result<Head> {
    let is_interim = |status: StatusCode| status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS;
    loop {
        match decode::head(&mut reader.unread, method)? {
            Some(head) if is_interim(head.response.status()) => {}
            Some(head) => return Ok(head),
            None if std::future::poll_fn(|context| reader.poll_fill(context, 0)).await? => {}
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}
