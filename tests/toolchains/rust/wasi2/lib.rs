//! The probe for WASI 0.2. The path selects what it does; `../../probe.rs` has the requests.

use wasip2::clocks::monotonic_clock;
use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    ErrorCode, Fields, IncomingBody, IncomingRequest, Method, OutgoingBody, OutgoingRequest, OutgoingResponse,
    RequestOptions, ResponseOutparam, Scheme,
};

struct Probe;
wasip2::http::proxy::export!(Probe);

const MILLISECOND: u64 = 1_000_000;

impl wasip2::exports::http::incoming_handler::Guest for Probe {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        match path.as_str() {
            "/trap-early" => panic!(),
            "/no-response" => {}
            "/error" => ResponseOutparam::set(out, Err(ErrorCode::InternalError(None))),
            "/no-content" => finish(begin(out, 204, &[]), ""),
            "/headers" => finish(begin(out, 418, &[("set-cookie", "a=1"), ("set-cookie", "b=2")]), "tea"),
            "/length" => finish(begin(out, 200, &[("content-length", "5")]), "whole"),
            "/short" => finish(begin(out, 200, &[("content-length", "50")]), "part"),
            "/big" => finish(begin(out, 200, &[]), &"x".repeat(3 << 20)),
            "/trailers" => {
                let body = begin(out, 200, &[("trailer", "x-sum")]);
                write(&body, "data");
                close_stream();
                OutgoingBody::finish(body, Some(fields(&[("x-sum", "7")]))).unwrap();
            }
            "/stream" | "/trap-late" | "/dropped" | "/unfinished" => {
                let body = begin(out, 200, &[]);
                write(&body, "first ");
                sleep(50);
                match path.as_str() {
                    "/stream" => finish(body, "second"),
                    "/trap-late" => panic!(),
                    "/dropped" => close_stream(),
                    _ => std::mem::forget(body),
                }
            }
            "/fetch" => {
                let text = fetch(&request).unwrap_or_else(|code| format!("{code:?}"));
                finish(begin(out, 200, &[]), &text);
            }
            "/fetch-afterwards" => {
                finish(begin(out, 200, &[]), "later");
                sleep(300);
                drop(fetch(&request));
            }
            "/fetch-twice" => {
                drop(fetch(&request));
                sleep(300);
                drop(fetch(&request));
                finish(begin(out, 200, &[]), "done");
            }
            _ => {
                let head = format!("{:?} {:?} {:?} {path}", request.method(), request.scheme(), request.authority());
                let text = format!("{head} {} {}", shown(&request.headers()), read(request.consume().unwrap()));
                finish(begin(out, 200, &[]), &text);
            }
        }
    }
}

fn sleep(milliseconds: u64) {
    monotonic_clock::subscribe_duration(milliseconds * MILLISECOND).block();
}

fn fields(pairs: &[(&str, &str)]) -> Fields {
    Fields::from_list(&pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect::<Vec<_>>()).unwrap()
}

fn shown(fields: &Fields) -> String {
    let entries = fields.entries().into_iter();
    format!("{:?}", entries.map(|(name, value)| (name, String::from_utf8_lossy(&value).into_owned())).collect::<Vec<_>>())
}

fn begin(out: ResponseOutparam, status: u16, headers: &[(&str, &str)]) -> OutgoingBody {
    let response = OutgoingResponse::new(fields(headers));
    response.set_status_code(status).unwrap();
    let body = response.body().unwrap();
    ResponseOutparam::set(out, Ok(response));
    body
}

/// A body has one stream, so this keeps it in the meantime.
static STREAM: std::sync::Mutex<Option<wasip2::io::streams::OutputStream>> = std::sync::Mutex::new(None);

fn write(body: &OutgoingBody, text: &str) {
    let mut kept = STREAM.lock().unwrap();
    let stream = kept.get_or_insert_with(|| body.write().unwrap());
    for chunk in text.as_bytes().chunks(4096) {
        drop(stream.blocking_write_and_flush(chunk));
    }
}

fn close_stream() {
    STREAM.lock().unwrap().take();
}

fn finish(body: OutgoingBody, text: &str) {
    write(&body, text);
    close_stream();
    drop(OutgoingBody::finish(body, None));
}

/// The body, and its trailers or its error.
fn read(body: IncomingBody) -> String {
    let stream = body.stream().unwrap();
    let mut bytes = Vec::new();
    let error = loop {
        match stream.blocking_read(1 << 16) {
            Ok(chunk) => bytes.extend(chunk),
            Err(wasip2::io::streams::StreamError::Closed) => break None,
            Err(wasip2::io::streams::StreamError::LastOperationFailed(error)) => break Some(error),
        }
    };
    drop(stream);
    let text = if bytes.len() > 100 { format!("{} bytes", bytes.len()) } else { String::from_utf8_lossy(&bytes).into() };
    if let Some(error) = error {
        return format!("{text:?} {:?}", wasip2::http::types::http_error_code(&error));
    }
    let trailers = IncomingBody::finish(body);
    trailers.subscribe().block();
    format!("{text:?} {:?}", trailers.get().unwrap().unwrap().map(|fields| fields.as_ref().map(shown)))
}

/// Sends the request that the headers of `order` describe.
fn fetch(order: &IncomingRequest) -> Result<String, ErrorCode> {
    let headers = order.headers();
    let wanted = |name: &str| headers.get(name).pop().map(|value| String::from_utf8(value).unwrap()).unwrap_or_default();
    let request = OutgoingRequest::new(fields(&[("x-own", "1"), ("x-own", "2"), ("trailer", "x-sum")]));
    request.set_scheme(Some(&if wanted("x-scheme") == "https" { Scheme::Https } else { Scheme::Http })).unwrap();
    request.set_authority(Some(&wanted("x-authority"))).unwrap();
    request.set_path_with_query(Some(&wanted("x-path"))).unwrap();
    let options = RequestOptions::new();
    if !wanted("x-impatient").is_empty() {
        options.set_first_byte_timeout(Some(500 * MILLISECOND)).unwrap();
        options.set_between_bytes_timeout(Some(500 * MILLISECOND)).unwrap();
    }
    let sending = wanted("x-send");
    if !sending.is_empty() {
        request.set_method(&Method::Other("REPORT".into())).unwrap();
    }
    let body = (!sending.is_empty()).then(|| request.body().unwrap());
    let response = outgoing_handler::handle(request, Some(options))?;
    if let Some(body) = body {
        write(&body, "data");
        close_stream();
        if sending == "trap" {
            sleep(300);
            panic!();
        }
        OutgoingBody::finish(body, (sending == "trailers").then(|| fields(&[("x-sum", "7")])))?;
    }
    response.subscribe().block();
    let response = response.get().unwrap().unwrap()?;
    Ok(format!("{} {} {}", response.status(), shown(&response.headers()), read(response.consume().unwrap())))
}
