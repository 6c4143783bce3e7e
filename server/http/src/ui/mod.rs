//! Serves the web UI: one page for every address below `/ui/`, and the files that it loads.
//!
//! Nothing here is secret, so nothing needs a token. The page gets its data from the API like any other client.

mod settings;

use std::io::Read as _;

use bytes::Bytes;
use flate2::read::GzDecoder;
use http::{HeaderValue, Method, StatusCode, header};
use sha2::{Digest as _, Sha256};

pub use self::settings::{UiFiles, UiLabel, UiSettings, base_path};
use crate::error::Error;
use crate::protocol::gzip;
use crate::{Body, Request, Response};

const DISABLED: &str = "The web UI is switched off on this agent: see `ui { enabled }` in its configuration.";
const NOT_BUILT: &str = "This binary was built without web UI. Install Node.js and npm, and build orch again.";

/// Whether [`answer`] is responsible for `path`.
pub(crate) fn serves(path: &str) -> bool {
    matches!(path, "/" | "/ui") || path.starts_with("/ui/")
}

/// Answers a request for the decoded `path`.
pub(crate) fn answer(settings: &UiSettings, request: &Request, path: &str) -> Result<Response, Error> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Err(Error::method());
    }
    let forwarded = request.headers().get("x-forwarded-prefix").and_then(|value| base_path(value.to_str().ok()?));
    let base = forwarded.filter(|_| settings.base_path.is_empty()).unwrap_or_else(|| settings.base_path.clone());
    let response = http::Response::builder()
        .header(header::CONTENT_SECURITY_POLICY, settings.content_security_policy())
        .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
        .header(header::REFERRER_POLICY, "no-referrer");
    let response = match path.strip_prefix("/ui/") {
        None => {
            let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
            let response = response.status(StatusCode::TEMPORARY_REDIRECT);
            response.header(header::LOCATION, format!("{base}/ui/{query}")).body(Body::empty())
        }
        Some(_) if settings.is_disabled || settings.files.files.is_empty() => {
            let text = if settings.is_disabled { DISABLED } else { NOT_BUILT };
            response.header(header::CONTENT_TYPE, media_type(".txt")).body(Body::from(text))
        }
        Some(rest) => match rest.strip_prefix("assets/") {
            Some(hashed) => return asset(settings, request, hashed, response),
            None => return page(settings, request, &base, response),
        },
    };
    response.map_err(invalid_header)
}

fn page(
    settings: &UiSettings,
    request: &Request,
    base: &str,
    response: http::response::Builder,
) -> Result<Response, Error> {
    let template = match from_checkout(settings, "index.html") {
        Some(text) => text,
        None => decompress(embedded(settings, "index.html")?)?,
    };
    let UiLabel { text, background_color, text_color } = &settings.label;
    let for_scripts = serde_json::json!({
        "base": base,
        "readOnly": settings.is_read_only,
        "label": { "text": text, "background": background_color, "color": text_color },
        "links": settings.links,
    });
    // The settings come last, so that no placeholder in an operator's text is replaced.
    let page = String::from_utf8_lossy(&template)
        .replace("{{assets}}", &format!("{base}/ui/assets/{}", settings.files.hash))
        .replace("{{settings}}", &attribute(&for_scripts.to_string()));
    let tag = format!("\"{:.16}\"", hex::encode(Sha256::digest(&page)));
    let is_known = request.headers().get(header::IF_NONE_MATCH).is_some_and(|known| *known == tag);
    let response = response.header(header::CACHE_CONTROL, "no-cache").header(header::ETAG, tag);
    let response = if is_known {
        response.status(StatusCode::NOT_MODIFIED).body(Body::empty())
    } else {
        response.header(header::CONTENT_TYPE, media_type(".html")).body(Body::from(page))
    };
    response.map_err(invalid_header)
}

/// `hashed` is `HASH/PATH`. A page of another version must not get these files, and its cache must not keep them.
fn asset(
    settings: &UiSettings,
    request: &Request,
    hashed: &str,
    response: http::response::Builder,
) -> Result<Response, Error> {
    let path = hashed.strip_prefix(settings.files.hash).and_then(|rest| rest.strip_prefix('/'));
    let path = path.filter(|path| *path != "index.html").ok_or_else(missing)?;
    let response = response.header(header::CONTENT_TYPE, media_type(path));
    if let Some(contents) = from_checkout(settings, path) {
        return response.header(header::CACHE_CONTROL, "no-store").body(Body::from(contents)).map_err(invalid_header);
    }
    let compressed = embedded(settings, path)?;
    let response = response
        .header(header::CACHE_CONTROL, "public, max-age=31536000, immutable")
        .header(header::VARY, HeaderValue::from_static("accept-encoding"));
    let response = if gzip::is_accepted(request.headers()) {
        response.header(header::CONTENT_ENCODING, "gzip").body(Body::from(Bytes::from_static(compressed)))
    } else {
        response.body(Body::from(decompress(compressed)?))
    };
    response.map_err(invalid_header)
}

fn embedded(settings: &UiSettings, path: &str) -> Result<&'static [u8], Error> {
    settings.files.files.iter().find(|(name, _)| *name == path).map(|(_, contents)| *contents).ok_or_else(missing)
}

fn from_checkout(settings: &UiSettings, path: &str) -> Option<Vec<u8>> {
    let checkout = settings.checkout.as_ref()?;
    let plain = base_path(path)?;
    std::fs::read(checkout.join(plain.trim_start_matches('/'))).ok()
}

fn decompress(compressed: &[u8]) -> Result<Vec<u8>, Error> {
    let mut contents = Vec::new();
    let read = GzDecoder::new(compressed).read_to_end(&mut contents);
    read.map_err(|error| Error::internal(format!("cannot decompress a file of the web UI: {error}")))?;
    Ok(contents)
}

fn media_type(path: &str) -> &'static str {
    match path.rsplit_once('.').map(|(_, extension)| extension) {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

/// `text` as the value of an HTML attribute in double quotes.
fn attribute(text: &str) -> String {
    text.replace('&', "&amp;").replace('"', "&quot;").replace('<', "&lt;")
}

fn missing() -> Error {
    Error::not_found("this version of the web UI has no such file: reload the page")
}

fn invalid_header(error: http::Error) -> Error {
    Error::internal(format!("cannot make the headers of the web UI: {error}"))
}
