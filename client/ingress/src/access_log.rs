//! The access log: a line of JSON for each request.

use std::io::Write as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ::http::{Request, header::HOST};
use orch_proxy::backend::Backend;
use serde::Serialize;

use crate::table::RouteName;

/// Lines that can wait to be written. More are left out: the log must not hold requests up.
const MAX_QUEUED_LINES: usize = 10_000;

/// Writes to standard output in a thread of its own.
#[derive(Debug)]
pub(crate) struct AccessLog {
    lines: SyncSender<Line>,
    lost: Arc<AtomicU64>,
}

/// What the log says about a request.
#[derive(Debug, Serialize)]
pub(crate) struct LoggedRequest {
    client: IpAddr,
    method: String,
    host: String,
    path: String,
    protocol: String,
}

#[derive(Debug, Serialize)]
struct Line {
    /// Seconds since 1970.
    time: f64,
    #[serde(flatten)]
    request: LoggedRequest,
    status: u16,
    bytes: u64,
    duration_ms: f64,
    namespace: Option<String>,
    service: Option<String>,
    route: Option<String>,
    version: Option<u64>,
    instance: Option<String>,
}

impl LoggedRequest {
    pub(crate) fn new(client: IpAddr, request: &Request<impl Sized>) -> Self {
        let uri = request.uri();
        let host_header = || request.headers().get(HOST).and_then(|host| host.to_str().ok()).map(str::to_owned);
        let host = uri.authority().map(|authority| authority.to_string()).or_else(host_header);
        Self {
            client,
            method: request.method().to_string(),
            host: host.unwrap_or_default(),
            path: uri.path_and_query().map(|path| path.to_string()).unwrap_or_default(),
            protocol: format!("{:?}", request.version()),
        }
    }

    /// A TCP connection with the name that it has asked for, or the datagrams of one client.
    pub(crate) fn for_stream(client: IpAddr, protocol: &str, host: &str) -> Self {
        Self {
            client,
            method: String::new(),
            host: host.to_owned(),
            path: String::new(),
            protocol: protocol.to_owned(),
        }
    }
}

impl AccessLog {
    pub(crate) fn start() -> std::io::Result<Self> {
        let (lines, waiting) = sync_channel(MAX_QUEUED_LINES);
        let lost = Arc::<AtomicU64>::default();
        let reported = Arc::clone(&lost);
        std::thread::Builder::new().name("access-log".to_owned()).spawn(move || write_all(&waiting, &reported))?;
        Ok(Self { lines, lost })
    }

    pub(crate) fn write(
        &self,
        request: LoggedRequest,
        status: u16,
        bytes: u64,
        took: Duration,
        name: Option<&RouteName>,
        backend: Option<&Arc<Backend>>,
    ) {
        let line = Line {
            time: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64(),
            request,
            status,
            bytes,
            duration_ms: took.as_secs_f64() * 1000.0,
            namespace: name.map(|name| name.namespace.clone()),
            service: name.map(|name| name.service.clone()),
            route: name.map(|name| name.route.clone()),
            version: backend.map(|backend| backend.version),
            instance: backend.map(|backend| backend.id.clone()),
        };
        if self.lines.try_send(line).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn write_all(lines: &Receiver<Line>, lost: &AtomicU64) {
    let mut output = std::io::BufWriter::new(std::io::stdout().lock());
    while let Ok(first) = lines.recv() {
        for line in std::iter::once(first).chain(lines.try_iter()) {
            // The reader of the log may be gone, which is no reason to end.
            if serde_json::to_writer(&mut output, &line).is_ok() {
                drop(output.write_all(b"\n"));
            }
        }
        drop(output.flush());
        let lost = lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            tracing::warn!(lost, "requests are missing in the access log: it is written too slowly");
        }
    }
}
