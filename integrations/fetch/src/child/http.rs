//! Downloads over HTTP.

use std::time::Duration;

use orch_failure::ErrorChain;
use reqwest::header::{
    ACCEPT, AUTHORIZATION, CONTENT_RANGE, ETAG, HeaderMap, HeaderName, HeaderValue, IF_RANGE, LAST_MODIFIED, LOCATION,
    RANGE,
};
use reqwest::redirect::Policy;
use reqwest::{Client, NoProxy, Proxy, Response, StatusCode, Url};

use super::download_file::{self, DownloadFile};
use super::{content_encoding, download_too_large};
use crate::failure::{Failure, FailureKind};
use crate::protocol::FetchSpec;
use crate::resume::Checkpoint;
use crate::source::Location;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_REDIRECTS: usize = 10;
const MAX_TEXT_BYTES: u64 = 1024 * 1024;

/// Downloads a file, from its checkpoint on if the server still has the same one.
pub(super) async fn download(spec: &FetchSpec, url: &str) -> Result<(), Failure> {
    let limit = spec.limits.download_bytes;
    let checkpoint = download_file::checkpoint();
    let mut response = get(spec, url, checkpoint.as_ref()).await?;
    let mut kept = 0;
    if let Some(checkpoint) = checkpoint.filter(|_| response.status() != StatusCode::OK) {
        if continues(&response, &checkpoint) {
            kept = checkpoint.length;
        } else {
            response = get(spec, url, None).await?;
        }
    }
    let gzip = content_encoding::is_gzip(response.headers());
    // A server that compresses on the fly may give other bytes each time. A job's own `Range` would be overridden.
    let may_resume = !gzip && !headers(spec)?.contains_key(RANGE);
    let mut file = DownloadFile::open(spec, kept, validator(&response).filter(|_| may_resume))?;
    let write = async |part: &[u8]| file.write(part).await;
    let result = read_body(response, spec, kept, limit, download_too_large(limit), write).await;
    file.finish(result)?;
    if gzip { content_encoding::decode_download(&spec.source.filename, limit) } else { Ok(()) }
}

/// A strong ETag, or else the date of the last change.
fn validator(response: &Response) -> Option<String> {
    let header = |name| response.headers().get(name)?.to_str().ok().filter(|text| text.len() <= 1024);
    header(ETAG).filter(|tag| !tag.starts_with("W/")).or_else(|| header(LAST_MODIFIED)).map(str::to_owned)
}

/// Whether a response has the rest of the same file. Not every server obeys `If-Range`.
fn continues(response: &Response, checkpoint: &Checkpoint) -> bool {
    let range = response.headers().get(CONTENT_RANGE).and_then(|range| range.to_str().ok());
    let range = range.and_then(|range| range.strip_prefix(&format!("bytes {}-", checkpoint.length))?.split_once('/'));
    let is_whole_rest =
        |(last, total): (&str, &str)| last.parse::<u64>().ok().map(|last| last + 1) == total.parse().ok();
    response.status() == StatusCode::PARTIAL_CONTENT
        && range.is_some_and(is_whole_rest)
        && validator(response).as_ref() == Some(&checkpoint.validator)
}

/// Downloads a text of at most 1 MiB, such as a checksum file.
pub(super) async fn download_text(spec: &FetchSpec, url: &str) -> Result<String, Failure> {
    let mut text = Vec::new();
    let keep = async |part: &[u8]| {
        text.extend_from_slice(part);
        Ok(())
    };
    let response = get(spec, url, None).await?;
    let gzip = content_encoding::is_gzip(response.headers());
    let too_large = Failure::new(FailureKind::TooLarge, "it has more than 1 MiB");
    read_body(response, spec, 0, MAX_TEXT_BYTES, too_large, keep).await?;
    let text = if gzip { content_encoding::decode_text(&text, MAX_TEXT_BYTES)? } else { text };
    String::from_utf8(text).map_err(|_| Failure::content("it is not UTF-8 text"))
}

/// Passes the body to `write`. Fails with `too_large` if it and the bytes `received` before exceed `limit`; 0 is unlimited.
async fn read_body(
    mut response: Response,
    spec: &FetchSpec,
    mut received: u64,
    limit: u64,
    too_large: Failure,
    mut write: impl AsyncFnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    if limit > 0 && response.content_length().is_some_and(|length| length.saturating_add(received) > limit) {
        return Err(too_large);
    }
    while let Some(part) = response.chunk().await.map_err(|error| request_failure(error, spec))? {
        received = received.saturating_add(part.len() as u64);
        if limit > 0 && received > limit {
            return Err(too_large);
        }
        write(&part).await?;
    }
    Ok(())
}

/// Sends a request and follows redirects until a response has a 2xx status, or refuses to go on `from` a checkpoint.
///
/// reqwest's own redirects would send custom headers to other hosts.
async fn get(spec: &FetchSpec, url: &str, from: Option<&Checkpoint>) -> Result<Response, Failure> {
    let malformed = |reason: String| Failure::new(FailureKind::Malformed, reason);
    let headers = headers(spec)?;
    let source = match &spec.source.place {
        Location::Http { url } => Url::parse(url).ok(),
        Location::Git(_) | Location::S3(_) | Location::File { .. } => None,
    };
    let mut url = Url::parse(url).map_err(|error| malformed(format!("it is not a URL ({error})")))?;
    for _ in 0..MAX_REDIRECTS {
        let mut request = client(spec, &url)?.get(url.clone());
        if source.as_ref().is_some_and(|source| may_receive_secrets(source, &url)) {
            request = request.headers(headers.clone());
            if let Some(login) = spec.source.login.as_ref().filter(|_| !headers.contains_key(AUTHORIZATION)) {
                request = request.basic_auth(&login.user, Some(&login.password));
            }
        } else if let Some(accept) = headers.get(ACCEPT) {
            request = request.header(ACCEPT, accept);
        }
        if let Some(Checkpoint { validator, length }) = from {
            request = request.header(RANGE, format!("bytes={length}-")).header(IF_RANGE, validator);
        }
        let response = request.send().await.map_err(|error| request_failure(error, spec))?;
        let status = response.status();
        if status.is_success() || from.is_some() && status == StatusCode::RANGE_NOT_SATISFIABLE {
            return Ok(response);
        }
        let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
        let next = location.filter(|_| status.is_redirection()).and_then(|location| url.join(location).ok());
        url = next.ok_or_else(|| status_failure(status))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(Failure::fetch(format!(
                "it redirects to the scheme {:?}, which is not supported",
                url.scheme()
            )));
        }
    }
    Err(Failure::fetch(format!("it redirects more than {MAX_REDIRECTS} times")))
}

fn status_failure(status: StatusCode) -> Failure {
    let again = status.is_server_error()
        || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_EARLY);
    let kind = if again { FailureKind::Transient } else { FailureKind::Fetch };
    Failure::new(kind, format!("the server answered {status}"))
}

/// Whether `url` may get the headers and the login that were configured for `source`.
///
/// It must have the same scheme, host and port. A redirect from HTTP to HTTPS on the same host is fine, too.
fn may_receive_secrets(source: &Url, url: &Url) -> bool {
    let upgraded =
        source.scheme() == "http" && url.scheme() == "https" && source.port().is_none() && url.port().is_none();
    source.host_str() == url.host_str()
        && (upgraded
            || (source.scheme() == url.scheme() && source.port_or_known_default() == url.port_or_known_default()))
}

fn client(spec: &FetchSpec, url: &Url) -> Result<Client, Failure> {
    let mut builder = Client::builder()
        .user_agent(concat!("orch/", env!("CARGO_PKG_VERSION")))
        .redirect(Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(spec.limits.http_timeout)
        .no_proxy()
        .tls_danger_accept_invalid_certs(spec.insecure);
    if let Some(silence) = spec.limits.silence {
        builder = builder.read_timeout(silence);
    }
    let proxies =
        proxies().map_err(|error| Failure::new(FailureKind::Local, ErrorChain(&error.without_url()).to_string()))?;
    if url.scheme() == "http" && proxies.is_empty() {
        // A node without CA certificates could otherwise build no client.
        builder = builder.tls_certs_only([]);
    }
    for proxy in proxies {
        builder = builder.proxy(proxy);
    }
    builder.build().map_err(|error| Failure::new(FailureKind::Local, ErrorChain(&error).to_string()))
}

/// Proxies from the environment variables that the agent passed on.
///
/// reqwest reads the same variables, but ignores invalid ones and would connect directly.
fn proxies() -> reqwest::Result<Vec<Proxy>> {
    let variable = |name: &str| {
        let value = std::env::var_os(name).or_else(|| std::env::var_os(name.to_ascii_uppercase()));
        value.and_then(|value| value.into_string().ok()).filter(|value| !value.is_empty())
    };
    let except = variable("no_proxy").and_then(|hosts| NoProxy::from_string(&hosts));
    let mut proxies = Vec::new();
    if let Some(url) = variable("http_proxy") {
        proxies.push(Proxy::http(url)?.no_proxy(except.clone()));
    }
    if let Some(url) = variable("https_proxy") {
        proxies.push(Proxy::https(url)?.no_proxy(except.clone()));
    }
    if let Some(url) = variable("all_proxy") {
        proxies.push(Proxy::all(url)?.no_proxy(except));
    }
    Ok(proxies)
}

fn headers(spec: &FetchSpec) -> Result<HeaderMap, Failure> {
    let mut headers = HeaderMap::new();
    for (name, value) in &spec.headers {
        let header = HeaderName::from_bytes(name.as_bytes()).ok().zip(HeaderValue::from_str(value).ok());
        let refuse =
            || Failure::new(FailureKind::Malformed, format!("the header {name:?} has an invalid name or value"));
        let (name, value) = header.ok_or_else(refuse)?;
        headers.append(name, value);
    }
    Ok(headers)
}

fn request_failure(error: reqwest::Error, spec: &FetchSpec) -> Failure {
    let error = error.without_url();
    let kind = if error.is_timeout() && !error.is_connect() {
        FailureKind::TooSlow { limit: spec.limits.silence.unwrap_or(Duration::MAX).min(spec.limits.http_timeout) }
    } else if error.is_builder() {
        FailureKind::Malformed
    } else {
        FailureKind::Transient
    };
    Failure::new(kind, ErrorChain(&error).to_string())
}
