//! The probe for WASI 0.3. The path selects what it does; `../../probe.rs` has the requests.

use wasip3::clocks::monotonic_clock::wait_for;
use wasip3::http::client;
use wasip3::http::types::{ErrorCode, Fields, Method, Request, RequestOptions, Response, Scheme};
use wasip3::wit_bindgen::{FutureReader, StreamReader, spawn_local};
use wasip3::{wit_future, wit_stream};

struct Probe;
wasip3::http::service::export!(Probe);

const MILLISECOND: u64 = 1_000_000;

type Trailers = FutureReader<Result<Option<Fields>, ErrorCode>>;

/// What follows the first part of a body.
#[derive(Clone, Copy, PartialEq)]
enum Ending {
    Plain,
    SecondPart,
    Trailers,
    Trap,
    Error,
}

impl wasip3::exports::http::handler::Guest for Probe {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let path = request.get_path_with_query().unwrap_or_default();
        let order = request.get_headers().clone();
        Ok(match path.as_str() {
            "/trap-early" => panic!(),
            "/error" | "/no-response" => return Err(ErrorCode::InternalError(None)),
            "/no-content" => respond(204, &[], "", Ending::Plain),
            "/headers" => respond(418, &[("set-cookie", "a=1"), ("set-cookie", "b=2")], "tea", Ending::Plain),
            "/length" => respond(200, &[("content-length", "5")], "whole", Ending::Plain),
            "/short" => respond(200, &[("content-length", "50")], "part", Ending::Plain),
            "/big" => plain(&"x".repeat(3 << 20)),
            "/trailers" => respond(200, &[("trailer", "x-sum")], "data", Ending::Trailers),
            "/stream" => respond(200, &[], "first ", Ending::SecondPart),
            "/trap-late" => respond(200, &[], "first ", Ending::Trap),
            "/dropped" | "/unfinished" => respond(200, &[], "first ", Ending::Error),
            "/fetch" => plain(&fetch(&order).await.unwrap_or_else(|code| format!("{code:?}"))),
            "/fetch-afterwards" => {
                spawn_local(async move {
                    wait_for(300 * MILLISECOND).await;
                    drop(fetch(&order).await);
                });
                plain("later")
            }
            "/fetch-twice" => {
                drop(fetch(&order).await);
                wait_for(300 * MILLISECOND).await;
                drop(fetch(&order).await);
                plain("done")
            }
            _ => {
                let head = format!("{:?} {:?} {:?}", request.get_method(), request.get_scheme(), request.get_authority());
                let body = read(Request::consume_body(request, wit_future::new(|| Ok(())).1)).await;
                plain(&format!("{head} {path} {} {body}", shown(&order)))
            }
        })
    }
}

fn fields(pairs: &[(&str, &str)]) -> Fields {
    Fields::from_list(&pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect::<Vec<_>>()).unwrap()
}

fn shown(fields: &Fields) -> String {
    let entries = fields.copy_all().into_iter();
    format!("{:?}", entries.map(|(name, value)| (name, String::from_utf8_lossy(&value).into_owned())).collect::<Vec<_>>())
}

fn plain(text: &str) -> Response {
    respond(200, &[], text, Ending::Plain)
}

fn respond(status: u16, headers: &[(&str, &str)], text: &str, ending: Ending) -> Response {
    let (contents, trailers) = body(text.to_owned(), ending);
    let (response, _) = Response::new(fields(headers), Some(contents), trailers);
    response.set_status_code(status).unwrap();
    response
}

fn body(text: String, ending: Ending) -> (StreamReader<u8>, Trailers) {
    let (mut writer, contents) = wit_stream::new();
    let (end, trailers) = wit_future::new(|| Ok(None));
    spawn_local(async move {
        writer.write_all(text.into_bytes()).await;
        if ![Ending::Plain, Ending::Trailers].contains(&ending) {
            wait_for(300 * MILLISECOND).await;
        }
        if ending == Ending::SecondPart {
            writer.write_all(b"second".to_vec()).await;
        }
        assert!(ending != Ending::Trap);
        drop(writer);
        let result = match ending {
            Ending::Trailers => Ok(Some(fields(&[("x-sum", "7")]))),
            Ending::Error => Err(ErrorCode::InternalError(None)),
            _ => Ok(None),
        };
        drop(end.write(result).await);
    });
    (contents, trailers)
}

/// The body, and its trailers or its error.
async fn read((contents, trailers): (StreamReader<u8>, Trailers)) -> String {
    let bytes = contents.collect().await;
    let text = if bytes.len() > 100 { format!("{} bytes", bytes.len()) } else { String::from_utf8_lossy(&bytes).into() };
    format!("{text:?} {:?}", trailers.await.map(|fields| fields.as_ref().map(shown)))
}

/// Sends the request that the headers in `order` describe.
async fn fetch(order: &Fields) -> Result<String, ErrorCode> {
    let wanted = |name: &str| order.get(name).pop().map(|value| String::from_utf8(value).unwrap()).unwrap_or_default();
    let options = RequestOptions::new();
    if !wanted("x-impatient").is_empty() {
        options.set_first_byte_timeout(Some(500 * MILLISECOND)).unwrap();
        options.set_between_bytes_timeout(Some(500 * MILLISECOND)).unwrap();
    }
    let ending = match wanted("x-send").as_str() {
        "" => None,
        "trailers" => Some(Ending::Trailers),
        "trap" => Some(Ending::Trap),
        _ => Some(Ending::Plain),
    };
    let (contents, trailers) = match ending.map(|ending| body("data".into(), ending)) {
        Some((contents, trailers)) => (Some(contents), trailers),
        None => (None, wit_future::new(|| Ok(None)).1),
    };
    let headers = fields(&[("x-own", "1"), ("x-own", "2"), ("trailer", "x-sum")]);
    let (request, _) = Request::new(headers, contents, trailers, Some(options));
    if ending.is_some() {
        request.set_method(&Method::Other("REPORT".into())).unwrap();
    }
    request.set_scheme(Some(&if wanted("x-scheme") == "https" { Scheme::Https } else { Scheme::Http })).unwrap();
    request.set_authority(Some(&wanted("x-authority"))).unwrap();
    request.set_path_with_query(Some(&wanted("x-path"))).unwrap();
    let response = client::send(request).await?;
    let head = format!("{} {}", response.get_status_code(), shown(&response.get_headers()));
    Ok(format!("{head} {}", read(Response::consume_body(response, wit_future::new(|| Ok(())).1)).await))
}
